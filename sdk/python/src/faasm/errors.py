"""The exceptions of this package: one class for each `FAASM_E*` code, below `FaasmError`."""

from __future__ import annotations


class FaasmError(Exception):
    """An operation on the cluster failed.

    Attributes:
        code: The name of the error code, such as `"FAASM_ENOENT"`.
        errno: Its negative value in `faasm.h`.
        detail: The cause and the remedy.
        call_id: The id of the call that failed, if a call was created and its id is known.
        cause_name: A name such as `"actor-not-stored"`, if the code alone does not tell how to react.
        applied: With a cause, whether the operation has taken effect: `"no"`, `"possibly"` or `"not-this-attempt"`.
    """

    code = "FAASM_EFAILED"
    errno: int | None = -9
    cause_name: str | None = None
    applied: str | None = None

    def __init__(self, detail: str, call_id: str | None = None) -> None:
        super().__init__(detail)
        self.detail = detail
        self.call_id = call_id

    def __reduce__(self) -> tuple[object, ...]:
        return type(self), (self.detail,), self.__dict__


class InvalidArgumentError(FaasmError, ValueError):
    """An argument or a setting is invalid."""

    code, errno = "FAASM_EINVAL", -1


class NotFoundError(FaasmError, LookupError):
    """The function, value or call does not exist."""

    code, errno = "FAASM_ENOENT", -2


class AlreadyExistsError(FaasmError):
    """The value already exists, or a precondition does not hold."""

    code, errno = "FAASM_EEXIST", -3


class OutOfMemoryError(FaasmError):
    """The node or the instance has no memory for the operation."""

    code, errno = "FAASM_ENOMEM", -4


class CapacityError(FaasmError):
    """No node has capacity, or the disks are full."""

    code, errno = "FAASM_EFULL", -5


class TimedOutError(FaasmError, TimeoutError):
    """A deadline passed."""

    code, errno = "FAASM_ETIMEDOUT", -6


class CallCancelledError(FaasmError):
    """The call was cancelled by another client or by its parent."""

    code, errno = "FAASM_ECANCELLED", -7


class NodeLostError(FaasmError):
    """A node was lost during the operation, which may or may not have taken effect."""

    code, errno = "FAASM_EHOSTLOST", -8


class CallFailedError(FaasmError):
    """The function trapped or could not be run."""


class NonzeroResultError(CallFailedError):
    """The function returned a result other than 0.

    Attributes:
        result: The result, 1 to 255.
        output: The call's output.
    """

    result = 1
    output = b""


class LimitExceededError(FaasmError):
    """The call exceeded a limit of its function, such as memory or run time.

    Attributes:
        limit: `"run-time"` if that was the limit. Otherwise None.
    """

    code, errno = "FAASM_ELIMIT", -10
    limit: str | None = None


class QuotaExceededError(FaasmError):
    """The user's quota, or the user's share of a node, is exhausted."""

    code, errno = "FAASM_EQUOTA", -11


class PermissionDeniedError(FaasmError):
    """The token is missing or invalid, or the operation is not permitted."""

    code, errno = "FAASM_EPERM", -12


class LockedError(FaasmError):
    """Another call holds the value's global write lock."""

    code, errno = "FAASM_ELOCKED", -13


class LockLostError(FaasmError):
    """The call lost a global lock because its node was disconnected."""

    code, errno = "FAASM_ELOCKLOST", -14


class DeadlockError(FaasmError):
    """Waiting would never end."""

    code, errno = "FAASM_EDEADLK", -15


class StaleValueError(FaasmError):
    """The value was deleted since it was read."""

    code, errno = "FAASM_ESTALE", -16


class TryAgainError(FaasmError):
    """The operation had no effect, and may succeed later."""

    code, errno = "FAASM_EAGAIN", -17


class TooLargeError(FaasmError):
    """The input or value is too large."""

    code, errno = "FAASM_ETOOBIG", -18


class UnavailableError(FaasmError):
    """The cluster cannot be reached, or too few nodes are up."""

    code, errno = "FAASM_EUNAVAILABLE", -19


class StorageError(FaasmError):
    """A disk failed, or stored data is damaged."""

    code, errno = "FAASM_EIO", -20


class NotSupportedError(FaasmError, NotImplementedError):
    """The operation is not available here. The message names the alternative."""

    code, errno = "FAASM_ENOSYS", -21


_CLASSES: dict[int | str | None, type[FaasmError]] = {
    key: cls for cls in FaasmError.__subclasses__() for key in (cls.code, cls.errno)
}


def from_code(code: int | str, detail: str, call_id: str | None = None) -> FaasmError:
    """Returns the exception for a code, given by its name or by its negative value."""
    cls = _CLASSES.get(code)
    return cls(detail, call_id) if cls else FaasmError(f"{detail} ({code})", call_id)
