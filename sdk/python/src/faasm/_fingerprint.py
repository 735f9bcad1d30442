"""Detects changes to a value without serializing it, by comparing the identities of its members.

This module is loaded with the package, so it imports only built-in modules.
"""

from __future__ import annotations

from _operator import is_
from itertools import chain, repeat

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Sequence
    from typing import Any

ATOMS = frozenset({type(None), bool, int, float, complex, str, bytes})
MISSING = object()

_CONTAINERS = frozenset({list, tuple, set, frozenset, dict})
# Given by name, because their modules may not be loaded.
_COLLECTIONS = frozenset(f"collections.{name}" for name in ("Counter", "OrderedDict", "defaultdict", "deque"))
_BUFFERS = frozenset({"builtins.bytearray", "array.array", "numpy.ndarray"})
# These keep their identity, so only their contents are compared.
_FIXED_ATTRIBUTES = frozenset({"__class__", "__dict__", "__closure__", "__func__", "__self__", "__wrapped__"})
# A larger buffer is compared by its checksum, which is slower than a copy but takes no memory.
_MAX_COPIED_BYTES = 64 << 20
# Comparing this many bytes of a buffer takes about as long as comparing one member of a container.
_BYTES_PER_MEMBER = 256


def type_name(kind: type) -> str:
    """Returns the qualified name of a class, with its module."""
    return f"{getattr(kind, '__module__', '')}.{kind.__qualname__}"


class _Buffer:
    """The layout and contents of a `bytearray` or an array."""

    def __init__(self, value: Any) -> None:
        self._value = value
        self._layout = self._current_layout()
        data = self._bytes()
        self.size = len(data)
        self._contents = bytearray(data) if self.size <= _MAX_COPIED_BYTES else self._checksum()

    def _current_layout(self) -> list[object]:
        return [getattr(self._value, name, None) for name in ("shape", "strides", "dtype")]

    def _bytes(self) -> memoryview:
        value = self._value
        return memoryview(value.ravel("K").view("B") if hasattr(value, "ravel") else value).cast("B")

    def _checksum(self) -> int:
        import zlib

        return zlib.crc32(self._bytes())

    def is_changed(self) -> bool:
        current = self._checksum() if isinstance(self._contents, int) else self._bytes()
        return self._contents != current or self._layout != self._current_layout()


def attribute(value: object, name: str) -> Any:
    """Reads an attribute without the object's `__getattr__`. An empty slot or cell is `MISSING`."""
    try:
        return object.__getattribute__(value, name)
    except (AttributeError, ValueError):
        return MISSING


class _Attributes:
    """A live view of some attributes of an object."""

    def __init__(self, value: object, names: Sequence[str]) -> None:
        self._value = value
        self._names = names

    def __len__(self) -> int:
        return len(self._names)

    def __iter__(self) -> Iterator[object]:
        return map(attribute, repeat(self._value), self._names)


class Fingerprint:
    """The contents of the containers and buffers that some values refer to, directly or indirectly."""

    def __init__(
        self, values: Iterable[object], state_of: Callable[[object], Sequence[str]] = lambda value: ()
    ) -> None:
        """`state_of` names the attributes by which any other object is compared."""
        # The objects that are neither containers nor buffers.
        self.leaves: list[Any] = []
        self._views: list[Any] = []
        self._buffers: list[_Buffer] = []
        seen: set[int] = set()
        stack = [value for value in values if type(value) not in ATOMS]
        while stack:
            value = stack.pop()
            if id(value) not in seen:
                seen.add(id(value))
                for view in self._open(value, state_of):
                    if type(view) not in (tuple, frozenset):
                        self._views.append(view)
                    if not ATOMS.issuperset(map(type, view)):
                        stack += [member for member in list(view) if type(member) not in ATOMS]
        self._lengths = list(map(len, self._views))
        self._members = list(chain.from_iterable(self._views))
        # Proportional to the duration of a comparison.
        self.size = len(self._members) + sum(buffer.size for buffer in self._buffers) // _BYTES_PER_MEMBER

    def _open(self, value: Any, state_of: Callable[[object], Sequence[str]]) -> list[Any]:
        """Returns live views of a value's members."""
        kind = type(value)
        if kind in _CONTAINERS or type_name(kind) in _COLLECTIONS:
            return [value, value.values()] if issubclass(kind, dict) else [value]
        if type_name(kind) in _BUFFERS and not (hasattr(value, "dtype") and value.dtype.hasobject):
            self._buffers.append(_Buffer(value))
            return []
        self.leaves.append(value)
        if not (names := state_of(value)):
            return []
        attributes = _Attributes(value, names)
        views: list[Any] = [tuple(attributes) if _FIXED_ATTRIBUTES.issuperset(names) else attributes]
        if issubclass(kind, dict):
            views += [dict.keys(value), dict.values(value)]
        elif issubclass(kind, (list, set, tuple)):
            views.append(value)
        return views

    def is_changed(self) -> bool:
        """Tells whether a member was added, removed or replaced, or a buffer was written."""
        if self._views and (
            self._lengths != list(map(len, self._views))
            or not all(map(is_, self._members, chain.from_iterable(self._views)))
        ):
            return True
        return bool(self._buffers) and any(buffer.is_changed() for buffer in self._buffers)
