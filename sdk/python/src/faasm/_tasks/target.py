"""Where tasks run: the interface, and its implementation inside a function."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Protocol

from .._call import CallOptions
from ..errors import NotSupportedError
from .options import Variant, variant_id
from .protocol import WORKER, Context
from .store import Store, new_prefix

if TYPE_CHECKING:
    from .._backend import RunningCall
    from .needs import Needs
    from .options import Options
    from .parcels import Definition

# The first three fields of a `Context`.
Place = tuple[str, str, str]

_NO_OPTIONS = CallOptions()


class Target(Protocol):
    """The functions that run one process's tasks."""

    def store(self) -> Store:
        """Returns the store for large values."""

    def cores(self) -> int:
        """Returns the number of cores in the cluster, or 1 if it is unknown."""

    def prepare(self, variant: Variant, needs: Needs) -> Place:
        """Returns a function that meets the needs, deploying it if necessary."""

    def start(self, place: Place, data: bytes, options: Options, events: Any) -> RunningCall:
        """Starts a call of the function that `prepare` chose. `events` has the methods `on_done` and `on_log`."""

    def forget(self, place: Place) -> bool:
        """Notes that a function does not exist. Returns whether `prepare` can replace it."""

    def observe(self, definition: Definition, seconds: float, variant: Variant, may_block: bool) -> None:
        """Notes that a task took, or will take, this long to load a definition."""


class NestedTarget:
    """Runs tasks as chained calls. A function cannot upload, so it uses itself or what the driver deployed."""

    def __init__(self, backend: Any, context: Context | None) -> None:
        self._backend = backend
        self._context = context or Context(new_prefix(), "", "", "", False)
        self._store = Store(backend, self._context.prefix)
        self._missing: set[str] = set()

    def store(self) -> Store:
        return self._store

    def cores(self) -> int:
        return 1

    def prepare(self, variant: Variant, needs: Needs) -> Place:
        prefix, environment, own = self._context[:3]
        wanted = variant_id(variant) if environment else own
        if wanted not in self._missing:
            return prefix, environment, wanted
        if variant == Variant():
            return prefix, environment, own
        raise NotSupportedError(
            "a task cannot deploy a function with other options, such as memory= or timeout=; "
            "set them in the decorator of the nested task, outside any task"
        )

    def start(self, place: Place, data: bytes, options: Options, events: Any) -> RunningCall:
        _, environment, variant = place
        if not environment:
            call: RunningCall = self._backend.start_entry(WORKER, data, events.on_done)
        else:
            call = self._backend.start(f"{environment}-{variant}", data, _NO_OPTIONS, events.on_done)
        return call

    def forget(self, place: Place) -> bool:
        if place[2] != self._context.variant:
            self._missing.add(place[2])
        return place[2] in self._missing

    def observe(self, definition: Definition, seconds: float, variant: Variant, may_block: bool) -> None:
        pass
