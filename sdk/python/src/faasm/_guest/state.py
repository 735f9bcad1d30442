"""State, through the node's replica of each value.

All calls on a node share that replica, and a pull discards what has not been pushed. Operations
that write and push, or pull and read, therefore exclude each other with a lock of the node.
"""

from __future__ import annotations

import _thread
import time

import _faasm

from ..errors import FaasmError, InvalidArgumentError, NotFoundError, NotSupportedError, StaleValueError
from .calls import milliseconds
from .failures import EDEADLK, ETIMEDOUT, host_error

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from .._call import Bytes

# An offset beyond the end of any value, which is limited to 1 TiB.
_BEYOND_END = 1 << 41
# A key has at most 512 bytes, and a character at most 4. Keys that end alike merely share a lock.
_LOCK_KEY_CHARACTERS = 120
# How often a range is clipped again if the value keeps shrinking.
_ATTEMPTS = 8
# The host's locks belong to the whole call, so its threads first take one of these.
_THREAD_LOCKS = [_thread.allocate_lock() for _ in range(32)]


class _ReplicaLock:
    """Excludes other threads and calls from a replica. Its name differs from the key, which programs may lock."""

    def __init__(self, key: str) -> None:
        self._name = "faasm.replica:" + key[-_LOCK_KEY_CHARACTERS:]
        self._threads = _THREAD_LOCKS[hash(self._name) % len(_THREAD_LOCKS)]

    def __enter__(self) -> None:
        self._threads.acquire()
        try:
            _faasm.lock_state(self._name, False, True)
        except BaseException:
            self._threads.release()
            raise

    def __exit__(self, *_: object) -> None:
        try:
            _faasm.unlock_state(self._name, False, True)
        finally:
            self._threads.release()


class Mapped:
    """Implements `MappedValue`. The range stays mapped until the last view of it is gone."""

    def __init__(self, key: str, offset: int, mapping: _faasm.Mapping) -> None:
        self._key = key
        self._offset = offset
        self.view = memoryview(mapping)
        self._length = len(self.view)

    def push(self) -> None:
        _faasm.push_state(self._key)

    def push_range(self, offset: int, length: int) -> None:
        _faasm.push_state_offset(self._key, self._offset + offset, length)

    def pull(self) -> None:
        with _ReplicaLock(self._key):
            _faasm.pull_state_offset(self._key, self._offset, self._length)

    def release(self) -> None:
        # `memoryview.release` would invalidate the program's view, or fail if an array uses it.
        self.view = memoryview(bytearray())


def _current_size(key: str) -> int:
    """Returns the size at the primary, without fetching the value."""
    try:
        _faasm.pull_state_offset(key, _BEYOND_END, 1)
    except (InvalidArgumentError, StaleValueError):
        pass
    return _faasm.state_size(key)


def _read(key: str, offset: int, length: int | None) -> bytes:
    if offset == 0 and length is None:
        return bytes(_faasm.get_state(key, True))
    for attempt in range(_ATTEMPTS):
        available = max(0, _current_size(key) - offset)
        count = available if length is None else min(length, available)
        try:
            return bytes(_faasm.get_state(key, True, offset, count)) if count else b""
        except InvalidArgumentError:
            if attempt == _ATTEMPTS - 1:
                raise
    raise AssertionError("the last attempt returns or raises")


def _write(key: str, data: Bytes, offset: int | None) -> None:
    if offset is None:
        _faasm.set_state(key, data)
    else:
        _faasm.set_state(key, data, offset)
    try:
        if offset is None:
            _faasm.push_state(key)
        else:
            _faasm.push_state_offset(key, offset, len(data))
    except FaasmError:
        _discard_changes(key)
        raise


def _discard_changes(key: str) -> None:
    """Keeps a later push from sending a write that was reported as failed."""
    try:
        _faasm.pull_state(key)
    except FaasmError:
        # The caller raises the error of the write, which has the same cause.
        pass


class State:
    """The part of the backend for values and locks."""

    def __init__(self) -> None:
        # The locks of the host that a thread of this call holds or is waiting for.
        self._held: dict[tuple[str, bool], tuple[int, _thread.LockType]] = {}

    def state_get(self, key: str, offset: int, length: int | None) -> bytes:
        with _ReplicaLock(key):
            return _read(key, offset, length)

    def state_set(self, key: str, data: Bytes) -> None:
        self._write(key, data, None)

    def state_write(self, key: str, offset: int, data: Bytes) -> None:
        self._write(key, data, offset)

    def _write(self, key: str, data: Bytes, offset: int | None) -> None:
        with _ReplicaLock(key):
            try:
                _write(key, data, offset)
            except StaleValueError:
                # The replica was of a deleted value, and has now been dropped.
                _write(key, data, offset)

    def state_create(self, key: str, size: int) -> None:
        _faasm.create_state(key, size)

    def state_append(self, key: str, data: Bytes) -> None:
        _faasm.append_state(key, data)

    def state_update(self, key: str, change: Callable[[bytes | None], Bytes]) -> bytes:
        holder = self._held.get((key, False))
        is_held = holder is not None and holder[0] == _thread.get_ident()
        if not is_held:
            self.lock(key, False, False, None)
        try:
            try:
                old = self.state_get(key, 0, None)
            except NotFoundError:
                old = None
            new = bytes(change(old))
            self.state_set(key, new)
            return new
        finally:
            if not is_held:
                self.unlock(key, False, False)

    def state_size(self, key: str) -> int:
        with _ReplicaLock(key):
            return _current_size(key)

    def state_delete(self, key: str) -> None:
        _faasm.delete_state(key)

    def state_keys(self, prefix: str) -> Iterator[str]:
        raise NotSupportedError("a function cannot list keys; list them outside, and pass them in its input")

    def state_map(self, key: str, offset: int, length: int | None, pull: bool) -> Mapped:
        with _ReplicaLock(key):
            if offset == 0 and length is None:
                return Mapped(key, 0, _faasm.get_state(key, pull))
            if length is None:
                length = max(0, (_current_size(key) if pull else _faasm.state_size(key)) - offset)
            return Mapped(key, offset, _faasm.get_state(key, pull, offset, length))

    def lock(self, key: str, shared: bool, local: bool, timeout: float | None) -> None:
        # The host does not distinguish threads, so they take turns, also as readers.
        turn = _thread.allocate_lock()
        turn.acquire()
        own = (_thread.get_ident(), turn)
        deadline = None if timeout is None else time.monotonic() + timeout
        while (holder := self._held.setdefault((key, local), own)) is not own:
            if holder[0] == own[0]:
                raise host_error(EDEADLK, "lock_state", key)
            if not holder[1].acquire(timeout=-1 if deadline is None else max(0, deadline - time.monotonic())):
                raise host_error(ETIMEDOUT, "lock_state", key)
            holder[1].release()
            timeout = None if deadline is None else deadline - time.monotonic()
        try:
            _faasm.lock_state(key, shared, local, milliseconds(timeout))
        except BaseException:
            self._held.pop((key, local))[1].release()
            raise

    def unlock(self, key: str, shared: bool, local: bool) -> None:
        try:
            _faasm.unlock_state(key, shared, local)
        finally:
            if holder := self._held.pop((key, local), None):
                holder[1].release()
