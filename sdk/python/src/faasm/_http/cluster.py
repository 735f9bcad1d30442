"""The nodes of a cluster: verification, failure detection and discovery."""

from __future__ import annotations

import base64
import contextlib
import errno
import http.client
import json
import queue
import re
import ssl
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from ..errors import InvalidArgumentError, UnavailableError
from .config import Target, base_url
from .node import Node
from .user_files import read_text

PROBE_TIMEOUT = 5.0
# How long the first probe of a node may take before the next node is probed as well.
PROBE_STAGGER = 0.3
# How often the monitor looks for work, and the initial delay between probes of a node that is down.
MONITOR_INTERVAL = 0.25
MAX_PROBE_DELAY = 10.0
# A node with calls in flight is probed after this much silence.
SILENCE = 2.0
# The calls on a silent node fail when its session ends, or after this long if no other node can tell.
LOST_AFTER = 60.0
REFRESH_INTERVAL = 10.0
# How long requests wait while no node is reachable: enough for a node to restart.
RECONNECT_PATIENCE = 10.0
# How long a request is repeated while the cluster is unavailable: enough for an election and a failover.
UNAVAILABLE_PATIENCE = 30.0
# How long requests are repeated while the cluster is at capacity and completes none of them.
CAPACITY_PATIENCE = 120.0
# Nodes close a connection after 30 idle seconds. One that is closed under a request fails it.
MAX_IDLE = 20.0
# Bounds what a program that is not a node can make this client read.
MAX_PROBE_BYTES = 1 << 20
# Asks a node that also has the operator's certificate for the one that the cluster issued.
ALPN_CLUSTER_CERTIFICATE = "faasm-cluster-certificate"

NETWORK_ERRORS = (OSError, http.client.HTTPException)
_TURNED_AWAY = (ConnectionResetError, ssl.SSLEOFError, UnavailableError)


