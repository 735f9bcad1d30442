"""Files over HTTP. Errors that have an equivalent in `os` are raised as that `OSError`."""

from __future__ import annotations

import errno
import io
import os
import shutil
import tarfile
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from datetime import datetime, timezone
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any
from urllib.parse import quote

from .._file_info import FileInfo
from ..errors import AlreadyExistsError, NodeLostError, NotFoundError
from .blocking import BLOCK_BYTES, BlockingClient, Download, Request, SourceError

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer, WriteableBuffer

    from .._call import Bytes

# Nodes report all of these as FAASM_EEXIST.
_CONFLICTS = {"not a directory": errno.ENOTDIR, "is a directory": errno.EISDIR, "not empty": errno.ENOTEMPTY}


class HttpFiles:
    """The operations of `faasm.files`, on absolute paths."""

    def __init__(self, client: BlockingClient, user: str) -> None:
        self._client = client
        self._user = user

    def stat(self, path: str) -> FileInfo:
        return _info(self._json("GET", path, "info"))

    def list(self, path: str) -> Iterator[FileInfo]:
        if not self._is_directory(path):
            raise _os_error(errno.ENOTDIR, path)
        after: str | None = None
        while True:
            page = self._json("GET", path, f"after={quote(after, safe='')}" if after else "")
            yield from map(_info, page["files"])
            if not (after := page.get("next")):
                return

    def mkdir(self, path: str) -> None:
        self._json("PUT", path, "folder&parents")

    def remove(self, path: str, recursive: bool) -> None:
        self._json("DELETE", path, "recursive" if recursive else "")

    def rename(self, source: str, target: str) -> None:
        self._json("POST", source, f"rename={quote(target.lstrip('/'), safe='')}")

    def read(self, path: str) -> bytes:
        with _os_errors(path):
            response = self._client.request(Request("GET", self._url(path)))
        if "etag" not in response.headers:
            raise _os_error(errno.EISDIR, path)
        return response.body

    def write(self, path: str, data: Bytes | IO[bytes], query: str = "parents") -> None:
        with _os_errors(path):
            self._client.request(Request("PUT", self._url(path, query), data))

    def open(self, path: str, is_writing: bool) -> IO[bytes]:
        if is_writing:
            return io.BufferedWriter(_Writer(self, path))
        return io.BufferedReader(_Reader(self._client, self._url(path), path), BLOCK_BYTES)

    def upload(self, source: str, target: str) -> None:
        with tempfile.TemporaryFile() as spool:
            if os.path.isdir(source):
                with tarfile.open(fileobj=spool, mode="w") as archive:
                    archive.add(os.path.realpath(source), ".")
                self.write(target, spool, "unpack&parents")
                return
            with open(source, "rb") as file:
                status = os.fstat(file.fileno())
                # The length of a pipe, or of a file in /proc, is known only after reading it.
                if not status.st_size:
                    shutil.copyfileobj(file, spool)
                self.write(target, file if status.st_size else spool, f"parents&mode={status.st_mode & 0o777:o}")

    def download(self, source: str, target: str) -> None:
        if self._is_directory(source):
            self._download_directory(source, target)
            return
        with _replacing(target) as partial, self.open(source, False) as reader, open(partial, "xb") as writer:
            shutil.copyfileobj(reader, writer, BLOCK_BYTES)

    def _is_directory(self, path: str) -> bool:
        """Follows links. Only a file has an ETag."""
        kind = self.stat(path).kind
        if kind != "link":
            return kind == "directory"
        with _os_errors(path), closing(self._client.stream(Request("GET", self._url(path)))) as download:
            return "etag" not in download.headers

    def _download_directory(self, source: str, target: str) -> None:
        with _os_errors(source):
            download = self._client.stream(Request("GET", self._url(source, "pack")))
        stream: Any = download
        with closing(download), _ReplacingArchive.open(fileobj=stream, mode="r|") as archive:
            if hasattr(tarfile, "tar_filter"):
                archive.extractall(target, filter=_without_owner)
            else:
                archive.extractall(target, _confined_members(archive, target), numeric_owner=True)

    def _json(self, method: str, path: str, query: str) -> Any:
        request = Request(method, self._url(path, query))
        with _os_errors(path):
            return self._client.request(request).json()

    def _url(self, path: str, query: str = "") -> str:
        return f"/v1/files/{self._user}{quote(path)}{'?' if query else ''}{query}"


class _Reader(io.RawIOBase):
    """Streams one version of a file. After a seek or a lost connection, it continues with a range request."""

    def __init__(self, client: BlockingClient, url: str, path: str) -> None:
        self._client, self._url, self.name = client, url, path
        self._position = 0
        self._download: Download | None = None
        with _os_errors(path):
            self._download = client.stream(Request("GET", url))
        if "etag" not in self._download.headers:
            self._disconnect()
            raise _os_error(errno.EISDIR, path)
        self._etag = self._download.headers["etag"]
        self._size = int(self._download.headers["content-length"])

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = 0) -> int:
        position = offset + (0, self._position, self._size)[whence]
        if position < 0:
            raise _os_error(errno.EINVAL, self.name)
        if position != self._position:
            self._disconnect()
            self._position = position
        return position

    def readinto(self, buffer: WriteableBuffer) -> int:
        view = memoryview(buffer).cast("B")
        data = self._read(len(view))
        view[: len(data)] = data
        return len(data)

    def readall(self) -> bytes:
        return b"".join(iter(lambda: self._read(BLOCK_BYTES), b""))

    def close(self) -> None:
        self._disconnect()
        super().close()

    def _read(self, size: int) -> bytes:
        if self._position >= self._size:
            return b""
        try:
            data = self._connected().read(size)
        except NodeLostError:
            # A node also closes the connection of a reader that pauses.
            self._disconnect()
            data = self._connected().read(size)
        self._position += len(data)
        return data

    def _connected(self) -> Download:
        if self._download is None:
            headers = {"range": f"bytes={self._position}-", "if-match": self._etag}
            try:
                self._download = self._client.stream(Request("GET", self._url, headers=headers))
            except (AlreadyExistsError, NotFoundError):
                raise OSError(errno.ESTALE, "The file changed while it was being read", self.name) from None
        return self._download

    def _disconnect(self) -> None:
        if self._download is not None:
            self._download.close()
            self._download = None


