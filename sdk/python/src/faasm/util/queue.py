"""A first-in, first-out queue that drivers, tasks and actors share."""

from __future__ import annotations

import queue
from collections.abc import Iterable, Mapping
from typing import Any

from .._actors import ActorClass, kill
from .._future import Future
from .._tasks.current import runner
from .._tasks.refs import ObjectRef, wait
from .._tasks.serialization.dependencies import declared_variants
from .._tasks.values import ValueRef

# The actor never loads an item, so it needs none of the item's modules. The list keeps the future from being replaced.
_Sealed = list[ObjectRef[Any]]


class Empty(queue.Empty):
    """The queue has no item."""


class Full(queue.Full):
    """The queue has `maxsize` items."""


class _QueueActor:
    def __init__(self, maxsize: int) -> None:
        import asyncio  # The snapshots of tasks import this module, and do not need asyncio.

        self._items: asyncio.Queue[_Sealed] = asyncio.Queue(maxsize)
        self._wait_for = asyncio.wait_for

    def size(self) -> int:
        return self._items.qsize()

    async def put(self, item: _Sealed, timeout: float | None) -> None:
        if timeout == 0:
            return self.put_all([item])
        try:
            await self._wait_for(self._items.put(item), timeout)
        except TimeoutError:
            raise Full from None

    async def get(self, timeout: float | None) -> _Sealed:
        if timeout == 0:
            return self.get_all(1)[0]
        try:
            return await self._wait_for(self._items.get(), timeout)
        except TimeoutError:
            raise Empty from None

    def put_all(self, items: list[_Sealed]) -> None:
        if 0 < self._items.maxsize < self.size() + len(items):
            raise Full(f"cannot add {len(items)} items to a queue that has {self.size()} of {self._items.maxsize}")
        for item in items:
            self._items.put_nowait(item)

    def get_all(self, count: int) -> list[_Sealed]:
        if count > self.size():
            raise Empty(f"cannot get {count} items from a queue that has {self.size()}")
        return [self._items.get_nowait() for _ in range(count)]


_ACTOR = ActorClass(_QueueActor, {})
declared_variants[__name__] = {_ACTOR._faasm_variant}


def _seal(item: Any, is_argument: bool = True) -> _Sealed:
    encoder = runner().encoder()
    encoder.shares = False
    return [ValueRef(encoder.outcome(item) if is_argument and isinstance(item, Future) else encoder.encode(item))]


def _timeout(block: bool, timeout: float | None) -> float | None:
    if block and timeout is not None and timeout < 0:
        raise ValueError("'timeout' must be a non-negative number")
    return timeout if block else 0


class Queue:
    """Like `queue.Queue`, in a volatile actor that has the `actor_options`. A `maxsize` of 0 means no limit."""

    def __init__(self, maxsize: int = 0, actor_options: Mapping[str, Any] | None = None) -> None:
        self.maxsize = maxsize
        self.actor = _ACTOR.options(**actor_options or {}).remote(maxsize)

    def size(self) -> int:
        """Returns the number of items."""
        return self.actor.size.remote().result()

    __len__ = qsize = size

    def empty(self) -> bool:
        """Tells whether the queue has no item."""
        return self.size() == 0

    def full(self) -> bool:
        """Tells whether the queue has `maxsize` items."""
        return 0 < self.maxsize <= self.size()

    def put(self, item: Any, block: bool = True, timeout: float | None = None) -> None:
        """Adds an item once there is space, or raises `Full`."""
        self.actor.put.remote(_seal(item), _timeout(block, timeout)).result()

    async def put_async(self, item: Any, block: bool = True, timeout: float | None = None) -> None:
        """Like `put`, for a coroutine."""
        await self.actor.put.remote(_seal(item), _timeout(block, timeout))

    def get(self, block: bool = True, timeout: float | None = None) -> Any:
        """Removes and returns the oldest item once there is one, or raises `Empty`."""
        return self.actor.get.remote(_timeout(block, timeout)).result()[0].result()

    async def get_async(self, block: bool = True, timeout: float | None = None) -> Any:
        """Like `get`, for a coroutine."""
        future = self.actor.get.remote(_timeout(block, timeout))
        future._is_shielded = False  # An abandoned call would take the next item.
        return (await future)[0].result()

    def put_nowait(self, item: Any) -> None:
        """The same as `put(item, block=False)`."""
        self.put(item, block=False)

    def get_nowait(self) -> Any:
        """The same as `get(block=False)`."""
        return self.get(block=False)

    def put_nowait_batch(self, items: Iterable[Any]) -> None:
        """Adds all items, or none and raises `Full`."""
        self.actor.put_all.remote([_seal(item, is_argument=False) for item in items]).result()

    def get_nowait_batch(self, num_items: int) -> list[Any]:
        """Removes and returns this many items, or none and raises `Empty`."""
        if num_items < 0:
            raise ValueError("'num_items' must be a non-negative number")
        return [item[0].result() for item in self.actor.get_all.remote(num_items).result()]

    def shutdown(self, force: bool = False, grace_period_s: float = 5) -> None:
        """Deletes the queue: with `force` at once, and otherwise after the calls that were sent to it."""
        if self.actor is not None:
            if not force:
                wait([self.actor.size.remote()], timeout=grace_period_s)
            kill(self.actor)
            self.actor = None
