"""Leases on a driver's objects and functions, and garbage collection of what no lease covers.

A driver renews a lease in the state while it runs, and deletes its objects when it exits. If it is
killed, the next driver of the same user collects them: at once on the same machine, and elsewhere
when the lease has expired. Objects outside the state have a shorter lease, after which the cluster
frees them by itself. The most recent functions are kept for reuse.

The same goes for its actors, which a node also deletes soon after the driver's death. While detached ones remain, so
do the session's values and functions, which they may use.
"""

from __future__ import annotations

import contextlib
import email.utils
import json
import os
import socket
import threading
import time
import urllib.parse
from typing import Any

from ...errors import FaasmError, NotFoundError
from ..deployment.project import NAME_PREFIX
from ..options import MAX_SECONDS
from ..printing.console import ConsoleReader
from ..store import PREFIX, Store, new_prefix, session_id
from .actor_cleanup import delete_actors, delete_names, hold_query

_LEASE = "lease"
_RENEWAL_SECONDS = 60
# Long enough for a laptop to sleep through a break, and for clocks that disagree.
_EXPIRY_SECONDS = 2 * 3600
_MAINTENANCE_INTERVAL = 0.5
# If the connection that holds the session breaks, only a twelfth of the lease remains.
_RENEWALS_PER_LEASE = 36
# How many functions that no driver uses are kept, so that running a script again deploys nothing.
SPARE_FUNCTIONS = 8


def _machine() -> str:
    """Identifies the set of processes in which this one's id is meaningful."""
    try:
        with open("/proc/sys/kernel/random/boot_id", encoding="ascii") as boot:
            return f"{socket.gethostname()} {boot.read().strip()} {os.readlink('/proc/self/ns/pid')}"
    except OSError:
        return ""


def _cluster_time(backend: Any) -> float:
    """Returns the time of a node, or that of this machine if a proxy has removed the header."""
    date = backend.request("GET", "/v1/whoami").headers.get("date")
    return email.utils.parsedate_to_datetime(date).timestamp() if date else time.time()


def _has_passed(backend: Any, deadline: float) -> bool:
    """Two clocks must agree, because one that is ahead would have the data of running drivers deleted."""
    return time.time() > deadline and _cluster_time(backend) > deadline


def _is_live(backend: Any, lease: dict[str, Any]) -> bool:
    if lease["machine"] and lease["machine"] == _machine():
        try:
            os.kill(lease["pid"], 0)
        except ProcessLookupError:
            return False
        except PermissionError:
            pass
    return not _has_passed(backend, lease["renewed"] + _EXPIRY_SECONDS)


