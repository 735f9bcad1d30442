"""One submission: starts its attempts, and completes its future."""

from __future__ import annotations

import concurrent.futures
import contextlib
import functools
import os
import time
import warnings
import weakref
from typing import TYPE_CHECKING, Any, cast

from ..._future import Future
from ..._session import INSIDE
from ...errors import (
    CallCancelledError,
    CallFailedError,
    LimitExceededError,
    NodeLostError,
    NotFoundError,
    TimedOutError,
)
from .. import classes, sent_files, values
from ..printing.output import LogPrinter
from ..protocol import Reply, Request
from ..refs import ObjectRef, SerializedResult
from ..store import Stored, handle, largest_object
from .cancellation import GRACE_SECONDS, Cancellation
from .promises import Outbox

if TYPE_CHECKING:
    from ..._backend import InterruptibleCall
    from ..._call import CallResult
    from ..options import Options
    from ..serialization.encoder import Encoder, PendingValue
    from ..streams import StreamReader
    from .runner import Runner

# How often a task is resubmitted because another driver's garbage collection deleted its function.
_MAX_REDEPLOYMENTS = 2


class Task:
    """One submission, through all of its attempts."""

    # Set on instances only when they differ, which is rare.
    _printer: LogPrinter | None = None
    _attempts = 0
    _redeployments = 0
    _is_aborted = False
    _interrupted_at: float | None = None
    call: InterruptibleCall | None = None
    outbox: Outbox | None = None
    stream: StreamReader | None = None
    # The incomplete futures that it needs in order to start, and those that it can be promised.
    required = 0
    promisable = 0

    def __init__(self, runner: Runner, options: Options, encoder: Encoder, request: Request, batch: str) -> None:
        self.future: ObjectRef[Any] = ObjectRef(runner.backend)
        self.future._call = self
        self.future.dependencies = encoder.dependencies
        self.options = options
        self._batch = batch
        self.encoder = encoder
        self.request = request
        self._runner = runner

    def cancel(self) -> None:
        """Is called when the future is cancelled. An interrupted attempt stays in flight until it has returned."""
        call, cancellation = self.call, self.future._cancellation
        if call is None or cancellation is Cancellation.FORCED:
            self.abort()
        elif self._runner.backend.has_supervision():
            self._interrupted_at = time.monotonic()
            self.future._unwinding = functools.partial(_if_in_flight, weakref.ref(self))
            call.interrupt(is_recursive=cancellation is Cancellation.RECURSIVE)
        else:
            self.abort()
            text = "a cancelled task is aborted with all its tasks, and without running `finally` clauses"
            warnings.warn(f"{text}, until `faasm upgrade finalize` has completed the upgrade", RuntimeWarning, 1)

    def stop(self, error: Exception) -> None:
        """Fails the future, and interrupts the attempt."""
        try:
            self.future._reject(error)
        except concurrent.futures.InvalidStateError:
            return  # It has completed meanwhile.
        if not self._runner.backend.has_supervision():
            self.abort()
        elif not self.future.cancelled():
            self.cancel()

    def abort(self) -> None:
        """Ends the attempt at once."""
        call, self.call = self.call, None
        if call is not None:
            call.cancel()
            if self._runner.file_server is not None:
                self._runner.file_server.cancel(self.request.context.task_number)
        if self._printer is not None:
            self._printer.finish()
        self._runner.release(self)
        self._runner.backend.notify()

    def start(self) -> None:
        """Starts an attempt, or fails the future."""
        target, encoder = self._runner.target, self.encoder
        try:
            if self._runner.stop_reason is not None:
                raise CallCancelledError(self._runner.stop_reason)
            if encoder.pending:
                self._fill_arguments()
            self.request.deployment = target.prepare(self.options.variant, encoder.dependencies)
            if self.stream is not None:
                self.request.stream = self.stream.begin_attempt()
            near = largest_object(values.stored_in(*self.request.args, *self.request.kwargs.values()))
            self.request.context.has_actors = target.has_actors()
            self.request.origin = classes.origin
            self.request.attempt = self._attempts
            data = self.request.encode()
            self.future._is_started = True
            options = self.options.call(self._batch, near, target.limits())
            self.call = target.start(self.request.deployment, data, options, self)
        except BaseException as error:
            if isinstance(error, Exception) and not isinstance(error, concurrent.futures.CancelledError):
                self._fail(error)
            else:
                self.future.cancel()
            self._runner.release(self)
            self._runner.backend.notify()
            if not isinstance(error, Exception):
                raise
        else:
            if self.future._call is None:  # Another thread has completed or cancelled the future meanwhile.
                if self.future.cancelled() or self._is_aborted:
                    self.abort()
                self.call = None

    @property
    def name(self) -> str:
        """Describes the task in a message."""
        return f"the task {self._batch.partition('/')[2].partition(':')[0]}"

    @property
    def token(self) -> str:
        """Identifies the current attempt, unless the request has no token."""
        return self.request.attempt_token

    def _fail(self, error: BaseException) -> None:
        self._runner.unread_errors.watch(self.future, self.name, error)
        self.future._reject(error)

    def is_argument(self, value: PendingValue) -> bool:
        """Tells whether a future is an argument, as opposed to being inside one."""
        return value.container is self.request.args or value.container is self.request.kwargs

    def _fill_arguments(self) -> None:
        encoder, runner = self.encoder, self._runner
        pending, encoder.pending = encoder.pending or [], None
        incomplete = []
        for value in pending:
            if not Future.done(value.future):
                incomplete.append(value)
                continue
            if self.is_argument(value) and Future.exception(value.future) is not None:
                value.future.result()  # A failed argument fails the task.
            value.container[value.key] = encoder.outcome(value.future)
        encoder.pending = incomplete
        self.future._upstream = [value.future for value in incomplete]
        if incomplete:
            key = self.request.promises_key = runner.target.store().new_key("promises-")
            outbox = self.outbox = Outbox(runner.backend, key, runner.encoder, self._abort)
            outbox.promise(incomplete)

    def _abort(self, error: Exception) -> None:
        self._is_aborted = True
        with contextlib.suppress(concurrent.futures.InvalidStateError):  # It has completed meanwhile.
            self._fail(error)
        self.abort()

    def on_required(self, _: object) -> None:
        """Receives a completed future that the task needs in order to start."""
        self._runner.unblock(self, required=1, promisable=0)

    def on_promisable(self, _: object) -> None:
        """Receives any other completed future of its arguments."""
        self._runner.unblock(self, required=0, promisable=1)

    def end_attempt(self) -> None:
        """Lets go of what only a running attempt needs."""
        self.future._upstream = ()
        outbox, self.outbox = self.outbox, None
        if outbox is not None:
            outbox.close()

    def borrowed(self) -> list[Stored]:
        """Returns the objects that the running attempt may read."""
        return [*self.request.stored(), *(self.outbox.stored if self.outbox else ())]

    def on_log(self, data: bytes) -> None:
        """Receives a piece of the call's log."""
        if self._printer is None:
            self._printer = LogPrinter()
        self._printer.feed(data)

    def on_done(self, outcome: CallResult | Exception) -> None:
        """Receives the outcome of an attempt."""
        value, error, is_retried = None, None, False
        try:
            if self._runner.file_server is not None:
                self._runner.file_server.write_back(self.request.context.task_number)
            if not isinstance(outcome, Exception) and (outcome.result or not outcome.output):
                message = f"the task exited with status {outcome.result} before it returned"
                outcome = CallFailedError(message, outcome.call_id)
            if isinstance(outcome, Exception):
                error, is_retried = self._call_error(outcome)
            else:
                reply = self._read_reply(outcome)
                if type(reply.outcome) is values.Failure:
                    error = self._task_error(reply.outcome)
                    is_covered = reply.outcome.is_own and isinstance(error, self.options.retry_exceptions)
                    is_retryable = reply.has_exited or is_covered
                    is_retried = is_retryable and self._count_retry()
                    if self.stream is not None:
                        self.stream.has_raised = not is_retried and not reply.has_exited
                elif self.stream is not None:
                    self.stream.collected = cast("list[values.Serialized]", reply.outcome)
                else:
                    value = load_result(reply.outcome)
                if reply.written_files and not is_retried:
                    sent_files.receive(reply.written_files, self.encoder.written_paths)
        except Exception as cause:  # noqa: BLE001 - The future reports it.
            error = cause
        except BaseException:
            self.future.cancel()  # Ctrl-C arrived on this thread.
            raise
        if self._printer is not None:
            self._printer.finish()
        self.call = None
        if self._interrupted_at is not None:
            self._runner.release(self)
            self._report_unwinding(error, time.monotonic() - self._interrupted_at)
            return
        if is_retried:
            self._runner.release(self, requeue=True)
            return
        try:
            if error is None:
                self.future._resolve(value)
            else:
                self._fail(error)
        except concurrent.futures.InvalidStateError:
            if self._runner.stop_reason is None:
                raise
        finally:
            self._runner.release(self)

    def _report_unwinding(self, error: BaseException | None, seconds: float) -> None:
        # A task that has unwound sends the same type of error, with a traceback as its cause.
        if isinstance(error, CallCancelledError) and error.__cause__ is None and seconds >= GRACE_SECONDS:
            text = f"{self.name} was aborted {GRACE_SECONDS:g} s after its cancellation, with any tasks of its own"
            self._runner.warn_once(f"{text}; their `finally` clauses may not have run")

    def _count_retry(self) -> bool:
        self._attempts += 1
        return self._attempts <= self.options.retries

    def _call_error(self, error: Exception) -> tuple[BaseException, bool]:
        """Returns the error of a call that failed, and whether to retry it."""
        if isinstance(error, NotFoundError) and self._redeployments < _MAX_REDEPLOYMENTS:
            self._redeployments += 1
            return error, self._runner.target.forget(self.request.deployment)
        if isinstance(error, LimitExceededError) and self._is_timeout(error):
            limit, cause = self.options.given.get("timeout"), error
            error = TimedOutError(f"the task exceeded timeout={limit!r}" if limit else error.detail, error.call_id)
            error.__cause__ = cause
        return error, isinstance(error, CallFailedError | NodeLostError) and self._count_retry()

    def _is_timeout(self, error: LimitExceededError) -> bool:
        if error.limit or self._runner.backend.has_scheduling():
            return error.limit == "run-time"
        return "run-time limit" in error.detail  # The nodes of release 0.3 name the limit only in their message.

    def _task_error(self, failure: values.Failure) -> BaseException:
        error = failure.exception()
        is_local_file = isinstance(error, FileNotFoundError) and isinstance(error.filename, str | os.PathLike)
        if is_local_file and not INSIDE and os.path.exists(error.filename):  # type: ignore[attr-defined]
            error.strerror += (  # type: ignore[attr-defined]
                " in the cluster (it exists only on this machine: upload it with faasm.files, or send it with include=)"
            )
        return error

    def _read_reply(self, result: CallResult) -> Reply:
        reply = Reply.decode(result.output)
        target = self._runner.target
        if reply.log:
            self.on_log(reply.log)
        for text in reply.warnings:
            self._runner.warn_once(text)
        if reply.scratch_files:
            self._runner.warn_about_scratch(reply.scratch_files[0])
        for key in reply.owned_keys:
            target.store().adopt(handle(key))
        if reply.retained_keys:
            target.store().retained.update(reply.retained_keys)
        if reply.bytecode:
            values.cache_bytecode(reply.bytecode)
        for entry in self.encoder.entries:
            if seconds := reply.load_times.get(entry.definition.digest):
                target.observe(entry.definition, seconds, self.options.variant, may_block=False)
        return reply


def _if_in_flight(reference: weakref.ref[Task]) -> Task | None:
    task = reference()
    return task if task is not None and task._runner.is_in_flight(task) else None


def load_result(serialized: values.Serialized) -> Any:
    """Returns what the future of a result holds. It raises now if a small result cannot be loaded."""
    result = values.result_of(serialized)
    if type(result) is SerializedResult and not any(values.stored_in(serialized)):
        result.check()
    return result
