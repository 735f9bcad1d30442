"""Watches the tasks in flight: warns about unusual waits, and lets more tasks start when that is safe."""

from __future__ import annotations

import collections
import contextlib
import functools
import threading
import time
import warnings
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

from ...errors import FaasmError

if TYPE_CHECKING:
    from ..printing.abandoned_calls import AbandonedCalls
    from .runner import Runner

WARNING_SECONDS = 10.0
# Each check of a driver asks all nodes.
CHECK_SECONDS = 2.0
_MAX_LISTED = 10_000
# The other wait reasons are a task's ordinary turn: for a core, anywhere or near its data.
_UNUSUAL = {"memory", "instance_limit", "pinned_node"}
_MAX_QUOTED = 3
# Stalled early tasks multiply by at most this in each check, and until this part of the cluster's memory is in use.
# The tasks that they wait for may need all the rest.
_MAX_GROWTH, _MEMORY_SHARE = 4, 1 / 8


class _Warner:
    def __init__(self, runner: Runner) -> None:
        self._runner = runner
        self._backend: Any = runner.backend
        self._seen: set[str] = set()

    def _warn(self, kind: str, notes: Iterable[str]) -> None:
        """Warns once for each kind of wait."""
        if kind not in self._seen:
            self._seen.add(kind)
            reason = ", or ".join(sorted(set(notes))[:_MAX_QUOTED])
            # A filter may turn the warning into an exception, which must not end the checks.
            self._backend.defer(functools.partial(_report, reason))


def _report(reason: str) -> None:
    warnings.warn(f"after {WARNING_SECONDS:g} s, a task is still {reason}", RuntimeWarning, stacklevel=1)


class DriverWatch(_Warner):
    """Watches a driver's tasks and their nested tasks, and lets more start when the cluster grows."""

    def __init__(self, runner: Runner, abandoned_calls: AbandonedCalls) -> None:
        super().__init__(runner)
        self._abandoned_calls = abandoned_calls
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
            self._abandoned_calls.report_new()
            self._runner.unread_errors.report_held()

    def _check(self) -> None:
        projects = {id(task): task.request.deployment.project for task in self._runner.running()}
        has_old_task = not self._previous_tasks.isdisjoint(projects)
        self._previous_tasks = set(projects)
        if projects:
            usage = self._backend.refresh_capacity()
            capacity = self._backend.capacity()
            # The use of memory is a second old, so it may not include new tasks.
            growth = capacity.memory * _MEMORY_SHARE / max(1, capacity.memory_used) if has_old_task else 1
            self._runner.widen_if_stalled(min(growth, _MAX_GROWTH))
            if has_old_task and self._backend.has_scheduling():
                self._check_calls(set(projects.values()), usage)

    def _check_calls(self, projects: set[str], usage: Any) -> None:
        now_us = usage["now_us"]
        # A call's note is only text. Each node counts its queued calls by the codes of their reasons.
        reasons = {node["node"]: (node.get("resources") or {}).get("waiting", ()) for node in usage["nodes"]}
        notes = collections.defaultdict(list)
        path = f"/v1/calls?user={self._backend.user}&limit={_MAX_LISTED}"
        waiting = {}
        for call in self._backend.request("GET", path).json()["calls"]:
            if call.get("note") and call["function"].partition("/")[2].rpartition("-")[0] in projects:
                # A running call may wait too, for the memory to continue.
                since_us = call["since_us"] if call["phase"] == "queued" else self._waiting.get(call["call"], now_us)
                waiting[call["call"]] = since_us
                if now_us - since_us >= WARNING_SECONDS * 1e6:
                    codes = reasons.get(call["node"], ()) if call["phase"] == "queued" else ["memory"]
                    for code in _UNUSUAL.intersection(codes):
                        notes[code].append(call["note"])
        self._waiting = waiting
        for code, texts in notes.items():
            self._warn(code, texts)


class FunctionWatch(_Warner):
    """Watches the tasks of a function, while it waits for them. Without a driver, it warns if none of them can start."""

    def __init__(self, runner: Runner, has_driver: bool) -> None:
        super().__init__(runner)
        self._has_driver = has_driver

    def arm(self) -> None:
        """Schedules a check, unless there is one."""
        self._backend.defer(self._check, CHECK_SECONDS)

    def _check(self) -> None:
        calls: list[Any] = [task.call for task in self._runner.running() if task.call is not None]
        # A check gives each wait a timeout, which hides it from the detection of deadlocks.
        if not calls or (self._has_driver and self._runner.has_started_all()):
            return
        self.arm()
        if not any(call.wait_reason() for call in reversed(calls)):
            self._runner.widen_if_stalled(2)
        elif not self._has_driver:
            since = max(self._runner.active_at, min(call.started_at for call in calls))
            if time.monotonic() - since >= WARNING_SECONDS and all(notes := [call.wait_reason() for call in calls]):
                self._warn("stall", notes)
