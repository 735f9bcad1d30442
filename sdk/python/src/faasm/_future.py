"""A future whose waiting thread drives the backend."""

from __future__ import annotations

import concurrent.futures
import contextlib
import time
import weakref
from collections.abc import Callable, Generator
from typing import TYPE_CHECKING, Any, TypeVar

from . import _session

if TYPE_CHECKING:
    from ._backend import Backend, RunningCall

T = TypeVar("T")

# A function has no background thread, so its awaited futures are polled, at up to this interval.
MAX_POLL_INTERVAL = 0.05
_MIN_POLL_INTERVAL = 0.0005


def poll_interval(since: float) -> float:
    """Returns the pause before the next poll, which adds at most a quarter to the wait that began at `since`."""
    return min(MAX_POLL_INTERVAL, max(_MIN_POLL_INTERVAL, (time.monotonic() - since) / 4))


def poll_until(
    backend: Backend, is_ready: Callable[[], bool], timeout: float | None, wakes: Callable[[], bool] = bool
) -> bool:
    """Waits for a condition that is costly to evaluate, and returns it. `wakes` is a cheap one that implies it."""
    start = time.monotonic()
    remaining = float("inf")
    while not is_ready():
        if remaining <= 0:
            return False
        if timeout is not None:
            remaining = max(0, start + timeout - time.monotonic())
        backend.wait(wakes, min(remaining, poll_interval(start)))
    return True


def weak_callback(method: Callable[[Any], None]) -> Callable[[Any], None]:
    """Wraps a method, so that a future, which keeps its callbacks, does not keep its object alive."""
    reference = weakref.WeakMethod(method)

    def callback(future: object) -> None:
        if alive := reference():
            alive(future)

    return callback


class _DrivingEvent:
    """Replaces the event of `concurrent.futures.wait` and `as_completed`, so that they drive the backend."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._is_set = False

    def is_set(self) -> bool:
        return self._is_set

    def set(self) -> None:
        if not self._is_set:
            self._is_set = True
            self._backend.notify()

    def clear(self) -> None:
        self._is_set = False

    def wait(self, timeout: float | None = None) -> bool:
        return self._backend.wait(self.is_set, timeout)


class _Waiters(list[Any]):
    """The waiters of a future inside a function. A waiter is added before its event can be set."""

    def append(self, waiter: Any) -> None:
        if not isinstance(waiter.event, _DrivingEvent):
            waiter.event = _DrivingEvent(_session.backend())
        super().append(waiter)


class Future(concurrent.futures.Future[T]):
    """The eventual result of a call. Unlike other futures, it can be cancelled while the call runs."""

    # Whether `faasm.wait` has to poll `_is_ready`.
    _is_stream = False
    # Whether a task with this future inside an argument may start before it has completed.
    _can_be_promised = True
    # The longest chain of such tasks that are waiting for each other, and that ends with this one.
    _promise_depth = 0
    # Whether a coroutine that awaits it gets the `CancelledError` of `concurrent.futures`, and never cancels it.
    _is_shielded = False
    # Whether something has announced that it will read the outcome.
    _is_expected = False

    def __init__(self, backend: Backend) -> None:
        super().__init__()
        self._backend = backend
        self._call: RunningCall | None = None
        self._is_cancelling = False
        if _session.INSIDE:
            self._waiters = _Waiters()

    def done(self) -> bool:
        """Tells whether the call has completed or was cancelled."""
        return self._state not in ("PENDING", "RUNNING")  # The state changes last, so this needs no lock.

    # Subclasses override `done`.
    _has_completed = done

    def result(self, timeout: float | None = None) -> T:
        """Waits for the call, and returns its result or raises its exception."""
        self._backend.wait(self._has_completed, timeout)
        if self._state == "FINISHED" and self._exception is None:
            return self._result  # type: ignore[return-value]
        return super().result(0)

    def exception(self, timeout: float | None = None) -> BaseException | None:
        """Waits for the call, and returns its exception, if any."""
        self._backend.wait(self._has_completed, timeout)
        return super().exception(0)

    def cancel(self) -> bool:
        """Cancels the call and its descendants. Returns False if it has already completed."""
        call = self._call
        if not super().cancel():
            return False
        with self._condition:
            if self._is_cancelling:
                return True
            self._is_cancelling = True
            # `concurrent.futures.wait` ignores a cancellation until this acknowledgement.
            self.set_running_or_notify_cancel()
        self._call = None
        if call is not None:
            call.cancel()
        self._backend.notify()
        return True

    def __await__(self) -> Generator[Any, None, T]:
        import asyncio

        must_poll = _session.INSIDE and not hasattr(asyncio.get_running_loop(), "delivers_futures")
        if self._is_shielded and not must_poll:
            return self._shielded_result().__await__()
        return (self._poll() if must_poll else asyncio.wrap_future(self)).__await__()

    async def _completion(self) -> None:
        """Waits for the call without ever cancelling it."""
        import asyncio

        loop, event = asyncio.get_running_loop(), asyncio.Event()

        def wake(_: object) -> None:
            with contextlib.suppress(RuntimeError):  # The loop is closed.
                loop.call_soon_threadsafe(event.set)

        self.add_done_callback(wake)
        await event.wait()

    async def _shielded_result(self) -> T:
        await self._completion()
        return self.result()

    async def _poll(self) -> T:
        import asyncio

        interval = _MIN_POLL_INTERVAL
        try:
            while not self._backend.wait(self.done, 0):
                await asyncio.sleep(interval)
                interval = min(2 * interval, MAX_POLL_INTERVAL)
        except asyncio.CancelledError:
            if self._ends_with_coroutine():
                self.cancel()
            raise
        if self.cancelled():
            raise asyncio.CancelledError
        return self.result()

    def _ends_with_coroutine(self) -> bool:
        """Tells whether the call is cancelled together with a coroutine that awaits it."""
        return True

    def _is_ready(self) -> bool:
        """Tells whether `faasm.wait` returns this future."""
        return self._state not in ("PENDING", "RUNNING")

    def _expect_result(self) -> None:
        """Announces that the result will be read."""
        self._is_expected = True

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
