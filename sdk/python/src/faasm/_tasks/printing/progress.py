"""A progress bar on the terminal."""

from __future__ import annotations

import contextlib
import os
import sys
import time
from collections.abc import Callable

# Maps that complete sooner show no bar.
_DELAY = 0.25
INTERVAL = 0.1
_WIDTH = 24

_is_visible = False


def is_terminal() -> bool:
    """Tells whether stderr can show a bar."""
    return sys.stderr is not None and sys.stderr.isatty() and os.environ.get("TERM") != "dumb"


def _write(text: str) -> None:
    with contextlib.suppress(OSError, ValueError):
        sys.stderr.write(text)
        sys.stderr.flush()


def show(message: str) -> None:
    """Shows a message on a terminal, until `erase`."""
    global _is_visible
    if is_terminal():
        _is_visible = True
        _write(f"\r{message}\x1b[K")


def erase() -> None:
    """Clears the bar's line, before something else is printed."""
    global _is_visible
    if _is_visible:
        _is_visible = False
        _write("\r\x1b[K")


def note(line: str) -> None:
    """Prints a line that stays, also in a notebook or a log."""
    if sys.stderr is not None:
        erase()
        _write(f"{line}\n")


class Bar:
    """The progress of one map."""

    def __init__(self, name: str, total: int | None) -> None:
        self._name = name if name.isprintable() else ascii(name)
        self._total = total
        self._start = time.monotonic()
        self._next_update = self._start + _DELAY
        self._line = ""

    def draw(self, completed: Callable[[], int]) -> None:
        """Shows the bar, and updates its text if that is due."""
        global _is_visible
        now = time.monotonic()
        if now >= self._next_update:
            self._next_update = now + INTERVAL
            self._line = self._format(completed(), now - self._start)
        elif _is_visible or not self._line:
            return
        _is_visible = True
        _write(f"\r{self._line}\x1b[K")

    def _format(self, done: int, elapsed: float) -> str:
        count = str(done)
        if self._total:
            filled = min(_WIDTH, _WIDTH * done // self._total)
            count = f"[{'#' * filled}{'-' * (_WIDTH - filled)}] {done}/{self._total}"
        try:
            columns = os.get_terminal_size(sys.stderr.fileno()).columns or 80
        except (OSError, ValueError):
            columns = 80
        return f"{self._name} {count}  {elapsed:.0f} s, {done / elapsed:.1f} tasks/s"[: columns - 1]
