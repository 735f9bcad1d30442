"""Repeats an idempotent operation while the cluster recovers from the loss of a node."""

from __future__ import annotations

import time

from ._session import INSIDE
from .errors import NodeLostError, TryAgainError, UnavailableError

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import TypeVar

    T = TypeVar("T")

# Several times the duration of a failover, in seconds.
_PATIENCE = 30.0
_INTERVAL = 0.05
# A driver's client has already waited for an unavailable cluster.
_TRANSIENT = (NodeLostError, TryAgainError, UnavailableError) if INSIDE else (NodeLostError, TryAgainError)


def retrying(operation: Callable[[], T], errors: tuple[type[Exception], ...] = _TRANSIENT) -> T:
    """Returns the operation's result, or raises its last error."""
    deadline = None
    while True:
        try:
            return operation()
        except errors:
            deadline = deadline or time.monotonic() + _PATIENCE
            if time.monotonic() > deadline:
                raise
        time.sleep(_INTERVAL)
