"""Imports the libraries that a script's leading imports name, without running any of the project's code.

Preloading stops at the first statement that could influence later imports, for example by setting a
variable or changing `sys.path`. An import that fails is left to the call, which then reports it.
"""

from __future__ import annotations

import _ast
import os
import sys
from _frozen_importlib_external import PathFinder

from . import syntax

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence

PROJECT = "/opt/app"
# Importing this module initialises MPI, and mpi4py is configured between its own imports.
_MPI = "mpi4py"
_CAPTURE_FILE = "/tmp/.faasm-preload"
# What a library imports only on its first use, which would be in every call.
_LAZY_IMPORTS = {
    "socket": ("encodings.idna",),
    "jinja2": ("encodings.unicode_escape",),
    "requests": ("netrc", "encodings.ascii"),
    "anyio": ("anyio._backends._asyncio",),
    "datetime": ("_strptime",),
}


class _NotPreloadable(BaseException):
    """Aborts an import. It is not an `Exception`, so that a library does not take it for a missing module."""

    def __init__(self, name: str, source: str | None) -> None:
        self.name = name
        self.source = source


class _ProjectGuard:
    """An import finder that rejects the project's modules."""

    @staticmethod
    def find_spec(name: str, path: Sequence[str] | None = None, target: object = None) -> None:
        if name == _MPI:
            raise _NotPreloadable(name, None)
        spec = PathFinder.find_spec(name, path)
        if spec is not None and spec.origin is not None and spec.origin.startswith(PROJECT + "/"):
            raise _NotPreloadable(name, spec.origin)


def preload_imports(path: str) -> None:
    """Runs the leading imports of a source file, and those of the project's modules that they name."""
    sys.meta_path.insert(sys.meta_path.index(PathFinder), _ProjectGuard)
    try:
        _preload_file(path, {path})
    finally:
        sys.meta_path.remove(_ProjectGuard)


def preload_lazy_imports() -> None:
    """Imports what the loaded libraries will probably need."""
    sys.meta_path.insert(sys.meta_path.index(PathFinder), _ProjectGuard)
    try:
        for library, names in _LAZY_IMPORTS.items():
            for name in names if library in sys.modules else ():
                try:
                    __import__(name)
                except (_NotPreloadable, ImportError):
                    _forget_orphans()
    finally:
        sys.meta_path.remove(_ProjectGuard)


def preload_capturing_output(path: str) -> list[tuple[int, bytes]]:
    """Like `preload_imports`, but returns what the imports write to descriptors 1 and 2, for calls to repeat."""
    saved = {}
    for descriptor in (1, 2):
        saved[descriptor] = os.dup(descriptor)
        file = os.open(_CAPTURE_FILE, os.O_RDWR | os.O_CREAT | os.O_EXCL)
        os.unlink(_CAPTURE_FILE)
        os.dup2(file, descriptor)
        os.close(file)
    output = []
    try:
        preload_imports(path)
        sys.stdout.flush()
        sys.stderr.flush()
    finally:
        for descriptor, original in saved.items():
            if size := os.fstat(descriptor).st_size:
                output.append((descriptor, os.pread(descriptor, size, 0)))
            os.dup2(original, descriptor)
            os.close(original)
    return output


def _preload_file(path: str, seen: set[str]) -> bool:
    """Returns whether the whole file consists of imports and inert statements."""
    try:
        statements = syntax.parse(path).body
    except (SyntaxError, OSError):
        return False
    return all(_preload_statement(statement, path, seen) for statement in statements)


def _preload_statement(statement: _ast.stmt, path: str, seen: set[str]) -> bool:
    if isinstance(statement, _ast.Import):
        return all(_preload_module(alias.name, (), path, seen) for alias in statement.names)
    if isinstance(statement, _ast.ImportFrom):
        names = [alias.name for alias in statement.names]
        if statement.level == 0:
            return _preload_module(statement.module or "", names, path, seen)
        directory = path.rsplit("/", statement.level)[0]
        return _preload_submodules(directory, statement.module or "", names, seen)
    if isinstance(statement, _ast.Try) and not statement.finalbody and not statement.orelse:
        # An optional import: `try: import x`, with `except ImportError: x = None` or another import.
        branches = [statement.body, *(handler.body for handler in statement.handlers)]
        is_import = all(isinstance(part, (_ast.Import, _ast.ImportFrom)) for part in statement.body)
        return is_import and any(all(_preload_statement(part, path, seen) for part in body) for body in branches)
    return syntax.is_inert(statement)


def _preload_module(name: str, members: Sequence[str], path: str, seen: set[str]) -> bool:
    # Warnings are attributed to the importing file, and some are shown only for the script itself.
    importer = {"__name__": "__main__" if len(seen) == 1 else "", "__file__": path, "arguments": (name, members)}
    try:
        exec(compile("__import__(arguments[0], None, None, arguments[1])", path, "exec"), importer)  # noqa: S102
    except _NotPreloadable as stop:
        _forget_orphans()
        if stop.source is None or not (name + ".").startswith(stop.name + "."):
            return name.partition(".")[0] == _MPI
        if not stop.source.endswith("/__init__.py"):
            return _preload_once(stop.source, seen)
        rest = name[len(stop.name) + 1 :]
        return _preload_submodules(os.path.dirname(stop.source), rest, members, seen)
    except (Exception, SystemExit):  # noqa: BLE001
        _forget_orphans()
        return False
    return True


def _forget_orphans() -> None:
    """Removes the submodules of packages whose import was aborted. A second import would not bind them."""
    for name in sorted(sys.modules):
        parent = name.rpartition(".")[0]
        if parent and parent not in sys.modules:
            del sys.modules[name]


def _preload_submodules(directory: str, name: str, members: Sequence[str], seen: set[str]) -> bool:
    """Follows `from .name import members` in the package at `directory`."""
    bases = [directory]
    for part in filter(None, name.split(".")):
        bases.append(f"{bases[-1]}/{part}")
    bases += [f"{bases[-1]}/{member}" for member in members]
    sources = (source for base in bases for source in (f"{base}/__init__.py", f"{base}.py"))
    return all(_preload_once(source, seen) for source in sources if os.path.isfile(source))


def _preload_once(source: str, seen: set[str]) -> bool:
    if source in seen:
        return True
    seen.add(source)
    return _preload_file(source, seen)


def project_sources() -> bytes:
    """Returns the text of all the project's modules."""
    sources = []
    for directory, _, names in os.walk(PROJECT):
        for name in names:
            if name.endswith(".py"):
                with open(f"{directory}/{name}", "rb") as file:
                    sources.append(file.read())
    return b"\n".join(sources)
