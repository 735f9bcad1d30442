"""Decides which of a process's tasks are in flight. Each of those takes a connection or an instance.

Tasks that reserve different numbers of cores have separate queues, as Ray's scheduling classes do, so that those which
wait for cores in the cluster do not hold back the others.

A task that starts *early*, before the futures inside its arguments have completed, occupies a connection and memory
that their tasks may need. Early tasks therefore have their own, smaller limits. One that exceeds them still starts when
its futures have completed, so these limits cannot cause a deadlock either.
"""

from __future__ import annotations

import collections
from typing import Generic, NamedTuple, TypeVar

T = TypeVar("T")

_MIN_IN_FLIGHT = 512
_IN_FLIGHT_PER_CORE = 8
# The memory that an early task is assumed to need at least.
_MIN_TASK_BYTES = 64 << 20


class Limits(NamedTuple):
    """The size of the cluster, and the part of it that early tasks may take."""

    cores: int
    early_tasks: int
    early_bytes: int


class Admission(Generic[T]):
    """The tasks that could start, and those in flight. It is not thread-safe."""

    def __init__(self) -> None:
        # By their cores in thousandths. No queue is empty.
        self._queues: dict[int | None, collections.deque[T]] = {}
        self._counts: collections.Counter[int | None] = collections.Counter()
        self._running: dict[T, int | None] = {}
        # With their bytes.
        self._early_queue: collections.OrderedDict[T, int] = collections.OrderedDict()
        self._early_running: dict[T, int] = {}
        self._early_bytes = 0

    def add(self, task: T, cpus_millis: int | None, is_retry: bool = False) -> None:
        """Queues a task that waits for nothing, unless it has started early."""
        if task not in self._early_running:
            self._early_queue.pop(task, None)
            queue = self._queues.setdefault(cpus_millis, collections.deque())
            (queue.appendleft if is_retry else queue.append)(task)

    def add_early(self, task: T, size: int) -> None:
        """Queues a task whose futures have not all completed."""
        if task not in self._early_running:
            self._early_queue[task] = max(size, _MIN_TASK_BYTES)

    def take(self, limits: Limits) -> T | None:
        """Returns a task that may start, and counts it as in flight."""
        for cpus_millis, queue in self._queues.items():
            # With small fractions, twice the tasks that fit on a core.
            per_core = max(_IN_FLIGHT_PER_CORE, 2000 // (cpus_millis or 1000))
            if self._counts[cpus_millis] < max(_MIN_IN_FLIGHT, per_core * limits.cores):
                task = queue.popleft()
                if not queue:
                    del self._queues[cpus_millis]
                self._counts[cpus_millis] += 1
                self._running[task] = cpus_millis
                return task
        if self._early_queue and len(self._early_running) < limits.early_tasks:
            task, size = next(iter(self._early_queue.items()))
            if not self._early_running or self._early_bytes + size <= limits.early_bytes:
                self._early_running[task] = self._early_queue.pop(task)
                self._early_bytes += size
                return task
        return None

    def release(self, task: T) -> None:
        """Ends a task's attempt. A task that is cancelled in an ordinary queue stays there until it is taken."""
        if task in self._running:
            self._counts[self._running.pop(task)] -= 1
        else:
            self._early_queue.pop(task, None)
            self._early_bytes -= self._early_running.pop(task, 0)

    def running(self) -> list[T]:
        """Returns the tasks in flight."""
        return [*self._running, *self._early_running]

    def has_queued(self) -> bool:
        """Tells whether a task has yet to be taken."""
        return bool(self._queues or self._early_queue)
