"""Runs the hooks of `os.register_at_fork` around a snapshot, of which each call is a child.

The standard library's own hooks are left out. They clean up after threads and descriptors, which a
snapshot does not have, and would discard the event loop and the seed that the program has chosen.
"""

from __future__ import annotations

import os
import posix
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

_original = os.register_at_fork
_before: list[Callable[[], object]] = []
_in_child: list[Callable[[], object]] = []


def _register_at_fork(**hooks: Callable[[], object]) -> None:
    _original(**hooks)  # Validates the arguments.
    caller = sys._getframe(1)
    package = caller.f_globals.get("__name__", "").partition(".")[0]
    is_runtime = package in sys.stdlib_module_names or package == "faasm"
    if is_runtime and not caller.f_code.co_filename.startswith("/opt/app/"):
        return
    if "before" in hooks:
        _before.append(hooks["before"])
    if "after_in_child" in hooks:
        _in_child.append(hooks["after_in_child"])


def _run(hook: Callable[[], object]) -> None:
    """As in CPython, an exception is reported, and the other hooks still run."""
    try:
        hook()
    except BaseException as error:  # noqa: BLE001
        print(f"Exception ignored in atfork callback {hook!r}:", file=sys.stderr)
        sys.__excepthook__(type(error), error, error.__traceback__)


def start_tracking() -> None:
    os.register_at_fork = posix.register_at_fork = _register_at_fork  # type: ignore[assignment]


def run_before_snapshot() -> None:
    for hook in _before[::-1]:
        _run(hook)
    os.register_at_fork = posix.register_at_fork = _original


def run_in_call() -> None:
    for hook in tuple(_in_child):
        _run(hook)
