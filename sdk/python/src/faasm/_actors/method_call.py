"""One call of a method: encodes its attempts, and completes its future."""

from __future__ import annotations

import concurrent.futures
import functools
import sys
import warnings
from typing import TYPE_CHECKING, Any, cast

from .._call import CallResult
from .._fingerprint import ATOMS
from .._future import Future
from .._session import INSIDE
from .._tasks import classes, values
from .._tasks.errors import RemoteTraceback
from .._tasks.refs import ObjectRef
from .._tasks.serialization.dependencies import packages_of
from .._tasks.session.actor_cleanup import session_of
from .._tasks.submission.task import load_result
from ..errors import (
    CallFailedError,
    LimitExceededError,
    NodeLostError,
    NotFoundError,
    NotSupportedError,
    TimedOutError,
    UnavailableError,
)
from .early_calls import WAITING_NAMES, Promises
from .errors import ActorDiedError, ActorUnavailableError, RayActorError
from .protocol import COLLECT, CREATE, READY, RESTART, SETTLE, UPGRADE, Late, Message, Reply

if TYPE_CHECKING:
    from .._backend import RunningCall
    from .._tasks.serialization.encoder import Encoder, PendingValue
    from .._tasks.store import Stored
    from .._tasks.streams import StreamReader
    from .mailbox import Mailbox


