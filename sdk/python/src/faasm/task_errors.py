"""Ray's precise `RayTaskError`, which catches only what the code of a task or a method has raised.

    from faasm.task_errors import RayTaskError

In a process that has imported this module, such an exception is an instance of both `RayTaskError` and its own class, as
in Ray. Elsewhere it has exactly its own class.
"""

from __future__ import annotations

import contextlib
import functools
import operator
from typing import Any

from ._tasks import values

__all__ = ["RayTaskError"]


class RayTaskError(Exception):
    """The code of a task or a method has raised an exception. Timeouts, crashes and dead actors are not this.

    Attributes:
        cause: The original exception, unless its class has an attribute of this name.
        traceback_str: Its traceback in the cluster.
    """

    cause: BaseException
    traceback_str: str
    _faasm_original: BaseException

    def as_instanceof_cause(self) -> RayTaskError:
        """Returns this exception, which already has the class of its cause if that is possible."""
        return self

    def __reduce__(self) -> tuple[Any, ...]:
        return operator.getitem, ([self._faasm_original], 0)


@functools.lru_cache(maxsize=256)
def _combined_with(kind: type) -> Any:
    members = {"__module__": __name__, "__str__": kind.__str__, "__reduce_ex__": lambda self, _: self.__reduce__()}
    return type(kind)(f"RayTaskError({kind.__name__})", (RayTaskError, kind), members)


def _copy_as(cls: Any, error: BaseException) -> Any:
    """Copies an exception without calling its constructor, whose parameters often differ from its `args`."""
    base: Any = next(base for base in type(error).__mro__ if base.__module__ == "builtins")
    _, arguments, *state = base.__reduce__(error)
    # `MemoryError` allocates only its own instances.
    copy = (Exception if base is MemoryError else base).__new__(cls, *arguments)
    base.__init__(copy, *arguments)
    slots = [name for owner in type(error).__mro__ for name, it in vars(owner).items() if _is_slot(owner, it)]
    attributes = {
        **(state[0] if state else {}),
        **{name: getattr(error, name) for name in slots if hasattr(error, name)},
    }
    for name, value in attributes.items():
        object.__setattr__(copy, name, value)
    return copy


def _is_slot(owner: type, attribute: object) -> bool:
    return "__slots__" in vars(owner) and type(attribute).__name__ == "member_descriptor"


def _wrap(error: BaseException, traceback: str) -> BaseException:
    wrapper = RayTaskError(f"{type(error).__name__}: {error}")
    with contextlib.suppress(TypeError):  # Not every class can be combined with another.
        wrapper = _copy_as(_combined_with(type(error)), error)  # type: ignore[arg-type]
    vars(wrapper).update(traceback_str=traceback, _faasm_original=error)
    if not isinstance(wrapper, type(error)):
        wrapper.cause = error
    return wrapper


values.wrap_own_error = _wrap
