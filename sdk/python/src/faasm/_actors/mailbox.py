"""One process's calls to one actor: holds each until its arguments are ready, and completes its future."""

from __future__ import annotations

import collections
import concurrent.futures
import functools
import pickle
import threading
import warnings
from typing import TYPE_CHECKING, Any

from .._call import ActorTarget, CallOptions, CallResult
from .._future import Future, weak_callback
from .._session import INSIDE
from .._tasks import classes, values
from .._tasks.actor_cleanup import is_detached, session_of
from .._tasks.dependencies import packages_of
from .._tasks.options import MAX_SECONDS, Variant
from .._tasks.output import LogPrinter
from .._tasks.refs import ObjectRef
from .._tasks.task import load_result
from ..errors import (
    CallFailedError,
    LimitExceededError,
    NodeLostError,
    NotFoundError,
    NotSupportedError,
    TimedOutError,
    UnavailableError,
)
from .errors import ActorDiedError, ActorUnavailableError, PendingCallsLimitExceeded
from .protocol import CREATE, READY, RESTART, ActorInfo, Message, Reply

if TYPE_CHECKING:
    from .._backend import RunningCall
    from .._tasks.encoder import Encoder
    from .._tasks.runner import Runner
    from .._tasks.store import Stored
    from .._tasks.streams import StreamReader

# A function that never waits still collects its replies, of which the host keeps a limited number.
_COLLECT_EVERY = 1024


class MethodCall:
    """One call, through all of its attempts."""

    call: RunningCall | None = None
    stream: StreamReader | None = None
    timeout: float | None = None

    def __init__(self, mailbox: Mailbox, message: Message, encoder: Encoder) -> None:
        self.mailbox, self.message, self.encoder = mailbox, message, encoder
        self.is_detached = mailbox.is_detached
        self.future: ObjectRef[Any] = ObjectRef(mailbox.runner.backend)
        self.future._call = self
        self.future.dependencies = mailbox.packages
        self.incomplete = [value.future for value in encoder.pending or ()]
        self.future._upstream = self.incomplete

    def cancel(self) -> None:
        """Is called when the future is cancelled."""
        if self.call is not None:
            self.call.cancel()
        self.mailbox.finish(self)

    def is_ready(self) -> bool:
        """Tells whether all futures in its arguments have completed."""
        while self.incomplete and Future.done(self.incomplete[-1]):
            self.incomplete.pop()
        return not self.incomplete

    def has_arrived(self) -> bool:
        """On a driver, tells whether the call no longer depends on this process."""
        sent: Any = self.call
        return self.future.done() or (sent is not None and sent.sender.has_admitted(sent) and not self.borrowed())

    def on_argument(self, _: object) -> None:
        """Receives one of those futures."""
        self.mailbox.advance(self)

    def borrowed(self) -> list[Stored]:
        """Returns the objects that the actor may read."""
        message = self.message
        if message.method == CREATE:
            return message.args[0].request.stored()
        return list(values.stored_in(*message.args, *message.kwargs.values()))

    def encode(self) -> bytes:
        """Returns the input of an attempt. An argument that has failed raises its exception in the actor."""
        pending, self.encoder.pending = self.encoder.pending, None
        for value in pending or ():
            value.container[value.key] = self.encoder.outcome(value.future)
        if self.stream is not None:
            self.message = self.message._replace(stream=self.stream.begin_attempt())
        if self.message.origin != classes.origin:
            self.message = self.message._replace(origin=classes.origin)
        return self.message.encode()

    def on_done(self, outcome: CallResult | Exception) -> None:
        """Receives the outcome of an attempt."""
        self.call = None
        value, error = None, None
        try:
            if not isinstance(outcome, Exception):
                value, error = self._read_reply(Reply(*pickle.loads(outcome.output)))
            elif (error := self._call_error(outcome)) is None:
                return
        except Exception as cause:  # noqa: BLE001 - The future reports it.
            error = cause
        except BaseException:
            self.future.cancel()  # Ctrl-C arrived on this thread.
            raise
        self.mailbox.finish(self)
        if error is None:
            self.future._resolve(value)
        elif isinstance(error, concurrent.futures.CancelledError):
            self.future.cancel()
        else:
            self.future._reject(error)

    def _read_reply(self, reply: Reply) -> tuple[Any, BaseException | None]:
        target = self.mailbox.runner.target
        outcome: Any = reply.outcome
        for stored in values.stored_in(outcome):
            target.store().adopt(stored)
        if reply.bytecode:
            values.cache_bytecode(reply.bytecode)
        if reply.has_printed and target.console is not None:
            target.console.print_new()
        if type(outcome) is values.Failure:
            if self.stream is not None:
                self.stream.has_raised = True
            return None, outcome.exception()
        if self.stream is not None:
            self.stream.collected = outcome
            return None, None
        return load_result(outcome), None

    def _call_error(self, error: Exception) -> BaseException | None:
        """Returns the error of a call that has no reply, or None if it is sent again."""
        info, message = self.mailbox.info, self.message
        actor = f"the actor {info.class_name}"
        if isinstance(error, NotFoundError):
            if message.method == CREATE and INSIDE:
                return NotSupportedError(f"a task cannot deploy {actor}; define it, with its options, outside any task")
            return self.mailbox.creation_error() or ActorDiedError(
                f"{actor} was killed, or it or its driver has exited"
            )
        if isinstance(error, UnavailableError):
            return ActorUnavailableError(f"{actor} is unavailable: {error}")
        if isinstance(error, LimitExceededError) and error.limit == "run-time":
            return TimedOutError(f"{actor} exceeded its timeout: {error}")
        if info.is_durable or not isinstance(error, NodeLostError | CallFailedError | LimitExceededError):
            return error
        if message.retries and info.max_restarts:
            self.message = message._replace(retries=message.retries - 1)
            self.mailbox.start(self)
            return None
        if message.method != READY and (len(self.mailbox.calls) == 1 or message.method == RESTART):
            self.mailbox.send(READY)  # The actor restarts now, or finds that it may not and frees its name.
        return (ActorUnavailableError if info.max_restarts else ActorDiedError)(f"{actor} has died: {error}")