class Cluster:
    """The known nodes. `nodes` is replaced, never modified, so that any thread can read it."""

    def __init__(self, target: Target) -> None:
        self.target = target
        self.nodes = [Node(url, target.token) for url in target.urls]
        self.tls, ca_cluster_id = _load_ca(target.ca, any(node.tls for node in self.nodes))
        self._id = target.cluster_id or ca_cluster_id
        self._probing: set[Node] = set()
        self._refresh_at = 0.0
        self._stopped = False
        self._has_work = threading.Event()

    def connect(self) -> None:
        """Finds one node that responds. A silent node delays the next one only briefly."""
        results: queue.SimpleQueue[bool] = queue.SimpleQueue()

        def probe(node: Node) -> None:
            is_up = False
            try:
                is_up = self._probe(node)
            finally:
                results.put(is_up)

        pending = 0
        for node in self.nodes:
            threading.Thread(target=probe, args=(node,), name="faasm-probe", daemon=True).start()
            try:
                if results.get(timeout=PROBE_STAGGER):
                    return
            except queue.Empty:
                pending += 1
        # Every probe has a timeout.
        if not any(results.get() for _ in range(pending)):
            raise self.unreachable()

    def unreachable(self) -> UnavailableError:
        """Returns the error for a cluster of which no node is up."""
        problems = "; ".join(f"{node.url}: {node.problem}" for node in self.nodes[:3])
        return UnavailableError(f"no node of the cluster is reachable ({problems})")

    def choose(self, name: str | None = None) -> Node | None:
        """Returns the best node that is up. Among equals, that is the one with this id."""
        now = time.monotonic()
        up = (node for node in self.nodes if node.up)
        return min(up, key=lambda node: (not node.is_preferred(now), bool(name) and node.name != name), default=None)

    def report_failure(self, node: Node, error: Exception) -> None:
        """Takes a node out of use until a probe succeeds."""
        node.problem = _describe(error)
        if node.up:
            node.up = False
            node.probe_at = self._refresh_at = 0.0
            self._has_work.set()

    def open(self, node: Node, timeout: float) -> http.client.HTTPConnection:
        """Opens a blocking connection."""
        if node.tls:
            connection: http.client.HTTPConnection = http.client.HTTPSConnection(
                node.host, node.port, timeout=timeout, context=self.tls
            )
        else:
            connection = http.client.HTTPConnection(node.host, node.port, timeout=timeout)
        try:
            connection.connect()
        except BaseException:
            connection.close()
            raise
        return connection

    def start_monitor(self, is_busy: Callable[[Node], bool], on_change: Callable[[], None]) -> None:
        """Starts the thread that probes and discovers nodes. It calls `on_change` after each probe."""
        threading.Thread(target=self._monitor, args=(is_busy, on_change), name="faasm-monitor", daemon=True).start()

    def stop(self) -> None:
        """Stops the monitor."""
        self._stopped = True
        self._has_work.set()

    def is_lost(self, node: Node, now: float) -> bool:
        """Whether the calls in flight on a node can no longer be expected to complete."""
        return not node.up and node.failed_probes > 0 and (not node.has_session or now - node.heard_at > LOST_AFTER)

    def _monitor(self, is_busy: Callable[[Node], bool], on_change: Callable[[], None]) -> None:
        def probe(node: Node) -> None:
            try:
                self._probe(node)
            finally:
                self._probing.discard(node)
                on_change()

        while not self._stopped:
            self._has_work.clear()
            now = time.monotonic()
            for node in self.nodes:
                is_due = is_busy(node) and now - node.heard_at > SILENCE if node.up else now >= node.probe_at
                if is_due and node not in self._probing:
                    self._probing.add(node)
                    try:
                        threading.Thread(target=probe, args=(node,), name="faasm-probe", daemon=True).start()
                    except RuntimeError:
                        # The interpreter is exiting, or has no threads left.
                        probe(node)
            if now >= self._refresh_at and (source := self.choose()):
                is_suspect = any(not node.up and is_busy(node) for node in self.nodes)
                self._refresh_at = now + (SILENCE if is_suspect else REFRESH_INTERVAL)
                self._refresh(source)
            self._has_work.wait(MONITOR_INTERVAL)

    def _probe(self, node: Node) -> bool:
        """Checks, without sending the token, that a node responds and belongs to this cluster."""
        try:
            status, body = self._get(node, "/v1/certs/ca", {})
            # A node that is at capacity responds with an error, but is alive.
            if status == 200 or not node.up:
                self._verify(status, body)
        except (*NETWORK_ERRORS, UnavailableError) as error:
            self.report_failure(node, error)
            # Neither a node at its connection limit nor a lack of descriptors here means that calls are lost.
            if isinstance(error, _TURNED_AWAY) or getattr(error, "errno", None) == errno.EMFILE:
                node.heard_at = time.monotonic()
            if isinstance(error, ssl.SSLCertVerificationError):
                self._reload_ca(node)
            delay = MONITOR_INTERVAL * 2 ** min(node.failed_probes, 8)
            has_alternative = any(other.up for other in self.nodes)
            node.probe_at = time.monotonic() + min(delay, MAX_PROBE_DELAY if has_alternative else 1.0)
            node.failed_probes += 1
            return False
        node.heard_at = time.monotonic()
        node.failed_probes = 0
        node.up = True
        return True

    def _verify(self, status: int, body: bytes) -> None:
        found = _cluster_id(body.decode("latin-1")) if status == 200 else None
        if found is None:
            raise UnavailableError(f"unexpected response with HTTP status {status}: {body[:200]!r}")
        self._id = self._id or found
        if found != self._id:
            raise UnavailableError(f"it belongs to cluster {found}, not to cluster {self._id}")

    def _reload_ca(self, node: Node) -> None:
        """Reads the CA file again, which changes when the cluster's CA is replaced."""
        if self.target.ca is None:
            node.problem += "; specify the cluster's CA certificate with ca= or FAASM_CA"
            return
        try:
            self.tls = _load_ca(self.target.ca)[0]
        except InvalidArgumentError as error:
            node.problem += f"; {error}"

    def _refresh(self, source: Node) -> None:
        """Learns the members and their sessions. After a failure, the known ones remain in use."""
        try:
            status, body = self._get(source, "/v1/nodes", source.credentials)
            if status == 200:
                self._merge(source, json.loads(body))
        except (*NETWORK_ERRORS, ValueError, KeyError, TypeError) as error:
            self.report_failure(source, error)

    def _merge(self, source: Node, view: dict[str, Any]) -> None:
        # The source may be known under another address than the one that it advertises.
        source.name = view["answered_by"]
        by_name = {node.name: node for node in self.nodes}
        by_url = {node.url: node for node in self.nodes}
        members = []
        for member in view["nodes"]:
            url = base_url(("https://" if source.tls else "") + member["http"])
            node = by_name.get(member["node"]) or by_url.get(url) or Node(url, self.target.token)
            node.name, node.draining = member["node"], member["draining"]
            node.has_session = member["session"] is not None
            members.append(node)
        for node in self.nodes:
            if node not in members:
                node.has_session = False
        self.nodes = self.nodes + [node for node in members if node not in self.nodes]
        self._has_work.set()

    def _get(self, node: Node, path: str, headers: dict[str, str]) -> tuple[int, bytes]:
        with contextlib.closing(self.open(node, PROBE_TIMEOUT)) as connection:
            node.family, node.address = connection.sock.family, connection.sock.getpeername()
            connection.request("GET", node.prefix + path, headers=headers)
            with connection.getresponse() as response:
                return response.status, response.read(MAX_PROBE_BYTES)


def _load_ca(path: Path | None, uses_tls: bool = True) -> tuple[ssl.SSLContext, str | None]:
    """Returns a context that trusts only this CA, or else the system's, and the id of the CA's cluster."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    if path is None:
        if uses_tls:
            context.load_default_certs()
        return context, None
    text = read_text(path)
    try:
        context.load_verify_locations(cadata=_certificates(text))
    except (ValueError, ssl.SSLError):
        raise InvalidArgumentError(f"{path}: no valid CA certificate found") from None
    cluster_id = _cluster_id(text)
    if cluster_id:
        context.set_alpn_protocols(["http/1.1", ALPN_CLUSTER_CERTIFICATE])
    return context, cluster_id


def _certificates(pem: str) -> bytes:
    blocks = re.findall(r"BEGIN CERTIFICATE-----([A-Za-z0-9+/=\s]*)-----END", pem)
    return b"".join(base64.b64decode("".join(block.split())) for block in blocks)


def _cluster_id(pem: str) -> str | None:
    """Returns the id in the common name of a CA certificate."""
    try:
        name = re.search(rb"faasm cluster ([0-9a-f]{32})", _certificates(pem))
    except ValueError:
        return None
    return name[1].decode() if name else None


def _describe(error: Exception) -> str:
    return getattr(error, "verify_message", None) or getattr(error, "strerror", None) or str(error) or repr(error)
