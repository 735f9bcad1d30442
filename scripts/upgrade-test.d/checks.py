"""Assertions, waits and output."""

import time
from collections.abc import Callable

# Generous, because a debug build on a loaded machine is slow.
TIMEOUT_S = 120


class TestError(Exception):
    pass


def say(text: str) -> None:
    print(text, flush=True)


def wait_for(what: str, holds: Callable[[], bool]) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not holds():
        if time.monotonic() > deadline:
            raise TestError(f"timed out waiting for {what}")
        time.sleep(0.1)


def expect(actual: object, expected: object) -> None:
    if actual != expected:
        raise TestError(f"expected {expected!r:.200}, but got {actual!r:.600}")
