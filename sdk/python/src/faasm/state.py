"""Values: arrays of bytes with a key, shared by all functions and clients of a user.

The functions of this module act on the durable value, so their effect is visible to all nodes when
they return. A `Buffer` is a local copy that is exchanged by `push` and `pull`.
"""

from __future__ import annotations

from . import _session
from ._call import as_bytes
from .errors import AlreadyExistsError, InvalidArgumentError, NotFoundError

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from typing import Any, TypeVar, overload

    from typing_extensions import Self

    from ._backend import MappedValue
    from ._call import Data

    T = TypeVar("T")

__all__ = [
    "Buffer", "Lock", "append", "buffer", "create", "delete", "exists", "get", "keys", "lock", "set", "size",
    "update", "write",
]  # fmt: skip

MAX_KEY_BYTES = 512

_RAISE: Any = object()

if TYPE_CHECKING:

    @overload
    def get(key: str, *, offset: int = 0, length: int | None = None) -> bytes: ...
    @overload
    def get(key: str, default: T, *, offset: int = 0, length: int | None = None) -> bytes | T: ...


def get(key: str, default: Any = _RAISE, *, offset: int = 0, length: int | None = None) -> Any:
    """Returns a value, or the part of the given range that lies within it.

    If there is no such value, returns `default`, or raises `NotFoundError` if none is given.
    """
    _check_sizes(offset=offset, length=length)
    try:
        return _session.backend().state_get(_checked(key), offset, length)
    except NotFoundError:
        if default is _RAISE:
            raise
        return default


def set(key: str, data: Data) -> None:
    """Creates or replaces a value. `data` is text, which is encoded as UTF-8, or any buffer, such as an array."""
    _session.backend().state_set(_checked(key), as_bytes(data))


def write(key: str, offset: int, data: Data) -> None:
    """Overwrites a range within an existing value. Concurrent writes to different ranges all survive."""
    _check_sizes(offset=offset)
    _session.backend().state_write(_checked(key), offset, as_bytes(data))


def append(key: str, data: Data) -> None:
    """Atomically appends at most 1 MiB, creating the value if necessary."""
    _session.backend().state_append(_checked(key), as_bytes(data))


def update(key: str, change: Callable[[bytes | None], Data]) -> bytes:
    """Atomically replaces a value with `change(value)`, and returns the new value.

    `change` receives None if there is no value. It may be called again after a conflict, so it
    should have no side effects.
    """
    return _session.backend().state_update(_checked(key), lambda old: as_bytes(change(old)))


def create(key: str, size: int) -> None:
    """Creates a value of `size` zero bytes, or raises `AlreadyExistsError`."""
    _check_sizes(size=size)
    _session.backend().state_create(_checked(key), size)


def size(key: str) -> int:
    """Returns the size of a value in bytes."""
    return _session.backend().state_size(_checked(key))


def exists(key: str) -> bool:
    """Returns whether there is a value with this key."""
    return get(key, None, length=0) is not None


def delete(key: str, *, missing_ok: bool = False) -> None:
    """Deletes a value. If there is none, raises `NotFoundError`, unless `missing_ok` is set."""
    try:
        _session.backend().state_delete(_checked(key))
    except NotFoundError:
        if not missing_ok:
            raise


def keys(prefix: str = "") -> list[str]:
    """Returns the keys that start with `prefix`, in order. A function cannot list keys."""
    return list(_session.backend().state_keys(prefix))


def buffer(
    key: str, *, create: int | None = None, offset: int = 0, length: int | None = None, pull: bool = True
) -> Buffer:
    """Returns a value, or a range of it, as writable memory.

    Args:
        key: The value's key.
        create: If there is no such value, create one of this many zero bytes.
        offset: The start of the range. Only the range is fetched.
        length: Its length; by default the rest of the value.
        pull: Whether to refresh a replica that this node already has. That discards what any call
            on the node has written to it and not pushed.
    """
    _check_sizes(create=create, offset=offset, length=length)
    backend = _session.backend()
    try:
        return Buffer(backend.state_map(_checked(key), offset, length, pull))
    except NotFoundError:
        if create is None:
            raise
    try:
        backend.state_create(key, create)
    except AlreadyExistsError:
        # Another call created it first.
        pass
    return Buffer(backend.state_map(key, offset, length, pull))