class Mailbox:
    """Sends calls in the order of their submission. For a concurrent actor, a call overtakes those that are not ready."""

    def __init__(self, runner: Runner, info: ActorInfo) -> None:
        self.runner, self.info = runner, info
        self.packages = info.packages
        self.is_detached = is_detached(info.key)
        self.session = runner.target.store().prefix if runner.target.has_driver else ""
        self.created: ObjectRef[None] | None = None
        self.calls: set[MethodCall] = set()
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

    def check_capacity(self) -> None:
        """Enforces `max_pending_calls`."""
        most = self.info.max_pending_calls
        if len(self.calls) >= most or len(self.calls) % _COLLECT_EVERY == _COLLECT_EVERY - 1:
            self.runner.backend.poll(bool)
        if len(self.calls) >= most and sum(it.message.method not in (CREATE, READY) for it in [*self.calls]) >= most:
            raise PendingCallsLimitExceeded(f"the actor {self.info.class_name} has {most} pending calls")

    def send(self, method: str) -> ObjectRef[Any]:
        """Calls one of the methods that every actor has."""
        return self.submit(MethodCall(self, Message(method, session=self.session), self.runner.encoder()))

    def submit(self, call: MethodCall) -> ObjectRef[Any]:
        """Queues a call, and returns its future."""
        futures = list(call.incomplete)
        with self._lock:
            self.calls.add(call)
            self.held.add(call)
            self.runner.method_calls.add(call)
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
            self.calls.discard(call)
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
            call, info = queue.popleft(), self.info
            # Later calls would overtake a retry. A function must not hold them back, because it may never wait.
            may_be_resent = call.message.retries and info.max_restarts and not (info.is_durable or info.concurrency)
            if (may_be_resent or call.message.method == CREATE) and not INSIDE:
                self._barrier = call
            self.held.remove(call)
            self._is_sending = True
            return call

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
            call.future._reject(error)
            self.finish(call)
            backend.notify()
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
            on_done = functools.partial(self._on_upgrade, ", ".join(sorted(missing)))
            self.runner.backend.start(self.info.function, b"", self._call_options(None, is_upgrade=True), on_done)
        variants = [entry for entry in dependencies if isinstance(entry, Variant)]
        if not variants or not call.encoder.entries:
            return data
        return call.message._replace(deployments=[target.retain(it, dependencies) for it in variants]).encode()

    def _is_busy(self) -> bool:
        return any(call.call is not None and call.message.method != READY for call in list(self.calls))

    def _on_upgrade(self, modules: str, outcome: CallResult | Exception) -> None:
        if not isinstance(outcome, NotFoundError):
            effect = "was pickled and moved to a new deployment, which resets the variables of imported modules"
            effect = f"cannot move to a new deployment ({outcome})" if isinstance(outcome, Exception) else effect
            text = f"an argument needs {modules}, so the actor {self.info.class_name} {effect}; import it in the class"
            warnings.warn(text, RuntimeWarning, stacklevel=1)


def mailbox_of(runner: Runner, info: ActorInfo) -> Mailbox:
    """Returns the mailbox that all handles of an actor share in this process."""
    return runner.mailboxes.get(info.key) or runner.mailboxes.setdefault(info.key, Mailbox(runner, info))
