"""Runs the dispatcher, in the leader/followers pattern (Schmidt et al., 2000).

One thread at a time, the leader, polls the connections and runs the callbacks. A thread that waits
for a result becomes the leader if it can, which saves a thread switch per call. Otherwise it
follows, and the leader wakes it when its condition holds. A background thread leads only while no
thread waits.
"""

from __future__ import annotations

import contextlib
import math
import selectors
import socket
import threading
import traceback
from collections.abc import Callable
from time import monotonic, sleep
from typing import Any

from ..errors import CallCancelledError
from .blocking import BlockingClient
from .call import Call
from .cluster import Cluster
from .dispatcher import Dispatcher
from .interrupter import Interrupter
from .interrupts import InterruptGuard

# The background thread takes over when no thread has waited for this long.
TAKEOVER_DELAY = 0.002
# A condition is evaluated at least this often, even without a notification.
MAX_SLEEP = 1.0
CLOSE_TIMEOUT = 5.0
CLOSED = "the connection to the cluster was closed by faasm.shutdown() or by a fork"


class EventLoop:
    """The thread-safe interface of a dispatcher."""

    def __init__(self, cluster: Cluster, client: BlockingClient, max_window: int) -> None:
        self._selector = selectors.DefaultSelector()
        self._wake_reader, self._wake_writer = socket.socketpair()
        self._wake_reader.setblocking(False)
        self._wake_writer.setblocking(False)
        self._selector.register(self._wake_reader, selectors.EVENT_READ)
        self._dispatcher = Dispatcher(cluster, self._selector, max_window)
        self._interrupter = Interrupter(client, self._abort)
        self._dispatcher.send_interruption = self._interrupter.add
        self._guard = InterruptGuard(self.wake)
        # Protects the dispatcher. It is never held during a callback or while blocking.
        self._lock = threading.Lock()
        # Reentrant, because a callback may wait.
        self._leader = threading.RLock()
        # The condition of each follower, by the lock on which it sleeps.
        self._followers: dict[threading.Lock, Callable[[], bool]] = {}
        self._last_wait = 0.0
        self._nodes_changed = False
        self._closed = False
        threading.Thread(target=self._run_in_background, name="faasm-io", daemon=True).start()
        cluster.start_monitor(self._dispatcher.is_busy, self._on_nodes_changed)

    def submit(self, call: Call) -> None:
        """Queues a call, and sends it at once if a window allows."""
        try:
            self._dispatcher.queue.append(call)
            if self._closed:
                raise CallCancelledError(CLOSED)
            if not self._dispatcher.saturated:
                self._dispatch()
        except BaseException:
            # The caller does not get the call, and so could not cancel it.
            call.cancel()
            raise

    def cancel(self, call: Call) -> None:
        """Makes the leader close a cancelled call's connection."""
        self._dispatcher.cancelled.append(call)
        self.wake()

    def interrupt(self, call: Call) -> None:
        """Makes the leader ask a call to stop, or complete it if it has not been sent."""
        self._dispatcher.interrupted.append(call)
        self.wake()

    def _abort(self, call: Call) -> None:
        self._dispatcher.aborted.append(call)
        self.wake()

    def call_soon(self, callback: Callable[[Any], None], argument: object) -> None:
        """From a callback, queues another."""
        self._dispatcher.ready.append((None, callback, argument))

    def wake(self) -> None:
        """Interrupts the leader's poll."""
        # The socket is either full, so that the leader wakes anyway, or closed.
        with contextlib.suppress(OSError):
            self._wake_writer.send(b"\0")

    def wait(self, is_done: Callable[[], bool], timeout: float | None = None) -> bool:
        """Leads or follows until the condition holds or the timeout elapses."""
        if is_done():
            return True
        deadline = math.inf if timeout is None else monotonic() + timeout
        try:
            while True:
                if self._closed:
                    if is_done():
                        return True
                    raise CallCancelledError(CLOSED)
                if not self._try_lead(is_done, deadline):
                    self._follow(is_done, deadline)
                if is_done():
                    return True
                if monotonic() >= deadline:
                    return False
        finally:
            self._last_wait = monotonic()
            if self._followers:
                self._promote_follower()

    def close(self) -> None:
        """Fails all calls, and stops the background thread."""
        self._closed = True
        self._interrupter.close()
        self.wake()
        # The leader may be stuck in a callback.
        is_leader = self._leader.acquire(timeout=CLOSE_TIMEOUT)
        try:
            with self._lock:
                self._dispatcher.fail_all(CallCancelledError(CLOSED))
            self._run_callbacks()
            self._close_descriptors()
        finally:
            if is_leader:
                self._leader.release()
            self._promote_follower()

    def abandon(self) -> None:
        """Closes a forked child's descriptors. It takes no lock, since no other thread exists to release one."""
        self._closed = True
        self._followers.clear()
        self._dispatcher.abandon()
        self._close_descriptors()

    def _close_descriptors(self) -> None:
        self._selector.close()
        self._wake_reader.close()
        self._wake_writer.close()

    def _dispatch(self) -> None:
        dispatcher = self._dispatcher
        is_guarded = self._guard.enter()
        try:
            # If the lock is taken, possibly by this thread below a finalizer, the leader dispatches.
            if not self._lock.acquire(False):
                self.wake()
                return
            try:
                timer = dispatcher.timer
                dispatcher.dispatch(monotonic())
                if dispatcher.timer < timer or dispatcher.ready:
                    self.wake()
            finally:
                self._lock.release()
        finally:
            if is_guarded:
                self._guard.leave()

    def _on_nodes_changed(self) -> None:
        self._nodes_changed = True
        self.wake()

    def _try_lead(self, is_done: Callable[[], bool], deadline: float) -> bool:
        """Leads until the condition holds or the deadline passes. Returns False if another thread leads."""
        guard = self._guard
        is_guarded = guard.enter()
        try:
            if not self._leader.acquire(False):
                return False
            try:
                self._run_callbacks()
                while not self._closed and not is_done():
                    if guard.pending:
                        guard.deliver()
                    now = self._poll(deadline)
                    self._run_callbacks()
                    if now >= deadline:
                        break
            finally:
                self._leader.release()
            return True
        finally:
            if is_guarded:
                guard.leave()

    def _follow(self, is_done: Callable[[], bool], deadline: float) -> None:
        gate = threading.Lock()
        gate.acquire()
        try:
            self._followers[gate] = is_done
            # The leader may have left, or delivered the result, before it could see this follower.
            if not self._has_leader() or is_done():
                return
            gate.acquire(timeout=max(0.0, min(deadline - monotonic(), MAX_SLEEP)))
        finally:
            self._followers.pop(gate, None)

    def _has_leader(self) -> bool:
        is_guarded = self._guard.enter()
        try:
            if not self._leader.acquire(False):
                return True
            self._leader.release()
            return False
        finally:
            if is_guarded:
                self._guard.leave()

    def _promote_follower(self) -> None:
        """Wakes one follower, which becomes the leader if there is none."""
        with contextlib.suppress(KeyError):
            self._followers.popitem()[0].release()

    def _poll(self, deadline: float) -> float:
        """Waits for I/O or a timer, handles it, and returns the time."""
        dispatcher = self._dispatcher
        events = self._selector.select(min(min(deadline, dispatcher.timer) - monotonic(), MAX_SLEEP))
        now = monotonic()
        with self._lock:
            for key, mask in events:
                if key.data is None:
                    self._wake_reader.recv(4096)
                else:
                    dispatcher.handle(key.data, mask, now)
            if self._nodes_changed:
                self._nodes_changed = False
                dispatcher.check_nodes(now)
            if now >= dispatcher.timer:
                dispatcher.run_timers(now)
            dispatcher.dispatch(now)
        return now

    def _run_callbacks(self) -> None:
        ready = self._dispatcher.ready
        while ready:
            call, callback, argument = ready.popleft()
            if call is None or not call.cancelled:
                try:
                    callback(argument)
                except Exception:  # noqa: BLE001 - The thread that runs a callback is not the one that it concerns.
                    traceback.print_exc()
        if self._followers:
            for gate, is_done in self._followers.copy().items():
                if is_done() and self._followers.pop(gate, None) is not None:
                    gate.release()
                    self._last_wait = monotonic()

    def _lead_in_background(self) -> bool:
        """Leads until it has served a follower, which is likely to wait again."""
        seen = self._last_wait
        return self._try_lead(lambda: self._last_wait != seen, math.inf)

    def _run_in_background(self) -> None:
        delay = TAKEOVER_DELAY
        while not self._closed:
            sleep(delay)
            if monotonic() - self._last_wait < TAKEOVER_DELAY:
                delay = TAKEOVER_DELAY
                continue
            try:
                has_led = self._lead_in_background()
            except BaseException:  # noqa: BLE001 - A callback must not stop this thread, not even with SystemExit.
                traceback.print_exc()
                has_led = True
            if has_led:
                self._promote_follower()
            # During a long wait of another thread, look less often.
            delay = TAKEOVER_DELAY if has_led else min(2 * delay, 10 * TAKEOVER_DELAY)
