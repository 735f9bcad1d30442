"""The exceptions that are specific to tasks."""

from __future__ import annotations

import pickle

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
