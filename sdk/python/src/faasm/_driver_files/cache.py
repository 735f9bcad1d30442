"""The copies of the driver's files on the node. Local paths are absolute and free of links. Not thread-safe."""

from __future__ import annotations

import contextlib
import dataclasses
import errno
import fcntl
import os
import shutil
import time
from collections.abc import Iterator

from .. import files
from .protocol import IMPORTS

# The copies of files outside the working directory. Those inside it have their relative path, so that
# `faasm.files` and other functions find what a task wrote.
_OUTSIDE = "/.driver"
_RESERVED = ("tmp", "dev", "proc", "opt", "etc", "usr", _OUTSIDE[1:])
# File times advance in ticks, so a file this recent could change again and keep its time.
_CLOCK_TICK_NS = 20_000_000


def _local_version(path: str) -> object:
    try:
        status = os.stat(path)
    except FileNotFoundError:
        return None
    return status.st_ino, status.st_size, status.st_mtime_ns


def _node_version(info: files.FileInfo) -> object:
    return info.size, info.modified


def _conflict(path: str) -> OSError:
    return OSError(errno.ESTALE, "The file changed on the driver while a task had it open for writing", path)


def own_writers(path: str) -> Iterator[int]:
    """Yields the descriptors through which the driver writes a file. Another thread may close them at any time."""
    for descriptor in map(int, os.listdir("/dev/fd")):
        with contextlib.suppress(OSError):
            is_writable = fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_ACCMODE != os.O_RDONLY
            if is_writable and os.path.samefile(descriptor, path):
                yield descriptor


def _open_to_append(path: str, flags: int) -> int:
    """Shares the offset of the driver's own descriptor, as a fork does, or its next write would overwrite ours."""
    for descriptor in own_writers(path):
        with contextlib.suppress(OSError), open(os.dup(descriptor), "wb", buffering=0) as shared:
            if os.path.samefile(shared.fileno(), path) and shared.tell() >= os.path.getsize(path):
                return os.dup(shared.fileno())
    return os.open(path, flags, 0o666)


def _prefixes(path: str) -> list[str]:
    parts = path.rstrip("/").split("/")
    return ["/".join(parts[:count]) for count in range(2, len(parts) + 1)]


@dataclasses.dataclass
class _Copy:
    """A cached file. The versions and the size are those of the last transfer."""

    node_path: str
    local_version: object = None
    node_version: object = None
    size: int = 0
    may_be_stale: bool = False
    # The incomplete tasks that have opened it for writing, and whether all of them only append.
    writers: set[int] = dataclasses.field(default_factory=set)
    is_append_only: bool = True

    def is_changed_on_node(self, info: files.FileInfo) -> bool:
        return self.node_version != _node_version(info)

    def record_transfer(self, path: str, info: files.FileInfo) -> None:
        status = os.stat(path)
        self.local_version, self.node_version, self.size = _local_version(path), _node_version(info), info.size
        is_recent = time.time_ns() - status.st_ctime_ns < _CLOCK_TICK_NS
        self.may_be_stale = status.st_size != info.size or (is_recent and info.size > 0)


