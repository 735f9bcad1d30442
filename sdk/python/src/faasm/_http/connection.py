"""A persistent, non-blocking HTTP/1.1 connection that carries one invocation at a time.

`http.client` needs a thread for each request in flight, and takes longer to parse a response than
a node takes to run a short call.
"""

from __future__ import annotations

import errno
import functools
import io
import os
import selectors
import socket
import ssl
from typing import TYPE_CHECKING

from .call import FRAMES_TYPE, BatchDecoder, FrameDecoder
from .node import Node, configure_socket
from .response import Response

if TYPE_CHECKING:
    from .._call import Bytes

# A smaller input is copied behind the head, which saves a system call.
SMALL_BYTES = 1 << 16
RECEIVE_BYTES = 1 << 16
MAX_HEAD_BYTES = 1 << 16
# The limit on a function's output.
MAX_BODY_BYTES = 1 << 30

# The header as a node sends it. A proxy may change its case or spacing.
_CALL_ID_FIELD = b"\r\nfaasm-call-id: "

_READ = selectors.EVENT_READ
_READ_WRITE = selectors.EVENT_READ | selectors.EVENT_WRITE
_WOULD_BLOCK = (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError)


@functools.lru_cache(maxsize=16)  # Without the call id, most heads differ only in their date and length.
def _parse_head(head: bytes) -> tuple[int, dict[str, str]]:
    lines = head.decode("latin-1").lower().split("\r\n")
    headers = {}
    for line in lines[1:]:
        name, _, value = line.partition(":")
        headers[name] = value.strip()
    return int(lines[0][9:12]), headers


class ResponseParser:
    """Parses one response incrementally. Malformed input raises `ValueError` or `LookupError`."""

    __slots__ = ("_body", "_chunk_left", "_decoder", "_pending", "call_id", "frames", "headers", "status", "unfilled")

    def __init__(self, is_batch: bool = False) -> None:
        self._decoder = BatchDecoder if is_batch else FrameDecoder
        self.status = 0
        self.call_id: str | None = None
        self.frames: FrameDecoder | None = None
        # The part of a body of known length that is still missing. It is received in place.
        self.unfilled: memoryview | None = None
        self._pending = b""
        self._chunk_left = 0

    def feed(self, data: bytes) -> Response | None:
        """Consumes bytes, and returns the response once it is complete."""
        if self._pending:
            data, self._pending = self._pending + data, b""
        if self.status:
            return self._feed_chunks(data)
        head, separator, rest = data.partition(b"\r\n\r\n")
        if not separator:
            return self._keep(data)
        before, _, after = head.partition(_CALL_ID_FIELD)
        call_id, line_end, after = after.partition(b"\r\n")
        self.status, headers = _parse_head(before + line_end + after)
        self.headers = headers
        self.call_id = call_id.decode("latin-1").strip().lower() or headers.get("faasm-call-id")
        if headers.get("content-type") == FRAMES_TYPE:
            self.frames = self._decoder(self.call_id)
        if "transfer-encoding" in headers:
            self._body = io.BytesIO()
            return self._feed_chunks(rest)
        length = int(headers["content-length"])
        if length == len(rest):
            return self._complete(rest)
        if not len(rest) < length <= MAX_BODY_BYTES:
            raise ValueError("invalid Content-Length")
        # `getvalue` returns this buffer without a copy.
        self._body = io.BytesIO(bytes(length))
        self._body.write(rest)
        self.unfilled = self._body.getbuffer()[len(rest) :]
        return None

    def filled(self, count: int) -> Response | None:
        """Records that `count` bytes were received into `unfilled`."""
        assert self.unfilled is not None
        self.unfilled = self.unfilled[count:] or None
        return None if self.unfilled else self._complete(self._body.getvalue())

    def _feed_chunks(self, data: bytes) -> Response | None:
        pieces: list[bytes] = []
        at = 0
        is_complete = False
        while at < len(data):
            if self._chunk_left:
                piece = data[at : at + self._chunk_left]
                pieces.append(piece)
                self._chunk_left -= len(piece)
                at += len(piece)
                if data[at : at + 2] == b"\r\n":
                    at += 2
                continue
            end = data.find(b"\r\n", at)
            if end < 0:
                break
            # An empty line follows each chunk, and may arrive after it.
            if end > at:
                self._chunk_left = int(data[at:end].partition(b";")[0], 16)
                if not 0 <= self._chunk_left <= MAX_BODY_BYTES:
                    raise ValueError("invalid chunk size")
                if self._chunk_left == 0:
                    is_complete = data.endswith(b"\r\n\r\n", end)
                    break
            at = end + 2
        # The header and the payload of a frame are separate chunks, which are faster to decode together.
        (self.frames.feed if self.frames else self._body.write)(b"".join(pieces))
        if is_complete:
            return Response(self.status, self.headers, self._body.getvalue())
        return self._keep(data[at:])

    def _keep(self, data: bytes) -> Response | None:
        if len(data) > MAX_HEAD_BYTES:
            raise ValueError("the response has an overlong head or line")
        self._pending = data
        return None

    def _complete(self, body: bytes) -> Response:
        if self.frames:
            self.frames.feed(body)
        return Response(self.status, self.headers, body)


