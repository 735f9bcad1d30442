"""Runs a program as an actor: its handler once for each message, and its hooks. The launcher calls these functions."""

from __future__ import annotations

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
_program: program.Program | None = None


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
    global message
    message = number
    if own_turn is not None:
        return own_turn()
    return _guarded(lambda: _started().run())


def wake() -> int:
    """Runs after the actor's memory was restored, possibly on another node."""

    def run() -> int:
        if _program is not None:
            restore.replace_environment(_faasm.environment())
            getattr(_program.module, "faasm_wake", lambda: None)()
        return 0

    return _guarded(run)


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
