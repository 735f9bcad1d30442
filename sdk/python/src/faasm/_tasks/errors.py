"""The exceptions that are specific to tasks."""

from __future__ import annotations

import pickle
import traceback

from ..errors import FaasmError


class SerializationError(FaasmError, pickle.PicklingError, TypeError):
    """A function or value cannot be sent to the cluster or back."""

    code, errno = "FAASM_EINVAL", -1


class DeploymentError(FaasmError):
    """The modules that a task needs could not be built or uploaded."""


class RemoteError(FaasmError):
    """Stands in for an exception of a task that cannot be re-raised as its own type."""


class RemoteTraceback(Exception):
    """The `__cause__` of an exception that a task raised. Its text is the task's traceback."""

    # As in `values.Failure`.
    is_own = False


def add_memory_hint(error: BaseException, holder: str) -> None:
    """Explains a `MemoryError` that was raised in this instance. `holder` is "task" or "actor"."""
    if not isinstance(error, MemoryError) or isinstance(error.__cause__, RemoteTraceback):
        return
    traceback.clear_frames(error.__traceback__)  # Sending the exception needs some of their memory.
    hint = f"the {holder} has reached its memory limit, which is 1 GiB by default; raise it with memory=, up to 4 GiB"
    if error.args or type(error) is not MemoryError:
        vars(error).setdefault("__notes__", []).append(hint)
    else:
        error.args = (hint,)
