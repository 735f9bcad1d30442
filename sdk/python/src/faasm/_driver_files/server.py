"""Serves the driver's files to its tasks, on a loopback port that requires a token."""

from __future__ import annotations

import contextlib
import errno
import itertools
import json
import os
import socket
import sys
import threading
from typing import Any

from ..errors import FaasmError
from . import operations
from .cache import FileCache
from .listener import Listener
from .protocol import IMPORTS, Request, Response, encode

# Several times the size of the paths in a request.
_MAX_REQUEST_BYTES = 1 << 20
_MAX_LISTED = 10


class FileServer:
    """Has a thread for each task that uses files, and performs one request at a time."""

    def __init__(self, backend: Any) -> None:
        self.token = os.urandom(16).hex()
        self._cache = FileCache()
        self._cancelled: list[int] = []
        self._first_imports: dict[str, str] = {}
        self._lock = threading.RLock()
        self._closed = threading.Event()
        self._listener = Listener(self.token, self._serve)
        self.port = self._listener.port
        backend.on_close(self._close)

    def _serve(self, connection: socket.socket) -> None:
        # The connection fails if its task is aborted, which the task's future reports.
        with contextlib.suppress(OSError), connection, connection.makefile("rb") as reader:
            while line := reader.readline(_MAX_REQUEST_BYTES):
                connection.sendall(encode(self._respond(line)))

    def _is_repeated(self, request: Request) -> bool:
        """Tells whether a request is from the import of a module that the driver or a task has imported before."""
        name = request.module
        is_first = name not in sys.modules and self._first_imports.setdefault(name, request.replay) == request.replay
        return bool(name) and not is_first

    def _respond(self, line: bytes) -> Response:
        try:
            with self._lock:
                if self._closed.is_set():
                    return Response(error="EIO", message="The driver has shut down")
                while self._cancelled:
                    self._release_or_warn(self._cancelled.pop())
                request = Request(**json.loads(line))
                if request.operation in ("flush", "release"):
                    (self.flush if request.operation == "flush" else self.write_back)(request.task)
                    return Response()
                return operations.perform(self._cache, request, self._is_repeated(request))
        except OSError as error:
            return Response(error=errno.errorcode.get(error.errno or 0, "EIO"), message=error.strerror or str(error))
        except (ValueError, TypeError, NotImplementedError) as error:
            return Response(error="EINVAL", message=str(error))
        except FaasmError as error:
            return Response(error="EIO", message=f"Cannot copy the file between the driver and the node ({error})")

    def write_back(self, task: int) -> None:
        """Updates the files that a completed task has written."""
        if task in self._cache.written or IMPORTS in self._cache.written:
            with self._lock:
                self._cache.release(task)
                # A file that an import opened, such as a log, may be open in any task.
                for path in self._cache.written.get(IMPORTS, ()):
                    self._cache.write_back(path)

    def flush(self, task: int) -> None:
        """Updates the files that a running task has written so far."""
        if task in self._cache.written:
            with self._lock:
                for path in self._cache.written.get(task, ()):
                    self._cache.write_back(path)

    def cancel(self, task: int) -> None:
        """Has the next request write back a cancelled task's files. This takes no lock, so a finalizer may call it."""
        self._cancelled.append(task)

    def _release_or_warn(self, task: int) -> None:
        try:
            self._cache.release(task)
        except (OSError, FaasmError) as error:
            print(f"faasm: warning: cannot save a file that a task wrote: {error}", file=sys.stderr)

    def _close(self) -> None:
        self._closed.set()
        self._listener.close()
        with self._lock:
            for task in list(self._cache.written):
                self._release_or_warn(task)
            self._report_losses()

    def _report_losses(self) -> None:
        try:
            paths = list(itertools.islice(self._cache.files_only_on_node(), _MAX_LISTED + 1))
        except (OSError, FaasmError):
            return  # The node is already gone, which the tasks have reported.
        if paths:
            names = ", ".join(map(repr, paths[:_MAX_LISTED])) + (" and more" if len(paths) > _MAX_LISTED else "")
            print(
                f"faasm: warning: these files exist only on the temporary node, and are deleted with it: {names}. "
                "Keep them with faasm.files.download, or start a cluster with `faasm cluster up`",
                file=sys.stderr,
            )
