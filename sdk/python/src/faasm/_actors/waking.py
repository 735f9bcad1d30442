"""Runs a class's wake hook, and then warns about what the actor has lost.

The host's own hook runs outside a turn, where a method could not call others or report its exception. The class's hook
therefore runs at the start of the next call. If it raises, that call fails, and the next one runs it again.
"""

from __future__ import annotations

import inspect
import os
from typing import TYPE_CHECKING, Any

from .._runtime import turns
from .._tasks import worker
from .protocol import RELEASE, RESTART, SETTLE, TERMINATE, UPGRADE, WAKE, Message

if TYPE_CHECKING:
    from .resident import Resident

# A hook that fails must not keep an actor from ending, or from getting a corrected class.
_WITHOUT_HOOK = (RELEASE, RESTART, SETTLE, TERMINATE, UPGRADE)


def wake(resident: Resident, message: Message) -> None:
    """Precedes a call of a serial actor that has woken."""
    try:
        if message.method not in _WITHOUT_HOOK:
            _call_hook(resident, message)
            resident.has_woken = False
    finally:
        _warn(resident, message)


async def wake_async(resident: Resident, message: Message) -> None:
    """The same for a concurrent actor."""
    try:
        if message.method not in _WITHOUT_HOOK:
            if inspect.isawaitable(result := _call_hook(resident, message)):
                await result
            resident.has_woken = False
    finally:
        _warn(resident, message)


def _call_hook(resident: Resident, message: Message) -> Any:
    resident.console.prefix = message.session or resident.console.prefix
    hook = getattr(type(resident.instance), WAKE, None)
    return None if hook is None else hook(resident.instance)


def _warn(resident: Resident, message: Message) -> None:
    if resident.instance is None or message.method in (RELEASE, RESTART, TERMINATE):
        return
    losses = turns.take_losses()
    if message.method != UPGRADE:  # The new class's hook may create the files again.
        name, resident.lost_temporary_file = resident.lost_temporary_file, ""
        if name and not temporary_file():
            losses.append(f'its files in /tmp, such as "/tmp/{name}"')
    turns.warn_about_losses(losses, f"the actor {resident.info.class_name}", f"its method {WAKE}")


def temporary_file() -> str:
    """Returns the name of an entry in the actor's own /tmp, if it has any."""
    files = worker.driver_files
    return min(os.listdir("/tmp") if files is None else files.scratch_entries(), default="")
