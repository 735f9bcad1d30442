"""Replaces the class of an actor's instance, and the script's other classes that have instances.

Every mutable object keeps its identity, because closures, libraries and background tasks may refer to it. What cannot
change its class is replaced inside the attributes: members of enumerations, bound methods, and the classes themselves.
"""

from __future__ import annotations

import collections
import enum
import gc
import types
import warnings
from typing import Any

from .._fingerprint import ATOMS
from .._tasks import classes
from .._tasks.errors import SerializationError


def replace_class(instance: Any, new_class: type, earlier_classes: set[type]) -> None:
    """`earlier_classes` were received by value before the new one. After an exception, nothing has changed."""
    current = {(cls.__module__, cls.__qualname__): cls for cls in classes.copies() - earlier_classes}
    replacements = {cls: new for cls in earlier_classes if (new := current.get((cls.__module__, cls.__qualname__)))}
    replacements[type(instance)] = new_class
    try:
        _set_class(instance, new_class)
    except TypeError as error:
        raise SerializationError(f"cannot move the attributes to the class {new_class.__name__}: {error}") from error
    converter = _Converter(replacements)
    converter.replace_classes_of_objects()
    converter.convert_members_of(instance)
    if converter.stale:
        names = ", ".join(sorted(converter.stale))
        warnings.warn(f"after the upgrade, the actor still has the old code of {names}", RuntimeWarning, 1)


def _set_class(item: object, cls: type) -> None:
    object.__setattr__(item, "__class__", cls)  # Also for frozen dataclasses.


class _Converter:
    def __init__(self, replacements: dict[type, type]) -> None:
        # What it has found, and cannot convert.
        self.stale: set[str] = set()
        self._replacements = replacements
        self._new_classes = set(replacements.values())
        self._seen: dict[int, object] = {}
        self._pending: list[Any] = []

    def replace_classes_of_objects(self) -> None:
        """Covers all instances, also those inside the objects of libraries."""
        for item in gc.get_objects():
            new = self._replacements.get(type(item))
            if new is None or isinstance(item, enum.Enum):
                continue
            if getattr(new, "_fields", None) != getattr(type(item), "_fields", None):
                continue  # The items of a named tuple would get other meanings.
            try:
                _set_class(item, new)
            except TypeError:
                continue  # Its slots differ. If the actor still refers to it, `_convert` reports that.
            self._visit(item)

    def convert_members_of(self, instance: object) -> None:
        self._visit(instance)
        while self._pending:
            self._convert_in_place(self._pending.pop())

    def _visit(self, item: object) -> None:
        if id(item) not in self._seen:
            self._seen[id(item)] = item
            self._pending.append(item)

    def _convert_in_place(self, item: Any) -> None:
        if type(item) is collections.defaultdict:
            item.default_factory = self._convert(item.default_factory)
        if isinstance(item, dict):
            old = [part for pair in item.items() for part in pair]
            if new := self._convert_all(old):
                item.clear()
                for key, value in zip(new[::2], new[1::2], strict=True):
                    item[key] = value
        elif isinstance(item, list | set | collections.deque) and (new := self._convert_all(list(item))):
            item.clear()
            (item.update if isinstance(item, set) else item.extend)(new)
        is_record = type(item) in self._new_classes or type(item) is types.SimpleNamespace
        if is_record and hasattr(item, "__dict__"):
            self._visit(vars(item))

    def _convert_all(self, old: list[Any]) -> list[Any] | None:
        """Returns None if nothing has to change."""
        new = list(map(self._convert, old))
        return new if any(first is not second for first, second in zip(old, new, strict=True)) else None

    def _convert(self, value: Any) -> Any:
        kind = type(value)
        if kind in ATOMS:
            return value
        if isinstance(value, type):
            return self._replacements.get(value, value)
        if kind is types.MethodType and self._is_replaced(value.__self__):
            return self._attribute(self._convert(value.__self__), value.__name__, value, value.__qualname__)
        if kind in self._replacements and isinstance(value, enum.Enum):
            return self._attribute(self._replacements[kind], value.name, value, str(value))
        if kind in (tuple, frozenset):
            new = self._convert_all(list(value))
            return value if new is None else kind(new)
        if self._replacements.get(kind, kind) is not kind:
            self.stale.add(f"an instance of {kind.__qualname__}")
        elif kind is types.FunctionType and value.__module__ == "__main__":
            self.stale.add(f"the function {value.__qualname__}")
        self._visit(value)
        return value

    def _is_replaced(self, owner: object) -> bool:
        return owner in self._replacements if isinstance(owner, type) else type(owner) in self._new_classes

    def _attribute(self, owner: object, name: str | None, old: object, description: str) -> Any:
        new = getattr(owner, name or "", old)
        if new is old:
            self.stale.add(description)
        return new
