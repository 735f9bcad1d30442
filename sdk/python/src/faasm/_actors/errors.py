"""The exceptions that are specific to actors, under Ray's names."""

from __future__ import annotations

import contextlib
import functools
from typing import Any

from ..errors import CapacityError, FaasmError, NotFoundError, UnavailableError


class RayActorError(FaasmError):
    """A call failed because of its actor, and not because its method raised an exception."""

    # Whether the call itself has ended the actor on purpose.
    is_exit = False


class ActorDiedError(RayActorError, NotFoundError):
    """The actor was killed, has exited, or could not be constructed."""


class ActorUnavailableError(RayActorError, UnavailableError):
    """The actor cannot be reached, or is restarting. The method may or may not have run."""


class ActorAlreadyExistsError(ValueError):
    """Another actor has the name."""


class PendingCallsLimitExceeded(CapacityError):
    """This process has `max_pending_calls` incomplete calls to the actor."""


class ActorExit(BaseException):
    """Unwinds a method that has called `exit_actor`, or `os._exit` in a durable actor."""


@functools.lru_cache(maxsize=64)
def _died_as(kind: type) -> Any:
    members = {
        "__reduce__": lambda self: (died_of, (self.detail, self.cause), {"is_exit": self.is_exit}),
        "__str__": lambda self: self.detail,
    }
    return type(ActorDiedError.__name__, (ActorDiedError, kind), {**members, "__module__": __name__})


def died_of(detail: str, cause: BaseException) -> BaseException:
    """Returns an `ActorDiedError` that can also be caught as the type of its cause."""
    error: Any = ActorDiedError(detail)
    with contextlib.suppress(TypeError):  # Not every class can be combined with another.
        combined = _died_as(type(cause))  # type: ignore[arg-type]
        error = combined.__new__(combined, detail)
    vars(error).update(vars(cause), detail=detail, call_id=None, cause=cause)
    object.__setattr__(error, "__cause__", cause)
    return error
