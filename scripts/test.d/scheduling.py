"""Decides when each test starts.

One test runs for each core. Many tests mostly wait for timers, so more are started while cores are idle.
"""

from __future__ import annotations

import math
import os
import threading
import time
from collections import deque
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait

from execution import Outcome, Plan, execute
from report import Report

# Tests that are waiting may all resume at once.
MAX_TESTS_PER_CORE = 3
# Bounds the memory of the tests' clusters on a machine with many cores.
MAX_TESTS = 16
# The kernel counts idle time in steps of 10 ms, so shorter samples are inaccurate.
SAMPLE_SECONDS = 0.1
# Another test starts if this much of a core was idle.
MIN_IDLE_CORES = 0.5


class IdleMeter:
    """Measures the idle time of the cores that this process may use."""

    def __init__(self) -> None:
        self.cores = {f"cpu{core}" for core in os.sched_getaffinity(0)}
        self._time, self._idle = time.monotonic(), self._idle_seconds()

    def _idle_seconds(self) -> float:
        with open("/proc/stat", encoding="ascii") as stat:
            ticks = sum(int(fields[4]) for fields in map(str.split, stat) if fields[0] in self.cores)
        return ticks / os.sysconf("SC_CLK_TCK")

    def sample(self) -> float | None:
        """The mean number of idle cores since the last sample, unless that is too recent."""
        now = time.monotonic()
        if now - self._time < SAMPLE_SECONDS:
            return None
        idle = self._idle_seconds()
        cores = (idle - self._idle) / (now - self._time)
        self._time, self._idle = now, idle
        return cores


def run_all(plans: list[Plan], report: Report, jobs: int | None, start_within: float = math.inf) -> None:
    """Starts the tests in order, for at most `start_within` seconds. `jobs` fixes how many run at once."""
    meter, interrupted = IdleMeter(), threading.Event()
    least = jobs or min(len(meter.cores), MAX_TESTS)
    most = jobs or min(least * MAX_TESTS_PER_CORE, MAX_TESTS)
    limit, last_start = least, time.monotonic() + start_within
    waiting = deque(plans)
    running: dict[Future[Outcome], Plan] = {}

    def can_start(plan: Plan) -> bool:
        is_exclusive = any(it.is_exclusive for it in (plan, *running.values()))
        return not running or (len(running) < limit and not is_exclusive)

    with ThreadPoolExecutor(most) as pool:
        try:
            while waiting or running:
                if (idle := meter.sample()) is not None:
                    limit = max(least, min(most, len(running) + 1)) if idle >= MIN_IDLE_CORES else least
                while waiting and can_start(waiting[0]):
                    plan = waiting.popleft()
                    running[pool.submit(execute, plan, interrupted)] = plan
                report.show_progress(next(iter(running.values())).test)
                for future in wait(running, SAMPLE_SECONDS, FIRST_COMPLETED).done:
                    del running[future]
                    report.add(future.result())
                if time.monotonic() > last_start:
                    waiting.clear()
        finally:
            interrupted.set()
