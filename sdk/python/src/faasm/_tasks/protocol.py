"""The messages between a task and its caller. Both are pickled tuples.

    request: VERSION, context, num_returns, digest, function, [argument...], {name: argument}
    reply:   outcome, extras

The function, the arguments and the outcome are items, as in `parcels`; for `digest`, see
`parcels.pack_function`. `extras` is None or a
dictionary with these optional keys:

    exited      True if the task raised `SystemExit`
    scratch     the entries that the task left in its private /tmp, on a temporary node
    log         what a nested task printed
    objects     the keys of the stored objects that the caller now owns
    bytecode    code tables that the task had to compile, by their sources
    load_times  the digest and duration of slow loads of definitions
"""

from __future__ import annotations

import dataclasses
import functools
import importlib
from typing import Any, NamedTuple

# Increment this with any change to the messages, or to a function that their pickles name.
VERSION = 2
# Workers also serve release 0.3, whose context ends with `links`, and which expects several results as one item.
OLDEST_VERSION = 1
# Where a driver of that release copies the files from its /tmp.
MIRRORED_TMP = "/.driver-tmp"
WORKER = "faasm._tasks.worker:main"


class Context(NamedTuple):
    """Where a task runs, and for whom."""

    prefix: str  # Of the session's state keys.
    environment: str  # The function's name without its variant. Empty if it is not a task deployment.
    variant: str
    origin: str  # The caller's `classes.origin`.
    is_nested: bool
    links: tuple[str, ...] = ()  # The entries of /tmp that link to `MIRRORED_TMP`.
    task: int = 0  # Identifies the driver's task that this one is, or descends from.
    directory: str | None = None  # The driver's working directory, if the task sees the driver's files.
    overrides: Any = None  # The item of a list of `Override`.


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
