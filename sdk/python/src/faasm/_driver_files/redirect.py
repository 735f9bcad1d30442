"""Replaces the functions that take paths, so that a task uses the driver's files."""

from __future__ import annotations

import _io
import _sqlite3
import builtins
import errno
import io
import os
import posix
import stat
import sys
import tokenize
import types
from collections.abc import Callable, Sequence
from importlib.machinery import PathFinder
from typing import Any

from .. import files
from . import protocol, replay
from .client import FileClient
from .entries import DirectoryEntry, DirectoryIterator
from .protocol import NODE_ROOT, OPEN_FLAGS, PROJECT

_ACCESS_MODES = {os.O_RDONLY: "O_RDONLY", os.O_WRONLY: "O_WRONLY", os.O_RDWR: "O_RDWR"}
# The functions that the driver runs as they are, with their positional parameters after the path.
_FORWARDED = {
    "mkdir": ["mode"],
    "rmdir": [],
    "unlink": [],
    "chmod": ["mode"],
    "chown": ["uid", "gid"],
    "utime": ["times"],
}

_native = types.SimpleNamespace(**vars(posix), io_open=io.open, FileIO=io.FileIO, connect=_sqlite3.connect)
_client: FileClient


def _route(operation: str, path: Any, dir_fd: int | None, arguments: dict[str, Any]) -> tuple[Any, Any]:
    """Returns None and the driver's result, or else the path on which the caller performs the operation itself."""
    resolved = _client.resolve(path, dir_fd)
    if resolved is None:
        return path, None
    is_query = protocol.is_query(operation, arguments)
    imports = replay.current()
    if imports and is_query and (stand_in := imports.stand_ins.get(os.path.normpath(resolved))):
        return stand_in, None
    try:
        response = _client.request(operation, [resolved], [path], **arguments)
    except replay.Skipped as skipped:
        if operation == "open":
            raise
        if operation in ("unlink", "rmdir"):
            skipped.replay.remove(skipped.path)
        return None, None
    except FileExistsError:
        if operation == "mkdir" and imports and imports.has_removed(os.path.normpath(resolved)):
            return None, None
        raise
    except FileNotFoundError:
        for deployed in _client.deployed_paths(resolved):
            if is_query and _native.access(deployed, os.F_OK):
                return deployed, None
        raise
    return (_client.node_path(resolved), None) if response.is_on_node else (None, response.value)


def _forward(name: str, parameters: Sequence[str]) -> Callable[..., Any]:
    def forwarded(path: Any, *args: Any, dir_fd: int | None = None, **options: Any) -> Any:
        node_path, value = _route(name, path, dir_fd, dict(zip(parameters, args, strict=False), **options))
        return value if node_path is None else getattr(_native, name)(node_path, *args, dir_fd=dir_fd, **options)

    return forwarded


def _forward_pair(name: str) -> Callable[..., None]:
    def forwarded(src: Any, dst: Any, *, src_dir_fd: Any = None, dst_dir_fd: Any = None, **options: Any) -> None:
        paths = [path for path in (_client.resolve(src, src_dir_fd), _client.resolve(dst, dst_dir_fd)) if path]
        if len(paths) == 1:
            raise OSError(errno.EXDEV, os.strerror(errno.EXDEV), src, None, dst)
        if not paths:
            getattr(_native, name)(src, dst, src_dir_fd=src_dir_fd, dst_dir_fd=dst_dir_fd, **options)
            return
        try:
            if _client.request(name, paths, [src, dst], **options).is_on_node:
                getattr(_native, name)(*map(_client.node_path, paths), **options)
        except replay.Skipped as skipped:
            if name == "rename":
                skipped.replay.remove(skipped.path, os.path.normpath(paths[1]))

    return forwarded


def _like(path: Any, name: str | bytes) -> Any:
    """Returns a name with the same string type as a path."""
    return os.fsdecode(name) if isinstance(path, int) or isinstance(os.fspath(path), str) else os.fsencode(name)


