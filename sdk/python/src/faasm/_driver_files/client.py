"""Decides which paths of a task are the driver's, and sends the requests for them."""

from __future__ import annotations

import _socket
import errno
import fcntl
import json
import os
import stat
from collections.abc import Sequence
from typing import Any

from .._snapshot import is_taking_snapshot
from ..errors import UnavailableError
from . import replay
from .protocol import HOST, IMPORTS, NODE_ROOT, PROJECT, Request, Response, encode, is_query

_NODE_PATHS = tuple(
    f"{path}/"
    for path in (
        *(NODE_ROOT, "/dev", "/proc", "/sys", "/usr/share/zoneinfo", "/etc/localtime", "/etc/net-ca.pem"),
        *("/opt/faasm", "/opt/numpy", "/opt/packages", "/opt/python"),
    )
)
_RECEIVE_BYTES = 1 << 16
# A function cannot list its descriptors.
_CHECKED_DESCRIPTORS = 256
# The server closes a connection that is slow to send the token, especially if many others are waiting.
_MAX_CONNECTION_ATTEMPTS = 10


def _is_written_file(descriptor: int) -> bool:
    try:
        return stat.S_ISREG(os.fstat(descriptor).st_mode) and bool(fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_WRONLY)
    except OSError:
        return False


class FileClient:
    """A task's view of the driver's file system."""

    def __init__(self, port: int, token: str, directory: str, project: str) -> None:
        self._node_paths = (*_NODE_PATHS, f"{project}/")
        self._port, self._token = port, token
        # Threads and finalizers may send requests at any time, so each request takes a connection for itself.
        self._idle: list[_socket.socket] = []
        # The driver's path of each open directory.
        self.directories: dict[int, str] = {}
        # Whether the task has used its private /tmp.
        self.uses_tmp = False
        self._has_written = False
        self.start_task(IMPORTS, directory)

    def start_task(self, task: int, directory: str) -> None:
        """Adopts the working directory that the driver had when it submitted the task."""
        self._task = task
        self._base = directory.rstrip("/") + "/"
        # None while the working directory is one of the node's.
        self.directory: str | None = directory

    importing = staticmethod(replay.importing)

    def deployed_paths(self, path: str) -> list[str]:
        """Returns where a file that the driver lacks may be. Those of `include=` appear in the working directory."""
        return [PROJECT + self.node_path(path), *([path] if path.startswith(f"{PROJECT}/") else [])]

    def scratch_entries(self) -> list[str]:
        """Returns the names in the task's private /tmp."""
        return sorted(os.listdir(f"{NODE_ROOT}/tmp"))

    def write_back(self) -> None:
        """For an actor, which never completes: updates the driver's files, and disconnects so that it can hibernate."""
        if self._has_written:
            self._has_written = any(map(_is_written_file, range(3, _CHECKED_DESCRIPTORS)))
            self.request("flush" if self._has_written else "release", [self._base], [self._base])
        while self._idle:
            self._idle.pop().close()

    def is_open_on_driver(self, path: str) -> bool:
        """Tells whether the driver has a file open for writing, which a forked process would inherit."""
        return bool(self.request("is_open", [path], [path]).value)

    def resolve(self, path: Any, dir_fd: int | None = None) -> str | None:
        """Returns the absolute path on the driver, or None if the path cannot be the driver's."""
        if isinstance(path, int):
            return self.directories.get(path)
        text = os.fsdecode(path)
        if not text or "\0" in text:
            return None
        if text.startswith("/"):
            is_special = f"{text}/".startswith(self._node_paths) and not text.startswith("/dev/shm/")
            return None if is_special else text
        directory = self.directory if dir_fd is None else self.directories.get(dir_fd)
        return None if directory is None else os.path.join(directory, text)

    def node_path(self, path: str) -> str:
        """The root of the node's files corresponds to the driver's working directory."""
        path = os.path.normpath(path)
        return "/" + path[len(self._base) :] if f"{path}/".startswith(self._base) else path

    def request(self, operation: str, paths: Sequence[str], given: Sequence[Any], **arguments: Any) -> Response:
        """Sends a request, and raises its error with the paths as the task has `given` them."""
        request = Request(operation, list(paths), [self.node_path(path) for path in paths], arguments, self._task)
        if imports := replay.current():
            request.module, request.replay = imports.module, imports.identifier
        try:
            response = Response(**json.loads(self._exchange(encode(request))))
        except OSError as error:
            # `glob` and `exists` would take an `OSError` for a missing file.
            raise UnavailableError(f"cannot reach the driver for its file {paths[0]}: {error}") from None
        if response.is_skipped:
            raise replay.Skipped(paths[0])
        if response.error is not None:
            first, *others = (path if isinstance(path, int) else os.fspath(path) for path in given)
            raise OSError(getattr(errno, response.error, errno.EIO), response.message, first, None, *others or [None])
        self._has_written |= operation == "open" and not response.is_on_node and not is_query(operation, arguments)
        self.uses_tmp |= response.is_on_node and paths[-1].startswith("/tmp/")
        return response

    def _exchange(self, data: bytes) -> bytearray:
        try:
            connection = self._idle.pop()
        except IndexError:
            return self._exchange_on_new_connection(data)
        return self._exchange_on(connection, data, bytearray(), is_new=False)

    def _exchange_on_new_connection(self, data: bytes) -> bytearray:
        for _ in range(_MAX_CONNECTION_ATTEMPTS - 1):
            reply = bytearray()
            try:
                return self._exchange_on(_socket.socket(), data, reply, is_new=True)
            except ConnectionError:
                # Until the server has sent `AUTHENTICATED`, it has not read the request, so a retry is safe.
                if reply:
                    raise
        return self._exchange_on(_socket.socket(), data, bytearray(), is_new=True)

    def _exchange_on(self, connection: _socket.socket, data: bytes, reply: bytearray, is_new: bool) -> bytearray:
        """Receives into `reply`, so that the caller sees what has arrived before a failure."""
        try:
            if is_new:
                connection.settimeout(None)  # A copy may take long. The task's own deadline applies.
                connection.connect((HOST, self._port))
                data = f"{self._token}\n".encode() + data
            connection.sendall(data)
            while not reply.endswith(b"\n"):
                part = connection.recv(_RECEIVE_BYTES)
                if not part:
                    raise ConnectionResetError("the connection was closed")
                reply += part
        finally:
            if reply.endswith(b"\n") and not is_taking_snapshot():
                self._idle.append(connection)
            else:
                connection.close()
        return reply
