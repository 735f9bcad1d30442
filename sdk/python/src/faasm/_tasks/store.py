"""Keeps large values in the cluster's state, so that they are sent once for many tasks."""

from __future__ import annotations

import contextlib
import os
import queue
import threading
import time
import weakref
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from .. import _session
from ..errors import NotFoundError, QuotaExceededError

if TYPE_CHECKING:
    from .._backend import Backend

PREFIX = "faasm.tasks/"
# Smaller values cost less inside each call than the round trip to the state does.
LARGE = 64 << 10
# Up to this size, a value travels inside its first call, and is stored only if it is sent again.
_MAX_FIRST_INLINE = 4 << 20
# Bounds on the recent arguments that are kept for comparison.
_RECENT_VALUES = 32
_RECENT_BYTES = 512 << 20

_handles: weakref.WeakValueDictionary[str, Stored] = weakref.WeakValueDictionary()


def new_prefix() -> str:
    """Returns the key prefix of a new session. It begins with the time, for garbage collection."""
    return f"{PREFIX}{int(time.time())}-{os.urandom(8).hex()}/"


class Stored:
    """Immutable bytes in the state. They are deleted when their owner drops this handle."""

    __slots__ = ("__weakref__", "key", "owner")

    def __init__(self, key: str, owner: Store | None) -> None:
        self.key = key
        self.owner = owner
        _handles[key] = self

    def read(self) -> bytes:
        """Fetches the bytes."""
        try:
            return _session.backend().state_get(self.key, 0, None)
        except NotFoundError:
            raise NotFoundError(f"the object {self.key} was deleted: its owner released it or has exited") from None

    def __reduce__(self) -> tuple[Any, ...]:
        return handle, (self.key,)

    def __del__(self) -> None:
        if self.owner is not None:
            self.owner.released.put(self.key)


def handle(key: str) -> Stored:
    """Returns this process's only handle for a key."""
    return _handles.get(key) or Stored(key, None)


class Store:
    """The objects that this process owns."""

    def __init__(self, backend: Backend, prefix: str, collect: Callable[[], None] | None = None) -> None:
        """`collect` frees what other sessions left behind, when the quota is exhausted."""
        self.prefix = prefix
        # Finalizers may run at any point, and only this kind of queue is reentrant.
        self.released: queue.SimpleQueue[str] = queue.SimpleQueue()
        self._backend = backend
        self._collect = collect
        self._lock = threading.Lock()
        self._recent: list[tuple[bytes, Stored | None]] = []

    def add(self, data: bytes) -> Stored:
        """Stores bytes under a new key."""
        self.delete_released()
        stored = Stored(self.prefix + os.urandom(12).hex(), self)
        try:
            self._backend.state_set(stored.key, data)
        except QuotaExceededError:
            self.forget_recent()
            self.delete_released()
            if self._collect is not None:
                self._collect()
            self._backend.state_set(stored.key, data)
        return stored

    def share(self, data: bytes, may_inline: bool) -> bytes | Stored:
        """Returns how to send large bytes. They are compared by content, so a mutated value is never stale."""
        with self._lock:
            index = next((index for index, (other, _) in enumerate(self._recent) if other == data), None)
            stored = None if index is None else self._recent.pop(index)[1]
        if stored is None and (index is not None or not may_inline or len(data) > _MAX_FIRST_INLINE):
            stored = self.add(data)
        with self._lock:
            self._recent.insert(0, (data, stored))
            del self._recent[_RECENT_VALUES:]
            while len(self._recent) > 1 and sum(len(other) for other, _ in self._recent) > _RECENT_BYTES:
                self._recent.pop()
        return stored or data

    def forget_recent(self) -> None:
        """Releases the arguments that were kept only for comparison."""
        with self._lock:
            self._recent.clear()

    def delete_released(self) -> None:
        """Deletes the objects whose handles were dropped."""
        with contextlib.suppress(queue.Empty):
            while True:
                key = self.released.get_nowait()
                with contextlib.suppress(NotFoundError):
                    self._backend.state_delete(key)

    def release_all(self) -> None:
        """Deletes all objects, also those that are still referenced."""
        for stored in list(_handles.values()):
            if stored.owner is self:
                stored.owner = None
                self.released.put(stored.key)
        self.delete_released()