class Session:
    """One driver's lease and objects."""

    def __init__(self, backend: Any) -> None:
        self._backend = backend
        self.store = Store(backend, new_prefix(), self.collect)
        self._environments: set[str] = set()
        self._actor_functions: set[str] = set()
        self._upgraded_actors: set[tuple[str, str]] = set()
        self.console = ConsoleReader(backend, self.store.prefix)
        self._closed = threading.Event()
        self._lock = threading.Lock()
        self._renew()
        backend.on_close(self._close)
        threading.Thread(target=self._maintain, name="faasm-session", daemon=True).start()

    def hold(self, environments: set[str]) -> None:
        """Protects the functions of exactly these environments."""
        if environments != self._environments:
            self._environments = environments
            self._renew()

    def add_actor_function(self, function: str) -> None:
        """Records a function before its upload, so that whoever collects the session deletes it and its actors."""
        if function not in self._actor_functions:
            self._actor_functions.add(function)
            self._renew()
            self.console.start()

    def add_upgraded_actor(self, function: str, key: str) -> None:
        """Records an actor that may use this session's functions and values, although another has created it."""
        self._upgraded_actors.add((function, key))
        self._renew()

    def is_held_by_another(self, environment: str) -> bool:
        """Tells whether another running driver uses an environment."""
        keys = [key for key in self._backend.state_keys(PREFIX) if not key.startswith(self.store.prefix)]
        leases = [self._read_lease(key.split("/")[1]) for key in keys if key.endswith(f"/{_LEASE}")]
        in_use = (lease for lease, is_live in leases if is_live or lease.get("actor_functions"))
        return any(environment in lease.get("environments", ()) for lease in in_use)

    def _lease(self, renewed: float) -> dict[str, Any]:
        return {
            "machine": _machine(),
            "pid": os.getpid(),
            "renewed": renewed,
            "environments": sorted(self._environments),
            "actor_functions": sorted(self._actor_functions),
            "upgraded_actors": sorted(self._upgraded_actors),
        }

    def _renew(self) -> None:
        with self._lock:
            if not self._closed.is_set():
                # With a clock that is behind, the lease would have expired already.
                data = json.dumps(self._lease(max(time.time(), _cluster_time(self._backend)))).encode()
                try:
                    self._backend.state_set(self.store.prefix + _LEASE, data)
                except FaasmError as error:
                    if error.code != "FAASM_EQUOTA":
                        raise
                    self.collect()
                    self._backend.state_set(self.store.prefix + _LEASE, data)

    def _maintain(self) -> None:
        # This thread does nothing slow, because a late renewal would lose the objects.
        renewed, objects_renewed, interval = time.time(), 0.0, 0.0
        while not self._closed.is_set():
            now = time.time()
            if abs(now - renewed) > _RENEWAL_SECONDS:
                renewed = now
                self._backend.defer(self._tidy)
            # A failure is repaired by the next round.
            with contextlib.suppress(FaasmError):
                if abs(now - objects_renewed) > interval and self.store.has_objects():
                    query = hold_query(self.store.prefix) if self._backend.has_supervision() else ""
                    interval = self._backend.renew_session(self.store.session, query) / _RENEWALS_PER_LEASE
                    objects_renewed = now
            self._closed.wait(_MAINTENANCE_INTERVAL)

    def _tidy(self) -> None:
        self.store.forget_recent()
        self.store.delete_released()
        # A failure is repaired by the next round, by `_close`, or by another driver.
        with contextlib.suppress(FaasmError):
            self._renew()
            self._backend.refresh_capacity()

    def _close(self) -> None:
        with self._lock:
            self._closed.set()
        self.store.is_closed = True
        # If the cluster is unreachable, the lease remains, and another driver collects the session.
        with contextlib.suppress(FaasmError):
            self.console.close()
            if not self._delete(self.store.prefix, expired := self._lease(renewed=0)):
                self._backend.state_set(self.store.prefix + _LEASE, json.dumps(expired).encode())

    def _delete(self, prefix: str, lease: dict[str, Any]) -> bool:
        """Deletes what a session has left, and returns whether no actor remains."""
        is_complete = delete_actors(self._backend, lease.get("actor_functions", ()))
        if any(self._backend.actor_exists(*actor) for actor in lease.get("upgraded_actors", ())):
            is_complete = False
        if self.store.has_objects():
            self._backend.close_session(session_id(prefix))
        if is_complete:
            keys = list(self._backend.state_keys(prefix))
            delete_names(self._backend, prefix, keys)
            for key in sorted(keys, key=lambda key: key.endswith(_LEASE)):
                with contextlib.suppress(NotFoundError):
                    self._backend.state_delete(key)
        return is_complete

    def _read_lease(self, session: str) -> tuple[dict[str, Any], bool]:
        """Returns the lease of a session, and whether that is still running."""
        try:
            lease: dict[str, Any] = json.loads(self._backend.state_get(f"{PREFIX}{session}/{_LEASE}", 0, None))
            return lease, _is_live(self._backend, lease)
        except NotFoundError:
            # A function that submits tasks has no lease, but it cannot run for longer than this.
            started = session.partition("-")[0]
            lifetime = MAX_SECONDS + _EXPIRY_SECONDS
            return {}, not (started.isdigit() and _has_passed(self._backend, int(started) + lifetime))
        except (ValueError, LookupError, TypeError):
            return {}, True  # It is not one of ours.

    def collect(self, spare_functions: int = SPARE_FUNCTIONS) -> None:
        """Deletes the objects of sessions that have ended, and the older functions that no session uses."""
        sessions = {key.removeprefix(PREFIX).partition("/")[0] for key in self._backend.state_keys(PREFIX)}
        held = set(self._environments)
        for session in sessions - {self.store.prefix.split("/")[1]}:
            lease, is_live = self._read_lease(session)
            if is_live or not self._delete(f"{PREFIX}{session}/", lease):
                held.update(lease.get("environments", ()))
        user = self._backend.user
        listing = json.loads(self._backend.request("GET", f"/v1/functions?user={urllib.parse.quote(user)}").body)
        unused = [
            entry
            for entry in listing["functions"]
            if entry["function"].startswith(f"{user}/{NAME_PREFIX}")
            and entry["function"].partition("/")[2].rpartition("-")[0] not in held
        ]
        for entry in sorted(unused, key=lambda entry: -entry["uploaded_ms"])[spare_functions:]:
            with contextlib.suppress(NotFoundError):
                self._backend.request("DELETE", f"/v1/functions/{entry['function']}")
