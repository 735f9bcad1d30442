"""What `remote` returns for a generator function."""

from __future__ import annotations

import concurrent.futures
import functools
import time
from collections.abc import Callable, Generator, Sequence
from typing import Any, TypeVar

from .._future import Future, poll_interval, poll_until, weak_callback
from .._session import INSIDE
from ..errors import InvalidArgumentError
from . import values
from .refs import ObjectRef, interrupt
from .streams import COLLECT, StreamReader

T = TypeVar("T")


class ObjectRefGenerator(ObjectRef[list[T]]):
    """Yields a future for each item of a generator task, while the task runs. It also supports `async for`.

    If the task fails, the last future has its exception. Instead of iterating, you can use this object as the future
    of the list of all items.
    """

    _is_stream = True

    def __init__(self, task: ObjectRef[None], stream: StreamReader) -> None:
        super().__init__(task._backend)
        self.names, self.dependencies = task.names, task.dependencies
        self._task = task
        self._stream = stream
        self._is_exhausted = False
        self._completed: ObjectRef[None] | None = None
        self._call = task  # type: ignore[assignment]
        task.add_done_callback(weak_callback(self._on_done))

    def __del__(self) -> None:
        if self._call is not None:
            self._backend.defer(self._stream.discard)

    def _on_done(self, task: Any) -> None:
        _copy_outcome(task, self)

    @property
    def _upstream(self) -> Sequence[concurrent.futures.Future[Any]]:  # type: ignore[override]
        return self._task._upstream

    def running(self) -> bool:
        """Tells whether the task was sent to the cluster and has not completed."""
        return self._task.running()

    def completed(self) -> ObjectRef[None]:
        """Returns a future that completes with the task. An exception of the generator is only in its last item."""
        if self._completed is None:
            self._completed = ObjectRef(self._backend)
            self._completed._call = self._task  # type: ignore[assignment]
            self._task.add_done_callback(functools.partial(_complete, self._completed, [self._stream]))
        return self._completed

    def next_ready(self) -> bool:
        """Tells whether `next` would return a future without waiting."""
        return self._backend.poll(self._is_ready) and not self.is_finished()

    def is_finished(self) -> bool:
        """Tells whether the task has completed, and all of its futures have been taken."""
        if self._is_exhausted:
            return True
        return self._backend.poll(self.done) and not self._has_failed() and not self._stream.has_item()

    def _has_failed(self) -> bool:
        return self.cancelled() or Future.exception(self) is not None

    def _is_ready(self) -> bool:
        return self.done() or (self._stream.position >= 0 and self._stream.has_item())

    def __iter__(self) -> ObjectRefGenerator[T]:
        return self

    __aiter__ = __iter__

    def __next__(self) -> ObjectRef[T]:
        try:
            while not self._is_exhausted:
                poll_until(self._backend, self._is_ready, None, self.done)
                if future := self._take():
                    return future
        except KeyboardInterrupt:
            interrupt([self])
            raise
        raise StopIteration

    async def __anext__(self) -> ObjectRef[T]:
        import asyncio

        start = time.monotonic()
        while not self._is_exhausted:
            is_ready = self._backend.poll(self._is_ready) if INSIDE else await asyncio.to_thread(self._is_ready)
            if not is_ready:
                await asyncio.sleep(poll_interval(start))
            elif future := self._take():
                return future
        raise StopAsyncIteration

    def _take(self) -> ObjectRef[T] | None:
        """Returns the next future, if there is one now."""
        if self._stream.position == COLLECT:
            raise InvalidArgumentError("cannot iterate over a generator task whose items were requested as a list")
        future: ObjectRef[T] = ObjectRef(self._backend)
        future.names, future.dependencies = self.names, self.dependencies
        # Read first, because a task that has completed has sent all of its items.
        is_done = self.done()
        if not self.cancelled() and (item := self._stream.take()):
            future._resolve(values.result_of(item[0]))
            return future
        if is_done:
            self._is_exhausted = True
            self._stream.close()
            if self._has_failed():
                _copy_outcome(self, future)
                return future
        return None

    def _expect_result(self) -> None:
        if self._stream.position > 0:
            raise InvalidArgumentError("cannot get all items of a generator task after iterating over some")
        self._task._expect_result()
        if self.done():
            self._stream.position = COLLECT
        else:
            self._stream.publish(COLLECT)

    def _stored(self, timeout: float | None = None) -> Any:
        self._expect_result()
        super()._stored(timeout)
        return values.result_of(self._stream.take_all())

    def __await__(self) -> Generator[Any, None, list[T]]:
        self._expect_result()
        return super().__await__()

    def exception(self, timeout: float | None = None) -> BaseException | None:
        """Waits for the task, and returns its exception, if any."""
        error = super().exception(timeout) if self._stream.position == COLLECT else Future.exception(self, timeout)
        self._observe()
        return error

    def add_done_callback(self, fn: Callable[[Any], object]) -> None:
        """Calls a function when the task completes, also if nothing else refers to this object by then."""
        kept = [self]
        self._task.add_done_callback(lambda _: kept.clear())
        super().add_done_callback(fn)


def _copy_outcome(source: ObjectRef[Any], target: ObjectRef[Any]) -> None:
    if source.cancelled():
        target.cancel()
    elif (error := Future.exception(source)) is not None:
        target._reject_like(source, error)
    else:
        target._resolve(None)


def _complete(target: ObjectRef[None], stream: list[StreamReader], task: Any) -> None:
    # A future keeps its callbacks, which must not keep the stream alive.
    if stream.pop().has_raised and not task.cancelled():
        target._resolve(None)
    else:
        _copy_outcome(task, target)