class FileCache:
    """Copies files to the node when tasks open them, and back when tasks have written them."""

    def __init__(self) -> None:
        self._base = os.getcwd().rstrip("/") + "/"
        self._copies: dict[str, _Copy] = {}
        # The local path of each copy, and the directories that were created for the copies.
        self._originals: dict[str, str] = {}
        self._directories: set[str] = set()
        # The local paths that each task has opened for writing.
        self.written: dict[int, set[str]] = {}

    def is_uploaded(self, node_path: str) -> bool:
        """Tells whether a path is, or is inside, something that the user put on the node."""
        first = next((prefix for prefix in _prefixes(node_path) if prefix not in self._directories), None)
        return first is not None and first not in self._originals and files.exists(first)

    def uploaded_entries(self, node_path: str) -> list[files.FileInfo]:
        """Returns what the user put into a directory of the node."""
        try:
            entries = {os.path.join(node_path, entry.name): entry for entry in files.list(node_path)}
        except (FileNotFoundError, NotADirectoryError):
            return []
        return [
            entry for path, entry in entries.items() if path not in self._originals and path not in self._directories
        ]

    def _node_path(self, path: str) -> str:
        relative = path.removeprefix(self._base)
        if relative != path and relative.partition("/")[0] not in _RESERVED and not self.is_uploaded(f"/{relative}"):
            return f"/{relative}"
        return f"{_OUTSIDE}/{os.getpid()}{path}"

    def _make_directory(self, node_path: str) -> None:
        if node_path != "/" and node_path not in self._directories:
            for prefix in self._originals.keys() & _prefixes(node_path):
                self.evict(self._originals[prefix])  # A directory has replaced this file.
            files.mkdir(node_path)
            self._directories.update(_prefixes(node_path))

    def open_directory(self, path: str) -> str:
        """Returns the node's counterpart of a directory."""
        node_path = self._node_path(path)
        self._make_directory(node_path)
        return node_path

    def _allocate(self, path: str) -> str:
        node_path = self._node_path(path)
        if node_path in self._directories:  # A file has replaced this directory.
            node_path = f"{_OUTSIDE}/{os.urandom(8).hex()}"
        self._make_directory(os.path.dirname(node_path))
        return node_path

    def open(self, path: str, is_read_only: bool) -> str:
        """Returns the path of a current copy."""
        copy = self._copies.get(path) or _Copy(self._allocate(path))
        version = _local_version(path)
        if copy.writers and not copy.is_append_only and copy.local_version != version:
            if copy.writers != {IMPORTS}:
                raise _conflict(path)
            copy.writers.clear()
        if copy.writers and copy.is_append_only and is_read_only:
            self.write_back(path)
            if copy.local_version != _local_version(path) or copy.size != os.path.getsize(path):
                # The writers' copy lacks what the driver has written meanwhile.
                merged = f"{_OUTSIDE}/{os.getpid()}-merged{path}"
                self._make_directory(os.path.dirname(merged))
                files.upload(path, merged)
                return merged
        is_current = not copy.may_be_stale and copy.local_version == version
        # Replacing a copy would detach the descriptors of its writers. The user may have removed it.
        if not copy.writers and not (is_current and files.exists(copy.node_path)):
            files.upload(path, copy.node_path)
            copy.record_transfer(path, files.stat(copy.node_path))
            copy.may_be_stale |= version != copy.local_version
            copy.is_append_only = True
            self._copies[path], self._originals[copy.node_path] = copy, path
        return copy.node_path

    def add_writer(self, path: str, task: int, is_append: bool) -> None:
        """Notes that a task has opened a copy for writing."""
        copy = self._copies[path]
        copy.is_append_only = is_append and (copy.is_append_only or not copy.writers)
        copy.writers.add(task)
        self.written.setdefault(task, set()).add(path)

    def has_writers(self, path: str) -> bool:
        """Tells whether the copy may be newer than the file."""
        return path in self._copies and bool(self._copies[path].writers)

    def note_local_change(self, path: str) -> None:
        """Notes that a task changed the file's times, which is not a conflict."""
        if self.has_writers(path):
            self._copies[path].local_version = _local_version(path)

    def write_back(self, path: str) -> None:
        """Updates a file from its copy, if tasks have changed that."""
        if not self.has_writers(path):
            return
        copy = self._copies[path]
        info = files.stat(copy.node_path)
        if not copy.is_changed_on_node(info):
            return
        is_append = copy.is_append_only and info.size >= copy.size
        has_diverged = copy.local_version != _local_version(path)
        if has_diverged and not is_append:
            copy.node_version = _node_version(info)
            raise _conflict(path)
        with (
            files.open(copy.node_path, "rb") as reader,
            open(path, "ab", opener=_open_to_append) if is_append else open(path, "r+b") as writer,
        ):
            reader.seek(copy.size if is_append else 0)
            shutil.copyfileobj(reader, writer)
            size = reader.tell()
            if not is_append:
                writer.truncate()
        copy.record_transfer(path, info)
        copy.size = size
        copy.may_be_stale |= has_diverged

    def release(self, task: int) -> None:
        """Writes back all files of a task that has completed, and then raises the first error."""
        errors = []
        for path in self.written.pop(task, ()):
            try:
                self.write_back(path)
            except OSError as error:
                errors.append(error)
            if path in self._copies:
                self._copies[path].writers.discard(task)
        if errors:
            raise errors[0]

    def evict(self, path: str) -> None:
        """Deletes the copy of a file. Open descriptors keep its contents."""
        copy = self._copies.pop(path, None)
        if copy is not None:
            del self._originals[copy.node_path]
            with contextlib.suppress(FileNotFoundError):
                files.remove(copy.node_path)

    def rename(self, source: str, target: str) -> None:
        """Moves the copies after a file or directory was renamed."""
        if source == target:
            return
        self.evict(target)
        inside = [path for path in self._copies if path.startswith(source + "/")] if os.path.isdir(target) else []
        for old in [source] if source in self._copies else inside:
            new = target + old.removeprefix(source)
            self.evict(new)
            node_path = self._allocate(new)
            files.rename(self._copies[old].node_path, node_path)
            copy = self._copies[new] = self._copies.pop(old)
            del self._originals[copy.node_path]
            copy.node_path, self._originals[node_path] = node_path, new
            for task in copy.writers:
                self.written[task].add(new)

    def files_only_on_node(self, directory: str = "/") -> Iterator[str]:
        """Yields the files whose contents the driver does not have."""
        for entry in files.list(directory):
            path = os.path.join(directory, entry.name)
            if entry.kind == "directory":
                yield from self.files_only_on_node(path) if path != _OUTSIDE else ()
            elif not (copy := self._copies.get(self._originals.get(path, ""))) or copy.is_changed_on_node(entry):
                yield path
