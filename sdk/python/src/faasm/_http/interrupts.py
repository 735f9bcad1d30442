"""Defers Ctrl-C while the main thread changes state that other calls depend on.

A `KeyboardInterrupt` between reading a response and delivering it would leave an unrelated future
pending forever, and a notebook goes on using its futures after an interrupt.
"""

from __future__ import annotations

# The wrappers in `signal` convert handlers to enums, which takes longer than sending a call.
import _signal  # type: ignore[import-not-found]
import threading
from collections.abc import Callable
from signal import SIGINT
from types import FrameType

Handler = Callable[[int, FrameType | None], object]


class InterruptGuard:
    """Replaces the program's SIGINT handler between `enter` and `leave`, and runs it at safe points."""

    def __init__(self, wake: Callable[[], None]) -> None:
        self.pending = False
        self._wake = wake
        self._main = threading.main_thread().ident
        self._handler = self._defer
        self._previous: Handler = _signal.default_int_handler

    def enter(self) -> bool:
        """Starts deferring, and returns whether `leave` must be called."""
        if threading.get_ident() != self._main:
            return False
        previous = _signal.getsignal(SIGINT)
        if previous is self._handler or not callable(previous):
            return False
        self._previous = previous
        _signal.signal(SIGINT, self._handler)
        return True

    def leave(self) -> None:
        """Restores the handler, unless a callback has installed another, and runs it if it is due."""
        current = _signal.signal(SIGINT, self._previous)
        if current is not self._handler:
            _signal.signal(SIGINT, current)
        if self.pending:
            self.deliver()

    def deliver(self) -> None:
        """Runs the handler for a deferred interrupt, which usually raises `KeyboardInterrupt`."""
        if threading.get_ident() == self._main:
            self.pending = False
            self._previous(SIGINT, None)

    def _defer(self, _number: int, _frame: FrameType | None) -> None:
        # A second interrupt is not deferred, so that it can stop a callback that hangs.
        if self.pending:
            self.deliver()
        else:
            self.pending = True
            self._wake()
