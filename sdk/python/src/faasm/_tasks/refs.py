"""The future of a task, and the functions that wait for futures."""

from __future__ import annotations

import collections
import concurrent.futures
import contextlib
import sys
import time
import warnings
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Any, TypeVar, overload

from .._future import Future, poll_until
from ..errors import InvalidArgumentError, TimedOutError
from .submission.cancellation import UNWINDING_SECONDS, Cancellation, spares_children

if TYPE_CHECKING:
    from .._backend import Backend
    from .printing.unread_errors import UnreadError
    from .serialization.dependencies import Dependencies

T = TypeVar("T")
F = TypeVar("F", bound=Future[Any])


class GetTimeoutError(TimedOutError, *{concurrent.futures.TimeoutError} - {TimeoutError}):  # type: ignore[misc]
    """A result was not ready in time. The task keeps running."""


class SerializedResult:
    """A task's result, of which every reader gets its own copy."""

    def __init__(self, serialized: Any, load: Callable[[Any], Any]) -> None:
        self.serialized = serialized
        self._load = load
        self._unused: list[Any] = []
        self._was_loaded = False

    def check(self) -> None:
        """Raises if the result cannot be loaded. The copy goes to the first reader."""
        if not self._was_loaded:
            self._unused = [self.copy()]

    def copy(self) -> Any:
        """Returns a copy that nothing else refers to."""
        try:
            return self._unused.pop()
        except IndexError:
            pass
        value = self._load(self.serialized)
        self._was_loaded = True
        return value

    def split(self) -> list[SerializedResult]:
        """Returns the results of a task that has several."""
        parts = [SerializedResult(part, self._load) for part in self.serialized]
        if self._unused:
            for part, value in zip(parts, self.copy(), strict=True):
                part._unused, part._was_loaded = [value], True
        return parts


class ObjectRef(Future[T]):
    """The result of a task, or a value from `faasm.put`. It is a `concurrent.futures.Future`.

    As an argument of a task, it is replaced by its value. Inside another value, it stays a future.
    """

    # The futures that the task is still waiting for.
    _upstream: Sequence[concurrent.futures.Future[Any]] = ()
    _is_started = False
    # The names in the code that produces the value, as in `Encoder.names`.
    names: Iterable[str] = ()
    # What a task needs in order to load the value.
    dependencies: Dependencies | frozenset[str] = frozenset()
    # For an executor's future, whose `result` always returns the same object: that object, once it is loaded.
    _kept: list[T] | None = None
    _cancellation = Cancellation.RECURSIVE
    # After a cancellation: returns the task, if it is still cleaning up.
    _unwinding: Callable[[], Any] | None = None
    # The future from which this one has its exception or its cancellation.
    _source: ObjectRef[Any] | None = None
    # Prints the exception, unless it is observed: read, passed on, or no longer wanted.
    _unread: UnreadError | None = None
    _is_observed = False

    def result(self, timeout: float | None = None) -> T:
        """Waits for the task, and returns its result or raises its exception. Ctrl-C cancels the task."""
        value = self._stored(timeout)
        if type(value) is not SerializedResult:
            return value
        if self._kept is None:
            return value.copy()
        if not self._kept:
            self._kept.append(value.copy())
        return self._kept[0]

    def exception(self, timeout: float | None = None) -> BaseException | None:
        """Waits for the task, and returns what `result` would raise. To know that, it fetches a large result."""
        error = super().exception(timeout)
        self._observe()
        try:
            if error is None and type(value := self._stored()) is SerializedResult:
                value.check()
        except Exception as cause:  # noqa: BLE001 - Unpickling runs the user's code.
            return cause
        return error

    def _stored(self, timeout: float | None = None) -> Any:
        """Like `result`, but returns a mutable value as a `SerializedResult`."""
        try:
            return super().result(timeout)
        except KeyboardInterrupt:
            interrupt([self])
            raise
        except concurrent.futures.CancelledError:
            seconds = UNWINDING_SECONDS if timeout is None else min(timeout, UNWINDING_SECONDS)
            self._backend.wait(lambda: self._unwinding_task() is None, seconds)
            raise
        except BaseException as error:
            if error is self._exception:
                self._observe()
            raise

    def _observe(self) -> None:
        """Keeps the exception from being printed."""
        self._is_observed = True
        if self._unread is not None:
            self._unread.dismiss()
        if self._source is not None:
            self._source._observe()

    def _reject_like(self, source: ObjectRef[Any], error: BaseException) -> None:
        """Sets the exception of another future, which reading this one then observes too."""
        self._source = source
        self._reject(error)

    def add_done_callback(self, fn: Callable[[Any], object]) -> None:
        """Calls a function with this future when it completes."""
        if self._kept is not None:
            self._observe()  # A library such as Dask drives the executor, and raises only the first exception.
        super().add_done_callback(fn)

    def cancel(self) -> bool:
        """Cancels the task and those that it has submitted. Returns False if it has already completed."""
        # This is how `asyncio.wrap_future` passes on the cancellation of a coroutine, as in `asyncio.wait_for`.
        if sys._getframe(1).f_globals.get("__name__") == "asyncio.futures" and not self._ends_with_coroutine():
            return False
        if isinstance(source := self._call, ObjectRef):
            source._cancellation = self._cancellation
            self._source = source
        self._observe()
        return super().cancel()

    def _ends_with_coroutine(self) -> bool:
        return self._kept is not None and not self._is_started  # As in a process pool.

    def _unwinding_task(self) -> Any:
        if self._source is not None:
            return self._source._unwinding_task()
        return None if self._unwinding is None else self._unwinding()

    def get(self, timeout: float | None = None) -> T:
        """The same as `faasm.get(self)`."""
        return get(self, timeout=timeout)

    def running(self) -> bool:
        """Tells whether the task was sent to the cluster and has not completed."""
        return self._is_started and not self.done()

    def future(self) -> ObjectRef[T]:
        """Returns this future. Ray needs this conversion."""
        return self


