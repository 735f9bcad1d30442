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
import json
import os
import pickle
import threading
import time
import warnings
import weakref
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import IO, TYPE_CHECKING, Any

from .. import _session
from .._objects import MAX_RELEASED, object_size
from .._retry import retrying
from ..errors import FaasmError, NodeLostError, NotFoundError, QuotaExceededError
from .session import recovery
from .submission.channel import read_value

if TYPE_CHECKING:
    from .._backend import Backend
    from .._call import Bytes
    from .session.spool import Copy, Spool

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
_RECENT_FILES = 4
_INDEX_SUFFIX = "-index"

_handles: weakref.WeakValueDictionary[str | bytes, Stored] = weakref.WeakValueDictionary()


def new_prefix() -> str:
    """Returns the key prefix of a new session. It begins with the time, for garbage collection."""
    return f"{PREFIX}{int(time.time())}-{os.urandom(8).hex()}/"


def session_id(prefix: str) -> bytes:
    """Returns the id under which the cluster knows the objects of a session."""
    return hashlib.sha256(prefix.encode()).digest()[:16]


class Stored:
    """Immutable bytes. `key` is the reference of an object, or the key of a value in the state."""

    # On a driver: the bytes on its disk, and when it got the object from a task, if it did. An actor's copy is in memory.
    copy: Copy | None = None
    received_at = 0.0
    # An actor may delete what it keeps in any later call, so others get a replacement.
    is_kept_by_actor = False
    # Another object with the same bytes, which lives at least as long as this handle.
    replacement: Stored | None = None

    def __init__(self, key: str | bytes, owner: Store | None) -> None:
        self.key = key
        self.owner = owner
        _handles[key] = self

    def open(self) -> IO[bytes]:
        """Returns the bytes as a file. Large reads from an object are not buffered."""
        if self.copy is not None:
            return self.copy.open()
        if self.owner is not None and self.owner.is_closed:
            raise NotFoundError("the object was deleted by faasm.shutdown(); get its value before that")
        key = self.key
        # A background thread must not reconnect after a shutdown.
        backend = self.owner.backend if self.owner and self.owner.is_local() else _session.backend()
        try:
            return io.BytesIO(backend.state_get(key, 0, None)) if isinstance(key, str) else _open_object(backend, key)
        except NotFoundError:
            name = key if isinstance(key, str) else key.hex()
            raise NotFoundError(f"the object {name} was deleted: its owner released it or has exited") from None

    def read(self) -> bytes:
        """Fetches the bytes."""
        with self.open() as file:
            return file.read(-1 if isinstance(self.key, str) else object_size(self.key))

    def __reduce__(self) -> tuple[Any, ...]:
        return handle, (self.key,)

    def __del__(self) -> None:
        if self.owner is not None:
            self.owner.release(self.key)


def _open_object(backend: Backend, reference: bytes) -> IO[bytes]:
    file = io.BufferedReader(backend.object_open(reference))
    try:
        file.peek(1)
        return file
    except (NodeLostError, NotFoundError):
        file.close()
        if (replacement := recovery.replacement_of(backend, reference)) is None:
            raise
    return _open_object(backend, replacement)


def handle(key: str | bytes) -> Stored:
    """Returns this process's only handle for a key."""
    return _handles.get(key) or Stored(key, None)


def has_handles() -> bool:
    """Tells whether this process refers to any stored object."""
    return bool(_handles)


def live_handles() -> list[Stored]:
    """Returns the objects that this process refers to."""
    return list(_handles.values())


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
        # If set, it gets a copy of each new object.
        self.spool: Spool | None = None
        self._pid = None if _session.INSIDE else os.getpid()
        # The keys that tasks may read after their callers have completed. They stay until the session ends.
        self.retained: set[str | bytes] = set()
        self._released: collections.deque[str | bytes] = collections.deque()
        self.collect = collect
        self._lock = threading.Lock()
        self._deletion_lock = threading.RLock()
        self._recent: list[tuple[bytes, Stored | None]] = []
        # The contents of large files that were sent lately, since further tasks may read other parts of them.
        self.recent_files: collections.deque[Stored] = collections.deque(maxlen=_RECENT_FILES)

    def is_local(self) -> bool:
        """Tells whether this is a driver's own store, and not one that it has inherited through a fork."""
        return not _session.INSIDE and self._pid == os.getpid()

    def adopt(self, stored: Stored) -> None:
        """Takes the ownership of an object that a task has created."""
        stored.owner, stored.received_at = self, time.monotonic()

    def uncopied_results(self) -> Iterator[Stored]:
        """Yields the adopted objects that are only in the cluster, oldest first."""
        for reference in _handles.valuerefs():
            stored = reference()
            if stored is not None and stored.owner is self and stored.received_at and stored.copy is None:
                yield stored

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
            if self.collect is not None:
                self.collect()
            return self._add(parts, in_state)

    def add_index(self) -> Stored:
        """Creates an empty log of JSON objects. Each has the `key` of a value, which is deleted with the log."""
        key = self.new_key() + _INDEX_SUFFIX
        stored = Stored(key, self)
        retrying(lambda: self.backend.state_set(key, b""))
        return stored

    def _add(self, parts: Sequence[Bytes], in_state: bool) -> Stored:
        if self.has_objects() and not in_state:
            stored = Stored(retrying(lambda: self.backend.object_put(parts, self.session)), self)
            if self.spool is not None:
                try:
                    stored.copy = self.spool.write(sum(map(len, parts)), parts)
                except OSError as error:
                    message = f"large values will not survive a restart of the cluster: {error}"
                    warnings.warn(message, RuntimeWarning, stacklevel=1)
            return stored
        key = self.new_key()
        stored = Stored(key, self)
        retrying(lambda: self.backend.state_set(key, b"".join(parts)))
        return stored

    def export(self, serialized: object, given: Iterable[Stored], in_state: bool = False) -> bytes:
        """Pickles a value whose reader will own all of its objects: those `given`, and copies of the others."""
        exported = {stored.key: stored for stored in given}

        def reduce(stored: Stored) -> tuple[Any, ...]:
            own = exported[stored.key] = exported.get(stored.key) or self.add([stored.read()], in_state)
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
            self.recent_files.clear()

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
                for value_key in [*self._indexed_by(key), key]:
                    with contextlib.suppress(NotFoundError):
                        self.backend.state_delete(value_key)

    def _indexed_by(self, key: str) -> list[str]:
        if not key.endswith(_INDEX_SUFFIX):
            return []
        return [json.loads(line)["key"] for line in read_value(self.backend, key).splitlines()]

    def release_all(self) -> None:
        """Deletes all objects, also those that are still referenced."""
        for stored in live_handles():
            if stored.owner is self:
                stored.owner = None
                self.release(stored.key)
        self.delete_released()
