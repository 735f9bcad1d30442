"""Where tasks run: the interface, and its implementation inside a function."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, Protocol, cast

from ..._call import CallOptions
from ...errors import NotSupportedError
from ..options import Variant, variant_id
from ..protocol import WORKER, Context, DeclaredResource, Deployment
from ..store import Store, new_prefix
from ..submission.admission import MIN_TASK_BYTES, Limits

if TYPE_CHECKING:
    from ..._backend import InterruptibleCall
    from ..printing.console import ConsoleReader
    from ..serialization.dependencies import Dependencies
    from ..values import Definition

# Many functions may start tasks early at once, and none knows how much memory is free.
_EARLY_TASKS, _EARLY_BYTES = 8, 512 << 20
# If they stall, they may take this part of the cluster's memory, up to this number.
_EARLY_DIVISOR, _MAX_EARLY_TASKS = 4, 256
_LIMITS_SECONDS = 1.0


class Target(Protocol):
    """The functions that run one process's tasks and actors."""

    has_driver: bool
    console: ConsoleReader | None

    def has_actors(self) -> bool:
        """Tells whether `prepare` provides functions for actors. If not, it provides those of their emulation."""

    def packages(self) -> frozenset[str]:
        """Returns top-level modules that the latest deployment is known to have."""

    def retain(self, variant: Variant, dependencies: Dependencies) -> Deployment:
        """Like `prepare`, and keeps the project's functions for as long as the session has actors."""

    def store(self) -> Store:
        """Returns the store for large values."""

    def declared_resources(self) -> Mapping[str, DeclaredResource]:
        """Returns the named resources that tasks can hold."""

    def limits(self) -> Limits:
        """Returns what determines the number of tasks in flight."""

    def prepare(self, variant: Variant, dependencies: Dependencies) -> Deployment:
        """Returns a function that has the dependencies, deploying it if necessary."""

    def start(self, deployment: Deployment, data: bytes, options: CallOptions, events: Any) -> InterruptibleCall:
        """Starts a call of the function that `prepare` chose. `events` has the methods `on_done` and `on_log`."""

    def forget(self, deployment: Deployment) -> bool:
        """Notes that a function does not exist. Returns whether `prepare` can replace it."""

    def observe(self, definition: Definition, seconds: float, variant: Variant, may_block: bool) -> None:
        """Notes that a task took, or will take, this long to load a definition."""


class NestedTarget:
    """Runs tasks as chained calls. A function cannot upload, so it uses itself or what the driver deployed."""

    def __init__(self, backend: Any, own: Deployment | None, context: Context | None) -> None:
        self.on_prepare: Callable[[], None] = lambda: None
        self._backend = backend
        self._own = own or Deployment(new_prefix())
        self._store = Store(backend, self._own.key_prefix)
        if not self._own.project:
            self._store.session = None
        elif context is None or not context.has_objects:
            self._store.has_objects = lambda: False
        self._context = context or Context()
        self.has_driver = bool(self._own.project)
        self.console: ConsoleReader | None = None
        # In an actor: the newer deployments that have come with its messages, by their variants.
        self.provided: dict[str, Deployment] = {}
        self._missing: set[str] = set()
        self._limits: tuple[float, Limits] | None = None

    def redirect(self, own: Deployment, context: Context) -> None:
        """Has an actor that was upgraded run its tasks in the functions of the driver that did so."""
        self._own, self._context = own, context
        self.provided.clear()
        self._missing.clear()

    def has_actors(self) -> bool:
        return self._context.has_actors

    def packages(self) -> frozenset[str]:
        return frozenset()

    def retain(self, variant: Variant, dependencies: Dependencies) -> Deployment:
        return self.prepare(variant, dependencies)

    def store(self) -> Store:
        return self._store

    def declared_resources(self) -> Mapping[str, DeclaredResource]:
        return self._context.resources or {}

    def limits(self) -> Limits:
        now = time.monotonic()
        if self._limits is None or abs(now - self._limits[0]) > _LIMITS_SECONDS:
            node_cores, memory = self._context.node_cores, self._context.cluster_memory
            most = min(memory // _EARLY_DIVISOR // MIN_TASK_BYTES, _MAX_EARLY_TASKS)
            early = min(_EARLY_TASKS, max(1, most // 2)) if memory else _EARLY_TASKS
            self._limits = now, Limits(self._backend.cores(), early, _EARLY_BYTES, most, node_cores, memory)
        return self._limits[1]

    def prepare(self, variant: Variant, dependencies: Dependencies) -> Deployment:
        self.on_prepare()
        own = self._own
        if self.provided and (provided := self.provided.get(variant_id(variant))):
            return provided
        if own.project and variant_id(variant) not in self._missing:
            return Deployment(own.key_prefix, own.project, variant_id(variant))
        if not own.project or variant == Variant():
            return own
        raise NotSupportedError(
            "a task cannot deploy a function with other options, such as memory= or timeout=; "
            "set them in the decorator of the nested task, outside any task"
        )

    def start(self, deployment: Deployment, data: bytes, options: CallOptions, events: Any) -> InterruptibleCall:
        keeps_logs = self._backend.keep_logs()
        if not deployment.project:
            call = self._backend.start_entry(WORKER, data, options, events.on_done)
        else:
            call = self._backend.start(deployment.function, data, options, events.on_done)
        if keeps_logs:
            call.on_failure_log = events.on_log
        return cast("InterruptibleCall", call)

    def forget(self, deployment: Deployment) -> bool:
        if deployment.variant != self._own.variant:
            self._missing.add(deployment.variant)
        return deployment.variant in self._missing

    def observe(self, definition: Definition, seconds: float, variant: Variant, may_block: bool) -> None:
        pass
