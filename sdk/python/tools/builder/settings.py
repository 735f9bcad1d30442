"""The `[build]` table of a Python project, and the choice of its entry."""

import os
import re
from pathlib import Path
from typing import Any, NamedTuple

from . import django_project
from .django_project import DjangoProject
from .messages import BuildError

DEFAULT_ENTRIES = ("main.py", "app.py", "__main__.py")
# Scripts that belong to other tools, and so are never the entry by default.
TOOL_SCRIPTS = frozenset({"setup.py", "conftest.py", "noxfile.py", "__init__.py"})
# `package.module`, optionally followed by `:attribute`.
MODULE_ENTRY = re.compile(r"\w+(\.\w+)*(:\w+(\.\w+)*)?")
SWITCH_VALUES = {
    "yes": True,
    "true": True,
    "on": True,
    "1": True,
    "no": False,
    "false": False,
    "off": False,
    "0": False,
}
# The type of each key. The command line itself uses `module`.
KEY_TYPES = {
    "entry": str,
    "include": list,
    "exclude": list,
    "requirements": list,
    "ignore-native": list,
    "threads": bool,
    "module": str,
}
TYPE_NAMES = {str: "a string", list: "a list of strings", bool: "true or false"}


class BuildSettings(NamedTuple):
    """What to build. None means that the builder decides."""

    root: Path
    # A script, relative to `root`, or else `module` or `module:attribute`.
    entry: str
    # Only the entry and the files that it uses are uploaded, rather than the whole directory.
    is_single_script: bool
    include: tuple[str, ...] = ()
    exclude: tuple[str, ...] = ()
    requirements: tuple[str, ...] | None = None
    ignore_native: tuple[str, ...] = ()
    threads: bool | None = None
    django: DjangoProject | None = None

    @property
    def web_entry(self) -> str | None:
        """The application that replaces the entry if the function is uploaded with --http."""
        return self.django.application if self.django and self.entry == django_project.SCRIPT else None

    @property
    def is_script_entry(self) -> bool:
        """Whether the entry is a file rather than the name of a module."""
        return self.entry.endswith(".py")


def for_script(root: Path, script: Path) -> BuildSettings:
    """The settings of a script that was named on the command line."""
    return BuildSettings(root, script.name, True, threads=environment_switch("FAASM_PYTHON_THREADS"))


def for_directory(root: Path, table: dict[str, Any]) -> BuildSettings:
    """Validates the `[build]` table of a project directory."""
    table = {key.replace("_", "-"): value for key, value in table.items()}
    for key, value in table.items():
        expected = KEY_TYPES.get(key)
        if expected is None:
            raise _invalid(root, f"unknown key `{key}` for a Python project; expected one of {', '.join(KEY_TYPES)}")
        if not isinstance(value, expected) or (
            isinstance(value, list) and not all(isinstance(it, str) for it in value)
        ):
            raise _invalid(root, f"`{key}` must be {TYPE_NAMES[expected]}")
        if isinstance(value, str | list) and "\0" in "".join(value):
            raise _invalid(root, f"`{key}` must not contain a NUL character")
    django = None if is_shared_directory(root) else django_project.detect(root)
    threads = environment_switch("FAASM_PYTHON_THREADS")
    return BuildSettings(
        root=root,
        entry=_check_entry(root, table["entry"]) if "entry" in table else _default_entry(root, django is not None),
        is_single_script=is_shared_directory(root),
        include=tuple(table.get("include", ())),
        exclude=tuple(table.get("exclude", ())),
        requirements=tuple(table["requirements"]) if "requirements" in table else None,
        ignore_native=tuple(table.get("ignore-native", ())),
        threads=table.get("threads") if threads is None else threads,
        django=django,
    )


def is_shared_directory(directory: Path) -> bool:
    """Whether a directory holds much that is unrelated to a script in it: a home directory, its parents, or /tmp."""
    directory = directory.resolve()
    home = Path(os.path.expanduser("~")).resolve()
    return home.is_relative_to(directory) or directory in (Path("/tmp"), Path("/var/tmp"))


def environment_switch(name: str) -> bool | None:
    """The value of a yes-or-no environment variable, or None if it is unset."""
    text = os.environ.get(name, "").strip().lower()
    if text and text not in SWITCH_VALUES:
        raise BuildError(f"{name} must be yes or no")
    return SWITCH_VALUES.get(text)


def _invalid(root: Path, reason: str) -> BuildError:
    return BuildError(f"{root / 'faasm.toml'}: [build]: {reason}")


def _check_entry(root: Path, entry: str) -> str:
    if not entry.endswith(".py"):
        if not MODULE_ENTRY.fullmatch(entry):
            raise _invalid(root, f"`entry` must be FILE.py, MODULE or MODULE:ATTRIBUTE, not {entry!r}")
        return entry
    path = Path(os.path.normpath(root / entry))
    if not path.is_relative_to(root):
        raise _invalid(root, f"the entry {entry} is outside the project")
    if not path.is_file():
        raise _invalid(root, f"the entry {entry} does not exist")
    return path.relative_to(root).as_posix()


def _default_entry(root: Path, is_django: bool) -> str:
    for name in DEFAULT_ENTRIES:
        if (root / name).is_file():
            return name
    if is_django:
        return django_project.SCRIPT
    scripts = [path.name for path in root.glob("[!.]*.py") if path.name not in TOOL_SCRIPTS]
    if len(scripts) == 1 and not is_shared_directory(root):
        return scripts[0]
    raise BuildError(
        f'{root} has no main.py or app.py; specify a script, or set entry = "FILE.py" under [build] in faasm.toml'
    )
