"""Where tasks run: the interface, and its implementation inside a function."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Protocol

from .._call import CallOptions
from ..errors import NotSupportedError
from .options import Variant, variant_id
from .protocol import WORKER, Deployment
from .store import Store, new_prefix

if TYPE_CHECKING:
    from .._backend import RunningCall
    from .dependencies import Dependencies
    from .options import Options
    from .values import Definition

_NO_OPTIONS = CallOptions()


class Target(Protocol):
    """The functions that run one process's tasks."""

    def store(self) -> Store:
        """Returns the store for large values."""

    def cores(self) -> int:
        """Returns the number of cores in the cluster, or 1 if it is unknown."""

    def prepare(self, variant: Variant, dependencies: Dependencies) -> Deployment:
        """Returns a function that has the dependencies, deploying it if necessary."""

    def start(self, deployment: Deployment, data: bytes, options: Options, events: Any) -> RunningCall:
        """Starts a call of the function that `prepare` chose. `events` has the methods `on_done` and `on_log`."""

    def forget(self, deployment: Deployment) -> bool:
        """Notes that a function does not exist. Returns whether `prepare` can replace it."""

    def observe(self, definition: Definition, seconds: float, variant: Variant, may_block: bool) -> None:
        """Notes that a task took, or will take, this long to load a definition."""


class NestedTarget:
    """Runs tasks as chained calls. A function cannot upload, so it uses itself or what the driver deployed."""

    def __init__(self, backend: Any, own: Deployment | None) -> None:
        self._backend = backend
        self._own = own or Deployment(new_prefix())
        self._store = Store(backend, self._own.key_prefix)
        self._missing: set[str] = set()

    def store(self) -> Store:
        return self._store

    def cores(self) -> int:
        return 1

    def prepare(self, variant: Variant, dependencies: Dependencies) -> Deployment:
        own = self._own
        if own.project and variant_id(variant) not in self._missing:
            return Deployment(own.key_prefix, own.project, variant_id(variant))
        if not own.project or variant == Variant():
            return own
        raise NotSupportedError(
            "a task cannot deploy a function with other options, such as memory= or timeout=; "
            "set them in the decorator of the nested task, outside any task"
        )

    def start(self, deployment: Deployment, data: bytes, options: Options, events: Any) -> RunningCall:
        if not deployment.project:
            call: RunningCall = self._backend.start_entry(WORKER, data, events.on_done)
        else:
            call = self._backend.start(deployment.function, data, _NO_OPTIONS, events.on_done)
        return call

    def forget(self, deployment: Deployment) -> bool:
        if deployment.variant != self._own.variant:
            self._missing.add(deployment.variant)
        return deployment.variant in self._missing

    def observe(self, definition: Definition, seconds: float, variant: Variant, may_block: bool) -> None:
        pass