def _stat(path: Any, *, dir_fd: int | None = None, follow_symlinks: bool = True) -> Any:
    node_path, value = _route("stat", path, dir_fd, {"follow_symlinks": follow_symlinks})
    if node_path is not None:
        return _native.stat(node_path, dir_fd=dir_fd, follow_symlinks=follow_symlinks)
    named = {name: field for name, field in value["named"].items() if hasattr(os.stat_result, name)}
    return os.stat_result(value["fields"], named)


def _access(path: Any, mode: int, **options: Any) -> Any:
    try:
        return _forward("access", ["mode"])(path, mode, **options)
    except OSError:
        return False


def _listdir(path: Any = None) -> Any:
    path = "." if path is None else path
    node_path, kinds = _route("list", path, None, {})
    return [_like(path, name) for name in (kinds if node_path is None else _native.listdir(node_path))]


def _scandir(path: Any = None) -> Any:
    path = "." if path is None else path
    node_path, kinds = _route("list", path, None, {})
    if node_path is path:
        return _native.scandir(path)
    if node_path is not None:
        kinds = dict.fromkeys(_native.listdir(node_path))
    return DirectoryIterator([DirectoryEntry(path, _like(path, name), kind) for name, kind in kinds.items()])


def _route_open(path: Any, flags: int, mode: int = 0o666, dir_fd: int | None = None) -> tuple[Any, Any]:
    access = _ACCESS_MODES.get(flags & (os.O_RDONLY | os.O_WRONLY | os.O_RDWR), "O_RDONLY")
    names = [access, *(name for name in OPEN_FLAGS if flags & getattr(os, name))]
    return _route("open", path, dir_fd, {"flags": names, "mode": mode})


def _open(path: Any, flags: int, mode: int = 0o777, *, dir_fd: int | None = None) -> Any:
    try:
        node_path, copy = _route_open(path, flags, mode, dir_fd)
    except replay.Skipped as skipped:
        return skipped.replay.open(skipped.path, flags)
    if node_path is not None:
        return _native.open(node_path, flags, mode, dir_fd=dir_fd)
    descriptor = _native.open(copy["path"], flags & ~os.O_EXCL, mode)
    if copy["is_directory"]:
        _client.directories[descriptor] = str(_client.resolve(path, dir_fd))
    return descriptor


def _close(fd: int) -> None:
    _client.directories.pop(fd, None)
    _native.close(fd)


def _opener(path: Any, flags: int) -> Any:
    descriptor = _open(path, flags, 0o666)
    _client.directories.pop(descriptor, None)  # A file object rejects a directory, and closes it itself.
    return descriptor


def _io_open(file: Any, *args: Any, **options: Any) -> Any:
    options.update(zip(("mode", "buffering", "encoding", "errors", "newline", "closefd", "opener"), args, strict=False))
    stream = _native.io_open(file, **{**options, "opener": options.get("opener") or _opener})
    if imports := replay.current():
        imports.streams.add(stream)
    return stream


def _truncate(path: Any, length: int) -> None:
    descriptor = os.dup(path) if isinstance(path, int) else _open(path, os.O_WRONLY)
    try:
        os.ftruncate(descriptor, length)
    finally:
        _close(descriptor)


class _FileIOType(type):
    """`open` still creates instances of the original class."""

    def __instancecheck__(cls, instance: object) -> bool:
        return type.__instancecheck__(_native.FileIO if cls is _FileIO else cls, instance)


class _FileIO(io.FileIO, metaclass=_FileIOType):  # type: ignore[metaclass]
    def __init__(self, file: Any, mode: str = "r", closefd: bool = True, opener: Any = None) -> None:
        super().__init__(file, mode, closefd, opener or _opener)


