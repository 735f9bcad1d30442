"""Requests other than invocations. They block the caller, and never queue behind invocations."""

from __future__ import annotations

import collections
import contextlib
import http.client
import select
import socket
import ssl
import struct
import time
from collections.abc import Container, Iterator, Mapping
from dataclasses import dataclass, field
from typing import IO, TYPE_CHECKING

from ..errors import NodeLostError, UnavailableError
from .cluster import (
    CAPACITY_PATIENCE,
    MAX_IDLE,
    NETWORK_ERRORS,
    PROBE_TIMEOUT,
    RECONNECT_PATIENCE,
    UNAVAILABLE_PATIENCE,
    Cluster,
)
from .node import Node
from .response import Response

if TYPE_CHECKING:
    from .._call import Bytes

# Nodes give up on a read after 20 s. A write is not repeated, and committing a large one takes a while.
READ_TIMEOUT = 30.0
WRITE_TIMEOUT = 600.0
BLOCK_BYTES = 1 << 20
MAX_IDLE_CONNECTIONS = 16
RECONNECT_INTERVAL = 0.02


@dataclass
class Request:
    """A request. A list body is concatenated, and a file must be seekable. Statuses in `accept` are not raised."""

    method: str
    path: str
    body: Bytes | list[Bytes] | IO[bytes] = b""
    headers: Mapping[str, str] = field(default_factory=dict)
    accept: Container[int] = ()
    # True if a response that the cluster is unavailable always means that the request has changed no data.
    repeat_if_unavailable: bool = False
    is_idempotent: bool = False
    # The id of the node to ask, if it is available.
    node: str | None = None

    @property
    def is_repeatable(self) -> bool:
        """Whether the request can be repeated after a connection was lost."""
        return self.is_idempotent or self.method in ("GET", "HEAD")


class Download:
    """A response whose body has not been read. Closing it releases its connection."""

    def __init__(self, client: BlockingClient, node: Node, connection: http.client.HTTPConnection) -> None:
        self._client, self._node, self._connection = client, node, connection
        self._response = connection.getresponse()
        self.status = self._response.status
        self.headers = {name.lower(): value for name, value in self._response.getheaders()}

    def read(self, size: int | None = None) -> bytes:
        """Reads up to `size` bytes, or all. A truncated body raises `NodeLostError`."""
        try:
            data = self._response.read(size)
            if size and not data and self._response.length:
                raise http.client.IncompleteRead(data)
        except NETWORK_ERRORS as error:
            raise self._interrupted(error) from None
        return data

    def read_into(self, buffer: memoryview) -> int:
        """Reads at least one byte, or raises `NodeLostError`."""
        try:
            if count := self._response.readinto(buffer):
                return count
            raise http.client.IncompleteRead(b"")
        except NETWORK_ERRORS as error:
            raise self._interrupted(error) from None

    def reset_at_exit(self, is_wanted: bool) -> None:
        """Chooses whether closing the connection resets it, as the death of the process does too."""
        if (sock := self._connection.sock) is not None:
            with contextlib.suppress(OSError):  # It is closed already.
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", is_wanted, 0))

    def shut_down(self) -> None:
        """Tells the node that no request follows. Unread data would otherwise turn the close into a reset."""
        if (sock := self._connection.sock) is not None:
            with contextlib.suppress(OSError):  # It is closed already.
                sock.shutdown(socket.SHUT_WR)

    def _interrupted(self, error: BaseException) -> NodeLostError:
        self._connection.close()
        return NodeLostError(f"the download from {self._node.url} was interrupted: {error!r}")

    def finish(self) -> Response:
        """Reads the whole body."""
        with contextlib.closing(self):
            return Response(self.status, self.headers, self.read())

    def close(self) -> None:
        """Returns the connection to the pool if the body was read. Call this only once."""
        if self._response.isclosed() and self._connection.sock is not None:
            self._client.release(self._node, self._connection)
        else:
            self._response.close()
            self._connection.close()


