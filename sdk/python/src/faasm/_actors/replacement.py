"""Replaces the class of an actor's instance, and the script's other classes whose instances it contains.

The instance keeps its identity, because background tasks may refer to it. Its attributes are pickled and loaded again,
with each old class standing for the new one of the same name. That converts enumerations and references to classes too.
The objects of libraries, such as connections, are kept as they are.
"""

from __future__ import annotations

import collections
import contextlib
import enum
import gc
import io
import pickle
import types
from typing import Any

from .._fingerprint import ATOMS
from .._tasks import classes
from .._tasks.errors import SerializationError

# These are copied, so that their members can be replaced.
_CONTAINERS = frozenset(
    {list, tuple, dict, set, frozenset, types.SimpleNamespace, types.MethodType}
    | {collections.deque, collections.defaultdict, collections.OrderedDict, collections.Counter}
)


def replace_class(instance: Any, new_class: type, earlier_classes: set[type]) -> None:
    """`earlier_classes` were received by value before the new one. After an exception, nothing has changed."""
    current = {(cls.__module__, cls.__qualname__): cls for cls in classes.copies() - earlier_classes}
    replacements = {cls: new for cls in earlier_classes if (new := current.get((cls.__module__, cls.__qualname__)))}
    replacements[type(instance)] = new_class
    try:
        attributes = _converted(instance, replacements)
        instance.__class__ = new_class
    except Exception as error:
        raise SerializationError(f"cannot move the attributes to the class {new_class.__name__}: {error}") from error
    if hasattr(instance, "__dict__"):
        vars(instance).update(attributes)
    # An instance may also be inside a library's object, such as a queue.
    for item in gc.get_objects():
        if type(item) in replacements and not isinstance(item, enum.Enum):
            with contextlib.suppress(TypeError):  # With another layout, it was copied above, or is unreachable.
                object.__setattr__(item, "__class__", replacements[type(item)])


def _converted(instance: Any, replacements: dict[type, type]) -> dict[str, Any]:
    kept: list[Any] = []

    class Pickler(pickle.Pickler):
        def persistent_id(self, value: Any) -> int | None:
            kind = type(value)
            if value is not instance and (kind in ATOMS or kind in _CONTAINERS or kind in replacements):
                return None
            kept.append(replacements.get(value, value) if isinstance(value, type) else value)
            return len(kept) - 1

    class Unpickler(pickle.Unpickler):
        def persistent_load(self, index: int) -> Any:
            return kept[index]

    buffer = io.BytesIO()
    Pickler(buffer, 5).dump(dict(getattr(instance, "__dict__", {})))
    buffer.seek(0)
    attributes: dict[str, Any] = Unpickler(buffer).load()
    return attributes
