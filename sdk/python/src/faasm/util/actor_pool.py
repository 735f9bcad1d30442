"""Distributes work over a set of actors."""

from __future__ import annotations

import collections
import itertools
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from .._tasks.refs import ObjectRef, wait

Submit = Callable[[Any, Any], ObjectRef[Any]]


class ActorPool:
    """Gives each value to an idle actor. An actor becomes idle again when its result is taken."""

    def __init__(self, actors: Iterable[Any]) -> None:
        self._idle = list(actors)
        # In the order of submission.
        self._busy: dict[ObjectRef[Any], Any] = {}
        self._queued: collections.deque[tuple[Submit, Any]] = collections.deque()

    def map(self, fn: Submit, values: Iterable[Any]) -> Iterator[Any]:
        """Submits all values, and returns an iterator over their results. Earlier results are discarded."""
        self._submit_all(fn, values)
        return (self.get_next() for _ in iter(self.has_next, False))

    def map_unordered(self, fn: Submit, values: Iterable[Any]) -> Iterator[Any]:
        """Like `map`, but yields the results as they complete."""
        self._submit_all(fn, values)
        return (self.get_next_unordered() for _ in iter(self.has_next, False))

    def _submit_all(self, fn: Submit, values: Iterable[Any]) -> None:
        while self._busy:
            self._add_idle(self._busy.pop(next(iter(self._busy))))
        for value in values:
            self.submit(fn, value)

    def submit(self, fn: Submit, value: Any) -> None:
        """Calls `fn(actor, value)`, which returns a future, as soon as an actor is idle."""
        if self._idle:
            future = fn(self._idle[-1], value)
            self._busy[future] = self._idle.pop()
        else:
            self._queued.append((fn, value))

    def has_next(self) -> bool:
        """Tells whether a result has yet to be taken."""
        return bool(self._busy)

    def get_next(self, timeout: float | None = None, ignore_if_timedout: bool = False) -> Any:
        """Returns the oldest result, or raises `TimeoutError`. With `ignore_if_timedout`, it is then discarded."""
        return self._take(list(itertools.islice(self._busy, 1)), timeout, ignore_if_timedout)

    def get_next_unordered(self, timeout: float | None = None, ignore_if_timedout: bool = False) -> Any:
        """Like `get_next`, but returns any result that is ready."""
        return self._take(list(self._busy), timeout, ignore_if_timedout)

    def _take(self, futures: list[ObjectRef[Any]], timeout: float | None, discards: bool) -> Any:
        if not futures:
            raise StopIteration("No more results to get")
        ready, _ = wait(futures, timeout=timeout)
        if ready or discards:
            self._add_idle(self._busy.pop((ready or futures)[0]))
        if not ready:
            raise TimeoutError("Timed out waiting for result")
        return ready[0].result()

    def _add_idle(self, actor: Any) -> None:
        self._idle.append(actor)
        if self._queued:
            self.submit(*self._queued.popleft())

    def has_free(self) -> bool:
        """Tells whether an actor is idle."""
        return bool(self._idle)

    def pop_idle(self) -> Any:
        """Removes an idle actor from the pool, or returns None."""
        return self._idle.pop() if self._idle else None

    def push(self, actor: Any) -> None:
        """Adds an actor to the pool."""
        if actor in self._idle or actor in self._busy.values():
            raise ValueError("the actor already belongs to this pool")
        self._add_idle(actor)
