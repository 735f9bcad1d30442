"""How a task is cancelled, and how it takes part in that inside the cluster.

The cluster raises `KeyboardInterrupt` in a task that accepts an interruption, as Ray does. It aborts the task if that
has not returned after a grace period.
"""

from __future__ import annotations

import enum
import sys

from ..._session import INSIDE

if INSIDE:
    import _faasm

    from ..._guest.calls import has_supervision

# The grace period of the cluster.
GRACE_SECONDS = 10.0
# How long a caller waits for an interrupted task, which includes the time for the messages.
UNWINDING_SECONDS = GRACE_SECONDS + 5


class Cancellation(enum.Enum):
    """What a cancellation does to a running task. The host uses the same values."""

    TASK_ONLY = 1
    RECURSIVE = 2
    FORCED = 3


_is_accepting = _is_actor = False
_received: Cancellation | None = None


def accept(is_actor: bool = False) -> None:
    """Has a cancellation raise `KeyboardInterrupt` in this thread, until `reject`."""
    global _is_accepting, _is_actor, _received
    _is_actor, _received = is_actor, None
    if has_supervision():
        _is_accepting = True
        _faasm.accept_interruption()


def reject() -> Cancellation | None:
    """Has a cancellation abort the call from now on, and returns the one that has arrived since `accept`."""
    global _is_accepting, _received
    if _is_accepting:
        scope = _faasm.reject_interruption()
        _is_accepting, _received = False, Cancellation(scope) if scope else None
    return _received


def spares_children() -> bool:
    """Tells whether this task is unwinding after a cancellation that leaves its own tasks running."""
    if not isinstance(sys.exc_info()[1], KeyboardInterrupt) or not (_is_accepting or _received):
        return False
    if _is_actor:
        return True  # A method is never cancelled recursively, and would be aborted as soon as it stops accepting.
    received = reject()
    if received is None:
        accept()  # The program has raised the exception itself.
    return received is Cancellation.TASK_ONLY