class MethodCall:
    """One call, through all of its attempts."""

    call: RunningCall | None = None
    stream: StreamReader | None = None
    timeout: float | None = None
    # The actor has replied with a ticket.
    is_late = False
    # Whether an exception that nothing reads is printed. The package's own calls may fail unnoticed.
    is_reported = False

    def __init__(self, mailbox: Mailbox, message: Message, encoder: Encoder | None = None) -> None:
        self.mailbox, self.message, self.encoder = mailbox, message, encoder or mailbox.empty_encoder
        self.is_detached = mailbox.is_detached
        self.future: ObjectRef[Any] = ObjectRef(mailbox.runner.backend)
        self.future._call, self.future._is_shielded = self, True
        self.future.dependencies = mailbox.packages
        # The futures that hold the call back.
        self.incomplete: list[Future[Any]] = []
        if pending := self.encoder.pending:
            self.future._upstream = [value.future for value in pending]
            may_promise = self._may_promise()
            self.incomplete = [it.future for it in pending if not (may_promise and self._is_promisable(it))]

    def _may_promise(self) -> bool:
        mailbox, info, method = self.mailbox, self.mailbox.info, self.message.method
        if INSIDE or self.is_detached or method in (CREATE, UPGRADE) or session_of(info.key) != mailbox.session:
            return False
        may_wait = method in info.waiting_methods or any(it.names & WAITING_NAMES for it in self.encoder.entries)
        return bool(info.concurrency or not may_wait) and packages_of(self.encoder.dependencies) <= mailbox.packages

    def _is_promisable(self, value: PendingValue) -> bool:
        is_argument = value.container is self.message.args or value.container is self.message.kwargs
        return value.future._can_be_promised and not is_argument

    def withdraw(self) -> bool:
        """Cancels the attempt in flight, and returns whether it will have no outcome."""
        return self.call is not None and bool(cast(Any, self.call).withdraw())

    def _abort(self, error: Exception) -> None:
        if self.withdraw():
            self.fail(error)

    def fail(self, error: BaseException) -> None:
        """Completes a call that has no attempt in flight."""
        self.call = None
        self._reject(error)
        self.mailbox.finish(self)
        self.mailbox.runner.backend.notify()

    def cancel(self) -> None:
        """Is called when the future is cancelled."""
        may_be_running = self.call is not None and self.mailbox.is_first(self)
        if self.call is not None:
            self.call.cancel()
        self.mailbox.finish(self)
        # The actor reports an undone call too, but by then the driver has usually exited.
        if may_be_running and self.mailbox.info.is_durable and isinstance(sys.exc_info()[1], KeyboardInterrupt):
            name = f"{self.mailbox.info.class_name}.{self.message.method}"
            text = f"the call of {name} was cancelled; unless it returns within 5 s, it is interrupted and undone"
            self.mailbox.runner.warn_once(text)

    def is_ready(self) -> bool:
        """Tells whether all futures in its arguments have completed."""
        while self.incomplete and Future.done(self.incomplete[-1]):
            self.incomplete.pop()
        return not self.incomplete

    def has_arrived(self) -> bool:
        """On a driver, tells whether the call no longer depends on this process."""
        sent: Any = self.call
        is_admitted = sent is not None and sent.sender.has_admitted(sent)
        return self.future.done() or self.is_late or (is_admitted and not self.borrowed())

    def on_argument(self, _: object) -> None:
        """Receives one of those futures."""
        self.mailbox.advance(self)

    def borrowed(self) -> list[Stored]:
        """Returns the objects that the actor may read."""
        message = self.message
        if message.method in (CREATE, UPGRADE):
            return message.args[0].request.stored()
        return list(values.stored_in(*message.args, *message.kwargs.values()))

    def encode(self) -> bytes:
        """Returns the input of an attempt. An argument that has failed raises its exception in the actor."""
        if pending := self.encoder.pending:
            self.encoder.pending = None
            self._fill_arguments(pending)
        if self.stream is not None:
            self.message = self.message._replace(stream=self.stream.begin_attempt())
        if self.message.origin != classes.origin:
            self.message = self.message._replace(origin=classes.origin)
        return self.message.encode(self.mailbox.info.version)

    def _fill_arguments(self, pending: list[PendingValue]) -> None:
        promised = []
        for value in pending:
            if INSIDE or Future.done(value.future):
                value.container[value.key] = self.encoder.outcome(value.future)
            else:
                promised.append(value)
        if promised:
            promises = Promises(self.mailbox.runner, functools.partial(self.mailbox.send_now, SETTLE), self._abort)
            promises.make(promised, self.future)
            self.message = self.message._replace(promises_key=promises.key)

    def on_done(self, outcome: CallResult | Exception) -> None:
        """Receives the outcome of an attempt."""
        self.call = None
        value: Any = None
        error = None
        try:
            if not isinstance(outcome, Exception):
                reply = Reply.decode(outcome.output)
                value = reply.outcome
                if type(value) not in ATOMS or reply.has_printed or reply.bytecode or self.stream is not None:
                    value, error = self._read_reply(reply)
                if type(value) is Late:
                    self.is_late, ask = True, functools.partial(self.mailbox.send_now, COLLECT)
                    self.mailbox.collector.add(value.ticket, self.on_done, ask)
                    return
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
            self._reject(error)

    @property
    def token(self) -> str:
        """Identifies the call, unless its caller collects all outcomes."""
        return self.message.token

    def _reject(self, error: BaseException) -> None:
        mailbox, message = self.mailbox, self.message
        if self.is_reported and message.method != READY and mailbox.constructed is not None:
            mailbox.constructed._observe()  # If the constructor has failed, this call has its exception too.
        is_intended = isinstance(error, RayActorError) and (mailbox.is_killed or error.is_exit)
        is_printed_by_actor = message.is_one_way and isinstance(error.__cause__, RemoteTraceback)
        if self.is_reported and not (is_intended or is_printed_by_actor):
            method = "__init__" if message.method == READY else message.method
            mailbox.runner.unread_errors.watch(self.future, f"{mailbox.info.class_name}.{method}", error)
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
        if type(outcome) is Late:
            return outcome, None
        if type(outcome) is values.Failure:
            if self.stream is not None:
                self.stream.has_raised = True
            return None, outcome.exception()
        if self.stream is not None:
            self.stream.collected = outcome
            return None, None
        return load_result(outcome), None

    def _retry(self) -> None:
        self.message = self.message._replace(retries=self.message.retries - 1)
        self.mailbox.start(self)

    def _call_error(self, error: Exception) -> BaseException | None:
        """Returns the error of a call that has no reply, or None if it is sent again."""
        info, message = self.mailbox.info, self.message
        actor = f"the actor {info.class_name}"
        if isinstance(error, RayActorError):
            return error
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
        if info.is_durable and INSIDE and isinstance(error, NodeLostError):  # The caller is an actor that has moved.
            if message.retries:
                self._retry()
                return None
            text = f"a call of {info.class_name}.{message.method} may have been lost when its caller left its node"
            warnings.warn(f"{text}; use .post() or max_task_retries=", RuntimeWarning, stacklevel=1)
        if info.is_durable or not isinstance(error, NodeLostError | CallFailedError | LimitExceededError):
            return error
        if message.retries and info.max_restarts:
            self._retry()
            return None
        if message.method != READY and (len(self.mailbox.calls) == 1 or message.method == RESTART):
            self.mailbox.send(READY)  # The actor restarts now, or finds that it may not and frees its name.
        return (ActorUnavailableError if info.max_restarts else ActorDiedError)(f"{actor} has died: {error}")