class _Writer(io.RawIOBase):
    """Collects the content in a temporary file, and uploads it when it is closed, unless a part of it was lost."""

    def __init__(self, files: HttpFiles, path: str) -> None:
        self._files, self.name = files, path
        self._spool = tempfile.TemporaryFile()  # noqa: SIM115 - `close` closes it.
        self._is_incomplete = False

    def writable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = 0) -> int:
        return self._spool.seek(offset, whence)

    def truncate(self, size: int | None = None) -> int:
        return self._spool.truncate(size)

    def write(self, data: ReadableBuffer) -> int:
        try:
            return self._spool.write(data)
        except OSError:
            self._is_incomplete = True
            raise

    def close(self) -> None:
        if not self.closed:
            super().close()
            with self._spool:
                if self._is_incomplete:
                    raise OSError(errno.EIO, "The file was not uploaded, because a write to it has failed", self.name)
                self._files.write(self.name, self._spool)


class _ReplacingArchive(tarfile.TarFile):
    """`tarfile` itself truncates an existing file before it has read the new content."""

    def makefile(self, tarinfo: tarfile.TarInfo, targetpath: Any) -> None:
        with _replacing(os.fspath(targetpath)) as partial:
            super().makefile(tarinfo, partial)


@contextmanager
def _replacing(target: str) -> Iterator[str]:
    """Yields the path for a new file, which replaces the target only once it is complete and on disk."""
    partial = f"{os.path.dirname(target)}/.faasm-{os.urandom(8).hex()}"
    try:
        yield partial
        if os.path.lexists(target):
            with open(partial, "rb") as file:
                os.fsync(file.fileno())
        os.replace(partial, target)
    finally:
        if os.path.exists(partial):
            os.remove(partial)


def _confined_members(archive: tarfile.TarFile, target: str) -> Iterator[tarfile.TarInfo]:
    """Replaces the extraction filters, which Debian 12's Python lacks. It never follows a symbolic link.

    It creates links itself, because `tarfile` substitutes an unchecked member for a link that it cannot create.
    """
    for member in archive:
        name = Path(member.name)
        followed = name.parent if member.issym() else name
        is_behind_link = any((target / prefix).is_symlink() for prefix in (followed, *followed.parents)[:-1])
        if name.anchor or ".." in name.parts or is_behind_link:
            raise tarfile.TarError(f"extracting {member.name!r} could write outside {target!r}")
        _check_type(member, target / name)
        if member.issym() and name.parts:
            link = target / name
            link.parent.mkdir(parents=True, exist_ok=True)
            link.unlink(missing_ok=True)
            link.symlink_to(member.linkname)
        elif member.isfile() or member.isdir():
            member.mode &= 0o755
            member.uid = member.gid = -1
            yield member
        else:
            raise tarfile.TarError(f"{member.name!r} has an unexpected type")


def _without_owner(member: tarfile.TarInfo, target: str) -> tarfile.TarInfo:
    """Rejects members outside the target. Extracted files belong to this process's user."""
    name = Path(member.name.lstrip("/"))
    path = target / name
    if name.parts and path.is_symlink():
        # The filter and the extraction would follow the old link. A new link may replace one that leads outside.
        tarfile.tar_filter(member.replace(name=str(name.parent)) if member.issym() else member, target)
        path.unlink()
    member = tarfile.tar_filter(member, target)
    _check_type(member, path)
    unset: Any = None
    return member.replace(uid=unset, gid=unset, uname=unset, gname=unset)


def _check_type(member: tarfile.TarInfo, path: Path) -> None:
    """Rejects a member that cannot replace what is at its path. `tarfile` could omit it without an error."""
    if member.issym() and path.is_dir() and not path.is_symlink():
        raise _os_error(errno.EISDIR, str(path))
    if member.isdir() and os.path.lexists(path) and not path.is_dir():
        raise _os_error(errno.EEXIST, str(path))


def _info(view: dict[str, Any]) -> FileInfo:
    seconds, _, fraction = view["modified"].rstrip("Z").partition(".")
    modified = datetime.fromisoformat(seconds).replace(tzinfo=timezone.utc).timestamp() + float(f"0.{fraction}0")
    kind = "directory" if view["kind"] == "folder" else view["kind"]
    return FileInfo(view["name"], kind, view["size"], modified)


def _os_error(code: int, path: str) -> OSError:
    return OSError(code, os.strerror(code), path)


@contextmanager
def _os_errors(path: str) -> Iterator[None]:
    try:
        yield
    except NotFoundError:
        raise _os_error(errno.ENOENT, path) from None
    except AlreadyExistsError as error:
        reason = error.detail.rpartition(": ")[2]
        code = next((code for text, code in _CONFLICTS.items() if text in reason), errno.EEXIST)
        raise _os_error(code, path) from None
    except SourceError as error:
        raise OSError(errno.EIO, f"Failed to read the source: {error}", path) from None
