"""The connection of a process outside the cluster, from `init` to `shutdown`."""

from __future__ import annotations

import atexit
import os
import sys
import threading
from dataclasses import dataclass, field
from typing import Any

from . import _session
from ._http import config
from ._http.backend import HttpBackend
from ._http.dispatcher import DEFAULT_MAX_WINDOW
from ._http.local_node import LocalNode
from .errors import InvalidArgumentError, UnavailableError


@dataclass(frozen=True)
class Settings:
    """The arguments of `init`."""

    selection: config.Selection = field(default_factory=config.Selection)
    user: str | None = None
    # True requires a temporary node, False forbids one, and None starts one if no cluster is found.
    temporary: bool | None = None
    cores: int | None = None
    max_in_flight: int | None = None
    log_to_driver: bool = True
    keep_copies: bool = True
    namespace: str = ""
    runtime_env: dict[str, Any] = field(default_factory=dict)
    # In thousandths.
    resources: dict[str, int] = field(default_factory=dict)


class _Driver:
    def __init__(self) -> None:
        self.lock = threading.RLock()
        self.backend: HttpBackend | None = None
        self.settings = Settings()
        self.node: LocalNode | None = None
        # Whether the cluster is the temporary node of this process, or of one from which it was forked.
        self.is_temporary = False
        # In a forked child, the parent's cluster.
        self.inherited: config.Target | None = None


_driver = _Driver()


def connect(settings: Settings | None = None, keep_existing: bool = False) -> HttpBackend:
    """Returns the backend, connecting first if necessary. Other `settings` than its own are an error."""
    if settings == Settings():
        settings = None
    if settings is None and _driver.backend:
        return _driver.backend
    with _driver.lock:
        if _driver.backend:
            if settings not in (None, _driver.settings) and not keep_existing:
                raise InvalidArgumentError(
                    "faasm is already initialised with other arguments; call faasm.shutdown() first"
                )
            return _driver.backend
        if _driver.inherited and settings in (None, _driver.settings):
            settings = _driver.settings
            backend = _open(_driver.inherited, settings)
        else:
            settings = settings or Settings()
            _driver.is_temporary = False
            backend = _find_or_start(settings)
        _driver.settings, _driver.backend = settings, backend
        _session.current = backend
        return backend


def is_connected() -> bool:
    """Whether `connect` has succeeded, in this process or in the one from which it was forked."""
    return bool(_driver.backend or _driver.inherited)


def shutdown() -> None:
    """Disconnects a process that continues, and may still read its futures."""
    try:
        if backend := _driver.backend:
            _session.closed = backend
            backend.before_shutdown()
    finally:
        disconnect()


def disconnect() -> None:
    """Cancels all calls, closes all connections and stops a temporary node."""
    with _driver.lock:
        try:
            if _driver.backend:
                _driver.backend.close()
        finally:
            node, _driver.node = _driver.node, None
            _session.current = _driver.backend = _driver.inherited = None
            _driver.is_temporary = False
            if node:
                node.stop()


def _find_or_start(settings: Settings) -> HttpBackend:
    if settings.user is not None and not config.NAME.fullmatch(settings.user):
        raise InvalidArgumentError(f"invalid user name {settings.user!r}")
    if not settings.temporary:
        selection = config.resolve(settings.selection)
        try:
            return _open(config.target(selection), settings)
        except UnavailableError:
            if selection.cluster or selection.data_dir or settings.temporary is False:
                raise
    node = LocalNode(settings.cores)
    try:
        backend = _open(node.target, settings)
    except BaseException:
        node.stop()
        raise
    _driver.node, _driver.is_temporary = node, True
    if not settings.temporary:
        print("faasm: no cluster is running; started a temporary node, whose data is deleted at exit", file=sys.stderr)
    return backend


def _open(target: config.Target, settings: Settings) -> HttpBackend:
    backend = HttpBackend(target, settings.user, settings.max_in_flight or DEFAULT_MAX_WINDOW)
    backend.log_to_driver, backend.runtime_env = settings.log_to_driver, settings.runtime_env
    backend.keeps_copies, backend.namespace = settings.keep_copies, settings.namespace
    backend.own_resources = settings.resources
    return backend


def _after_fork() -> None:
    """The child reconnects to the same cluster on first use. It must not hold the parent's sockets and pipes."""
    _driver.lock = threading.RLock()
    if _driver.backend:
        _driver.inherited = _driver.backend.cluster.target
        _driver.backend.abandon()
    if _driver.node:
        _driver.node.close_pipes()
    _session.current = _driver.backend = _driver.node = None


atexit.register(disconnect)
os.register_at_fork(after_in_child=_after_fork)
