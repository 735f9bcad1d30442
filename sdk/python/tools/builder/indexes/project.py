"""Finds the files that describe a project to uv, Poetry and PDM."""

import functools
import os
import re
from pathlib import Path
from typing import Any, NamedTuple

from ..inputs import read_file
from ..messages import BuildError, warn
from ..requirements import decode, inline_metadata, parse_toml, table

# Finds the tables of these tools in a file that cannot be parsed.
TOOL_SETTINGS = re.compile(rb"""\btool["'\s]*[.\]=].*\b(uv|poetry|pdm)\b""", re.DOTALL)


class Document(NamedTuple):
    """A TOML table, and the file that contains it."""

    path: Path
    values: dict[str, Any]

    def table(self, *keys: str) -> "Document":
        """A nested table, which is empty if it is missing."""
        return Document(self.path, table(self.values, *keys))

    def get(self, key: str, kind: type, default: Any = None) -> Any:
        """A value of the given type."""
        if key in self.values and not isinstance(self.values[key], kind):
            raise self.invalid(key)
        return self.values.get(key, default)

    def items(self, key: str, kind: type) -> list[Any]:
        """An array of values of the given type."""
        items: list[Any] = self.get(key, list, [])
        if not all(isinstance(item, kind) for item in items):
            raise self.invalid(key)
        return items

    def tables(self, key: str) -> list["Document"]:
        """An array of tables."""
        return [Document(self.path, values) for values in self.items(key, dict)]

    def invalid(self, key: str) -> BuildError:
        """The error for a setting. It omits the value, which may contain a password."""
        return BuildError(f"cannot choose a package index: `{key}` in {self.path} is missing or invalid; correct it")


def read_document(path: Path, inputs: set[Path]) -> Document | None:
    """Parses a TOML file if it exists, and adds it to `inputs`."""
    # Unlike `Path.is_file`, this tolerates a home directory that the user cannot enter.
    if not os.path.isfile(path):
        return None
    inputs.add(path)
    return Document(path, parse_toml(str(path), decode(str(path), read_file(path))))


def discover_pyproject(directory: Path, inputs: set[Path]) -> Document | None:
    """Reads a directory's pyproject.toml, if it has one. As in uv, one that is malformed is skipped."""
    path = directory / "pyproject.toml"
    if not os.path.isfile(path):
        return None
    inputs.add(path)
    data = read_file(path)
    try:
        return Document(path, parse_toml(str(path), decode(str(path), data)))
    except BuildError as error:
        # uv also accepts TOML 1.1, so it may well follow the settings in a file that is invalid here.
        if TOOL_SETTINGS.search(data):
            raise BuildError(f"{error}; the file may have index settings, so make it valid TOML 1.0") from None
        _warn_once(f"{error}; skipping that file")
        return Document(path, {})


@functools.cache
def _warn_once(text: str) -> None:
    warn(text)


class Project(NamedTuple):
    """What surrounds a directory or a script."""

    # Where the search for uv.toml starts.
    directory: Path
    # A script's inline metadata, or else the nearest pyproject.toml followed by that of its workspace.
    documents: list[Document]
    lock: Path | None
    is_script: bool = False


def find(location: Path, inputs: set[Path]) -> Project:
    """Returns the project of a directory or a script."""
    location = Path(os.path.abspath(location))
    directory = location.parent if location.is_file() else location
    candidates = (discover_pyproject(it, inputs) for it in (directory, *directory.parents))
    found = filter(None, candidates)
    documents = []
    if nearest := next(found, None):
        documents.append(nearest)
        is_root = "workspace" in nearest.table("tool", "uv").values
        outer = None if is_root else next(found, None)
        if outer and _has_member(outer, nearest.path.parent):
            documents.append(outer)
        if is_root or len(documents) > 1:
            directory = documents[-1].path.parent
    if location.is_file() and (metadata := inline_metadata(location.name, read_file(location))) is not None:
        lock = location.with_name(f"{location.name}.lock")
        return Project(directory, [Document(location, metadata)], lock if lock.is_file() else None, is_script=True)
    lock = documents[-1].path.with_name("uv.lock") if documents else directory / "uv.lock"
    return Project(directory, documents, lock if lock.is_file() else None)


def other_members(project: Project, inputs: set[Path]) -> list[Document]:
    """The pyproject.toml of each other member of the project's workspace."""
    if project.is_script or not project.documents:
        return []
    root = project.documents[-1]
    patterns = root.table("tool", "uv", "workspace").items("members", str)
    # `glob` rejects the patterns that are absolute or have no component.
    patterns = [it for it in patterns if Path(it).parts and not os.path.isabs(it)]
    directories = {directory for pattern in patterns for directory in root.path.parent.glob(pattern)}
    directories -= {document.path.parent for document in project.documents}
    found = (discover_pyproject(it, inputs) for it in sorted(directories) if _has_member(root, it))
    return [document for document in found if document]


def _has_member(root: Document, directory: Path) -> bool:
    workspace = root.table("tool", "uv", "workspace")
    relative = directory.relative_to(root.path.parent)

    def matches(key: str) -> bool:
        return any(relative.full_match(pattern) for pattern in workspace.items(key, str))

    return matches("members") and not matches("exclude")
