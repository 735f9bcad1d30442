"""The backend of a process outside the cluster."""

from __future__ import annotations

import os
import queue
import subprocess
import threading
import traceback
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from .._call import CallOptions
from ..errors import NotSupportedError
from .actors import HttpActors, messages_path
from .binary import find_binary, run_command
from .blocking import BlockingClient, Request
from .call import Call, invocation_path, scheduling_query
from .cluster import Cluster
from .config import Target
from .loop import EventLoop
from .messages import Message
from .objects import HttpObjects
from .response import Response
from .state import HttpState

if TYPE_CHECKING:
    from .._call import Bytes, OnDone, OnLog

MAX_CACHED_PATHS = 1024
_SUPERVISION_FEATURES = {"graceful-cancellation", "session-actors"}


class NamedResource(NamedTuple):
    """What the nodes declare of a resource."""

    amount: int  # In thousandths.
    is_on_every_node: bool


class Capacity(NamedTuple):
    """What the cluster offers to calls."""

    cores: int
    memory: int
    has_scheduling: bool
    # The most cores of one node that accepts calls, or 0 if there are no reservations.
    node_cores: int = 0
    memory_used: int = 0
    has_actors: bool = False
    has_supervision: bool = False
    named_resources: Mapping[str, NamedResource] = {}