def _connect(database: Any, *args: Any, **options: Any) -> Any:
    from urllib.parse import quote, unquote, urlsplit

    path = os.fsdecode(database)
    uri = urlsplit(path) if options.get("uri") and path.startswith("file:") else None
    path, parameters = (unquote(uri.path), uri.query.split("&")) if uri else (path, [])
    if path not in ("", ":memory:") and "mode=memory" not in parameters:
        is_read_only = "mode=ro" in parameters or (os.path.exists(path) and not os.access(path, os.W_OK))
        flags = os.O_RDONLY if is_read_only else os.O_RDWR | (0 if "mode=rw" in parameters else os.O_CREAT)
        try:
            node_path, copy = _route_open(path, flags)
            database = node_path or copy["path"]
        except replay.Skipped as skipped:
            with replay.importing():
                connection = _connect(database, *args, **options)
            skipped.replay.protect(connection)
            return connection
        except OSError as error:
            raise _sqlite3.OperationalError("unable to open database file") from error
        if uri or is_read_only:
            database = f"file:{quote(database)}?{'&'.join(parameters + ['mode=ro'] * is_read_only)}"
            options["uri"] = True
    return _native.connect(database, *args, **options)


def _symlink(src: Any, dst: Any, target_is_directory: bool = False, *, dir_fd: int | None = None) -> None:
    node_path, _ = _route("symlink", dst, dir_fd, {"target": os.fsdecode(src)})
    if node_path is not None:
        _native.symlink(src, node_path, dir_fd=dir_fd)


def _chdir(path: Any) -> None:
    node_path, value = _route("stat", path, None, {"follow_symlinks": True})
    if node_path is not None:
        _native.chdir(node_path)
        _client.directory = None
    elif stat.S_ISDIR(value["fields"][stat.ST_MODE]):
        _client.directory = os.path.realpath(str(_client.resolve(path)))
    else:
        raise NotADirectoryError(errno.ENOTDIR, os.strerror(errno.ENOTDIR), path)


def _os_functions() -> dict[str, Callable[..., Any]]:
    return {
        **{name: _forward(name, parameters) for name, parameters in _FORWARDED.items()},
        "access": _access,
        "chdir": _chdir,
        "close": _close,
        "fchdir": lambda fd: _chdir(fd),
        "fstat": lambda fd: _stat(fd),
        "getcwd": lambda: _client.directory or _native.getcwd(),
        "getcwdb": lambda: os.fsencode(os.getcwd()),
        "link": _forward_pair("link"),
        "listdir": _listdir,
        "lstat": lambda path, *, dir_fd=None: _stat(path, dir_fd=dir_fd, follow_symlinks=False),
        "open": _open,
        "readlink": lambda path, *, dir_fd=None: _like(path, _forward("readlink", [])(path, dir_fd=dir_fd)),
        "remove": _forward("unlink", []),
        "rename": _forward_pair("rename"),
        "replace": _forward_pair("rename"),
        "scandir": _scandir,
        "stat": _stat,
        "symlink": _symlink,
        "truncate": _truncate,
    }


def _replace(name: str, function: Any, *modules: types.ModuleType) -> None:
    original = getattr(modules[0], name, None)
    if original is None:
        return
    # With these names, the function is pickled as the original.
    function.__module__, function.__name__, function.__qualname__ = modules[0].__name__, name, name
    for module in modules:
        setattr(module, name, function)
    for supported in (os.supports_dir_fd, os.supports_fd, os.supports_follow_symlinks):
        if original in supported:
            supported.add(function)


def install(port: int, token: str, directory: str, origins: dict[str, str], project: str) -> FileClient:
    """Redirects file access. `origins` has the driver's path of each file that is deployed in `project`.

    This must precede the import of `glob`, `pathlib` and other modules that keep references to the functions.
    """
    global _client
    _client = FileClient(port, token, directory, project)
    sys.path[:] = [project if entry == PROJECT else entry for entry in sys.path]
    for name, function in _os_functions().items():
        _replace(name, function, os, posix)
    _replace("open", _io_open, io, _io, builtins)
    _replace("open_code", lambda path: _io_open(path, "rb"), io, _io)
    _replace("FileIO", _FileIO, io)
    _replace("connect", _connect, _sqlite3)
    vars(tokenize)["_builtin_open"] = _io_open
    files._root = NODE_ROOT
    sys.dont_write_bytecode = True
    sys.meta_path.insert(sys.meta_path.index(PathFinder), replay.DeployedModuleFinder(origins, project))
    return _client
