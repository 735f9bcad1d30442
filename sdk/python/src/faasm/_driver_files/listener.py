"""Accepts and authenticates the file server's connections. Any local account can connect to its port."""

from __future__ import annotations

import contextlib
import hmac
import selectors
import socket
import threading
import time
from collections.abc import Callable
from typing import NamedTuple

from .protocol import AUTHENTICATED, HOST

# A task sends the token as soon as it has connected, and connects again if it was too slow.
_AUTHENTICATION_SECONDS = 10
# A quarter of the smallest common limit on descriptors, which is 256 on macOS.
_MAX_UNAUTHENTICATED = 64
# The interval at which deadlines and the shutdown are noticed.
_CHECK_SECONDS = 1
# The pause after a failure to accept a connection, such as for lack of descriptors.
_ACCEPT_RETRY_SECONDS = 0.05


class _Handshake(NamedTuple):
    deadline: float
    received: bytearray


class Listener:
    """Authenticates all connections in one thread, and then runs `serve` in a new thread for each.

    At the limit, a new connection replaces the oldest unauthenticated one, so that idle ones cannot lock out a task.
    """

    def __init__(self, token: str, serve: Callable[[socket.socket], None]) -> None:
        self._expected = f"{token}\n".encode()
        self._serve = serve
        self._socket = socket.create_server((HOST, 0), backlog=socket.SOMAXCONN)
        self._socket.setblocking(False)
        self.port: int = self._socket.getsockname()[1]
        self._selector = selectors.DefaultSelector()
        self._selector.register(self._socket, selectors.EVENT_READ)
        # The oldest is first.
        self._handshakes: dict[socket.socket, _Handshake] = {}
        self._closed = threading.Event()
        threading.Thread(target=self._run, name="faasm-files", daemon=True).start()

    def close(self) -> None:
        """Stops accepting connections. Authenticated ones stay open."""
        self._closed.set()
        with self._socket, contextlib.suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)

    def _run(self) -> None:
        with self._selector:
            while not self._closed.is_set():
                ready = {key.fileobj for key, _ in self._selector.select(_CHECK_SECONDS)}
                now = time.monotonic()
                for connection, handshake in list(self._handshakes.items()):
                    if connection in ready:
                        self._receive(connection, handshake.received)
                    if connection in self._handshakes and now >= handshake.deadline:
                        self._reject(connection)
                if self._socket in ready:
                    self._accept()
            for connection in self._handshakes:
                connection.close()

    def _accept(self) -> None:
        if len(self._handshakes) >= _MAX_UNAUTHENTICATED:
            self._reject(next(iter(self._handshakes)))
        try:
            connection, _ = self._socket.accept()
        except OSError:
            self._closed.wait(_ACCEPT_RETRY_SECONDS)
            return
        try:
            connection.setblocking(False)
            # The first response must not wait for the acknowledgement of `AUTHENTICATED`.
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self._selector.register(connection, selectors.EVENT_READ)
        except OSError:
            connection.close()
        else:
            self._handshakes[connection] = _Handshake(time.monotonic() + _AUTHENTICATION_SECONDS, bytearray())

    def _receive(self, connection: socket.socket, received: bytearray) -> None:
        try:
            part = connection.recv(len(self._expected) - len(received))
        except BlockingIOError:
            return
        except OSError:
            part = b""
        received += part
        if hmac.compare_digest(received, self._expected):
            self._admit(connection)
        elif not part or b"\n" in part or len(received) == len(self._expected):
            self._reject(connection)

    def _admit(self, connection: socket.socket) -> None:
        self._forget(connection)
        try:
            connection.setblocking(True)
            connection.sendall(AUTHENTICATED)
            threading.Thread(target=self._serve, args=(connection,), name="faasm-files", daemon=True).start()
        except (OSError, RuntimeError):
            # The task is gone, or there are too many threads. In that case, the task reports the closed connection.
            connection.close()

    def _reject(self, connection: socket.socket) -> None:
        self._forget(connection)
        connection.close()

    def _forget(self, connection: socket.socket) -> None:
        self._selector.unregister(connection)
        del self._handshakes[connection]
