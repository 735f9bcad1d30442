"""Lets a task use an fsspec `OpenFile` for one of the driver's files, as in Dask's `read_text` and `to_textfiles`.

A file for reading is sent with the task. What the task writes comes back in its reply, and the driver writes the file.
"""

from __future__ import annotations

import io
import mmap
import os
import pathlib
import warnings
import weakref
from collections.abc import Callable, Iterable
from typing import IO, TYPE_CHECKING, Any

from .. import _session
from . import values
from .protocol import WrittenFile
from .store import MAX_INLINE_RESULT, Stored

if TYPE_CHECKING:
    from .serialization.encoder import Encoder

_PARQUET_MAGIC = b"PAR1"

# On a driver: the large files that are in the cluster, by their paths, sizes and times.
_uploaded: weakref.WeakValueDictionary[tuple[str, int, int], Stored] = weakref.WeakValueDictionary()
# In a task: what it and its nested tasks have written, in order.
_written: list[WrittenFile] = []
_open_writers: weakref.WeakSet[_Writer] = weakref.WeakSet()
_has_opened_writer = False


class DriverFile:
    """Stands for the local file system in an `OpenFile`, which uses only `open`."""

    protocol = ("file", "local")

    def __init__(self, content: bytes | values.ValueRef[bytes] | None) -> None:
        self.content = content

    def open(self, path: str, mode: str = "rb") -> IO[bytes]:
        """Returns the file."""
        if not _session.INSIDE:
            return open(path, mode)
        if self.content is None:
            return _Writer(path, mode)
        if isinstance(self.content, bytes):
            return io.BytesIO(self.content)
        assert isinstance(self.content.serialized, Stored), "a large file should be stored"
        return self.content.serialized.open()


class _Writer(io.BytesIO):
    def __init__(self, path: str, mode: str) -> None:
        global _has_opened_writer
        super().__init__()
        _has_opened_writer = True
        self.name = path
        self._mode = mode
        _open_writers.add(self)

    def close(self) -> None:
        if self.closed:
            return
        content = self.getvalue()
        super().close()
        _written.append(WrittenFile(self.name, self._mode, content))
        # A program of release 0.4 expects the file there, if it has created the directory in the cluster too.
        directory = os.path.dirname(self.name)
        if os.path.isdir(directory) and not f"{directory}/".startswith(("/tmp/", "/opt/")):
            with open(self.name, self._mode) as file:
                file.write(content)


def reduce(file: Any, encoder: Encoder) -> Any:
    """Returns the pickle reduction of an `OpenFile`."""
    if type(file.fs).__name__ != "LocalFileSystem" or _session.INSIDE or encoder.definitions.has_driver_files:
        return NotImplemented
    if encoder.written_paths is None:
        if "r" not in file.mode:
            text = f"a task writes {file.path!r} in the cluster; to write the driver's file, pass it as an argument"
            warnings.warn(text, RuntimeWarning, stacklevel=1)
        return NotImplemented
    path, mode = os.path.abspath(file.path), file.mode.replace("t", "").replace("b", "") + "b"
    if mode in ("wb", "ab", "xb"):
        encoder.written_paths[path] = mode
        content = None
    elif mode == "rb" and os.path.isfile(path):
        content = content_of(path, encoder)
    else:
        return NotImplemented  # It may be in the cluster.
    constructor, (_, _, *options) = file.__reduce__()
    return constructor, (DriverFile(content), path, *options)


def content_of(path: str, encoder: Encoder) -> bytes | values.ValueRef[bytes]:
    """Returns a small file, or a reference to its copy in the cluster."""
    with open(path, "rb") as file:
        status = os.fstat(file.fileno())
        if status.st_size <= MAX_INLINE_RESULT:
            return file.read()
        store = encoder.definitions.store()
        identity = path, status.st_size, status.st_mtime_ns
        stored = _uploaded.get(identity)
        if stored is None or stored.owner is not store:
            mapped = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)
            stored = _uploaded[identity] = store.add([memoryview(mapped)])
            store.recent_files.append(stored)
    return values.ValueRef(stored)


def may_have_written() -> bool:
    """Tells whether `take_written` may return anything."""
    return _has_opened_writer or bool(_written)


def take_written(encode: Callable[[bytes], values.Serialized]) -> list[WrittenFile]:
    """In a task, returns the files for its reply."""
    for writer in list(_open_writers):
        writer.close()
    files = [file._replace(content=encode(file.content)) if type(file.content) is bytes else file for file in _written]
    _written.clear()
    return files


def is_parquet(path: str) -> bool:
    """Tells whether a path names a Parquet file."""
    if not os.path.isfile(path):
        return False
    with open(path, "rb") as file:
        return file.read(len(_PARQUET_MAGIC)) == _PARQUET_MAGIC


def _is_allowed(path: str, mode: str, written_paths: dict[str, str]) -> bool:
    """A key that ends with a slash allows new files below that directory, and replacing its Parquet files."""
    if written_paths.get(path) == mode:
        return True
    directories = (os.path.join(directory, "") for directory in pathlib.PurePath(path).parents)
    is_inside = any(written_paths.get(directory) == mode for directory in directories)
    return is_inside and (not os.path.isfile(path) or not os.path.getsize(path) or is_parquet(path))


def receive(files: Iterable[WrittenFile], written_paths: dict[str, str] | None) -> None:
    """Writes the files in a reply, or in a task, passes them on."""
    if _session.INSIDE:
        _written.extend(files)
        return
    for name, mode, content in files:
        path = os.path.normpath(name)
        if not _is_allowed(path, mode, written_paths or {}):
            raise PermissionError(f"a task cannot write {path!r} on the driver, which has not sent it that file")
        os.makedirs(os.path.dirname(path), exist_ok=True)
        with open(path, mode) as file:
            file.write(values.load(content))