class Connection:
    """A socket that is registered with a selector. Its methods raise `OSError` if it fails."""

    __slots__ = ("_events", "_fd", "_is_open", "_selector", "_sock", "_template", "_tls", "node", "parser", "unsent")

    def __init__(self, node: Node, tls: ssl.SSLContext, selector: selectors.BaseSelector) -> None:
        self.node = node
        self.parser = ResponseParser()
        # While this is not empty, the node cannot have started the call.
        self.unsent: list[memoryview] = []
        fields = {"host": node.authority, **node.credentials}
        headers = "".join(f"{name}: {value}\r\n" for name, value in fields.items())
        fixed = [text.encode().replace(b"%", b"%%") for text in (node.prefix, headers)]
        self._template = b"POST " + fixed[0] + b"%b HTTP/1.1\r\n" + fixed[1] + b"content-length: %d\r\n\r\n%b"
        self._tls = tls if node.tls else None
        self._is_open = False
        self._selector = selector
        self._events = _READ_WRITE
        self._sock = socket.socket(node.family)
        try:
            self._fd = self._sock.fileno()
            self._sock.setblocking(False)
            configure_socket(self._sock)
            code = self._sock.connect_ex(node.address)
            if code not in (0, errno.EINPROGRESS):
                raise OSError(code, os.strerror(code))
            selector.register(self._fd, self._events, self)
        except OSError:
            self._sock.close()
            raise

    def send(self, path: bytes, data: Bytes, is_batch: bool = False) -> None:
        """Starts a request."""
        self.parser = ResponseParser(is_batch)
        if len(data) <= SMALL_BYTES:
            self.unsent = [memoryview(self._template % (path, len(data), data))]
        else:
            self.unsent = [memoryview(self._template % (path, len(data), b"")), memoryview(data)]
        if self._is_open:
            self._flush()

    def advance(self, events: int) -> Response | None:
        """Performs the I/O that is possible, and returns the response once it is complete."""
        if not self._is_open:
            self._establish()
            return None
        # A node may respond, and close, before it has read a large input.
        response = self._receive() if events & _READ else None
        if response is None and self.unsent:
            self._flush()
        return response

    def close(self) -> None:
        """Closes the connection, which cancels its call."""
        self._selector.unregister(self._fd)
        self._sock.close()

    def abandon(self) -> None:
        """Closes a forked child's descriptor, without touching the selector that it shares with its parent."""
        self._sock.close()

    def _establish(self) -> None:
        if code := self._sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
            raise OSError(code, os.strerror(code))
        if self._tls:
            host = self.node.host
            self._sock = self._tls.wrap_socket(self._sock, server_hostname=host, do_handshake_on_connect=False)
            self._tls = None
        if isinstance(self._sock, ssl.SSLSocket):
            try:
                self._sock.do_handshake()
            except _WOULD_BLOCK as blocked:
                self._watch(_READ if isinstance(blocked, ssl.SSLWantReadError) else _READ_WRITE)
                return
        self._is_open = True
        self._flush()

    def _flush(self) -> None:
        unsent = self.unsent
        try:
            while unsent:
                count = self._sock.send(unsent[0])
                if count == len(unsent[0]):
                    del unsent[0]
                else:
                    unsent[0] = unsent[0][count:]
        except _WOULD_BLOCK:
            self._watch(_READ_WRITE)
        else:
            self._watch(_READ)

    def _receive(self) -> Response | None:
        parser = self.parser
        try:
            while parser.unfilled is not None:
                count = self._sock.recv_into(parser.unfilled)
                if not count:
                    raise ConnectionResetError("the node closed the connection")
                if response := parser.filled(count):
                    return response
            data = self._sock.recv(RECEIVE_BYTES)
        except _WOULD_BLOCK:
            return None
        if not data:
            raise ConnectionResetError("the node closed the connection")
        return parser.feed(data)

    def _watch(self, events: int) -> None:
        if events != self._events:
            self._events = events
            self._selector.modify(self._fd, events, self)