class Buffer:
    """A value in memory, created by `faasm.state.buffer`. It can be indexed and sliced like a `memoryview`.

    Inside a function this is the node's replica itself: nothing is copied, and all calls on the
    node see a write at once. Outside, it is a private copy. Others see changes after `push`; leaving
    a `with` block releases the buffer, but does not push.
    """

    def __init__(self, mapped: MappedValue) -> None:
        self._mapped: MappedValue | None = mapped

    @property
    def view(self) -> memoryview:
        """The bytes. `view.cast("d")` presents them as floats."""
        return self._open().view

    def array(self, dtype: Any = "float64", shape: int | Sequence[int] = -1) -> Any:
        """Returns a numpy array that shares this buffer's memory. Only this method imports numpy."""
        import numpy  # type: ignore[import-not-found, unused-ignore]

        return numpy.frombuffer(self.view, dtype).reshape(shape)

    def push(self, offset: int | None = None, length: int | None = None) -> None:
        """Makes changes durable and visible to other nodes, all at once.

        Without arguments, it sends each changed chunk of 4 KiB, and the last push of a chunk wins.
        With a range of the buffer, it sends exactly those bytes.
        """
        if offset is None and length is None:
            self._open().push()
            return
        offset = offset or 0
        length = len(self) - offset if length is None else length
        if not 0 <= offset <= offset + length <= len(self):
            raise InvalidArgumentError(f"offset {offset} and length {length} exceed a buffer of {len(self)} bytes")
        self._open().push_range(offset, length)

    def pull(self) -> None:
        """Fetches what others have pushed, and discards changes that were not pushed."""
        self._open().pull()

    def release(self) -> None:
        """Gives up the buffer. This is optional: the end of the call releases it too."""
        mapped, self._mapped = self._mapped, None
        if mapped is not None:
            mapped.release()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.release()

    def __len__(self) -> int:
        return len(self.view)

    def __getitem__(self, index: Any) -> Any:
        return self.view[index]

    def __setitem__(self, index: Any, value: Any) -> None:
        self.view[index] = value

    def __bytes__(self) -> bytes:
        return bytes(self.view)

    def __buffer__(self, flags: int) -> memoryview:
        return self.view[:]

    def _open(self) -> MappedValue:
        if self._mapped is None:
            raise InvalidArgumentError("the buffer has been released")
        return self._mapped


def lock(key: str, *, shared: bool = False, local: bool = False, timeout: float | None = None) -> Lock:
    """Returns the lock of a key, for use in a `with` statement. Only a function can take it.

    Args:
        key: The key, which need not have a value.
        shared: Take the read lock, which many calls can hold, instead of the write lock.
        local: Exclude only the calls on this node, which is much faster.
        timeout: The seconds after which waiting raises `TimedOutError`.
    """
    if timeout is not None and not timeout >= 0:
        raise InvalidArgumentError(f"timeout must not be negative, but is {timeout}")
    return Lock(_checked(key), shared, local, timeout)


class Lock:
    """A lock, created by `faasm.state.lock`. It is not reentrant, and is released when the call ends."""

    def __init__(self, key: str, shared: bool, local: bool, timeout: float | None) -> None:
        self._key, self._shared, self._local, self._timeout = key, shared, local, timeout

    def acquire(self) -> None:
        """Waits for the lock."""
        _session.backend().lock(self._key, self._shared, self._local, self._timeout)

    def release(self) -> None:
        """Releases the lock."""
        _session.backend().unlock(self._key, self._shared, self._local)

    def __enter__(self) -> Self:
        self.acquire()
        return self

    def __exit__(self, *_: object) -> None:
        self.release()


def _checked(key: str) -> str:
    if not isinstance(key, str):
        raise TypeError(f"a key must be a str, not {type(key).__name__}")
    if not 0 < len(key.encode()) <= MAX_KEY_BYTES or "\0" in key:
        raise InvalidArgumentError(f"a key must have 1 to {MAX_KEY_BYTES} bytes and no NUL character: {key[:40]!r}")
    return key


def _check_sizes(**sizes: int | None) -> None:
    for name, value in sizes.items():
        if value is None:
            continue
        if not hasattr(value, "__index__"):
            raise TypeError(f"{name} must be an integer, not {type(value).__name__}")
        if value < 0:
            raise InvalidArgumentError(f"{name} must not be negative, but is {value}")
