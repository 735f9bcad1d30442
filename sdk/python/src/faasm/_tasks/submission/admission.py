"""Decides which of a process's tasks are in flight. Each of those takes a connection or an instance.

Tasks that reserve different numbers of cores have separate queues, as Ray's scheduling classes do, so that those which
wait for cores in the cluster do not hold back the others. The same goes for named resources, of which the tasks in flight
of one queue never ask for more than there is. The cluster decides between the queues.

A task that starts *early*, before the futures inside its arguments have completed, occupies a connection and memory
that their tasks may need. Early tasks therefore have their own, smaller limits. One that exceeds them still starts when
its futures have completed, so these limits cannot cause a deadlock either. The limits grow while the early tasks
make no progress, in case they depend on one that has yet to start.
"""

from __future__ import annotations

import collections
import math
from typing import TYPE_CHECKING, Generic, NamedTuple, TypeAlias, TypeVar

if TYPE_CHECKING:
    from ..protocol import ResourceClaim

T = TypeVar("T")

_MIN_IN_FLIGHT = 512
_IN_FLIGHT_PER_CORE = 8
# The memory that an early task is assumed to need at least.
MIN_TASK_BYTES = 64 << 20
_MAX_EARLY_SCALE = 1024
_RESUMED_PER_STALL = 8


class Limits(NamedTuple):
    """The size of the cluster, and the part of it that early tasks may take."""

    cores: int
    early_tasks: int
    early_bytes: int
    # What `early_tasks` can grow to.
    max_early_tasks: int = 0
    # The cores of the largest node and the memory of all, or 0 if they are unknown.
    node_cores: int = 0
    memory: int = 0


# What the tasks of one queue hold: their cores in thousandths, and their named resources.
_Demand: TypeAlias = "tuple[int | None, tuple[ResourceClaim, ...]]"


class Admission(Generic[T]):
    """The tasks that could start, and those in flight. It is not thread-safe."""

    def __init__(self) -> None:
        # No queue is empty.
        self._queues: dict[_Demand, collections.deque[T]] = collections.defaultdict(collections.deque)
        # The tasks in flight, by their cores in thousandths, and by their named resources.
        self._counts: dict[int | None, int] = collections.defaultdict(int)
        self._claim_counts: collections.Counter[tuple[ResourceClaim, ...]] = collections.Counter()
        self._running: dict[T, _Demand] = {}
        # With their bytes.
        self._early_queue: collections.OrderedDict[T, int] = collections.OrderedDict()
        self._deferred: collections.OrderedDict[T, int] = collections.OrderedDict()
        self._early_running: dict[T, int] = {}
        self._early_bytes = 0
        self._early_scale = 1.0
        self._has_progressed = False
        # The process has to end soon, so its tasks wait for their resources in the cluster instead.
        self.is_handing_over = False

    def add(
        self, task: T, cpus_millis: int | None, is_retry: bool = False, claims: tuple[ResourceClaim, ...] = ()
    ) -> None:
        """Queues a task that waits for nothing, unless it has started early."""
        if task not in self._early_running:
            if self._early_queue.pop(task, None) or self._deferred.pop(task, None):
                self._has_progressed = True
            queue = self._queues[cpus_millis, claims]
            (queue.appendleft if is_retry else queue.append)(task)

    def add_early(self, task: T, size: int, is_deferred: bool = False) -> None:
        """Queues a task whose futures have not all completed. A deferred one starts early only after a stall."""
        if not (self._early_queue or self._early_running or self._deferred):
            self._early_scale, self._has_progressed = 1.0, False
        if task not in self._early_running and task not in self._early_queue:
            (self._deferred if is_deferred else self._early_queue)[task] = max(size, MIN_TASK_BYTES)

    def take(self, limits: Limits) -> T | None:
        """Returns a task that may start, and counts it as in flight."""
        for demand, queue in self._queues.items():
            cpus_millis, claims = demand
            if claims and self._claim_counts[claims] >= self._most_with(claims):
                continue
            # With small fractions, twice the tasks that fit on a core.
            per_core = max(_IN_FLIGHT_PER_CORE, 2000 // (cpus_millis or 1000))
            if self._counts[cpus_millis] < max(_MIN_IN_FLIGHT, per_core * limits.cores):
                task = queue.popleft()
                if not queue:
                    del self._queues[demand]
                self._counts[cpus_millis] += 1
                self._running[task] = demand
                if claims:
                    self._claim_counts[claims] += 1
                return task
        early_tasks = max(limits.early_tasks, min(limits.early_tasks * self._early_scale, limits.max_early_tasks))
        if self._early_queue and len(self._early_running) < early_tasks:
            task, size = next(iter(self._early_queue.items()))
            if not self._early_running or self._early_bytes + size <= limits.early_bytes * self._early_scale:
                self._early_running[task] = self._early_queue.pop(task)
                self._early_bytes += size
                return task
        return None

    def _most_with(self, claims: tuple[ResourceClaim, ...]) -> float:
        return math.inf if self.is_handing_over else min(claim.resource.capacity // claim.amount for claim in claims)

    def release(self, task: T) -> None:
        """Ends a task's attempt. A task that is cancelled in an ordinary queue stays there until it is taken."""
        if task in self._running:
            cpus_millis, claims = self._running.pop(task)
            self._counts[cpus_millis] -= 1
            if claims:
                self._claim_counts[claims] -= 1
        else:
            self._early_queue.pop(task, None)
            self._deferred.pop(task, None)
            self._has_progressed |= task in self._early_running
            self._early_bytes -= self._early_running.pop(task, 0)

    def widen_if_stalled(self, factor: float) -> None:
        """Multiplies the limits on early tasks, unless one has completed or become ready since the last call."""
        if self._early_queue and self._early_running and not self._has_progressed:
            self._early_scale = min(self._early_scale * max(1.0, factor), _MAX_EARLY_SCALE)
        elif not self._has_progressed:
            for _ in range(min(len(self._deferred), _RESUMED_PER_STALL)):
                task, size = self._deferred.popitem(last=False)
                self._early_queue[task] = size
        self._has_progressed = False

    def running(self) -> list[T]:
        """Returns the tasks in flight."""
        return [*self._running, *self._early_running]

    def is_running(self, task: T) -> bool:
        """Tells whether a task is in flight."""
        return task in self._running or task in self._early_running

    def has_running(self) -> bool:
        """Tells whether any task is in flight."""
        return bool(self._running or self._early_running)

    def has_queued(self) -> bool:
        """Tells whether a task has yet to be taken."""
        return bool(self._queues or self._early_queue or self._deferred)
