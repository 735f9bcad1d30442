"""Ray's names for exceptions, for scripts that are ported from it."""

from concurrent.futures import CancelledError as TaskCancelledError

from ._actors.errors import (
    ActorAlreadyExistsError,
    ActorDiedError,
    ActorUnavailableError,
    PendingCallsLimitExceeded,
    RayActorError,
)
from ._tasks.refs import GetTimeoutError
from .errors import FaasmError as WorkerCrashedError

# A task's exception is re-raised as its own type, without a wrapper.
RayError = RayTaskError = Exception

__all__ = [
    "ActorAlreadyExistsError",
    "ActorDiedError",
    "ActorUnavailableError",
    "GetTimeoutError",
    "PendingCallsLimitExceeded",
    "RayActorError",
    "RayError",
    "RayTaskError",
    "TaskCancelledError",
    "WorkerCrashedError",
]
