"""Detects changes to the variables that a function or class captured, without pickling it again."""

from __future__ import annotations

import io
import logging
import operator
import pickle
import re
import types
from collections.abc import Iterable, Mapping
from typing import Any

from ..._fingerprint import ATOMS, MISSING, Fingerprint, attribute
from ..reducers import LRU_CACHE_TYPE, REDUCERS
from ..refs import ObjectRef

# These are immutable or sent by name, or else their own variables are watched.
_OPAQUE = (
    *REDUCERS.keys() - {types.MethodType, types.MappingProxyType, memoryview},
    type,
    types.FunctionType,
    LRU_CACHE_TYPE,
    re.Pattern,
    range,
    logging.Logger,
    io.IOBase,
    ObjectRef,
)


def _is_constant(value: object) -> bool:
    if type(value) in ATOMS or isinstance(value, _OPAQUE) or hasattr(type(value), "_faasm_variant"):
        return True
    return type(value) in (tuple, frozenset) and all(map(_is_constant, value))  # type: ignore[call-overload]


def _parts(function: types.FunctionType) -> tuple[object, ...]:
    return function.__code__, function.__defaults__, function.__kwdefaults__, *vars(function), *vars(function).values()


class _Probe(pickle.Pickler):
    """Pickles data only, to compare it. Functions and classes are represented by their identity."""

    def reducer_override(self, value: Any) -> Any:
        if value is not int and (isinstance(value, _OPAQUE) or hasattr(type(value), "_faasm_variant")):
            return int, (id(value),)
        reducer = REDUCERS.get(type(value))
        return reducer(value) if reducer else NotImplemented


class Captures:
    """The variables of a definition, with the values that they had when it was pickled."""

    def __init__(self) -> None:
        # The function or class, the variable's name and its value.
        self.variables: list[tuple[str, str, object]] = []
        self._bindings: list[tuple[Mapping[str, Any], str, object]] = []
        self._cells: list[tuple[types.CellType, object]] = []
        self._mutable: dict[int, object] = {}
        self._classes: list[tuple[type, set[str]]] = []
        self._functions: list[tuple[types.FunctionType, tuple[object, ...]]] = []
        self._fingerprint = Fingerprint(())
        # The objects that only pickling can compare, and their pickle.
        self._objects: list[object] = []
        self._contents: bytes | None = None

    def watch(self, owner: str, name: str, value: object) -> None:
        """Watches a value for mutation."""
        self.variables.append((owner, name, value))
        if not _is_constant(value):
            self._mutable[id(value)] = value

    def watch_function(self, function: types.FunctionType) -> None:
        """Watches a function for assignments to its code, defaults and attributes."""
        self._functions.append((function, _parts(function)))

    def watch_class(self, cls: type) -> None:
        """Watches a class for new attributes. Pickling may add two of its own."""
        self._classes.append((cls, {*vars(cls), "__slotnames__", "__annotations__"}))

    def read(self, owner: str, namespace: Mapping[str, Any], names: Iterable[str]) -> dict[str, Any]:
        """Returns those of the variables that exist, and watches all of them."""
        values = {}
        for name in names:
            value = namespace.get(name, MISSING)
            self._bindings.append((namespace, name, value))
            if value is not MISSING:
                values[name] = value
                self.watch(owner, name, value)
        return values

    def read_cells(self, owner: str, cells: dict[str, types.CellType]) -> dict[str, Any]:
        """Does the same for the cells of a closure."""
        values = {}
        for name, cell in cells.items():
            value = attribute(cell, "cell_contents")
            self._cells.append((cell, value))
            if value is not MISSING:
                values[name] = value
                self.watch(owner, name, value)
        return values

    def seal(self) -> None:
        """Records the contents of the mutable values."""
        self._fingerprint = Fingerprint(self._mutable.values())
        self._objects = [leaf for leaf in self._fingerprint.leaves if not _is_constant(leaf)]
        if self._objects:
            self._contents = self._probe()

    def is_rebound(self) -> bool:
        """Tells whether a variable refers to another object now."""
        for namespace, name, value in self._bindings:
            if namespace.get(name, MISSING) is not value:
                return True
        for function, parts in self._functions:
            current = _parts(function)
            if len(current) != len(parts) or not all(map(operator.is_, current, parts)):
                return True
        if self._classes and not all(names.issuperset(vars(cls)) for cls, names in self._classes):
            return True
        return bool(self._cells) and any(attribute(cell, "cell_contents") is not value for cell, value in self._cells)

    def is_mutated(self) -> bool:
        """Tells whether a value may have changed in place. The cost is proportional to the size of the values."""
        if self._fingerprint.is_changed():
            return True
        return bool(self._objects) and (self._contents is None or self._contents != self._probe())

    def _probe(self) -> bytes | None:
        buffer = io.BytesIO()
        try:
            _Probe(buffer, 5).dump(self._objects)
        except Exception:  # noqa: BLE001 - This counts as changed, so the real pickler runs and reports the cause.
            return None
        return buffer.getvalue()
