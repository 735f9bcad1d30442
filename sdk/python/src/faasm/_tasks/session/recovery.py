"""How a task gets an object that the cluster has lost.

It appends the reference to a log in the state. The driver's `copies.Copies` answers under another key, with the reference
of a new object. The task just waits meanwhile, so it never runs twice.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from ..._future import poll_until
from ..._retry import retrying
from ..submission.channel import read_value

if TYPE_CHECKING:
    from ..._backend import Backend

NO_COPY = b"none"
# The driver may have to upload gigabytes first.
_PATIENCE = 120.0

# In a task whose driver answers: the key prefix of its session.
driver_prefix = ""


def requests_key(prefix: str) -> str:
    """Returns the key of a session's log."""
    return f"{prefix}lost"


def answer_key(prefix: str, reference: bytes) -> str:
    """Returns the key under which the driver answers."""
    return f"{prefix}lost-{reference.hex()}"


def replacement_of(backend: Backend, reference: bytes) -> bytes | None:
    """Returns the reference of another object with the same bytes, if the driver provides one."""
    if not driver_prefix:
        return None
    key = answer_key(driver_prefix, reference)
    if not (answer := read_value(backend, key)):
        retrying(lambda: backend.state_append(requests_key(driver_prefix), reference))
        poll_until(backend, lambda: bool(read_value(backend, key)), _PATIENCE)
        answer = read_value(backend, key)
    return None if answer in (b"", NO_COPY) else answer
