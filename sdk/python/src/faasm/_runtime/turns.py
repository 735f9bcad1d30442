"""Runs a program as an actor: its handler once for each message, and its hooks. The launcher calls these functions."""

from __future__ import annotations

import sys

import _faasm

from .. import _runtime, _snapshot
from . import program, restore, shutdown

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

# The flags of a message.
ALARM, CANCELLED = 1, 4
# Unlike a result, this ends the activation, and undoes a durable actor's turn.
_ABORT = -1

# The message that began the latest turn, or None outside an actor.
message: int | None = None
# Replaces the handler, and itself writes the output and flushes the streams. An exception aborts the turn.
own_turn: Callable[[], int] | None = None
# Replaces the module's wake hook. It must call `warn_about_losses` in the next turn.
own_wake: Callable[[], None] | None = None
_program: program.Program | None = None
_has_woken = False


def _started() -> program.Program:
    global _program
    if _program is None:
        _program = _runtime.begin_call()
        if not isinstance(_program, program.Handler):
            raise SystemExit(f"faasm: an actor needs a handler; define {program.HANDLER}()")
        _program.load()
        _snapshot.run_hooks()
    return _program


def _guarded(action: Callable[[], int]) -> int:
    try:
        code = action()
    except BaseException as error:  # noqa: BLE001
        shutdown.report(error)
        code = _ABORT
    shutdown.flush_streams()
    return code


def _hook(name: str) -> Any:
    hook = getattr(_started().module, name, None)
    if hook is None:
        raise SystemExit(f"faasm: the actor's module does not define {name}()")
    return hook


def turn(number: int) -> int:
    """Handles a message, and returns its result."""
    global message, _has_woken
    message = number
    if own_turn is not None:
        return own_turn()
    if _has_woken:
        _has_woken = False
        warn_about_losses(take_losses(), "this actor", "faasm_wake()")
    return _guarded(lambda: _started().run())


def wake() -> int:
    """Runs after the actor's memory was restored, possibly on another node."""

    def run() -> int:
        global _has_woken
        if _program is not None:
            restore.replace_environment(_faasm.environment())
            if own_wake is not None:
                own_wake()
            else:
                getattr(_program.module, "faasm_wake", lambda: None)()
                _has_woken = True
        return 0

    return _guarded(run)


def take_losses() -> list[str]:
    """Names what the actor held before it woke, and has neither closed nor created again."""
    has_supervision = hasattr(_faasm, "has_supervision") and _faasm.has_supervision()
    return _faasm.actor_losses().splitlines() if has_supervision else []


def warn_about_losses(losses: list[str], actor: str, hook: str) -> None:
    """Prints them. Python's warnings would show only the first of several moves."""
    if losses:
        text = f"{actor} was restored, and has lost {'; '.join(losses)}; replace that in {hook}"
        print(f"faasm: warning: {text}", file=sys.stderr)


def save() -> int:
    """Writes the actor's state as the output."""

    def run() -> int:
        state = _hook("faasm_save")()
        _faasm.write_output(state.encode() if isinstance(state, str) else state)
        return 0

    return _guarded(run)


def load() -> int:
    """Gives a new instance the state in its input."""

    def run() -> int:
        _hook("faasm_load")(_faasm.read_input())
        return 0

    return _guarded(run)
