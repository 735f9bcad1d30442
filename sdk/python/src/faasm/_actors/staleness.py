"""Warns when a driver changes a variable that an actor has already received. In release 0.3, each call sent it again."""

from __future__ import annotations

import math
import time
import warnings
from typing import TYPE_CHECKING

from .._tasks.errors import SerializationError

if TYPE_CHECKING:
    from .._tasks.submission.runner import Runner
    from .._tasks.submission.task import Task

# Beyond this many calls, the comparisons take at most this share of the time.
_CHECKED_CALLS, _TIME_SHARE = 4, 0.005


class SentVariables:
    """The variables that were sent with an actor's class."""

    def __init__(self, runner: Runner, task: Task, class_name: str) -> None:
        self.check_at = 0.0
        self._runner, self._class_name, self._checks = runner, class_name, 0
        self._captures = [entry.captures for entry in task.encoder.entries]
        self._names, self._variant = frozenset(task.future.names), task.options.variant
        self._modules = runner.module_variables()
        self._overrides = self._current_overrides()

    def _current_overrides(self) -> object:
        try:
            encoded = self._modules and self._modules.overrides(self._names, self._variant, self._runner.encoder, True)
        except SerializationError as error:
            return error
        return encoded and getattr(encoded.serialized, "data", None)

    def check(self) -> None:
        """Warns once if one of them has changed."""
        start = time.monotonic()
        is_changed = any(it.is_rebound() or it.is_mutated() for it in self._captures)
        self._checks += 1
        if is_changed or self._current_overrides() != self._overrides:
            self.check_at = math.inf
            text = f"the actor {self._class_name} keeps its own copy of a global variable that the driver has changed"
            warnings.warn(f"{text}; pass the new value to a method", RuntimeWarning, stacklevel=3)
        elif self._checks >= _CHECKED_CALLS:
            self.check_at = start + (time.monotonic() - start) / _TIME_SHARE
