"""Chooses the files of the `app` layer.

A project directory is uploaded whole, except for what is hidden, generated or secret. A single script may be in any
directory, so it gets only its modules, the files that they name, and small data files next to it.
"""

import contextlib
import fnmatch
import glob
import itertools
import os
import posixpath
import re
import stat
from collections.abc import Iterator
from pathlib import PurePath

from .layers import MAX_PACKAGE_BYTES
from .messages import BuildError, format_size, warn
from .program import Program
from .settings import BuildSettings, is_shared_directory


def _any_name(*patterns: str) -> re.Pattern[str]:
    return re.compile("|".join(map(fnmatch.translate, patterns)), re.IGNORECASE)


OMITTED_FILES = _any_name(
    *(".*", "*~", "*.pyc", "*.wasm", "*_wasm32.whl", "*.log", "nohup.out", "faasm.toml", "uv.toml", "pdm.toml"),
    *("*.env", "*.token", "*.key", "id_rsa*", "id_ecdsa*", "id_ed25519*"),
)
OMITTED_DIRECTORIES = _any_name(".*", "__pycache__", "node_modules", "*.egg-info")
# Build output, if it is at the top of the project and is not a Python package.
OUTPUT_DIRECTORIES = frozenset({"build", "dist"})
# These mark virtual environments, caches, and the data directory of a cluster.
DIRECTORY_MARKERS = ("pyvenv.cfg", "conda-meta", "CACHEDIR.TAG", "admin.token")
DATA_SUFFIXES = (
    *(".txt", ".csv", ".tsv", ".dat", ".in", ".md", ".sql", ".html", ".npy", ".npz"),
    *(".json", ".jsonl", ".xml", ".yaml", ".yml", ".toml", ".ini", ".cfg"),
)
# Such a data file is uploaded only if the script names it.
SECRET_NAMES = _any_name("*secret*", "*credential*", "*password*", "*token*", "*key*", "*account*")
# The directories that web frameworks read without being told to.
FRAMEWORK_DIRECTORIES = {"flask": ("templates", "static"), "bottle": ("views",)}

# Each source adds a bytecode file, and a node accepts 100,000 entries in a layer.
MAX_FILES = 40_000
# Limits for what is uploaded with a single script on a guess: the data files next to it, each and together...
MAX_SMALL_FILE_BYTES = 1 << 20
MAX_SMALL_TOTAL_BYTES = 8 << 20
# ...and each file or directory whose name is a string in the script.
MAX_NAMED_BYTES = 32 << 20
MAX_GUESSED_FILES = 1000


class PathPatterns:
    """Glob patterns as in .gitignore: one without a slash matches at any depth, and a directory covers its content."""

    def __init__(self, patterns: tuple[str, ...]) -> None:
        stripped = [pattern.rstrip("/") for pattern in patterns]
        anchored = [posixpath.normpath(it).lstrip("/") if "/" in it or it == "**" else f"**/{it}" for it in stripped]
        expressions = [
            glob.translate(it + tail, recursive=True, include_hidden=True) for it in anchored for tail in ("", "/**")
        ]
        self._expression = re.compile("|".join(expressions) or "(?!)")
        self._prefixes = [re.split(r"[*?[]", it)[0] + "/" for it in anchored]

    def matches(self, name: str) -> bool:
        """Whether a pattern matches a relative path or one of its parents."""
        return self._expression.match(name) is not None

    def reaches_into(self, directory: str) -> bool:
        """Whether a pattern matches the directory or spells out a path through it."""
        return self.matches(directory) or any(prefix.startswith(f"{directory}/") for prefix in self._prefixes)