class BlockingClient:
    """A pool of connections with failover. It is thread-safe without locks, so finalizers may use it."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._idle: collections.deque[tuple[Node, http.client.HTTPConnection, float]] = collections.deque()
        self.is_closed = False

    def request(self, request: Request) -> Response:
        """Sends a request and reads its response."""
        deadline = time.monotonic() + UNAVAILABLE_PATIENCE
        while True:
            download = self.stream(request)
            try:
                return download.finish()
            except NodeLostError:
                if not request.is_repeatable or time.monotonic() > deadline:
                    raise
            time.sleep(RECONNECT_INTERVAL)

    def stream(self, request: Request) -> Download:
        """Sends a request, and repeats it while it is rejected without effect."""
        started = time.monotonic()
        while True:
            node, download = self._exchange(request)
            if download.status < 400 or download.status in request.accept:
                return download
            response = download.finish()
            error = response.error()
            delay = response.retry_after(error)
            is_unavailable = isinstance(error, UnavailableError)
            now = time.monotonic()
            is_late = now - started > (UNAVAILABLE_PATIENCE if is_unavailable else CAPACITY_PATIENCE)
            # A change that is applied twice would undo what other clients have written in between.
            is_safe = request.is_repeatable or request.repeat_if_unavailable or response.had_no_effect()
            if delay is None or is_late or (is_unavailable and not is_safe):
                # Raising `error` would form a cycle with this frame, and keep the callers' objects alive.
                raise response.error()
            node.avoid_until = now + delay
            other = self._cluster.choose()
            if other is None or not other.is_preferred(now):
                time.sleep(delay)

    def release(self, node: Node, connection: http.client.HTTPConnection) -> None:
        """Keeps a connection for the next request."""
        if self.is_closed or len(self._idle) >= MAX_IDLE_CONNECTIONS:
            connection.close()
        else:
            self._idle.append((node, connection, time.monotonic()))

    def close(self) -> None:
        """Closes the idle connections, and rejects further requests."""
        self.is_closed = True
        for _, connection, _ in self._take_idle():
            connection.close()

    def _exchange(self, request: Request) -> tuple[Node, Download]:
        """Sends a request to a node that is up, and reads the head of its response."""
        deadline = time.monotonic() + 3 * READ_TIMEOUT
        while True:
            node, connection = self._connect(request.node)
            try:
                _send(connection, node, request)
                return node, Download(self, node, connection)
            except BaseException as error:
                connection.close()
                if not isinstance(error, NETWORK_ERRORS):
                    raise
                self._cluster.report_failure(node, error)
                if not request.is_repeatable or time.monotonic() > deadline:
                    raise NodeLostError(
                        f"the connection to {node.url} was lost ({node.problem}), so {request.method} "
                        f"{request.path} may or may not have taken effect"
                    ) from None

    def _connect(self, name: str | None) -> tuple[Node, http.client.HTTPConnection]:
        deadline = time.monotonic() + RECONNECT_PATIENCE
        while not self.is_closed:
            node = self._cluster.choose(name)
            if node is not None:
                if connection := self._reuse(node):
                    return node, connection
                try:
                    return node, self._cluster.open(node, PROBE_TIMEOUT)
                except OSError as error:
                    self._cluster.report_failure(node, error)
            if time.monotonic() > deadline and (node is None or self._cluster.choose() in (None, node)):
                raise self._cluster.unreachable()
            time.sleep(RECONNECT_INTERVAL)
        raise UnavailableError("this connection to the cluster was closed by faasm.shutdown() or by a fork")

    def _reuse(self, node: Node) -> http.client.HTTPConnection | None:
        others = []
        try:
            for owner, connection, since in self._take_idle():
                if not owner.up or time.monotonic() - since >= MAX_IDLE or _is_readable(connection):
                    connection.close()
                elif owner is node:
                    return connection
                else:
                    others.append((owner, connection, since))
            if len(others) >= MAX_IDLE_CONNECTIONS:
                others.pop()[1].close()  # The new connection replaces the oldest.
            return None
        finally:
            self._idle.extend(reversed(others))

    def _take_idle(self) -> Iterator[tuple[Node, http.client.HTTPConnection, float]]:
        while True:
            try:
                entry = self._idle.pop()
            except IndexError:
                return
            yield entry


def _send(connection: http.client.HTTPConnection, node: Node, request: Request) -> None:
    body = request.body
    if isinstance(body, (bytes, bytearray, memoryview)):
        length = len(body)
    elif isinstance(body, list):
        length = sum(map(len, body))
    else:
        length = body.seek(0, 2)
        body.seek(0)
    headers = {**node.credentials, **request.headers, "content-length": str(length)}
    connection.sock.settimeout(READ_TIMEOUT if request.is_repeatable else WRITE_TIMEOUT)
    content = body if isinstance(body, (bytes, bytearray, memoryview, list)) else _blocks(body, length)
    # A node may reject an upload before its end. If it sent no response, reading that fails.
    with contextlib.suppress(BrokenPipeError, ConnectionResetError, ssl.SSLEOFError):
        connection.request(request.method, node.prefix + request.path, content, headers)


class SourceError(Exception):
    """A local file could not be read. Unlike `OSError`, this is not mistaken for a network failure."""


def _blocks(file: IO[bytes], length: int) -> Iterator[bytes]:
    """Yields exactly the announced length, even if the file grows meanwhile."""
    while length:
        try:
            block = file.read(min(length, BLOCK_BYTES))
        except OSError as error:
            raise SourceError(str(error)) from error
        if not block:
            raise SourceError("the file was truncated during the upload")
        length -= len(block)
        yield block


def _is_readable(connection: http.client.HTTPConnection) -> bool:
    """An idle connection is readable only if the node has closed it."""
    poll = select.poll()
    poll.register(connection.sock, select.POLLIN)
    return bool(poll.poll(0))
