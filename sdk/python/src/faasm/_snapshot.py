"""What a function's code can know about its snapshot."""

from __future__ import annotations

from ._session import INSIDE

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import TypeVar

    Hook = TypeVar("Hook", bound=Callable[[], object])

_hooks: list[Callable[[], object]] = []
_has_started = False


def after_restore(hook: Hook) -> Hook:
    """Registers a function that runs once in every call, after the module's import and before its handler.

    Use it as a decorator, for what calls must not share: identifiers, start times and connections.
    Hooks run in the order of their registration, with or without a snapshot. A hook that is
    registered later in a call runs at once. Outside a function, hooks never run.
    """
    if _has_started:
        hook()
    elif INSIDE:
        _hooks.append(hook)
    return hook


def is_taking_snapshot() -> bool:
    """Returns whether this code runs during an upload, so that all calls will start with its effects."""
    if not INSIDE:
        return False
    import _faasm

    return _faasm.is_taking_snapshot()


def run_hooks() -> None:
    """Runs the hooks at the start of a call."""
    global _has_started
    _has_started = True
    for hook in _hooks:
        hook()
