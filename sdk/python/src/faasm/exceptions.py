"""Ray's names for exceptions, for scripts that are ported from it."""

import warnings
from concurrent.futures import CancelledError as TaskCancelledError
from typing import TYPE_CHECKING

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
RayError = Exception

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

if TYPE_CHECKING:
    RayTaskError = Exception
else:

    def __getattr__(name: str) -> object:
        if name != "RayTaskError":
            raise AttributeError(f"module 'faasm.exceptions' has no attribute {name!r}")
        warnings.warn(
            "faasm.exceptions.RayTaskError is Exception, so it also catches timeouts, dead actors and local errors; "
            "to catch only what a task has raised, use `from faasm.task_errors import RayTaskError`",
            RuntimeWarning,
            stacklevel=2,
        )
        return Exception
