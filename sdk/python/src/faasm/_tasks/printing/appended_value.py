"""Reads a value in the state to which many calls append, and empties it from time to time."""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Callable
from typing import Any

from ...errors import FaasmError
from ..submission.channel import read_value

# If the driver has exited, the writers stop appending at this size.
MAX_BYTES = 8 << 20


class AppendedValueReader:
    """The only reader of a value, on a driver. It deletes the value at the size `delete_at`, and is thread-safe."""

    def __init__(self, backend: Any, key: str, consume: Callable[[bytes], None], delete_at: int) -> None:
        self._backend = backend
        self._delete_at = delete_at
        self._key = key
        self._consume = consume
        self._offset = 0
        self._lock = threading.RLock()

    def read_new(self) -> None:
        """Passes on what has been appended. After a failure, the next call does."""
        with self._lock, contextlib.suppress(FaasmError):
            self._advance(read_value(self._backend, self._key, self._offset))
            if self._offset >= self._delete_at and self._backend.state_delete_if(self._key, self._read_rest):
                self._offset = 0

    def _read_rest(self, value: bytes) -> bool:
        self._advance(value[self._offset :])
        return True

    def _advance(self, data: bytes) -> None:
        self._offset += len(data)
        if data:
            self._consume(data)