def interrupt(futures: Iterable[concurrent.futures.Future[Any]]) -> None:
    """Cancels tasks, and the tasks whose results they are waiting for."""
    if spares_children():
        return
    # The last one first, so that no queued task takes the place of a cancelled one.
    stack = list(futures)
    while stack:
        future = stack.pop()
        upstream = getattr(future, "_upstream", ())
        if future.done():
            _observe([future])
        elif future.cancel():
            stack.extend(upstream)


def _observe(futures: Iterable[concurrent.futures.Future[Any]]) -> None:
    for future in futures:
        if isinstance(future, ObjectRef):
            future._observe()


def split(whole: ObjectRef[Any], count: int) -> list[ObjectRef[Any]]:
    """Returns a future for each of a task's results. Cancelling one cancels the task."""
    parts: list[ObjectRef[Any]] = [ObjectRef(whole._backend) for _ in range(count)]
    incomplete = list(parts)

    def distribute(future: Any) -> None:
        error = None if future.cancelled() else Future.exception(future)
        results = future._stored().split() if error is None and not future.cancelled() else []
        for index, part in enumerate(incomplete):
            if future.cancelled():
                part.cancel()
            elif error is not None:
                part._reject_like(future, error)
            else:
                part._resolve(results[index])
        incomplete.clear()

    for part in parts:
        part.names, part.dependencies, part._promise_depth = whole.names, whole.dependencies, whole._promise_depth
        part._call = whole  # type: ignore[assignment]
    whole.add_done_callback(distribute)
    return parts


def _checked(operation: str, futures: Iterable[F]) -> list[F]:
    if isinstance(futures, Future | str | bytes) or not isinstance(futures, Iterable):
        raise TypeError(f"faasm.{operation} expects a list of futures, not {type(futures).__name__}")
    items = list(futures)
    for item in items:
        if not isinstance(item, Future):
            raise TypeError(f"faasm.{operation} expects futures from .remote() or faasm.put, not {type(item).__name__}")
    return items


class Completions:
    """Collects futures in the order in which they complete."""

    def __init__(self, backend: Backend) -> None:
        self.done: collections.deque[Any] = collections.deque()
        self._backend = backend

    def watch(self, future: Future[Any]) -> None:
        """Adds the future to `done` when it completes."""
        future.add_done_callback(self._add)

    def _add(self, future: object) -> None:
        self.done.append(future)
        self._backend.notify()


def _wait_for(futures: Sequence[Future[Any]], is_done: Callable[[], bool], timeout: float | None) -> bool:
    try:
        return futures[0]._backend.wait(is_done, timeout)
    except KeyboardInterrupt:
        interrupt(futures)
        raise


@overload
def get(futures: Future[T], timeout: float | None = None) -> T: ...
@overload
def get(futures: Iterable[Future[T]], timeout: float | None = None) -> list[T]: ...
def get(futures: Any, timeout: float | None = None) -> Any:
    """Returns the result of a future, or the list of the results of several.

    Raises the exception of the first task in the list that failed, or a `TimeoutError` if the results
    are not ready after `timeout` seconds. Ctrl-C cancels the tasks.
    """
    if isinstance(futures, Future):
        return futures.result() if timeout is None else get([futures], timeout)[0]
    items = _checked("get", futures)
    deadline = None if timeout is None else time.monotonic() + timeout
    results: list[Any] = []
    try:
        for future in items:
            future._expect_result()
        for future in items:
            if deadline is None:
                results.append(future.result())
            elif future._backend.wait(future.done, max(0, deadline - time.monotonic())):
                # A cancelled task may still be unwinding.
                results.append(future.result(max(0, deadline - time.monotonic())))
            else:
                unfinished = sum(not item.done() for item in items)
                raise GetTimeoutError(f"{unfinished} of {len(items)} results were not ready after {timeout} s")
        return results
    except KeyboardInterrupt:
        interrupt(items)
        raise
    except Exception:
        if items[len(results)].done():
            _observe(items)  # The caller learns of the first exception, which stands for the others.
        else:
            for future in items:
                future._is_expected = False
        raise


