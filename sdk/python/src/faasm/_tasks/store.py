"""Keeps large values in the cluster, so that they pass between tasks by reference.

They are objects, or values in the state if the cluster has no objects yet. Each has one owning process, which releases
it with its last handle. A task borrows what it gets from its caller, and passes on the ownership of what it returns.
"""

from __future__ import annotations

import collections
import contextlib
import copyreg
import hashlib
import io
import os
import pickle
import threading
import time
import weakref
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import IO, TYPE_CHECKING, Any

from .. import _session
from .._objects import MAX_RELEASED, object_size
from .._retry import retrying
from ..errors import FaasmError, NotFoundError, QuotaExceededError

if TYPE_CHECKING:
    from .._backend import Backend
    from .._call import Bytes

PREFIX = "faasm.tasks/"
# Smaller values cost less inside each call than the round trip to store them does.
LARGE = 64 << 10
# A result up to this size comes to the caller, which usually reads it.
MAX_INLINE_RESULT = 1 << 20
# Up to this size, a value travels inside its first call, and is stored only if it is sent again.
_MAX_FIRST_INLINE = 4 << 20
# Bounds on the recent arguments that are kept for comparison.
_RECENT_VALUES = 32
_RECENT_BYTES = 512 << 20

_handles: weakref.WeakValueDictionary[str | bytes, Stored] = weakref.WeakValueDictionary()


def new_prefix() -> str:
    """Returns the key prefix of a new session. It begins with the time, for garbage collection."""
    return f"{PREFIX}{int(time.time())}-{os.urandom(8).hex()}/"


def session_id(prefix: str) -> bytes:
    """Returns the id under which the cluster knows the objects of a session."""
    return hashlib.sha256(prefix.encode()).digest()[:16]


class Stored:
    """Immutable bytes. `key` is the reference of an object, or the key of a value in the state."""

    __slots__ = ("__weakref__", "key", "owner")

    def __init__(self, key: str | bytes, owner: Store | None) -> None:
        self.key = key
        self.owner = owner
        _handles[key] = self

    @contextlib.contextmanager
    def open(self) -> Iterator[IO[bytes]]:
        """Provides the bytes as a file. Large reads from an object are not buffered."""
        if self.owner is not None and self.owner.is_closed:
            raise NotFoundError("the object was deleted by faasm.shutdown(); get large results before that")
        backend, key = _session.backend(), self.key
        with contextlib.ExitStack() as stack:
            file: IO[bytes]
            try:
                if isinstance(key, str):
                    file = io.BytesIO(backend.state_get(key, 0, None))
                else:
                    file = stack.enter_context(io.BufferedReader(backend.object_open(key)))
                    file.peek(1)
            except NotFoundError:
                name = key if isinstance(key, str) else key.hex()
                raise NotFoundError(f"the object {name} was deleted: its owner released it or has exited") from None
            yield file

    def read(self) -> bytes:
        """Fetches the bytes."""
        with self.open() as file:
            return file.read(-1 if isinstance(self.key, str) else object_size(self.key))

    def __reduce__(self) -> tuple[Any, ...]:
        return handle, (self.key,)

    def __del__(self) -> None:
        if self.owner is not None:
            self.owner.release(self.key)


def handle(key: str | bytes) -> Stored:
    """Returns this process's only handle for a key."""
    return _handles.get(key) or Stored(key, None)


def largest_object(handles: Iterable[Stored]) -> bytes | None:
    """Returns the reference of the largest object, if moving it costs more than placing a call beside it."""
    if not _handles:
        return None  # Spares small tasks the search of their arguments.
    references = (stored.key for stored in handles if isinstance(stored.key, bytes))
    largest = max(references, key=object_size, default=None)
    return largest if largest is not None and object_size(largest) >= MAX_INLINE_RESULT else None


