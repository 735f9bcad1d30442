"""One process's calls to one actor: holds each until its arguments are ready."""

from __future__ import annotations

import collections
import functools
import threading
import warnings
import weakref
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from .._call import ActorTarget, CallOptions, CallResult
from .._future import Future, weak_callback
from .._session import INSIDE
from .._tasks.options import MAX_SECONDS, Variant
from .._tasks.printing.output import LogPrinter
from .._tasks.refs import ObjectRef
from .._tasks.serialization.dependencies import packages_of
from .._tasks.session.actor_cleanup import is_detached, session_of
from ..errors import (
    NotFoundError,
)
from .errors import ActorUnavailableError, PendingCallsLimitExceeded
from .late_results import Collector
from .method_call import MethodCall
from .protocol import CREATE, READY, RESTART, ActorInfo, Message

if TYPE_CHECKING:
    from .._call import OnDone
    from .._tasks.submission.runner import Runner
    from .staleness import SentVariables

# A function that never waits still collects its replies, of which the host keeps a limited number.
_COLLECT_EVERY = 1024
# `flush` leaves a longer pipeline to be batched, and gives up after this time.
_FLUSHED_CALLS, _FLUSH_SECONDS = 32, 0.25


class Mailbox:
    """Sends calls in the order of their submission. For a concurrent actor, a call overtakes those that are not ready."""

    def __init__(self, runner: Runner, info: ActorInfo) -> None:
        self.runner, self.info = runner, info
        self.packages = info.packages
        self.is_detached = is_detached(info.key)
        self.session = runner.target.store().prefix if runner.target.has_driver else ""
        self.created: ObjectRef[None] | None = None
        # Keeps the exception of a constructor from being printed before a call can raise it.
        self.constructed: ObjectRef[None] | None = None
        self.is_killed = False
        self.variables: SentVariables | None = None
        # Other processes may have a handle.
        self.is_shared = info.name is not None
        self._flushed: Callable[[], MethodCall | None] = lambda: None
        self.collector = Collector()
        # For the calls whose arguments stand for themselves.
        self.empty_encoder = runner.encoder()
        # In the order of their submission.
        self.calls: dict[MethodCall, None] = {}
        # Those that have not been sent.
        self.held: set[MethodCall] = set()
        self._queue: collections.deque[MethodCall] = collections.deque()
        # No call is sent until this one has completed.
        self._barrier: MethodCall | None = None
        self._is_sending = False
        self._lock = threading.RLock()
        self._printer = LogPrinter()
        self._options = self._call_options(None)
        if runner.target.console is not None:
            runner.target.console.start()

    def _call_options(self, timeout: float | None, must_exist: bool = True, is_upgrade: bool = False) -> CallOptions:
        options = CallOptions(timeout=timeout or (None if INSIDE else MAX_SECONDS))
        is_serial = not (self.info.concurrency or self.is_detached)  # The driver may exit with calls outstanding.
        options.actor = ActorTarget(self.info.key, must_exist, is_upgrade, is_serial)
        return options

    def creation_error(self) -> BaseException | None:
        """Returns the reason if this process has failed to create the actor."""
        created = self.created
        return Future.exception(created) if created and created.done() and not created.cancelled() else None

    def is_first(self, call: MethodCall) -> bool:
        """Tells whether only calls of this package are ahead of a call."""
        try:
            return next((it for it in self.calls if it.message.method not in (CREATE, READY)), None) is call
        except RuntimeError:  # Another thread has submitted a call meanwhile.
            return self.is_first(call)

    def check_capacity(self) -> None:
        """Enforces `max_pending_calls`."""
        most = self.info.max_pending_calls
        if len(self.calls) >= most or len(self.calls) % _COLLECT_EVERY == _COLLECT_EVERY - 1:
            self.runner.backend.poll(bool)
        if len(self.calls) >= most and sum(it.message.method not in (CREATE, READY) for it in [*self.calls]) >= most:
            raise PendingCallsLimitExceeded(f"the actor {self.info.class_name} has {most} pending calls")

    def flush(self) -> None:
        """Lets a driver's latest calls reach the actor, before the driver has others call it.

        Ray does not guarantee that order either, but programs rely on it, because its calls leave at once.
        """
        calls = list(self.calls) if self.is_shared and len(self.calls) <= _FLUSHED_CALLS else []
        if INSIDE or len(calls) < 2 or (last := calls[-1]) is self._flushed() or last.message.method == READY:
            return
        self._flushed = weakref.ref(last)

        def has_left() -> bool:
            sent: Any = last.call
            if sent is None:
                return self.created is None or not self.created.running()
            return not sent.sender.is_admitting()

        self.runner.backend.wait(has_left, _FLUSH_SECONDS)

    def send(self, method: str) -> ObjectRef[Any]:
        """Calls one of the methods that every actor has."""
        return self.submit(MethodCall(self, Message(method, session=self.session)))

    def construct(self) -> None:
        """Has a new actor run its constructor."""
        call = MethodCall(self, Message(READY, session=self.session))
        call.is_reported = True
        self.constructed = call.future
        self.submit(call)

    def send_now(self, method: str, *args: Any) -> ObjectRef[Any]:
        """Like `send`, but overtakes the calls that are held back, since those may depend on it."""
        call = MethodCall(self, Message(method, args, session=self.session))
        self.start(call)
        return call.future

    def restart(self) -> None:
        """Has the actor constructed again. This process's calls in flight are cancelled, because one may be stuck."""
        if self.info.concurrency or (self.created is not None and not self.created.done()):
            self.send(RESTART)
            return
        withdrawn = [call for call in list(self.calls)[::-1] if call.withdraw()]
        self.send_now(RESTART)
        if self.info.is_durable:
            self.send_now(READY)
        for call in reversed(withdrawn):
            if call.message.retries:
                self.start(call)
            else:
                call.fail(ActorUnavailableError(f"the actor {self.info.class_name} was killed, and is restarting"))

    def submit(self, call: MethodCall) -> ObjectRef[Any]:
        """Queues a call, and returns its future."""
        self.runner.method_calls.add(call)
        # In this order, `_take` cannot pass a call from one of these to the next unnoticed.
        is_clear = not (self._queue or self._is_sending or self._barrier)
        if is_clear and not (call.incomplete or call.timeout or call.message.retries or call.message.method == CREATE):
            self.calls[call] = None
            self.start(call)
            return call.future
        futures = list(call.incomplete)
        with self._lock:
            self.calls[call] = None
            self.held.add(call)
            if not self._may_be_overtaken(call):
                self._queue.append(call)
        for future in futures:
            future.add_done_callback(weak_callback(call.on_argument))
        self.advance(call)
        return call.future

    def _may_be_overtaken(self, call: MethodCall) -> bool:
        return bool(self.info.concurrency) and call.message.method != CREATE

    def finish(self, call: MethodCall) -> None:
        """Forgets a call that has completed or was cancelled."""
        with self._lock:
            self.calls.pop(call, None)
            self.runner.method_calls.discard(call)
            self.held.discard(call)
            call.future._upstream = ()
            if self._barrier is call:
                self._barrier = None
        if self._queue:
            self.advance(call)

    def advance(self, changed: MethodCall) -> None:
        """Sends the calls that are ready. One thread does so at a time, without the lock, since callbacks may run."""
        with self._lock:
            if changed in self.held and self._may_be_overtaken(changed) and changed.is_ready():
                self._queue.append(changed)
        while (call := self._take()) is not None:
            try:
                self.start(call)
            finally:
                self._is_sending = False

    def _take(self) -> MethodCall | None:
        queue = self._queue
        with self._lock:
            while queue and queue[0] not in self.held:
                queue.popleft()
            if self._is_sending or self._barrier is not None or not queue or not queue[0].is_ready():
                return None
            call, info = queue[0], self.info
            if call.timeout and not info.concurrency and len(self.calls) > len(self.held):
                return None  # Its timeout does not cover the earlier calls.
            # Later calls would overtake a retry. A function must not hold them back, because it may never wait.
            may_be_resent = call.message.retries and info.max_restarts and not (info.is_durable or info.concurrency)
            if (may_be_resent or call.message.method == CREATE) and not INSIDE:
                self._barrier = call
            self.held.remove(call)
            self._is_sending = True
            return queue.popleft()

    def start(self, call: MethodCall) -> None:
        """Starts an attempt, or fails the future."""
        backend, options = self.runner.backend, self._options
        try:
            data = call.encode()
            if call.message.method == CREATE:
                options = self._call_options(None, must_exist=False)
            elif call.encoder.dependencies:
                data = self._provide(call, data)
            if call.timeout:
                options = self._call_options(call.timeout)
            call.future._is_started = True
            call.call = backend.start(self.info.function, data, options, call.on_done, self._printer.feed)
        except Exception as error:  # noqa: BLE001 - The future reports it.
            call.fail(error)
        except BaseException:
            call.future.cancel()
            raise
        if call.future._call is None:  # Another thread has completed or cancelled the future meanwhile.
            running, call.call = call.call, None
            if running is not None and call.future.cancelled():
                running.cancel()

    def _provide(self, call: MethodCall, data: bytes) -> bytes:
        """Deploys what the actor needs for a call's arguments, and returns the call's input."""
        target, dependencies = self.runner.target, call.encoder.dependencies
        # A future depends on all that its task does, but its value may be a plain number.
        is_opaque = bool(call.encoder.entries or call.borrowed())
        missing = {name for name in packages_of(dependencies) - self.packages if is_opaque or name.encode() in data}
        # An upgrade waits for the running calls, which in a concurrent actor may be waiting for this one.
        if missing and session_of(self.info.key) == self.session and not (self.info.concurrency and self._is_busy()):
            target.prepare(self.info.variant, dependencies)
            self.packages |= missing | target.packages()
            self.move_to_current_version(functools.partial(self._on_upgrade, ", ".join(sorted(missing))))
        variants = [entry for entry in dependencies if isinstance(entry, Variant)]
        if not variants or not (call.encoder.entries or call.message.delegate):
            return data
        deployments = [target.retain(variant, dependencies) for variant in variants]
        return call.message._replace(deployments=deployments).encode(self.info.version)

    def move_to_current_version(self, on_done: OnDone) -> None:
        """Has the cluster save the actor, and load it in the latest version of its function."""
        self.runner.backend.start(self.info.function, b"", self._call_options(None, is_upgrade=True), on_done)

    def _is_busy(self) -> bool:
        return any(call.call is not None and call.message.method != READY for call in list(self.calls))

    def _on_upgrade(self, modules: str, outcome: CallResult | Exception) -> None:
        if not isinstance(outcome, NotFoundError):
            effect = "was pickled and moved to a new deployment, which resets libraries and unpicklable globals"
            effect = f"cannot move to a new deployment ({outcome})" if isinstance(outcome, Exception) else effect
            text = f"an argument needs {modules}, so the actor {self.info.class_name} {effect}; import it in the class"
            warnings.warn(text, RuntimeWarning, stacklevel=1)


def mailbox_of(runner: Runner, info: ActorInfo) -> Mailbox:
    """Returns the mailbox that all handles of an actor share in this process."""
    return runner.mailboxes.get(info.key) or runner.mailboxes.setdefault(info.key, Mailbox(runner, info))
