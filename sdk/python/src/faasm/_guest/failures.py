"""Turns the error codes of host calls, which come without text, into exceptions that state the cause."""

from __future__ import annotations

from ..errors import FaasmError, from_code

EINVAL, ENOENT, EFULL, ETIMEDOUT, ELIMIT, EQUOTA, EPERM, EDEADLK, ETOOBIG = -1, -2, -5, -6, -10, -11, -12, -15, -18
EHOSTLOST = -8

_CAUSES = {
    ("chain", EINVAL): "the name or the number of ranks is invalid",
    ("chain", ENOENT): "the user has no function of that name",
    ("chain", EFULL): "no node has capacity",
    ("chain", ELIMIT): "calls are nested too deeply, or this call has started too many",
    ("chain", EQUOTA): "the user has too many calls on this node",
    ("await_any", EINVAL): "this call did not start such a call",
    ("lock_state", EFULL): "there are too many locks or waiters",
    ("lock_state", ETIMEDOUT): "another call still holds the lock",
    ("lock_state", EDEADLK): "this call already holds the lock, or its holder is waiting for this call",
    ("unlock_state", EPERM): "this call does not hold that lock",
    ("get_state", ETOOBIG): "it does not fit into the function's address space; use a range",
    ("get_state", ELIMIT): "too many values are mapped; release some",
    ("object_put", EQUOTA): "the user's objects have reached their quota; drop futures that are no longer needed",
    ("object_get", EHOSTLOST): "all nodes that had a copy of the object were lost",
    ("actor_key", EPERM): "this call is not an actor",
    ("actor_alarm", EPERM): "only an actor has an alarm, and a durable one can set it only while it handles a message",
    ("actor_alarm", ETOOBIG): "the input of an alarm is limited to 64 KiB",
    ("append_state", ETOOBIG): "an element is limited to 1 MiB",
}
_STATE_CAUSES = {
    EINVAL: "the range passes the end of the value, or the key is not 1 to 512 bytes long",
    ENOENT: "there is no such value",
    EPERM: "this call holds the global read lock",
}


def host_error(code: int, operation: str, subject: str | None) -> FaasmError:
    """Returns the exception for a failed host call. `subject` is its key or function name."""
    cause = _CAUSES.get((operation, code)) or ("state" in operation and _STATE_CAUSES.get(code))
    if not cause:
        summary = (type(from_code(code, "")).__doc__ or "").partition("\n")[0].rstrip(".")
        cause = summary[:1].lower() + summary[1:]
    return from_code(code, f"{operation}: {cause}" if subject is None else f"{operation} {subject!r}: {cause}")
