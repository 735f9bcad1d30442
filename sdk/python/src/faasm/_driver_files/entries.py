"""The results of `os.scandir` for the driver's directories. The built-in classes cannot be instantiated."""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator
from contextlib import AbstractContextManager
from typing import Any

_FILE_TYPES = {"file": stat.S_IFREG, "directory": stat.S_IFDIR, "link": stat.S_IFLNK}


class DirectoryEntry:
    """Implements `os.DirEntry`. `kind` is that of `faasm.files.FileInfo`, if it is known."""

    def __init__(self, directory: Any, name: Any, kind: str | None) -> None:
        self._dir_fd = directory if isinstance(directory, int) else None
        self._file_type = _FILE_TYPES.get(kind or "")
        self.name = name
        self.path = os.path.join(directory, name) if self._dir_fd is None else name

    def __fspath__(self) -> Any:
        return self.path

    def __repr__(self) -> str:
        return f"<DirEntry {self.name!r}>"

    def _has_type(self, file_type: int, follow_symlinks: bool) -> bool:
        if self._file_type is not None and not (follow_symlinks and self._file_type == stat.S_IFLNK):
            return self._file_type == file_type
        try:
            return stat.S_IFMT(self.stat(follow_symlinks=follow_symlinks).st_mode) == file_type
        except FileNotFoundError:
            return False

    def is_dir(self, *, follow_symlinks: bool = True) -> bool:
        return self._has_type(stat.S_IFDIR, follow_symlinks)

    def is_file(self, *, follow_symlinks: bool = True) -> bool:
        return self._has_type(stat.S_IFREG, follow_symlinks)

    def is_symlink(self) -> bool:
        return self._has_type(stat.S_IFLNK, False)

    def is_junction(self) -> bool:
        return False

    def inode(self) -> int:
        return self.stat(follow_symlinks=False).st_ino

    def stat(self, *, follow_symlinks: bool = True) -> os.stat_result:
        return os.stat(self.path, dir_fd=self._dir_fd, follow_symlinks=follow_symlinks)


class DirectoryIterator(Iterator[DirectoryEntry], AbstractContextManager):
    """An iterator over entries that is also a context manager."""

    def __init__(self, entries: list[DirectoryEntry]) -> None:
        self._entries = iter(entries)

    def __next__(self) -> DirectoryEntry:
        return next(self._entries)

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self._entries = iter([])
