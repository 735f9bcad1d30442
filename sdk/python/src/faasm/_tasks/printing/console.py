"""Carries what actors print to a driver, through a value in the state to which they append.

The log of a message would not do: its sender may be a task that never reads the reply, and an actor also prints between
its messages.
"""

from __future__ import annotations

import contextlib
import os
import sys
import threading
import time
from typing import Any

from ...errors import FaasmError, NotFoundError
from .appended_value import MAX_BYTES, AppendedValueReader
from .output import LogPrinter

_KEY = "actor-output"
_POLL_SECONDS = 0.2
# An append takes a round trip to the replicas. Beyond a burst, lines are collected for this interval.
_BURST, _APPEND_SECONDS = 20, 0.02
_APPEND_BYTES = _DELETE_AT = 256 << 10


class ConsoleWriter:
    """An actor's end. What it cannot append goes to the log of the current message."""

    def __init__(self, backend: Any, prefix: str) -> None:
        # Of the session that has sent the latest message.
        self.prefix = prefix
        self._backend = backend
        self._buffer = bytearray()
        self._lock = threading.RLock()
        self._has_printed = False
        self._busy_until = 0.0
        self._unchecked_bytes = 0

    def extend(self, data: bytes, /) -> None:
        """Receives a piece of the actor's output."""
        with self._lock:
            self._buffer += data
            self._has_printed = True
            now = time.monotonic()
            if self._busy_until - now < _BURST * _APPEND_SECONDS:
                self._busy_until = max(self._busy_until, now) + _APPEND_SECONDS
            elif len(self._buffer) < _APPEND_BYTES:
                self._backend.defer(self.flush, _APPEND_SECONDS)
                return
            self.flush()

    def flush(self) -> None:
        """Sends what was collected."""
        with self._lock:
            data, self._buffer = memoryview(self._buffer), bytearray()
            with contextlib.suppress(FaasmError):
                while data and self._has_capacity():
                    self._backend.state_append(self.prefix + _KEY, data[:_APPEND_BYTES])
                    self._unchecked_bytes += len(data[:_APPEND_BYTES])
                    data = data[_APPEND_BYTES:]
            while data:
                data = data[os.write(2, data) :]

    def _has_capacity(self) -> bool:
        if self._unchecked_bytes >= _APPEND_BYTES:
            with contextlib.suppress(NotFoundError):
                if self._backend.state_size(self.prefix + _KEY) >= MAX_BYTES:
                    return False
            self._unchecked_bytes = 0
        return True

    def finish_call(self) -> bool:
        """Sends everything, and returns whether the actor has printed since the previous call."""
        sys.stdout.flush()
        sys.stderr.flush()
        has_printed, self._has_printed = self._has_printed, False
        if has_printed:
            self.flush()
        return has_printed


class ConsoleReader:
    """A driver's end."""

    def __init__(self, backend: Any, prefix: str) -> None:
        self._backend = backend
        self._reader = AppendedValueReader(backend, prefix + _KEY, self._print, _DELETE_AT)
        self._printer = LogPrinter()
        self._is_started = False
        self._closed = threading.Event()

    def start(self) -> None:
        """Polls from now on."""
        if not self._is_started:
            self._is_started = True
            threading.Thread(target=self._run, name="faasm-console", daemon=True).start()

    def _run(self) -> None:
        while not self._closed.wait(_POLL_SECONDS):
            self.print_new()

    def print_new(self) -> None:
        """Prints what has been appended. After a failure, the next poll does."""
        self._reader.read_new()

    def _print(self, data: bytes) -> None:
        if self._backend.log_to_driver:
            self._printer.feed(data)

    def close(self) -> None:
        """Prints the rest, and stops polling."""
        self._closed.set()
        if self._is_started:
            self.print_new()
            self._printer.finish()
