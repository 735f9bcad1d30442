"""Keeps a repeated import of the user's modules from changing the driver's files again.

The driver skips the changes that such an import requests. The import writes to private stand-ins
instead, and the descriptors that it leaves open are then attached to the real files, as if inherited.
"""

from __future__ import annotations

import _sqlite3
import _thread
import contextlib
import os
import types
import weakref
from collections.abc import Iterator, Sequence
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from typing import Any

from .protocol import NODE_ROOT

_SQL_CHANGES = (_sqlite3.SQLITE_INSERT, _sqlite3.SQLITE_UPDATE, _sqlite3.SQLITE_DELETE, _sqlite3.SQLITE_ALTER_TABLE)
_COPY_BYTES = 1 << 20

_by_thread: dict[int, Replay] = {}


class Skipped(Exception):
    """The driver did not perform a change, because an earlier import has done so."""

    def __init__(self, path: str) -> None:
        self.path = os.path.normpath(path)
        self.replay = _by_thread[_thread.get_ident()]


def _skip_sql_changes(action: int, table: str | None, _column: object, database: str | None, _trigger: object) -> int:
    if action not in _SQL_CHANGES or database == "temp":
        return _sqlite3.SQLITE_OK
    # SQLite cannot ignore the deletion of rows.
    deletes_rows = action == _sqlite3.SQLITE_DELETE and table != "sqlite_master"
    return _sqlite3.SQLITE_DENY if deletes_rows else _sqlite3.SQLITE_IGNORE


class Replay:
    """The imports that a thread is running. Paths are the driver's, and normalized."""

    def __init__(self) -> None:
        self.identifier = os.urandom(8).hex()
        self.module = ""
        # The stand-ins that hold the whole contents of a file.
        self.stand_ins: dict[str, str] = {}
        self.streams: weakref.WeakSet[Any] = weakref.WeakSet()
        self._removed: set[str] = set()
        self._created: list[str] = []
        self._descriptors: dict[int, tuple[str, str, int]] = {}
        self._databases: list[Any] = []

    def remove(self, path: str, new_path: str | None = None) -> None:
        """Notes a skipped deletion or renaming."""
        self._removed.add(path)
        if (stand_in := self.stand_ins.pop(path, None)) and new_path:
            self.stand_ins[new_path] = stand_in
        for descriptor, (opened, stand_in, flags) in list(self._descriptors.items()):
            if opened == path and new_path:
                self._descriptors[descriptor] = new_path, stand_in, flags
            elif opened == path:
                del self._descriptors[descriptor]

    def has_removed(self, path: str) -> bool:
        """Tells whether the import expects a path not to exist."""
        return any(f"{path}/".startswith(f"{removed}/") for removed in self._removed)

    def open(self, path: str, flags: int) -> int:
        """Opens the stand-in for a file."""
        stand_in = self.stand_ins.get(path)
        if stand_in is None:
            stand_in = f"{NODE_ROOT}/tmp/.faasm-{self.identifier}-{len(self._created)}"
            only_appends = flags & os.O_APPEND and flags & (os.O_RDONLY | os.O_WRONLY | os.O_RDWR) == os.O_WRONLY
            is_empty = only_appends or flags & (os.O_TRUNC | os.O_EXCL)
            with open(stand_in, "wb") as writer:
                self._created.append(stand_in)
                if not is_empty and (not flags & os.O_CREAT or os.path.exists(path)):
                    with open(path, "rb") as reader:
                        writer.writelines(iter(lambda: reader.read(_COPY_BYTES), b""))
            if not (only_appends and os.path.exists(path)):
                self.stand_ins[path] = stand_in
        descriptor = os.open(stand_in, flags & ~os.O_EXCL)
        self._descriptors[descriptor] = path, stand_in, flags
        return descriptor

    def protect(self, database: Any) -> None:
        """Has a connection skip its changes until the imports end."""
        database.set_authorizer(_skip_sql_changes)
        self._databases.append(database)

    def finish(self) -> None:
        """Lets what is still open write to the driver's files."""
        for database in self._databases:
            with contextlib.suppress(_sqlite3.ProgrammingError):  # It is closed.
                database.set_authorizer(_skip_sql_changes)  # Unlike None, this expires the cached statements.
                database.set_authorizer(None)
        for stream in self.streams:
            with contextlib.suppress(ValueError):  # It is closed or detached.
                stream.flush()
        for descriptor, (path, stand_in, flags) in self._descriptors.items():
            if os.path.exists(descriptor) and os.path.samefile(descriptor, stand_in):
                replacing = flags & (os.O_TRUNC | os.O_EXCL)
                real = os.open(path, flags & ~replacing | (os.O_APPEND if replacing else 0), 0o666)
                os.lseek(real, os.lseek(descriptor, 0, os.SEEK_CUR), os.SEEK_SET)
                os.dup2(real, descriptor)
                os.close(real)
        for stand_in in self._created:
            os.unlink(stand_in)


def current() -> Replay | None:
    """Returns this thread's imports, if it is running any."""
    return _by_thread.get(_thread.get_ident())


@contextlib.contextmanager
def importing(module: str = "") -> Iterator[None]:
    """Attributes file operations to the import of a module, or to none. The outermost use finishes the replay."""
    outer = current()
    replay = _by_thread[_thread.get_ident()] = outer or Replay()
    previous, replay.module = replay.module, module
    try:
        yield
    except (OSError, _sqlite3.Error) as error:
        if module and not previous:
            error.add_note(f"Tasks import {module} again, and cannot repeat its changes to files; move them to main")
        raise
    finally:
        replay.module = previous
        if outer is None:
            del _by_thread[_thread.get_ident()]
            replay.finish()


class _DeployedModuleLoader(SourceFileLoader):
    def exec_module(self, module: types.ModuleType) -> None:
        with importing(self.name):
            super().exec_module(module)


class DeployedModuleFinder:
    """Imports the deployed source of the user's modules, but gives each the `__file__` that it has on the driver."""

    def __init__(self, origins: dict[str, str], project: str) -> None:
        self._project = project
        self._origins = origins

    def find_spec(self, name: str, path: Sequence[str] | None = None, target: object = None) -> ModuleSpec | None:
        base = name.replace(".", "/")
        origin = self._origins.get(f"{base}/__init__.py") or self._origins.get(f"{base}.py")
        spec = PathFinder.find_spec(name, [os.path.dirname(f"{self._project}/{base}")]) if origin else None
        if spec is not None:
            spec.loader = _DeployedModuleLoader(name, str(spec.origin))
            spec.origin = origin
        return spec
