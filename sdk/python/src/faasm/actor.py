"""What an actor can do with itself, one-way messages, and Ray's names for the parts of an actor class."""

from __future__ import annotations

from . import _session
from ._call import as_bytes
from .errors import InvalidArgumentError, NotSupportedError

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

    from ._actors import ActorClass, ActorHandle, ActorMethod, ActorProxy, exit_actor, upgrade
    from ._call import Data

__all__ = [
    "ActorClass",
    "ActorHandle",
    "ActorMethod",
    "ActorProxy",
    "clear_alarm",
    "delete",
    "exit_actor",
    "is_alarm",
    "key",
    "post",
    "set_alarm",
    "upgrade",
]

# In an instance of an actor class, this replaces the host call.
_shared_alarm: Any = None


def _host(operation: str) -> Any:
    if not _session.INSIDE or not _session.backend().has_actors():
        raise NotSupportedError(f"faasm.actor.{operation}() works only inside an actor")
    import _faasm

    return _faasm


def key() -> str:
    """Returns this actor's key."""
    return _host("key").actor_key()


def set_alarm(seconds: float, input: Data = b"") -> None:
    """Has this actor receive a message after a delay, even if it hibernates. This replaces its previous alarm."""
    if not 0 <= seconds < float("inf"):
        raise InvalidArgumentError(f"the delay of an alarm must be a number of seconds, not {seconds!r}")
    (_shared_alarm or _host("set_alarm").actor_alarm)(-int(-seconds * 1000 // 1), as_bytes(input))


def clear_alarm() -> None:
    """Removes this actor's alarm, if it has one."""
    (_shared_alarm or _host("clear_alarm").actor_alarm)(-1, b"")


def is_alarm() -> bool:
    """Tells a handler whether its message is the alarm."""
    host = _host("is_alarm")
    from ._runtime import turns

    return turns.message is not None and bool(host.actor_message_flags(turns.message) & turns.ALARM)


def post(function: str, key: str, input: Data = b"") -> None:
    """Sends a one-way message from a function. A durable actor sends it exactly once, when its turn commits."""
    _session.backend().actor_post(function, key, as_bytes(input))


def delete(function: str | None = None, key: str | None = None) -> bool:
    """Deletes an actor, and returns whether it existed. Without arguments, deletes this actor after its turn."""
    if function is not None and key is not None:
        return _session.backend().actor_delete(function, key)
    if function is not None or key is not None:
        raise TypeError("delete() needs both a function and a key, or neither")
    host = _host("delete")
    host.actor_key()  # Raises outside an actor.
    return bool(host.actor_delete() >= 0)


if not TYPE_CHECKING:

    def __getattr__(name: str) -> object:
        if name not in __all__:
            raise AttributeError(f"module 'faasm.actor' has no attribute {name!r}")
        from . import _actors

        return getattr(_actors, name)
