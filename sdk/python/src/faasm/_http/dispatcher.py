"""Assigns queued invocations to connections, and decides what follows each response or failure.

A call occupies a connection until it completes. Short calls are fastest over a few reused
connections, while slow calls need one each. Each node therefore has a window of calls in flight,
which is adjusted like TCP's congestion window: it doubles while calls wait in the queue and those
in flight are slow, and it shrinks when they are fast or the node rejects one.

A call is sent again only if it cannot have started, or if its node was lost and it has retries.
"""

from __future__ import annotations

import collections
import errno
import heapq
import itertools
import math
import resource
import selectors
from collections.abc import Callable
from typing import Any

from .._call import CallResult
from ..errors import CallCancelledError, CapacityError, FaasmError, NodeLostError, OutOfMemoryError, UnavailableError
from .call import Call
from .cluster import CAPACITY_PATIENCE, MAX_IDLE, RECONNECT_PATIENCE, UNAVAILABLE_PATIENCE, Cluster
from .connection import Connection, ResponseParser
from .node import Node
from .response import Response

INITIAL_WINDOW = 32
# How often windows are adjusted. Calls that take longer than this count as slow.
ADJUST_INTERVAL = 0.02
# A node that completes this many calls in an interval keeps the client busy. With a larger window
# they would only queue there, and then look slow.
BUSY_RATE = 64
# A node admits 2,000 requests of one user by default. The rest are left for state and files.
DEFAULT_MAX_WINDOW = 1900
# Descriptors that are left for the rest of the program.
SPARE_DESCRIPTORS = 128
# How long a window stays small after a connection could not be opened.
CONNECT_BACKOFF = 1.0


class Pool:
    """The connections to one node."""

    def __init__(self, node: Node, window: int) -> None:
        self.node = node
        self.busy: dict[Connection, Call] = {}
        # With the time since when they are idle, most recent last.
        self.idle: dict[Connection, float] = {}
        self.window = window
        self.frozen_until = 0.0
        # Since the last adjustment.
        self.completed = 0

    def throttle(self, until: float) -> None:
        """Admits no more calls than are in flight now."""
        self.window = len(self.busy)
        self.frozen_until = max(self.frozen_until, until)


