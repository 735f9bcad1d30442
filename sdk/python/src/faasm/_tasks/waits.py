"""Warns when a task has waited in the cluster for something other than its turn on a core."""

from __future__ import annotations

import contextlib
import functools
import re
import threading
import time
import warnings
from typing import TYPE_CHECKING, Any

from ..errors import FaasmError

if TYPE_CHECKING:
    from .runner import Runner

WARNING_SECONDS = 10.0
# Each check of a driver asks all nodes.
CHECK_SECONDS = 2.0
_MAX_LISTED = 10_000
# Any other reason is the ordinary turn: for a core, anywhere or near the data, or after earlier calls.
_UNUSUAL = re.compile(r"\b(memory|instance|pinned)\b")


class _Warner:
    def __init__(self, runner: Runner) -> None:
        self._runner = runner
        self._backend: Any = runner.backend
        self._seen: set[str] = set()

    def _warn(self, reason: str) -> None:
        """Warns once for each kind of reason."""
        match = _UNUSUAL.search(reason)
        if match and (kind := match[0]) not in self._seen:
            self._seen.add(kind)
            # A filter may turn the warning into an exception, which must not end the checks.
            self._backend.defer(functools.partial(_report, reason))


def _report(reason: str) -> None:
    warnings.warn(f"after {WARNING_SECONDS:g} s, a task is still {reason}", RuntimeWarning, stacklevel=1)


class DriverWatch(_Warner):
    """Watches a driver's tasks and their nested tasks, and lets more start when the cluster grows."""

    def __init__(self, runner: Runner) -> None:
        super().__init__(runner)
        self._previous_tasks: set[int] = set()
        # Since when each call has been waiting, in microseconds of the cluster's clock.
        self._waiting: dict[str, int] = {}

    def start(self) -> None:
        """Starts a thread that runs until the backend closes."""
        closed = threading.Event()
        self._backend.on_close(closed.set)
        threading.Thread(target=self._run, args=(closed,), name="faasm-watch", daemon=True).start()

    def _run(self, closed: threading.Event) -> None:
        while not closed.wait(CHECK_SECONDS):
            # If the cluster is unreachable, the tasks report that.
            with contextlib.suppress(FaasmError):
                self._check()

    def _check(self) -> None:
        projects = {id(task): task.request.deployment.project for task in self._runner.running()}
        has_old_task = not self._previous_tasks.isdisjoint(projects)
        self._previous_tasks = set(projects)
        if projects:
            usage = self._backend.refresh_capacity()
            self._runner.start_queued()
            if has_old_task and self._backend.has_scheduling():
                self._check_calls(set(projects.values()), usage["now_us"])

    def _check_calls(self, projects: set[str], now_us: int) -> None:
        path = f"/v1/calls?user={self._backend.user}&limit={_MAX_LISTED}"
        waiting = {}
        for call in self._backend.request("GET", path).json()["calls"]:
            if call.get("note") and call["function"].partition("/")[2].rpartition("-")[0] in projects:
                # A running call may wait too, for the memory to continue.
                since_us = call["since_us"] if call["phase"] == "queued" else self._waiting.get(call["call"], now_us)
                waiting[call["call"]] = since_us
                if now_us - since_us >= WARNING_SECONDS * 1e6:
                    self._warn(call["note"])
        self._waiting = waiting


class FunctionWatch(_Warner):
    """Watches the tasks of a function that has no driver, while it waits for them."""

    def arm(self) -> None:
        """Schedules a check, unless there is one."""
        self._backend.defer(self._check, CHECK_SECONDS)

    def _check(self) -> None:
        now = time.monotonic()
        for task in self._runner.running():
            self.arm()
            call: Any = task.call
            if call is not None and now - call.started_at >= WARNING_SECONDS:
                self._warn(call.wait_reason())
