"""Performs the file operations of tasks on the driver."""

from __future__ import annotations

import errno
import os
from typing import Any

from .. import files
from . import protocol
from .cache import FileCache, own_writers
from .protocol import Request, Response

# These need nothing from the cache.
_DIRECT = ("readlink", "rmdir", "chmod", "chown")


def _entry_path(path: str) -> str:
    """Resolves all links but the last component."""
    directory, name = os.path.split(path.rstrip("/"))
    return os.path.join(os.path.realpath(directory), name)


def _kind(entry: os.DirEntry[str]) -> str:
    return "link" if entry.is_symlink() else "directory" if entry.is_dir() else "file" if entry.is_file() else "other"


def _is_on_node(cache: FileCache, path: str, node_path: str, is_query: bool) -> bool:
    """Uploaded files take precedence, and a change to them never affects the driver's."""
    if cache.is_uploaded(node_path):
        return not is_query or not os.path.lexists(path) or files.exists(node_path)
    if node_path != os.path.normpath(path):
        return False  # It is inside the working directory.
    # New entries of the root are the node's, and those of /tmp are private to the task.
    depth = 3 if node_path.startswith("/tmp/") else 2
    return node_path == "/" or not os.path.lexists("/".join(node_path.split("/")[:depth]))


def _open(cache: FileCache, request: Request) -> dict[str, Any]:
    given, names = request.paths[0], request.arguments["flags"]
    path = os.path.realpath(given)
    if os.path.exists(path) and not os.path.isfile(path) and not os.path.isdir(path):
        raise OSError(errno.ENOTSUP, "A task cannot open a pipe, socket or device of the driver")
    flags = sum(getattr(os, name) for name in names)
    # This checks the permissions and creates the file. If there are writers, the task truncates their copy instead.
    os.close(os.open(given, flags & ~os.O_TRUNC if cache.has_writers(path) else flags, request.arguments["mode"]))
    if os.path.isdir(path):
        return {"path": cache.open_directory(path), "is_directory": True}
    node_path = cache.open(path, is_read_only="O_RDONLY" in names)
    if "O_RDONLY" not in names:
        truncates_copy = "O_TRUNC" in names and cache.has_writers(path)
        cache.add_writer(path, request.task, "O_APPEND" in names and not truncates_copy)
    return {"path": node_path, "is_directory": False}


def _stat(cache: FileCache, path: str, follow_symlinks: bool) -> dict[str, Any]:
    if cache.written:
        cache.write_back(os.path.realpath(path))
    status = os.stat(path, follow_symlinks=follow_symlinks)
    return {"fields": list(status), "named": status.__reduce__()[1][1]}


def _list(cache: FileCache, path: str, node_path: str) -> dict[str, str]:
    with os.scandir(path) as entries:
        kinds = {entry.name: _kind(entry) for entry in entries}
    return kinds | {entry.name: entry.kind for entry in cache.uploaded_entries(node_path)}


def _perform_locally(cache: FileCache, request: Request) -> Any:
    path, arguments = request.paths[0], request.arguments
    match request.operation:
        case "open":
            return _open(cache, request)
        case "stat":
            return _stat(cache, path, **arguments)
        case "list":
            return _list(cache, path, request.node_paths[0])
        case "is_open":
            return bool(list(own_writers(path)))
        case "mkdir":
            os.mkdir(path, **arguments)
            cache.open_directory(os.path.realpath(path))
        case "unlink":
            os.unlink(path)
            cache.evict(_entry_path(path))
        case "rename":
            source, target = map(_entry_path, request.paths)
            cache.write_back(source)
            os.replace(*request.paths)
            cache.rename(source, target)
        case "link":
            cache.write_back(os.path.realpath(path))
            os.link(*request.paths, **arguments)
        case "symlink":
            os.symlink(arguments["target"], path)
        case "utime":
            cache.write_back(os.path.realpath(path))
            options: Any = {key: tuple(value) if type(value) is list else value for key, value in arguments.items()}
            os.utime(path, **options)
            cache.note_local_change(os.path.realpath(path))
        case "access":
            os.lstat(path)  # The error makes the task look among its deployed files.
            return os.access(path, **arguments)
        case name if name in _DIRECT:
            return getattr(os, name)(path, **arguments)
        case name:
            raise OSError(errno.ENOSYS, f"Unknown file operation {name!r}")
    return None


def perform(cache: FileCache, request: Request, is_repeated: bool) -> Response:
    """Performs a request, unless its paths belong to the node or it repeats a change."""
    is_query = protocol.is_query(request.operation, request.arguments)
    # A listing combines the entries of both sides.
    if not (request.operation == "list" and request.paths != ["/"] and os.path.isdir(request.paths[0])):
        sides = {_is_on_node(cache, *pair, is_query) for pair in zip(request.paths, request.node_paths, strict=True)}
        if len(sides) > 1:
            raise OSError(errno.EXDEV, "One path is on the driver and the other on the node; use shutil.move")
        if sides == {True}:
            return Response(is_on_node=True)
    # A new directory destroys nothing, and its name may differ from that in the first import.
    if is_repeated and not is_query and request.operation != "mkdir":
        return Response(is_skipped=True)
    return Response(_perform_locally(cache, request))