class Dispatcher:
    """Not thread-safe, except that any thread may append to `queue`, `cancelled`, `interrupted` and `aborted`.

    It runs no callbacks, but appends them to `ready` with their calls and arguments.
    """

    def __init__(self, cluster: Cluster, selector: selectors.BaseSelector, max_window: int) -> None:
        self.queue: collections.deque[Call] = collections.deque()
        self.cancelled: collections.deque[Call] = collections.deque()
        self.interrupted: collections.deque[Call] = collections.deque()
        # Unlike cancelled calls, these get an outcome.
        self.aborted: collections.deque[Call] = collections.deque()
        # Receives an interrupted call once its id is known, with the id of its node.
        self.send_interruption: Callable[[Call, str | None], None] = lambda call, node: None
        self.ready: collections.deque[tuple[Call | None, Callable[[Any], None], Any]] = collections.deque()
        # When `run_timers` is next due.
        self.timer = math.inf
        # Set if calls remain queued. The timer is then armed, so a new call needs no dispatch.
        self.saturated = False
        self._cluster = cluster
        self._selector = selector
        self._max_window = max_window
        self._pools: dict[Node, Pool] = {}
        self._in_flight: dict[Call, Connection] = {}
        self._delayed: list[tuple[float, int, Call]] = []
        self._sequence = itertools.count()
        self._adjust_at = math.inf
        # Since when no node has been up, and since when all calls have been rejected.
        self._unreachable_since = math.inf
        self._rejected_since = math.inf

    def is_busy(self, node: Node) -> bool:
        """Whether a node has calls in flight. Any thread may ask."""
        pool = self._pools.get(node)
        return bool(pool and pool.busy)

    def dispatch(self, now: float) -> None:
        """Closes the connections of cancelled calls, and sends queued calls while windows allow."""
        while self.cancelled:
            if connection := self._in_flight.get(self.cancelled.popleft()):
                self._close(connection)
        while self.interrupted:
            self._interrupt(self.interrupted.popleft())
        while self.aborted:
            self._abort(self.aborted.popleft())
        self.saturated = False
        queue = self.queue
        while queue:
            pool = self._choose(now)
            if pool is None:
                if self._adjust_at == math.inf:
                    self._adjust_at = now + ADJUST_INTERVAL
                    self.timer = min(self.timer, self._adjust_at)
                    for pool in self._pools.values():
                        pool.completed = 0
                self.saturated = True
                return
            call = queue.popleft()
            if call.not_before > now:
                self._delay(call, call.not_before)
            elif call.interruption:
                self._abort(call)
            elif not call.cancelled:
                if call.is_batch:
                    if call.node is not None and call.node.up and call.node.is_preferred(now):
                        pool = self._pools[call.node]
                    call.node = pool.node
                self._send(pool, call, now)

    def handle(self, connection: Connection, events: int, now: float) -> None:
        """Handles a connection that the selector reported as ready."""
        pool = self._pools[connection.node]
        call = pool.busy.get(connection)
        if call is None and connection not in pool.idle:
            return
        try:
            response = connection.advance(events)
            if call is None:
                if response is not None:
                    self._close(connection)
                return
            frames = connection.parser.frames
            if frames and frames.call_id != call.call_id:
                call.call_id = frames.call_id
                if call.interruption:
                    self._interrupt(call)
            if frames and frames.logs:
                if call.on_log:
                    self.ready.append((call, call.on_log, b"".join(frames.logs)))
                frames.logs.clear()
            if response is None:
                return
            outcome = _outcome(response, connection.parser)
        except (OSError, ValueError, LookupError, TypeError) as error:
            self._fail(connection, error, now)
            return
        pool.node.heard_at = now
        if connection.unsent or response.headers.get("connection") == "close":
            self._close(connection)
        else:
            del pool.busy[connection], self._in_flight[call]
            pool.idle[connection] = now
            connection.parser = ResponseParser()
        # A reservation that no node can hold has the status and the code of an input that does not fit yet.
        is_final = isinstance(outcome, OutOfMemoryError) and outcome.cause_name == "reservation-too-large"
        if isinstance(outcome, FaasmError) and not is_final and (delay := response.retry_after(outcome)) is not None:
            self._rejected(pool, call, outcome, delay, now)
            return
        pool.completed += 1
        self._rejected_since = self._unreachable_since = math.inf
        self._complete(call, outcome)

    def run_timers(self, now: float) -> None:
        """Requeues the calls whose delay is over, and adjusts the windows."""
        due = []
        while self._delayed and self._delayed[0][0] <= now:
            due.append(heapq.heappop(self._delayed)[2])
        self.queue.extendleft(reversed(due))
        if now >= self._adjust_at:
            self._adjust_at = math.inf
            self._adjust(now)
        self.timer = min(self._adjust_at, self._delayed[0][0] if self._delayed else math.inf)

    def check_nodes(self, now: float) -> None:
        """Gives up the connections to nodes that have stopped responding."""
        for node, pool in self._pools.items():
            if node.up:
                continue
            is_lost = self._cluster.is_lost(node, now)
            for connection in [*pool.idle, *pool.busy]:
                if is_lost or connection in pool.idle or (connection.unsent and node.failed_probes):
                    self._fail(connection, TimeoutError(node.problem), now)

    def fail_all(self, error: FaasmError) -> None:
        """Closes all connections, and fails all calls."""
        for pool in self._pools.values():
            self.queue.extend(pool.busy.values())
            for connection in [*pool.idle, *pool.busy]:
                self._close(connection)
        self._fail_waiting(error)

    def abandon(self) -> None:
        """Closes a forked child's copies of the connections."""
        for pool in self._pools.values():
            for connection in [*pool.idle, *pool.busy]:
                connection.abandon()

    def _interrupt(self, call: Call) -> None:
        connection = self._in_flight.get(call)
        if connection is None or connection.unsent:
            self._abort(call)
        elif call.call_id is not None:
            self.send_interruption(call, connection.node.name)

    def _abort(self, call: Call) -> None:
        if connection := self._in_flight.get(call):
            self._close(connection)
        self._complete(call, CallCancelledError("the call was cancelled"))

    def _choose(self, now: float) -> Pool | None:
        """Returns the least busy pool with capacity. Nodes that are not preferred are a last resort."""
        best, has_preferred = None, False
        for node in self._cluster.nodes:
            if not node.up:
                continue
            if node.is_preferred(now):
                if not has_preferred:
                    best, has_preferred = None, True
            elif has_preferred:
                continue
            pool = self._pools.get(node)
            if pool is None:
                pool = self._pools[node] = Pool(node, min(INITIAL_WINDOW, self._max_window))
            if len(pool.busy) < pool.window and (best is None or len(pool.busy) < len(best.busy)):
                best = pool
        return best

    def _send(self, pool: Pool, call: Call, now: float) -> None:
        connection = self._take_idle(pool, now)
        if connection is None:
            try:
                connection = Connection(pool.node, self._cluster.tls, self._selector)
            except OSError as error:
                pool.throttle(now + CONNECT_BACKOFF)
                if error.errno in (errno.EMFILE, errno.ENFILE):
                    self._rejected(pool, call, CapacityError(f"failed to open a connection: {error}"), 0, now)
                else:
                    self._cluster.report_failure(pool.node, error)
                    self._resend(call, self._cluster.unreachable(), 0, now)
                return
        pool.busy[connection] = call
        self._in_flight[call] = connection
        try:
            connection.send(call.path, call.data, call.is_batch)
        except OSError as error:
            # The node may have rejected a large input already; reading finds its response or the error.
            if not isinstance(error, (BrokenPipeError, ConnectionResetError)):
                self._fail(connection, error, now)

    def _take_idle(self, pool: Pool, now: float) -> Connection | None:
        while pool.idle:
            connection, since = pool.idle.popitem()
            if now - since < MAX_IDLE:
                return connection
            connection.close()
        if not pool.busy:
            pool.window = min(pool.window, INITIAL_WINDOW)
        return None

    def _close(self, connection: Connection) -> Call | None:
        pool = self._pools[connection.node]
        pool.idle.pop(connection, None)
        call = pool.busy.pop(connection, None)
        if call is not None:
            del self._in_flight[call]
        connection.close()
        return call

    def _fail(self, connection: Connection, error: Exception, now: float) -> None:
        node = connection.node
        call = self._close(connection)
        if call is None:
            return
        self._cluster.report_failure(node, error)
        if connection.unsent:
            # A node with TLS closes the connections that exceed its limit.
            self._pools[node].throttle(now + CONNECT_BACKOFF)
            self._resend(call, UnavailableError(f"failed to send the call to {node.url}: {node.problem}"), 0, now)
            return
        detail = (
            f"the connection to {node.url} was lost ({node.problem}), so the call may or may not have run; "
            "set retries= if it is safe to run it again"
        )
        self._complete(call, NodeLostError(detail))

    def _complete(self, call: Call, outcome: CallResult | FaasmError) -> None:
        if call.retries and isinstance(outcome, NodeLostError):
            call.retries -= 1
            call.give_up_at = math.inf
            self.queue.appendleft(call)
        elif not call.is_complete:  # An aborted call may still be in a queue.
            call.data, call.is_complete = b"", True
            self.ready.append((call, call.on_done, outcome))

    def _rejected(self, pool: Pool, call: Call, error: FaasmError, delay: float, now: float) -> None:
        """Handles a call that was not admitted, and so has not run."""
        if isinstance(error, UnavailableError):
            pool.node.avoid_until = now + delay
            has_alternative = any(node.up and node.is_preferred(now) for node in self._cluster.nodes)
            self._resend(call, error, 0 if has_alternative else delay, now)
            return
        pool.throttle(now + delay)
        self._delay(call, now + delay)
        # Calls in flight free capacity when they complete, however long they take.
        self._rejected_since = math.inf if self._in_flight else min(self._rejected_since, now)
        if now - self._rejected_since > CAPACITY_PATIENCE:
            self._fail_waiting(error)

    def _resend(self, call: Call, error: FaasmError, delay: float, now: float) -> None:
        call.give_up_at = min(call.give_up_at, now + UNAVAILABLE_PATIENCE)
        if now > call.give_up_at:
            self._complete(call, error)
        else:
            self._delay(call, now + delay)

    def _delay(self, call: Call, until: float) -> None:
        heapq.heappush(self._delayed, (until, next(self._sequence), call))
        self.timer = min(self.timer, until)

    def _adjust(self, now: float) -> None:
        if not self.queue or self._in_flight or any(node.up for node in self._cluster.nodes):
            self._unreachable_since = math.inf
        else:
            self._unreachable_since = min(self._unreachable_since, now)
            if now - self._unreachable_since > RECONNECT_PATIENCE:
                self._fail_waiting(self._cluster.unreachable())
        if not self.queue:
            return
        for pool in self._pools.values():
            is_slow = pool.completed < min(pool.window, BUSY_RATE) or pool.window < INITIAL_WINDOW
            if pool.completed >= 2 * BUSY_RATE and pool.window > INITIAL_WINDOW:
                pool.window = max(INITIAL_WINDOW, pool.window * 3 // 4)
            elif is_slow and now >= pool.frozen_until and pool.window <= len(pool.busy):
                others = sum(len(other.busy) + len(other.idle) for other in self._pools.values() if other is not pool)
                wanted = min(max(1, 2 * pool.window), self._max_window)
                pool.window = max(1, _reserve_descriptors(others + wanted) - others)

    def _fail_waiting(self, error: FaasmError) -> None:
        self.queue.extend(call for _, _, call in self._delayed)
        self._delayed.clear()
        self._rejected_since = self._unreachable_since = math.inf
        while self.queue:
            self._complete(self.queue.popleft(), type(error)(error.detail))


def _outcome(response: Response, parser: ResponseParser) -> CallResult | FaasmError:
    if response.status != 200:
        return response.error()
    if parser.frames is None:
        if parser.call_id is None:
            raise ValueError("the response has no call id")
        headers = response.headers
        return CallResult(response.body, int(headers["faasm-result"]), parser.call_id, headers["faasm-node"])
    if parser.frames.outcome is None:
        raise ValueError("the response ended without an outcome")
    return parser.frames.outcome


def _reserve_descriptors(connections: int) -> int:
    """Raises the soft limit on open files if necessary, and returns how many of the connections fit."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    needed = 2 * connections + SPARE_DESCRIPTORS
    if soft == resource.RLIM_INFINITY or soft >= needed:
        return connections
    raised = needed if hard == resource.RLIM_INFINITY else min(needed, hard)
    try:
        resource.setrlimit(resource.RLIMIT_NOFILE, (raised, hard))
    except (OSError, ValueError):
        raised = soft
    return min(connections, raised - min(SPARE_DESCRIPTORS, raised // 2))
