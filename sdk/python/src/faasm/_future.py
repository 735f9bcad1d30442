"""A future whose waiting thread drives the backend."""

from __future__ import annotations

import concurrent.futures
from typing import TYPE_CHECKING, TypeVar

if TYPE_CHECKING:
    from ._backend import Backend, RunningCall

T = TypeVar("T")


class Future(concurrent.futures.Future[T]):
    """The eventual result of a call. Unlike other futures, it can be cancelled while the call runs."""

    def __init__(self, backend: Backend) -> None:
        super().__init__()
        self._backend = backend
        self._call: RunningCall | None = None

    def result(self, timeout: float | None = None) -> T:
        """Waits for the call, and returns its result or raises its exception."""
        self._backend.wait(self.done, timeout)
        return super().result(0)

    def exception(self, timeout: float | None = None) -> BaseException | None:
        """Waits for the call, and returns its exception, if any."""
        self._backend.wait(self.done, timeout)
        return super().exception(0)

    def cancel(self) -> bool:
        """Cancels the call and its descendants. Returns False if it has already completed."""
        with self._condition:
            if self.done():
                return self.cancelled()
            call, self._call = self._call, None
            super().cancel()
            # `concurrent.futures.wait` ignores a cancellation until this acknowledgement.
            self.set_running_or_notify_cancel()
        if call is not None:
            call.cancel()
        self._backend.notify()
        return True

    def _resolve(self, value: T) -> None:
        """Sets the result, unless the future was cancelled."""
        self._call = None
        try:
            self.set_result(value)
        except concurrent.futures.InvalidStateError:
            if not self.cancelled():
                raise

    def _reject(self, error: BaseException) -> None:
        """Sets the exception, unless the future was cancelled."""
        self._call = None
        try:
            self.set_exception(error)
        except concurrent.futures.InvalidStateError:
            if not self.cancelled():
                raise
