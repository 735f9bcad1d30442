"""Runs a call that has its own upload options, such as `net`, as a task on a copy of the instance.

An actor's limits are fixed when it starts. Ray has no such options, but in release 0.3 every call was a task.
"""

from __future__ import annotations

import inspect
import traceback
from typing import TYPE_CHECKING, Any

from .._tasks.remote_function import function

if TYPE_CHECKING:
    from .._tasks.options import Options, Variant
    from .resident import Resident

_FIXED_OPTIONS = ("memory", "policy", "threads", "net", "requirements", "include", "working_dir")


def delegate_for(actor: Variant, call: Options) -> Any:
    """Returns the remote function that runs a call, or None if the actor has the call's options."""
    given = {name: value for name in _FIXED_OPTIONS if (value := getattr(call.variant, name)) or name in call.given}
    if all(getattr(actor, name) == value for name, value in given.items()):
        return None
    options = {name: given.get(name, getattr(actor, name)) for name in _FIXED_OPTIONS}
    options["runtime_env"] = {"working_dir": options.pop("working_dir"), "env_vars": dict(actor.env + call.variant.env)}
    return function(**options)(_run)


def call(resident: Resident, delegate: Any, name: str, /, *args: Any, **kwargs: Any) -> Any:
    """Waits for the task, and replaces the instance with the task's, even if the method has raised."""
    resident.instance, result, error = delegate.remote(resident.instance, name, args, kwargs).result()
    if error is not None:
        raise error
    return (item for item in result) if name in resident.info.generators else result


def _run(instance: Any, name: str, args: Any, kwargs: Any) -> tuple[Any, Any, BaseException | None]:
    try:
        result = getattr(instance, name)(*args, **kwargs)
        return instance, list(result) if inspect.isgenerator(result) else result, None
    except (Exception, SystemExit) as error:  # noqa: BLE001 - The actor re-raises it.
        # A pickle has no traceback.
        vars(error).setdefault("__notes__", []).append("".join(traceback.format_tb(error.__traceback__)[1:]).rstrip())
        return instance, None, error