class Store:
    """The objects that this process owns."""

    def __init__(self, backend: Backend, prefix: str, collect: Callable[[], None] | None = None) -> None:
        """`collect` frees what other sessions left behind, when the quota is exhausted."""
        self.backend = backend
        self.prefix = prefix
        # None if there is no driver, so that the objects belong to the call tree.
        self.session: bytes | None = session_id(prefix)
        self.has_objects: Callable[[], bool] = backend.has_scheduling
        self.is_closed = False
        # The keys that tasks may read after their callers have completed. They stay until the session ends.
        self.retained: set[str | bytes] = set()
        self._released: collections.deque[str | bytes] = collections.deque()
        self._collect = collect
        self._lock = threading.Lock()
        self._deletion_lock = threading.RLock()
        self._recent: list[tuple[bytes, Stored | None]] = []

    def new_key(self, kind: str = "") -> str:
        """Returns an unused key in the state, which is deleted with the session."""
        return f"{self.prefix}{kind}{os.urandom(12).hex()}"

    def add(self, parts: Sequence[Bytes], in_state: bool = False) -> Stored:
        """Stores the concatenated parts. Only what is `in_state` can be read while a snapshot is taken."""
        self.delete_released()
        try:
            return self._add(parts, in_state)
        except QuotaExceededError:
            self.forget_recent()
            self.delete_released()
            if self._collect is not None:
                self._collect()
            return self._add(parts, in_state)

    def _add(self, parts: Sequence[Bytes], in_state: bool) -> Stored:
        if self.has_objects() and not in_state:
            return Stored(retrying(lambda: self.backend.object_put(parts, self.session)), self)
        key = self.new_key()
        stored = Stored(key, self)
        retrying(lambda: self.backend.state_set(key, b"".join(parts)))
        return stored

    def export(self, serialized: object, given: Iterable[Stored]) -> bytes:
        """Pickles a value whose reader will own all of its objects: those `given`, and copies of the others."""
        exported = {stored.key: stored for stored in given}

        def reduce(stored: Stored) -> tuple[Any, ...]:
            own = exported[stored.key] = exported.get(stored.key) or self.add([stored.read()])
            own.owner = None
            return own.__reduce__()

        buffer = io.BytesIO()
        pickler = pickle.Pickler(buffer, 5)
        pickler.dispatch_table = {**copyreg.dispatch_table, Stored: reduce}
        pickler.dump(serialized)
        return buffer.getvalue()

    def share(self, data: bytes, may_inline: bool, in_state: bool = False) -> bytes | Stored:
        """Returns how to send large bytes. They are compared by content, so a mutated value is never stale."""
        with self._lock:
            index = next((index for index, (other, _) in enumerate(self._recent) if other == data), None)
            stored = None if index is None else self._recent.pop(index)[1]
        if stored is None and (index is not None or not may_inline or len(data) > _MAX_FIRST_INLINE):
            stored = self.add([data], in_state)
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

    def release(self, key: str | bytes) -> None:
        """Has an object deleted soon. This takes no lock, so a finalizer may call it."""
        if key not in self.retained:
            self._released.append(key)
            self.backend.defer(self.delete_released)

    def delete_released(self) -> None:
        """Deletes the objects whose handles were dropped. After a failure, the next call tries again."""
        with self._deletion_lock:
            while self._released:
                keys = [self._released.popleft() for _ in range(min(len(self._released), MAX_RELEASED))]
                try:
                    self._delete(keys)
                except FaasmError:
                    self._released += keys
                    return

    def _delete(self, keys: list[str | bytes]) -> None:
        if references := [key for key in keys if isinstance(key, bytes)]:
            self.backend.object_release(references)
        for key in keys:
            if isinstance(key, str):
                with contextlib.suppress(NotFoundError):
                    self.backend.state_delete(key)

    def release_all(self) -> None:
        """Deletes all objects, also those that are still referenced."""
        for stored in list(_handles.values()):
            if stored.owner is self:
                stored.owner = None
                self.release(stored.key)
        self.delete_released()
