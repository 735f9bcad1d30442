"""Selects the process's backend, on first use."""

from __future__ import annotations

import sys

from .errors import NotSupportedError

TYPE_CHECKING = False
if TYPE_CHECKING:
    from ._backend import Backend

INSIDE = "_faasm" in sys.builtin_module_names

current: Backend | None = None
# The one that was last shut down. It serves completed futures, which need no connection.
closed: Backend | None = None


def backend() -> Backend:
    """Returns the backend. Outside a function, this connects as `faasm.init()` does."""
    global current
    if current is not None:
        return current
    if INSIDE:
        from ._guest import GuestBackend

        current = GuestBackend()
        return current
    from ._driver import connect

    return connect()


def function_backend(operation: str) -> Backend:
    """Returns the backend for an operation on the current call, without connecting to a cluster."""
    if current is None and not INSIDE:
        raise NotSupportedError(f"faasm.{operation}() works only inside a function; see faasm.in_function()")
    return backend()
