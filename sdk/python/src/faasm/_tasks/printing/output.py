"""Carries what tasks print to their caller.

A call has one log for both streams. A task therefore encloses what it writes to stdout in the
control characters SO and SI. A function can read the log of its child only if that has failed, so
a nested task also returns its log in its reply.
"""

from __future__ import annotations

import io
import os
import re
import sys
from typing import TYPE_CHECKING, Any

from ..._terminal import printable
from . import progress

if TYPE_CHECKING:
    from .console import ConsoleWriter

_STDOUT_BEGINS, _STDOUT_ENDS = b"\x0e", b"\x0f"
_MARKERS = re.compile(b"([\x0e\x0f])")
# A line is held back until it is complete, so that tasks do not interleave within lines, but only up to this size.
_MAX_LINE = 64 << 10

# In a nested task: its log so far. In an actor: the way to its driver.
captured: bytearray | ConsoleWriter | None = None
# Dropping these would close the descriptors.
_original_streams: list[object] = []


class _LogWriter(io.RawIOBase):
    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self.name = "<stdout>" if descriptor == 1 else "<stderr>"

    def writable(self) -> bool:
        return True

    def fileno(self) -> int:
        return self._descriptor

    def write(self, data: Any) -> int:
        marked = _STDOUT_BEGINS + data + _STDOUT_ENDS if self._descriptor == 1 else bytes(data)
        if captured is not None:
            captured.extend(marked)
        if captured is None or type(captured) is bytearray:
            while marked:
                marked = marked[os.write(self._descriptor, marked) :]
        return len(data)


def install() -> None:
    """Redirects a task's `sys.stdout` and `sys.stderr`."""
    if not _original_streams:
        _original_streams.extend([sys.stdout, sys.stderr])
        sys.stdout, sys.stderr = (
            io.TextIOWrapper(_LogWriter(descriptor), "utf-8", "backslashreplace", line_buffering=True)
            for descriptor in (1, 2)
        )
        sys.__stdout__, sys.__stderr__ = sys.stdout, sys.stderr  # type: ignore[misc]


class LogPrinter:
    """Prints the log of one task on this process's streams."""

    def __init__(self) -> None:
        self._stream = "stderr"
        self._partial = {"stdout": b"", "stderr": b""}

    def feed(self, data: bytes) -> None:
        """Prints the lines that this piece of the log completes."""
        for part in _MARKERS.split(data):
            if part in (_STDOUT_BEGINS, _STDOUT_ENDS):
                self._stream = "stdout" if part == _STDOUT_BEGINS else "stderr"
            elif part:
                text = self._partial[self._stream] + part
                end = max(text.rfind(b"\n"), text.rfind(b"\r")) + 1 or (len(text) if len(text) > _MAX_LINE else 0)
                self._partial[self._stream] = text[end:]
                _print(self._stream, text[:end])

    def finish(self) -> None:
        """Prints incomplete lines."""
        for stream, text in self._partial.items():
            _print(stream, text)
            self._partial[stream] = b""


def _print(name: str, data: bytes) -> None:
    if data:
        print_text(getattr(sys, name), data.decode("utf-8", "replace"))


def print_text(stream: Any, text: str) -> None:
    """Prints text from the cluster, without the characters that would control a terminal."""
    if stream is not None:
        progress.erase()
        try:
            stream.write(printable(text, stream))
            stream.flush()
        except (OSError, ValueError):
            pass  # The stream is closed, as with `| head`. That must not fail the task.
