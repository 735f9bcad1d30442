"""Gives a task's modules the variables that the driver has changed. `variables` finds those."""

from __future__ import annotations

import dataclasses
import functools
import importlib
from typing import Any


@dataclasses.dataclass
class Override:
    """The driver's value of a variable in one of the user's modules."""

    module: str
    path: tuple[str, ...]  # The variable's name, after those of the classes or the function that it belongs to.
    value: Any
    is_deleted: bool = False
    is_in_place: bool = False  # The object was mutated, so other references to it must see the change too.

    def apply(self) -> None:
        """Changes the variable in this process."""
        *owners, name = self.path
        try:
            module = importlib.import_module(self.module)
        except ImportError:
            return  # If the task imports the module, it gets the same error.
        owner = functools.reduce(getattr, owners, module)
        if self.is_deleted:
            if name in vars(owner):
                delattr(owner, name)
        elif not (self.is_in_place and _update(vars(owner).get(name), self.value)):
            setattr(owner, name, self.value)


def _update(target: Any, value: Any) -> bool:
    """Gives an object the contents of another, and returns whether that was possible."""
    kind = type(value)
    if target is value:
        return True
    if type(target) is not kind:
        return False
    if kind in (dict, set):
        target.clear()
        target.update(value)
    elif kind in (list, bytearray):
        target[:] = value
    elif kind.__new__ is object.__new__ and hasattr(value, "__dict__") and not getattr(kind, "__slots__", ()):
        _update(vars(target), vars(value))
    else:
        return False
    return True