class FileSelection:
    """Lists the files to upload, as paths relative to the project."""

    def __init__(self, settings: BuildSettings, program: Program) -> None:
        self._settings, self._program, self._root = settings, program, settings.root
        self._include, self._exclude = PathPatterns(settings.include), PathPatterns(settings.exclude)
        self._own_output = set(_output_files())

    def select(self) -> list[str]:
        """Returns the sorted names, or fails if the files cannot fit in a package."""
        sizes: dict[str, int] = {}
        for name, size in self._for_script() if self._settings.is_single_script else self._walk(""):
            sizes[name] = size
            if len(sizes) > MAX_FILES:
                raise BuildError(f"{self._root} has more than {MAX_FILES} files; list some in `exclude` under [build]")
        for name, is_required in self._program.modules.items():
            if not self._exclude.matches(name):
                sizes[name] = len(self._program.sources.read(name))
            elif is_required:
                raise BuildError(f"the function needs {name}, but `exclude` under [build] in faasm.toml matches it")
        if sum(sizes.values()) > MAX_PACKAGE_BYTES:
            largest = sorted(sizes, key=sizes.__getitem__, reverse=True)[:3]
            raise BuildError(
                f"the project's files take {format_size(sum(sizes.values()))}, which exceeds the limit of "
                f"{format_size(MAX_PACKAGE_BYTES)}; the largest are {', '.join(largest)}. List data in `exclude` under "
                "[build] in faasm.toml, and upload it with `faasm files put`"
            )
        return sorted(sizes)

    def _for_script(self) -> Iterator[tuple[str, int]]:
        modules = self._program.modules
        # A package may load its own submodules and data under computed names.
        for package in sorted({name.split("/")[0] for name in modules if re.fullmatch("[^/]+/__init__.py", name)}):
            yield from self._walk(package)
        is_shared = is_shared_directory(self._root)
        strings = {text for name in modules for text in self._program.sources.facts(name).strings}
        strings.update(name for module in self._program.external for name in FRAMEWORK_DIRECTORIES.get(module, ()))
        for name in sorted({posixpath.normpath(text) for text in strings}):
            yield from self._named(name, allows_directory=not is_shared)
        if not is_shared:
            yield from self._small_files()
        for pattern in self._settings.include:
            for name in glob.glob(pattern, root_dir=self._root, recursive=True):
                yield from self._named(name, allows_directory=True)

    def _named(self, name: str, allows_directory: bool) -> list[tuple[str, int]]:
        """The file or the small directory to which a string in the script refers, if any."""
        *parents, base = name.split("/")
        if not all([*parents, base]) or any(map(OMITTED_DIRECTORIES.match, [*parents, base])):
            return []
        status = self._status(name)
        if status is None or self._exclude.matches(name):
            return []
        found: list[tuple[str, int]] = []
        if stat.S_ISREG(status.st_mode) and not OMITTED_FILES.match(base):
            found = [(name, status.st_size)]
        elif stat.S_ISDIR(status.st_mode) and allows_directory and not self._is_omitted_directory(name):
            found = list(itertools.islice(self._walk(name), MAX_GUESSED_FILES + 1))
        if len(found) <= MAX_GUESSED_FILES and sum(size for _, size in found) <= MAX_NAMED_BYTES:
            return found
        warn(f"{name} is too large to upload with a single script; use a project directory, or `faasm files put`")
        return []

    def _small_files(self) -> list[tuple[str, int]]:
        """The small data files next to the script, unless there are too many. Also its modules if it computes imports."""
        is_dynamic = any(self._program.sources.facts(name).imports_dynamically for name in self._program.modules)
        suffixes = (*DATA_SUFFIXES, ".py") if is_dynamic else DATA_SUFFIXES
        found = []
        for name in os.listdir(self._root):
            is_data = name.lower().endswith(suffixes) and _is_utf8(name)
            if is_data and not OMITTED_FILES.match(name) and not SECRET_NAMES.match(name):
                status = self._status(name)
                if status and stat.S_ISREG(status.st_mode) and status.st_size <= MAX_SMALL_FILE_BYTES:
                    found.append((name, status.st_size))
        is_small = len(found) <= MAX_GUESSED_FILES and sum(size for _, size in found) <= MAX_SMALL_TOTAL_BYTES
        return [it for it in found if os.access(self._root / it[0], os.R_OK)] if is_small else []

    def _walk(self, directory: str, is_omitted: bool = False) -> Iterator[tuple[str, int]]:
        """Yields the files under a directory with their sizes. In an omitted directory, only included ones count."""
        for base in sorted(os.listdir(self._root / directory)):
            name = posixpath.join(directory, base)
            status = self._status(name)
            if status is None or self._exclude.matches(name) or base == "__pycache__":
                continue
            if not _is_utf8(base):
                warn(f"skipping {name!r}, whose name is not valid UTF-8")
            elif stat.S_ISDIR(status.st_mode):
                omits = is_omitted or self._is_omitted_directory(name)
                if (not omits or self._include.reaches_into(name)) and not self._is_link_upwards(name):
                    yield from self._walk(name, omits)
            elif stat.S_ISREG(status.st_mode):
                omits = is_omitted or OMITTED_FILES.match(base) is not None
                if not omits or self._include.matches(name):
                    yield name, status.st_size

    def _status(self, name: str) -> os.stat_result | None:
        """Follows links. None if there is no such file, or if this command's output is redirected to it."""
        try:
            status = os.stat(self._root / name)
        except OSError:
            return None
        return None if (status.st_dev, status.st_ino) in self._own_output else status

    def _is_omitted_directory(self, name: str) -> bool:
        path = self._root / name
        if OMITTED_DIRECTORIES.match(path.name) or any(os.path.exists(path / marker) for marker in DIRECTORY_MARKERS):
            return True
        return name in OUTPUT_DIRECTORIES and not os.path.exists(path / "__init__.py")

    def _is_link_upwards(self, name: str) -> bool:
        """Whether a link leads to a directory through which it was reached, or to a parent of one."""
        path = self._root / name
        if not path.is_symlink():
            return False
        target = path.resolve()
        return any((self._root / parent).resolve().is_relative_to(target) for parent in PurePath(name).parents)


def _output_files() -> Iterator[tuple[int, int]]:
    """Identifies the stdout and stderr of the `faasm` command. `faasm dev` would rebuild whenever it wrote to them."""
    for descriptor in (1, 2):
        with contextlib.suppress(OSError):
            status = os.stat(f"/proc/{os.getppid()}/fd/{descriptor}")
            yield status.st_dev, status.st_ino


def _is_utf8(name: str) -> bool:
    return not re.search("[\udc80-\udcff]", name)
