"""The runner of the current backend."""

from __future__ import annotations

import atexit
import threading
from typing import Any, TypeVar

from .. import _session
from .parcels import ValueRef
from .protocol import Context
from .refs import ObjectRef
from .runner import Runner
from .target import NestedTarget

T = TypeVar("T")

# In a task: the fields of its context.
context: tuple[Any, ...] | None = None
existing: Runner | None = None
_lock = threading.Lock()


def runner() -> Runner:
    """Returns the runner, and connects to the cluster if necessary."""
    global existing
    backend = _session.backend()
    found = existing
    if found is not None and found.backend is backend:
        return found
    with _lock:
        if existing is None or existing.backend is not backend:
            if _session.INSIDE:
                existing = Runner(backend, NestedTarget(backend, Context(*context) if context else None))
                existing.links = context[5] if context else ()
                atexit.register(_finish, existing)
            else:
                existing = _driver_runner(backend)
        return existing


def _driver_runner(backend: Any) -> Runner:
    from .._driver import _driver
    from .deployer import Deployer
    from .mirror import Mirror

    deployer = Deployer(backend)
    created = Runner(backend, deployer)
    deployer.running, deployer.recent = created.running, created.definitions.recent
    if _driver.node is not None:
        created.mirror = Mirror(backend)
    return created


def _finish(nested: Runner) -> None:
    """Starts a function's remaining tasks, which continue without it, and deletes its objects unless they need them."""
    nested.backend.wait(lambda: not nested.has_unstarted())
    if not nested.running():
        nested.target.store().release_all()


def put(value: T) -> ObjectRef[T]:
    """Serializes a value once, for use by many tasks. A large value is stored in the cluster.

    Later changes to the value have no effect. It is deleted when nothing refers to the future.
    """
    encoder = runner().encoder()
    item = encoder.encode_stored(value)
    return ValueRef(item, encoder.needs)
