"""Lets a driver's call start before the futures inside its arguments have completed, as `_tasks.submission.promises` does.

The actor may keep those futures, so their channel outlives the call. Only a driver promises, and only to actors that end
with it, because an actor could not tell that any other caller has died.
"""

from __future__ import annotations

import inspect
import types
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any

from .._tasks.serialization.loaded_code import walk
from .._tasks.submission.promises import Outbox

if TYPE_CHECKING:
    from .._future import Future
    from .._tasks.serialization.encoder import PendingValue
    from .._tasks.submission.runner import Runner

# A method that waits for a task would keep that task from calling the actor, which programs of release 0.3 rely on.
WAITING_NAMES = frozenset({"get", "result", "exception", "as_completed"})


def may_wait(method: Any, methods: Mapping[str, Any]) -> bool:
    """Tells whether a method, or a function that it reaches by name, has one of the `WAITING_NAMES`."""
    stack, seen = [method], set()
    while stack:
        function = stack.pop()
        function = function.__func__ if inspect.ismethod(function) else function
        if not isinstance(function, types.FunctionType) or function in seen:
            continue
        seen.add(function)
        names = {name for code in walk(function.__code__) for name in code.co_names}
        if names & WAITING_NAMES:
            return True
        modules = [vars(it) for it in map(function.__globals__.get, names) if inspect.ismodule(it)]
        stack += [scope.get(name) for scope in (methods, function.__globals__, *modules) for name in names]
        stack.append(vars(function).get("__wrapped__"))
    return False


class Promises:
    """The promises of one call. `settle` tells the actor that their channel is complete."""

    def __init__(
        self, runner: Runner, settle: Callable[[str], Future[Any]], abort: Callable[[Exception], object]
    ) -> None:
        self.key = runner.target.store().new_key("promises-")
        self._backend, self._settle, self._abort = runner.backend, settle, abort
        self._outbox = Outbox(runner.backend, self.key, runner.encoder, self._on_error)
        self._incomplete: list[Future[Any]] = []
        self._has_failed = False

    def make(self, pending: list[PendingValue], call: Future[Any]) -> None:
        """Puts promises into the message."""
        self._outbox.promise(pending)
        self._incomplete = [call, *(value.future for value in pending)]
        self._advance()

    def _advance(self) -> None:
        if self._incomplete:
            # A future keeps its callbacks, and this one must not keep the outcomes after it has run.
            jobs = [self._advance]
            self._incomplete.pop().add_done_callback(lambda future: _defer(future, jobs.pop()))
        elif self._outbox.has_unsent() and not self._has_failed:
            self._backend.defer(self._advance)
        else:
            self._settle(self.key).add_done_callback(lambda _: self._outbox.close())

    def _on_error(self, error: Exception) -> None:
        self._has_failed = True
        self._abort(error)
        self._settle(self.key)


def _defer(future: Any, job: Callable[[], None]) -> None:
    future._backend.defer(job)
