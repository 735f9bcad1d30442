"""Keeps a driver's copies of objects on its disk.

The files have no names, so they vanish however the process ends. Small copies share a file, to save descriptors. A file
is only appended to, and is closed with its last copy, so a forked child can go on reading it.
"""

from __future__ import annotations

import errno
import io
import os
import shutil
import tempfile
import threading
import weakref
from collections.abc import Iterable
from typing import IO, TYPE_CHECKING, Any

if TYPE_CHECKING:
    from ..._call import Bytes

# Together, these bound the open files to 128.
MAX_BYTES = 8 << 30
_FILE_BYTES = 64 << 20


class _File:
    def __init__(self) -> None:
        self.size = 0
        self.descriptor, path = tempfile.mkstemp(prefix="faasm-objects-")
        weakref.finalize(self, os.close, self.descriptor).atexit = False
        os.unlink(path)


class Copy:
    """A range of a file."""

    def __init__(self, file: _File, size: int) -> None:
        self.file, self.start, self.size = file, file.size, size

    def open(self) -> IO[bytes]:
        """Returns a seekable file with the bytes."""
        return io.BufferedReader(_Reader(self))


class _Reader(io.RawIOBase):
    def __init__(self, copy: Copy) -> None:
        self._copy = copy
        self._offset = 0

    def readable(self) -> bool:
        return True

    seekable = readable

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        self._offset = offset + (0, self._offset, self._copy.size)[whence]
        return self._offset

    def readinto(self, buffer: Any) -> int:
        copy = self._copy
        view = memoryview(buffer)[: copy.size - self._offset]
        count = os.preadv(copy.file.descriptor, [view], copy.start + self._offset)
        self._offset += count
        return count


class Spool:
    """Takes at most `MAX_BYTES`, and half of the temporary directory's free space."""

    def __init__(self) -> None:
        self._files: weakref.WeakSet[_File] = weakref.WeakSet()
        self._lock = threading.Lock()

    def write(self, size: int, parts: Iterable[Bytes]) -> Copy:
        """Copies parts of `size` bytes in total. Raises `OSError` if they do not fit."""
        copy = self._allocate(size)
        offset = copy.start
        for part in parts:
            view = memoryview(part)
            while view:
                count = os.pwrite(copy.file.descriptor, view, offset)
                view, offset = view[count:], offset + count
        assert offset == copy.start + size, "the parts should have the announced size"
        return copy

    def _allocate(self, size: int) -> Copy:
        with self._lock:
            files, directory = list(self._files), tempfile.gettempdir()
            used = sum(file.size for file in files)
            limit = min(MAX_BYTES, (used + shutil.disk_usage(directory).free) // 2)
            if used + size > limit:
                raise OSError(errno.ENOSPC, "the driver's copies have reached their size limit", directory)
            file = next((file for file in files if file.size < _FILE_BYTES), None) or _File()
            self._files.add(file)
            copy = Copy(file, size)
            file.size += size
            return copy
