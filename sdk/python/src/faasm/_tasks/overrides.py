"""Gives a task's modules the variables that the driver has changed. `variables` finds those."""

from __future__ import annotations

import collections
import dataclasses
import functools
import importlib
from typing import Any

from .._fingerprint import MISSING, attribute


@dataclasses.dataclass
class Override:
    """The driver's value of a variable in one of the user's modules."""

    module: str
    # Leads from the module through classes, and through the parts of callables; see `_imports.callable_state`.
    path: tuple[Any, ...]
    value: Any
    is_deleted: bool = False
    is_in_place: bool = False  # The object was mutated, so other references to it must see the change too.

    def apply(self) -> None:
        """Changes the variable in this process."""
        try:
            module = importlib.import_module(self.module)
        except ImportError:
            return  # If the task imports the module, it gets the same error.
        current = functools.reduce(_member, self.path, module)
        if self.is_deleted:
            if current is not MISSING:
                delattr(functools.reduce(_member, self.path[:-1], module), self.path[-1])
        elif not (self.is_in_place and _update(current, self.value)):
            _assign(module, self.path, self.value)


def _member(owner: Any, step: Any) -> Any:
    if type(owner) is tuple:
        return owner[step]
    if type(owner) is dict:
        return owner.get(step, MISSING)
    return vars(owner).get(step, MISSING) if isinstance(owner, type) else attribute(owner, step)


def _assign(module: object, path: tuple[Any, ...], value: object) -> None:
    owner, step = functools.reduce(_member, path[:-1], module), path[-1]
    if type(owner) is tuple:
        _assign(module, path[:-1], (*owner[:step], value, *owner[step + 1 :]))
    elif type(owner) is dict:
        owner[step] = value
    elif step in ("__self__", "args"):  # These are read-only.
        _assign(module, path[:-1], _rebound(owner, value))
    else:
        setattr(owner, step, value)


def _rebound(function: Any, bound: Any) -> object:
    if type(function) is functools.partial:
        return functools.partial(function.func, *bound, **function.keywords)
    return type(function)(function.__func__, bound)


def _update(target: Any, value: Any) -> bool:
    """Gives an object the contents of another, and returns whether that was possible."""
    kind = type(value)
    if target is value:
        return True
    if type(target) is not kind:
        return False
    if kind in (dict, set, collections.defaultdict, collections.OrderedDict, collections.Counter):
        target.clear()
        target.update(value)
    elif kind in (list, bytearray):
        target[:] = value
    elif kind.__new__ is object.__new__ and hasattr(value, "__dict__") and not getattr(kind, "__slots__", ()):
        _update(vars(target), vars(value))
    else:
        return False
    return True