def _resources(node: Any) -> Any:
    # Nodes of release 0.3 do not tell how much of their memory is for calls.
    return node.get("resources") or {**node["usage"], "memory": node["usage"]["memory_total"] // 2}


def _named_resources(nodes: Sequence[Any]) -> dict[str, NamedResource]:
    declared = [node.get("named_resources") or {} for node in nodes]
    return {
        name: NamedResource(round(1000 * sum(it.get(name, 0) for it in declared)), all(name in it for it in declared))
        for name in set().union(*declared)
    }


class HttpBackend(HttpState, HttpObjects, HttpActors):
    """Implements `Backend`, which documents the methods, and adds what only a driver can do."""

    def __init__(self, target: Target, user: str | None, max_in_flight: int) -> None:
        self.cluster = Cluster(target)
        self.cluster.connect()
        self.client = BlockingClient(self.cluster)
        # The options of `init` that concern tasks.
        self.runtime_env: dict[str, Any] = {}
        self.log_to_driver = True
        self.keeps_copies = True
        self.namespace = ""
        # In thousandths.
        self.own_resources: dict[str, int] = {}
        # Runs in `faasm.shutdown()`, but not at exit.
        self.before_shutdown: Callable[[], None] = lambda: None
        self._paths: dict[tuple[str, CallOptions], bytes] = {}
        self._close_callbacks: list[Callable[[], object]] = []
        self._is_closing = False
        self._capacity = Capacity(0, 0, False)
        # Finalizers may run at any point, and only this kind of queue is reentrant. None stops the thread.
        self._jobs: queue.SimpleQueue[Callable[[], object] | None] = queue.SimpleQueue()
        self._loop = EventLoop(self.cluster, self.client, max_in_flight)
        try:
            identity = self.request("GET", "/v1/whoami").json()
        except BaseException:
            self.close()
            raise
        super().__init__(self.client, user or identity["user"])
        HttpActors.__init__(self)
        # The most calls that this process can have on one node.
        self.max_calls: int = min(max_in_flight, identity.get("quotas", {}).get("running") or max_in_flight)
        threading.Thread(target=self._run_jobs, name="faasm-jobs", daemon=True).start()

    def read_input(self) -> bytes:
        raise NotSupportedError("faasm.read_input() works only inside a function; see faasm.in_function()")

    def write_output(self, data: Bytes) -> None:
        raise NotSupportedError("faasm.write_output() works only inside a function; see faasm.in_function()")

    def start(
        self, function: str, data: Bytes, options: CallOptions, on_done: OnDone, on_log: OnLog | None = None
    ) -> Call | Message:
        path = self._paths.get((function, options))
        if path is None:
            if len(self._paths) >= MAX_CACHED_PATHS:
                self._paths.clear()
            path = self._paths[function, options] = self._invocation_path(function, options)
        if options.actor is not None:
            message = Message(path, options.actor, data, on_done)
            message.on_log = on_log if self.log_to_driver else None
            self.send_message(message)
            return message
        call = Call(path, data, on_done, self._loop)
        call.on_log = on_log if self.log_to_driver else None
        call.retries = options.retries
        self._loop.submit(call)
        return call

    def _invocation_path(self, function: str, options: CallOptions) -> bytes:
        if options.actor is not None:
            if not self.has_actors():
                self.refresh_capacity()
            if not self.has_actors():
                raise NotSupportedError("actors need release 0.4 on all nodes; run `faasm upgrade finalize`")
            return messages_path(self.user, function, options.actor, options.timeout)
        path, wanted = invocation_path(self.user, function, options), options.scheduling
        if options.is_interruptible and self.has_supervision():
            path += b"&announce"
        if wanted is None:
            return path
        if wanted.is_required and not self.has_scheduling():
            self.refresh_capacity()
        if self.has_scheduling():
            return path + scheduling_query(wanted)
        wanted.check_optional()
        return path

    def wait(self, is_done: Callable[[], bool], timeout: float | None = None) -> bool:
        return self._loop.wait(is_done, timeout)

    def poll(self, is_done: Callable[[], bool]) -> bool:
        return is_done()

    def notify(self) -> None:
        self._loop.wake()

    def defer(self, job: Callable[[], object]) -> None:
        self._jobs.put(job)

    def _run_jobs(self) -> None:
        while (job := self._jobs.get()) and not self._is_closing:
            try:
                job()
            except Exception:  # noqa: BLE001 - The remaining jobs must run.
                if not self._is_closing:
                    traceback.print_exc()
            del job  # It may keep objects alive.

    def has_scheduling(self) -> bool:
        return self.capacity().has_scheduling

    def has_actors(self) -> bool:
        return self.capacity().has_actors

    def has_supervision(self) -> bool:
        return self.capacity().has_supervision

    def request(self, method: str, path: str, body: Bytes = b"", headers: Mapping[str, str] | None = None) -> Response:
        """Sends any request of the HTTP API. An error status raises a `FaasmError`."""
        return self.client.request(Request(method, path, body, headers or {}))

    def capacity(self) -> Capacity:
        """Returns what the cluster had when it was last asked."""
        if not self._capacity.cores:
            self.refresh_capacity()
        return self._capacity

    def refresh_capacity(self) -> Any:
        """Learns of nodes that have joined, and of a finalized upgrade. Returns the usage of the nodes."""
        answer = self.request("GET", "/v1/nodes/usage").json()
        up = [node for node in answer["nodes"] if node.get("usage")]
        nodes = list(map(_resources, up))
        cores, memory = (max(1, sum(node[name] for node in nodes)) for name in ("cores", "memory"))
        had_scheduling = self._capacity.has_scheduling
        has_scheduling = had_scheduling or {"reservations", "objects"} <= set(answer.get("features", ()))
        largest = max((_resources(node)["cores"] for node in up if has_scheduling and not node["draining"]), default=0)
        has_actors = self._capacity.has_actors or "actors" in answer.get("features", ())
        used = sum(node["memory_used"] for node in nodes)
        had_supervision = self._capacity.has_supervision
        has_supervision = had_supervision or _SUPERVISION_FEATURES <= set(answer.get("features", ()))
        named = _named_resources(up)
        if len(up) < len(answer["nodes"]):
            named.update(self._capacity.named_resources)  # A node that is down must not change a limit.
        self._capacity = Capacity(cores, memory, has_scheduling, largest, used, has_actors, has_supervision, named)
        if has_scheduling != had_scheduling or has_supervision != had_supervision:
            self._paths.clear()
        return answer

    def command(self, args: Sequence[str], on_progress: Callable[[str], None]) -> subprocess.CompletedProcess[bytes]:
        """Runs the `faasm` binary against this cluster, and captures its output. The exit code is not checked."""
        node = self.cluster.choose()
        if node is None:
            raise self.cluster.unreachable()
        # The token goes into the environment, because other users can read arguments.
        target = self.cluster.target
        selection = {"FAASM_CLUSTER": node.url, "FAASM_TOKEN": target.token or "", "FAASM_CA": str(target.ca or "")}
        return run_command([find_binary("deploying a function"), *args], {**os.environ, **selection}, on_progress)

    def on_close(self, callback: Callable[[], object]) -> None:
        """Registers a callback for shutdown. It can still send requests, and does not run in a forked child."""
        self._close_callbacks.append(callback)

    def close(self) -> None:
        """Runs the callbacks, cancels all calls and closes all connections."""
        self._is_closing = True
        self._jobs.put(None)
        try:
            while self._close_callbacks:
                try:
                    self._close_callbacks.pop()()
                except Exception:  # noqa: BLE001 - The remaining steps must run.
                    traceback.print_exc()
        finally:
            self._loop.close()
            self.client.close()
            self.replace_hold(None)
            self.cluster.stop()

    def abandon(self) -> None:
        """Closes a forked child's copies of the connections, without affecting the parent."""
        self._close_callbacks.clear()
        self._loop.abandon()
        self.client.close()
        self.abandon_hold()