def wait(
    futures: Iterable[F], *, num_returns: int = 1, timeout: float | None = None, fetch_local: bool = True
) -> tuple[list[F], list[F]]:
    """Waits until `num_returns` futures have completed, or for `timeout` seconds.

    Returns at most `num_returns` completed futures, and the others, both in their original order.
    A generator counts as completed when its next item is ready. `fetch_local` has no effect: a large result stays
    in the cluster until it is read.
    """
    items = _checked("wait", futures)
    if not items:
        return [], []
    if not 1 <= num_returns <= len(items):
        raise InvalidArgumentError(f"num_returns must be between 1 and {len(items)}, not {num_returns}")
    ready = _first_done(items, num_returns)
    if len(ready) < num_returns and any(future._is_stream for future in items):
        ready = _poll_ready(items, num_returns, timeout)
    elif len(ready) < num_returns:
        backend = items[0]._backend
        watcher = _Watcher(backend, items)
        try:
            _wait_for(items, lambda: len(watcher.done) >= num_returns, timeout)
        finally:
            watcher.close()
        ready = _first_done(items, num_returns)
    done = [items[index] for index in ready]
    for index in reversed(ready):
        del items[index]
    return done, items


def _poll_ready(items: Sequence[Future[Any]], count: int, timeout: float | None) -> list[int]:
    ready: list[int] = []

    def has_enough() -> bool:
        ready[:] = _first_done(items, count)
        return len(ready) == count

    try:
        poll_until(items[0]._backend, has_enough, timeout)
    except KeyboardInterrupt:
        interrupt(items)
        raise
    return ready


def _first_done(items: Sequence[Future[Any]], count: int) -> list[int]:
    indices = []
    for index, future in enumerate(items):
        if future._is_ready():
            indices.append(index)
            if len(indices) == count:
                break
    return indices


class _Watcher:
    """Counts completions. Unlike a callback it can be removed, so that calling `wait` in a loop leaks nothing."""

    def __init__(self, backend: Backend, futures: Sequence[Future[Any]]) -> None:
        self.done: list[object] = []
        self._backend = backend
        self._watched: list[Any] = []
        for future in futures:
            with future._condition:
                if future._state in ("PENDING", "RUNNING"):
                    list.append(future._waiters, self)  # type: ignore[misc]
                    self._watched.append(future)
                else:
                    self.done.append(future)

    def add_result(self, future: object) -> None:
        self.done.append(future)

    add_exception = add_cancelled = add_result

    def close(self) -> None:
        for future in self._watched:
            with future._condition:
                future._waiters.remove(self)


def as_completed(futures: Iterable[F], timeout: float | None = None) -> Iterator[F]:
    """Yields futures as they complete. Raises a `TimeoutError` if some are not ready after `timeout` seconds."""
    items = list(dict.fromkeys(_checked("as_completed", futures)))
    if not items:
        return
    deadline = None if timeout is None else time.monotonic() + timeout
    completions = Completions(items[0]._backend)
    for future in items:
        with contextlib.suppress(InvalidArgumentError):  # A generator that is being iterated over.
            future._expect_result()
        completions.watch(future)
    for count in range(len(items), 0, -1):
        remaining = None if deadline is None else max(0, deadline - time.monotonic())
        if not _wait_for(items, lambda: bool(completions.done), remaining):
            raise GetTimeoutError(f"{count} of {len(items)} results were not ready after {timeout} s")
        yield completions.done.popleft()


def cancel(future: Future[Any], *, force: bool = False, recursive: bool = True) -> bool:
    """Cancels a task. Returns False if it has already completed.

    A running task gets a `KeyboardInterrupt`, and is aborted if it has not returned after 10 s.

    Args:
        future: The task's future.
        force: Abort the task and those that it has submitted at once, without running `finally` clauses.
        recursive: If false, the tasks that it has submitted continue.
    """
    _checked("cancel", [future])
    if isinstance(future, ObjectRef):
        if force:
            if not recursive:
                warnings.warn("force=True also aborts the task's own tasks, despite recursive=False", RuntimeWarning, 2)
            future._cancellation = Cancellation.FORCED
            if (task := future._unwinding_task()) is not None:
                task.abort()
        elif not recursive:
            future._cancellation = Cancellation.TASK_ONLY
    return future.cancel()
