"""The user's files.

Paths start at the root of the user's tree, with or without a leading slash. Inside a function
these are ordinary files, so `open("/data/in.txt")` works there too. Errors are the usual subclasses
of `OSError`, such as `FileNotFoundError`, or a `FaasmError` if the cluster fails.
"""

from __future__ import annotations

import io
import os

from . import _session
from ._call import as_bytes
from ._file_info import FileInfo
from ._local_files import LocalFiles
from .errors import InvalidArgumentError

TYPE_CHECKING = False
if TYPE_CHECKING:
    import builtins
    from typing import IO, Any

    from ._call import Data
    from ._http.files import HttpFiles

    StrPath = str | os.PathLike[str]

__all__ = [
    "FileInfo", "download", "exists", "list", "mkdir", "open", "read", "remove", "rename", "stat", "upload", "write",
]  # fmt: skip

# In a task that also sees its driver's files: the prefix that selects the cluster's.
_root = ""


def read(path: StrPath) -> bytes:
    """Returns the content of a file."""
    return _files().read(_absolute(path))


def write(path: StrPath, data: Data) -> None:
    """Creates or replaces a file, and creates its parent directories. Text is encoded as UTF-8."""
    _files().write(_absolute(path), as_bytes(data))


def open(path: StrPath, mode: str = "r", *, encoding: str = "utf-8", newline: str | None = None) -> IO[Any]:
    """Opens a file with the mode `r`, `rb`, `w` or `wb`. Writing creates the parent directories.

    Outside a function, reads are streamed, and a file that is written is uploaded when it is closed.
    """
    if mode not in ("r", "rt", "rb", "w", "wt", "wb"):
        raise InvalidArgumentError(f"invalid mode {mode!r}: expected r, rb, w or wb")
    file = _files().open(_absolute(path), "w" in mode)
    return file if "b" in mode else io.TextIOWrapper(file, encoding, newline=newline)


def upload(source: StrPath, target: StrPath) -> None:
    """Copies a local file or directory to the path `target`. Directories are merged."""
    _files().upload(os.path.abspath(source), _absolute(target))


def download(source: StrPath, target: StrPath) -> None:
    """Copies a file or directory to the local path `target`. Directories are merged."""
    target = os.path.abspath(target)
    os.makedirs(os.path.dirname(target), exist_ok=True)
    _files().download(_absolute(source), target)


def list(path: StrPath = "/") -> builtins.list[FileInfo]:
    """Returns the entries of a directory, sorted by name."""
    return [*_files().list(_absolute(path))]


def stat(path: StrPath) -> FileInfo:
    """Returns the metadata of a file, a directory or a symbolic link itself."""
    return _files().stat(_absolute(path))


def exists(path: StrPath) -> bool:
    """Returns whether there is a file, directory or link at a path."""
    try:
        stat(path)
    except (FileNotFoundError, NotADirectoryError):
        return False
    return True


def mkdir(path: StrPath) -> None:
    """Creates a directory and its parents, unless they exist."""
    _files().mkdir(_absolute(path))


def remove(path: StrPath, *, recursive: bool = False) -> None:
    """Deletes a file or an empty directory, or with `recursive` a directory with its contents."""
    path = _absolute(path)
    if path == _absolute("/"):
        raise InvalidArgumentError("the root directory cannot be removed")
    _files().remove(path, recursive)


def rename(source: StrPath, target: StrPath) -> None:
    """Moves a file or directory atomically, replacing a file at `target`."""
    _files().rename(_absolute(source), _absolute(target))


def _absolute(path: StrPath) -> str:
    return _root + os.path.normpath("/" + os.fspath(path).lstrip("/"))


def _files() -> LocalFiles | HttpFiles:
    if _session.INSIDE:
        return LocalFiles()
    from ._driver import connect
    from ._http.files import HttpFiles

    backend = connect()
    return HttpFiles(backend.client, backend.user)
