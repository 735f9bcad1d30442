"""Ordered messages between a running task and its caller, through a log in the state.

Calls cannot address each other, so the reader polls. The log survives the loss of a node. Its records are numbered, so
that an append can be repeated, and it is divided into segments, which the reader deletes when it has passed them.
"""

from __future__ import annotations

import contextlib
import functools
import struct
from typing import TYPE_CHECKING

from ..._retry import retrying
from ...errors import NotFoundError

if TYPE_CHECKING:
    from ..._backend import Backend

# The record's number, its length, and whether it ends a message.
_HEADER = struct.Struct("<QI?")
_RECORDS_PER_SEGMENT = 256
# A read has room for several whole records, and bounds the reader's memory.
_RECORD_BYTES = 256 << 10
_READ_BYTES = 1 << 20


def delete_value(backend: Backend, key: str) -> None:
    """Deletes a value if it exists."""
    with contextlib.suppress(NotFoundError):
        retrying(lambda: backend.state_delete(key))


def read_value(backend: Backend, key: str, offset: int = 0, length: int | None = None) -> bytes:
    """Reads a value, which is empty if it does not exist."""
    try:
        return retrying(lambda: backend.state_get(key, offset, length))
    except NotFoundError:
        return b""


class ChannelWriter:
    """The only writer of a channel. It is not thread-safe."""

    def __init__(self, backend: Backend, key: str) -> None:
        self._backend = backend
        self._key = key
        self._count = 0

    def send(self, message: bytes) -> None:
        """Appends a message, which must not be empty."""
        for start in range(0, len(message), _RECORD_BYTES):
            piece = message[start : start + _RECORD_BYTES]
            record = _HEADER.pack(self._count, len(piece), start + len(piece) == len(message)) + piece
            retrying(functools.partial(self._backend.state_append, _segment(self._key, self._count), record))
            self._count += 1

    def delete(self) -> None:
        """Deletes what the reader has left."""
        for number in range(0, self._count, _RECORDS_PER_SEGMENT):
            delete_value(self._backend, _segment(self._key, number))


class ChannelReader:
    """The only reader of a channel. It is not thread-safe. If it `may_repeat` its reads, it deletes no segment."""

    def __init__(self, backend: Backend, key: str, may_repeat: bool = False) -> None:
        self._may_repeat = may_repeat
        self._backend = backend
        self._key = key
        self._count = 0
        self._offset = 0
        self._pieces: list[bytes] = []

    def receive(self) -> list[bytes]:
        """Returns the next messages without waiting. The list is empty only if there are none."""
        messages: list[bytes] = []
        while not messages:
            segment = _segment(self._key, self._count)
            data = read_value(self._backend, segment, self._offset, _READ_BYTES)
            if not (size := self._parse(data, messages)):
                break
            self._offset += size
            if _segment(self._key, self._count) != segment:
                self._offset = 0
                if not self._may_repeat:
                    self._backend.defer(functools.partial(delete_value, self._backend, segment))
        return messages

    def _parse(self, data: bytes, messages: list[bytes]) -> int:
        """Consumes the whole records, and returns their size."""
        start = 0
        while start + _HEADER.size <= len(data):
            number, length, is_last = _HEADER.unpack_from(data, start)
            end = start + _HEADER.size + length
            if end > len(data):
                break
            if number > self._count:
                raise NotFoundError(f"messages of a task were deleted from the value {self._key}")
            if number == self._count:
                self._count += 1
                self._pieces.append(data[end - length : end])
                if is_last:
                    messages.append(b"".join(self._pieces))
                    self._pieces.clear()
            start = end
        return start

    def delete(self) -> None:
        """Deletes the rest of a channel that has been read to its end."""
        if self._offset:
            self._offset = 0
            delete_value(self._backend, _segment(self._key, self._count))


def _segment(key: str, record: int) -> str:
    return f"{key}/{record // _RECORDS_PER_SEGMENT}"
