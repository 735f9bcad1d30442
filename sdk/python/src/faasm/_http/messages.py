"""Sends messages to one actor in order, over connections that have no order among them.

This is go-back-N. Messages are numbered and leave in batches, each once a node has admitted the previous one. After a
failure, all that have no outcome are sent again, through any node. The actor recognizes those that it already has.
"""

from __future__ import annotations

import functools
import math
import os
import struct
import threading
import time
from typing import TYPE_CHECKING

from .._call import CallResult
from ..errors import FaasmError, NodeLostError, NotFoundError, TryAgainError, UnavailableError
from .call import FRAME_HEADER_BYTES, Call
from .cluster import CAPACITY_PATIENCE
from .response import Response

if TYPE_CHECKING:
    from .._call import ActorTarget, Bytes, OnDone, OnLog
    from .loop import EventLoop
    from .node import Node

_HEADER = struct.Struct(">cI")
_TOMBSTONE = _HEADER.pack(b"C", 0)
# Every frame of a response begins with a message's number. An output follows its result and the actor's generation.
_NUMBERED_HEADER, _OUTPUT_OFFSET = struct.Struct(">cIQ"), 9
_BATCH_MESSAGES, _BATCH_BYTES = 256, 1 << 20
# Each batch in flight takes a connection. An actor that handles one message at a time gains nothing from more.
_SERIAL_BATCHES = 4
_RESEND_DELAY = 0.1


class Message:
    """A message that has no outcome yet."""

    __slots__ = ("data", "number", "on_done", "on_log", "path", "sender", "target")
    sender: Sender

    def __init__(self, path: bytes, target: ActorTarget, data: Bytes, on_done: OnDone) -> None:
        self.path, self.target, self.data, self.on_done = path, target, data, on_done
        self.on_log: OnLog | None = None
        self.number = 0

    def cancel(self) -> None:
        """Withdraws the message, unless the actor has already started on it."""
        self.sender.cancel(self)

    def withdraw(self) -> bool:
        """Like `cancel`, and returns whether the message had no outcome yet."""
        return self.sender.cancel(self)


class _Batch:
    """One request."""

    def __init__(self, numbers: range) -> None:
        self.numbers = numbers
        self._rest = bytearray()

    def frames(self, data: bytes) -> list[tuple[bytes, int, bytes]]:
        """Consumes a piece of the response, and returns the kind, number and payload of each complete frame."""
        buffer: bytes | bytearray = data
        if self._rest:
            self._rest += data
            buffer = self._rest
        frames, at, size = [], 0, len(buffer)
        while (start := at + _NUMBERED_HEADER.size) <= size:
            kind, length, number = _NUMBERED_HEADER.unpack_from(buffer, at)
            if (end := at + FRAME_HEADER_BYTES + length) > size:
                break
            frames.append((kind, number, bytes(buffer[start:end])))
            at = end
        if self._rest:
            del self._rest[:at]
        elif at < size:
            self._rest += data[at:]
        return frames


