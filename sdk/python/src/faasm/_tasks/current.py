"""The runner of the current backend."""

from __future__ import annotations

import atexit
import threading
from typing import Any, TypeVar

from .. import _session
from .deployment.target import NestedTarget
from .printing.abandoned_calls import AbandonedCalls
from .protocol import Context, Deployment
from .refs import ObjectRef
from .submission.runner import Runner
from .submission.waits import DriverWatch, FunctionWatch
from .values import ValueRef

T = TypeVar("T")

# In a task: what its nested tasks inherit.
deployment: Deployment | None = None
context: Context | None = None
# Those of its request.
token, attempt = "", 0
# Whether its caller shows the warnings in its reply.
returns_warnings = False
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
            existing = _nested_runner(backend) if _session.INSIDE else _driver_runner(backend)
        return existing


def _nested_runner(backend: Any) -> Runner:
    target = NestedTarget(backend, deployment, context)
    created = Runner(backend, target)
    created.parent, created.returns_warnings = context, returns_warnings
    created.unread_errors.are_ignored = bool(context and context.ignores_unread_errors)
    created.may_abandon_calls = bool(context and context.reads_abandoned_calls)
    target.on_prepare = FunctionWatch(created, has_driver=bool(deployment and deployment.project)).arm
    atexit.register(finish, created, backend)
    return created


def _driver_runner(backend: Any) -> Runner:
    from .._driver import _driver
    from .._driver_files.server import FileServer
    from .._http.loop import CLOSED
    from .deployment.deployer import Deployer
    from .session.copies import Copies

    file_server = FileServer(backend) if _driver.is_temporary else None
    deployer = Deployer(backend, file_server)
    created = Runner(backend, deployer)
    deployer.running, deployer.recent = created.running, created.definitions.recent
    created.module_variables = deployer.module_variables
    created.file_server, created.definitions.has_driver_files = file_server, file_server is not None
    abandoned_calls = AbandonedCalls(backend, deployer.store().prefix, created.unread_errors, created.warn_once)
    DriverWatch(created, abandoned_calls).start()
    Copies(created, can_restart=not _driver.is_temporary).start()
    # These run in reverse order.
    backend.on_close(created.unread_errors.report_all)
    backend.on_close(abandoned_calls.report_new)
    backend.on_close(lambda: created.stop_tasks(CLOSED))
    backend.on_close(created.await_detached_actors)
    return created


def finish(nested: Runner, backend: Any) -> None:
    """Deletes a function's objects and channels, except those that its remaining tasks need."""
    nested.detach()
    nested.target.store().release_all()
    while backend.run_jobs():
        pass


def put(value: T) -> ObjectRef[T]:
    """Serializes a value once, for use by many tasks. A large value is stored in the cluster.

    Later changes to the value have no effect. It is deleted when nothing refers to the future.
    """
    encoder = runner().encoder()
    encoder.is_for_task = True
    serialized = encoder.encode_stored(value)
    return ValueRef(serialized, encoder.dependencies, encoder.names)