class Sender:
    """One process's messages to one actor. It is thread-safe, and leaves their callbacks to the loop."""

    def __init__(self, loop: EventLoop) -> None:
        self._loop = loop
        self._id = os.urandom(16).hex().encode()
        self._lock = threading.RLock()
        self._open: dict[int, Message] = {}
        # The last number that was assigned, sent and admitted, and up to which all have an outcome.
        self._last = self._sent = self._admitted = self._acknowledged = 0
        # Messages up to this number may have reached the actor in an earlier batch.
        self._repeated = 0
        self._batches: dict[_Batch, Call] = {}
        # Batches that take the same route do not overtake each other.
        self._node: Node | None = None
        self._resend_at = 0.0
        self._failing_since = math.inf

    def is_idle(self) -> bool:
        """Tells whether all messages have an outcome."""
        return not self._open

    def has_admitted(self, message: Message) -> bool:
        """Tells whether a node has a message, and will deliver it even if this process exits."""
        return message.number <= self._admitted

    def is_admitting(self) -> bool:
        """Tells whether a node has yet to admit the last batch."""
        return self._admitted < self._sent

    def send(self, message: Message) -> None:
        """Queues a message behind the earlier ones."""
        with self._lock:
            self._last += 1
            message.sender, message.number = self, self._last
            self._open[self._last] = message
            self._flush()

    def cancel(self, message: Message) -> bool:
        """Replaces a message with a tombstone, unless it has an outcome. Returns whether it did."""
        with self._lock:
            is_open = self._open.pop(message.number, None) is not None
            if is_open and message.number <= self._sent:
                # If this is lost, the message runs, as it does if this comes too late.
                self._loop.submit(self._request(message.path, message.number, _TOMBSTONE, lambda _: None))
            return is_open

    def _request(self, path: bytes, first: int, body: bytes, on_done: OnDone) -> Call:
        path = b"%b&sender=%b&first=%d&ack=%d" % (path, self._id, first, self._acknowledged)
        call = Call(path, body, on_done, self._loop)
        call.is_batch, call.node, call.not_before = True, self._node, self._resend_at
        return call

    def _flush(self) -> None:
        if self._admitted < self._sent or self._sent == self._last:
            return
        while self._acknowledged < self._last and self._acknowledged + 1 not in self._open:
            self._acknowledged += 1
        first = end = max(self._sent, self._acknowledged) + 1
        head = self._open.get(first) or next(filter(None, map(self._open.get, range(first, self._last + 1))), None)
        if head is None or (head.target.is_serial and len(self._batches) >= _SERIAL_BATCHES):
            return
        parts: list[Bytes] = []
        size = 0
        while end <= self._last and end - first < _BATCH_MESSAGES:
            message = self._open.get(end)
            if message is None:
                parts.append(_TOMBSTONE)
            elif message is head or (message.path == head.path and size + len(message.data) <= _BATCH_BYTES):
                parts += _HEADER.pack(b"U" if message.target.is_upgrade else b"M", len(message.data)), message.data
                size += len(message.data)
            else:
                break
            end += 1
        batch = _Batch(range(first, end))
        call = self._request(head.path, first, b"".join(parts), functools.partial(self._on_end, batch))
        call.on_log = functools.partial(self._on_data, batch)
        self._loop.submit(call)
        self._batches[batch], self._sent = call, end - 1

    def _on_data(self, batch: _Batch, data: bytes) -> None:
        with self._lock:
            if batch not in self._batches:
                return
            self._node = self._batches[batch].node
            for kind, number, payload in batch.frames(data):
                if kind == b"A":
                    if number < self._sent:  # The node is at capacity.
                        batch.numbers = range(batch.numbers.start, number + 1)
                        self._resend_at = time.monotonic() + _RESEND_DELAY
                    self._admitted = self._sent = number
                elif kind == b"O":
                    self._complete(number, CallResult(payload[_OUTPUT_OFFSET:], payload[0]))
                elif kind == b"E":
                    error = Response(500, {}, payload).error()
                    if isinstance(error, TryAgainError | UnavailableError) and number in self._open:
                        self._go_back(error)
                        break
                    if error.applied == "not-this-attempt":
                        self._reject(number, error)
                    else:
                        self._complete(number, error)
                elif kind == b"L" and (message := self._open.get(number)) and message.on_log:
                    self._loop.call_soon(message.on_log, payload)
            self._continue()

    def _on_end(self, batch: _Batch, outcome: CallResult | Exception) -> None:
        with self._lock:
            if self._batches.pop(batch, None) is None:
                return
            if isinstance(outcome, UnavailableError):  # The dispatcher has already waited for the cluster.
                self._fail_all(outcome)
            elif isinstance(outcome, Exception):
                if not isinstance(outcome, NodeLostError):
                    for number in batch.numbers:
                        self._reject(number, outcome)
                self._go_back(outcome)
            elif self._admitted + 1 < batch.numbers.stop or any(map(self._open.__contains__, batch.numbers)):
                self._go_back(NodeLostError("the node ended its response early"))
            self._continue()

    def _continue(self) -> None:
        try:
            if self._sent < self._last:
                self._flush()
        except FaasmError as error:  # The loop is closed.
            self._fail_all(error)

    def _complete(self, number: int, outcome: CallResult | Exception) -> None:
        if (message := self._open.pop(number, None)) is not None:
            self._failing_since = math.inf
            self._loop.call_soon(message.on_done, outcome)

    def _reject(self, number: int, error: Exception) -> None:
        """Fails a message with an error that says nothing about an earlier copy of it."""
        if number <= self._repeated and not isinstance(error, NotFoundError):
            error = UnavailableError(f"the actor may or may not have handled the message: {error}")
        self._complete(number, error)

    def _go_back(self, error: Exception) -> None:
        now = time.monotonic()
        is_new_failure = now - self._resend_at > CAPACITY_PATIENCE
        self._failing_since = now if is_new_failure else min(self._failing_since, now)
        self._resend_at = now + _RESEND_DELAY
        self._drop_batches()
        if now - self._failing_since > CAPACITY_PATIENCE:
            self._fail_all(UnavailableError(f"the actor may or may not have received the message: {error}"))

    def _fail_all(self, error: Exception) -> None:
        self._drop_batches()
        for number in list(self._open):
            self._complete(number, error)

    def _drop_batches(self) -> None:
        while self._batches:
            self._batches.popitem()[1].cancel()
        self._repeated = max(self._repeated, self._sent)
        self._sent = self._admitted = self._acknowledged
        self._node = None
