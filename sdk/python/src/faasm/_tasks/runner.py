"""Submits tasks: waits for their arguments, bounds the calls in flight, retries, and completes their futures."""

from __future__ import annotations

import collections
import concurrent.futures
import dataclasses
import itertools
import os
import threading
import warnings
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from .._fingerprint import ATOMS
from .._future import Future
from .._session import INSIDE
from ..errors import CallFailedError, LimitExceededError, NodeLostError, NotFoundError, TimedOutError
from . import classes, values
from .encoder import Definitions, Encoded, Encoder, PendingValue
from .environment import DriverEnvironment
from .errors import SerializationError
from .output import LogPrinter
from .protocol import Context, Reply, Request
from .refs import ObjectRef, SerializedResult
from .store import LARGE, handle

if TYPE_CHECKING:
    from .._backend import Backend, RunningCall
    from .._call import CallResult
    from .._driver_files.server import FileServer
    from .options import Options
    from .target import Target
    from .variables import ModuleVariables

# Each call in flight takes a connection or an instance. Further tasks wait here.
_MIN_IN_FLIGHT = 512
_IN_FLIGHT_PER_CORE = 8
# How often a task is resubmitted because another driver's garbage collection deleted its function.
_MAX_REDEPLOYMENTS = 2


@dataclasses.dataclass
class Batch:
    """A function whose variables are read once for many tasks, which count as submitted together."""

    function: Any
    encoded: Encoded | None = None
    # By the names in a task's code.
    overrides: dict[frozenset[str], Encoded | None] = dataclasses.field(default_factory=dict)


class Task:
    """One submission, through all of its attempts."""

    # Set on instances only when they differ, which is rare.
    _printer: LogPrinter | None = None
    _attempts = 0
    _redeployments = 0
    call: RunningCall | None = None

    def __init__(self, runner: Runner, options: Options, encoder: Encoder, request: Request) -> None:
        self.future: ObjectRef[Any] = ObjectRef(runner.backend)
        self.future._call = self
        self.options = options
        self.encoder = encoder
        self.request = request
        self._runner = runner

    def cancel(self) -> None:
        """Is called when the future is cancelled."""
        call, self.call = self.call, None
        if call is not None:
            call.cancel()
            if self._runner.file_server is not None:
                self._runner.file_server.cancel(self.request.context.task_number)
        if self._printer is not None:
            self._printer.finish()
        self._runner.release(self)

    def start(self) -> None:
        """Starts an attempt, or fails the future."""
        target, encoder = self._runner.target, self.encoder
        try:
            if encoder.pending:
                self._fill_arguments()
            self.request.deployment = target.prepare(self.options.variant, encoder.dependencies)
            self.request.origin = classes.origin
            data = self.request.encode()
            self.future._is_started = True
            self.call = target.start(self.request.deployment, data, self.options, self)
        except BaseException as error:
            if isinstance(error, Exception) and not isinstance(error, concurrent.futures.CancelledError):
                self.future._reject(error)
            else:
                self.future.cancel()
            self._runner.release(self)
            self._runner.backend.notify()
            if not isinstance(error, Exception):
                raise
        else:
            if self.future._call is None:  # Another thread has completed or cancelled the future meanwhile.
                if self.future.cancelled():
                    self.cancel()
                self.call = None

    def _fill_arguments(self) -> None:
        encoder = self.encoder
        pending, encoder.pending = encoder.pending or [], None
        self.future._upstream = ()
        for value in pending:
            is_argument = value.container is self.request.args or value.container is self.request.kwargs
            if is_argument and value.future.exception() is not None:
                value.future.result()  # A failed argument fails the task.
            value.container[value.key] = encoder.outcome(value.future)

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
                    is_retryable = reply.has_exited or isinstance(error, self.options.retry_exceptions)
                    is_retried = is_retryable and self._count_retry()
                else:
                    value = _load_result(reply.outcome)
        except Exception as cause:  # noqa: BLE001 - The future reports it.
            error = cause
        except BaseException:
            self.future.cancel()  # Ctrl-C arrived on this thread.
            raise
        if self._printer is not None:
            self._printer.finish()
        self.call = None
        if is_retried:
            self._runner.release(self, requeue=True)
            return
        try:
            if error is None:
                self.future._resolve(value)
            else:
                self.future._reject(error)
        finally:
            self._runner.release(self)

    def _count_retry(self) -> bool:
        self._attempts += 1
        return self._attempts <= self.options.retries

    def _call_error(self, error: Exception) -> tuple[BaseException, bool]:
        """Returns the error of a call that failed, and whether to retry it."""
        if isinstance(error, NotFoundError) and self._redeployments < _MAX_REDEPLOYMENTS:
            self._redeployments += 1
            return error, self._runner.target.forget(self.request.deployment)
        if isinstance(error, LimitExceededError) and _is_timeout(error):
            limit, cause = self.options.given.get("timeout"), error
            error = TimedOutError(f"the task exceeded timeout={limit!r}" if limit else error.detail, error.call_id)
            error.__cause__ = cause
        # Outside a function, the backend has already retried after the loss of a node.
        is_retryable = isinstance(error, CallFailedError) or (INSIDE and isinstance(error, NodeLostError))
        return error, is_retryable and self._count_retry()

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
        if reply.scratch_files:
            self._runner.warn_about_scratch(reply.scratch_files[0])
        for key in reply.owned_keys:
            handle(key).owner = target.store()
        values.cache_bytecode(reply.bytecode)
        for entry in self.encoder.entries:
            if seconds := reply.load_times.get(entry.definition.digest):
                target.observe(entry.definition, seconds, self.options.variant, may_block=False)
        return reply


def _is_timeout(error: LimitExceededError) -> bool:
    # Chained calls and the nodes of release 0.3 name the limit only in their message.
    return error.limit == "run-time" if error.limit else "run-time limit" in error.detail


def _load_result(serialized: values.Serialized) -> Any:
    if type(serialized) in ATOMS:
        return serialized
    try:
        return SerializedResult(serialized, values.load, values.load(serialized))
    except ImportError as error:
        raise SerializationError(
            f"cannot load the task's result, which needs a module on the driver: {error}"
        ) from error


class Runner:
    """The tasks of one backend."""

    def __init__(self, backend: Backend, target: Target) -> None:
        self.backend = backend
        self.target = target
        self.definitions = Definitions(target.store)
        self.file_server: FileServer | None = None
        self.module_variables: Callable[[], ModuleVariables | None] = lambda: None
        # In a task: its context, which nested tasks inherit.
        self.parent: Context | None = None
        self._environment = DriverEnvironment()
        self._numbers = itertools.count(1)
        self._has_warned_about_scratch = False
        self._max_in_flight = max(_MIN_IN_FLIGHT, _IN_FLIGHT_PER_CORE * target.cores())
        # Reentrant, because the garbage collector may close a map, which cancels its tasks.
        self._lock = threading.RLock()
        self._blocked: dict[Task, int] = {}
        self._queue: collections.deque[Task] = collections.deque()
        self._running: set[Task] = set()
        self._is_starting = False

    def encoder(self) -> Encoder:
        """Returns an encoder for arguments."""
        encoder = Encoder(self.definitions)
        encoder.shares = True
        return encoder

    def submit(
        self,
        function: Any,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
        options: Options,
        after: concurrent.futures.Future[Any] | None = None,
    ) -> ObjectRef[Any]:
        """Submits a task, which starts once its arguments and `after` are done. The values are read now."""
        encoder = self.encoder()
        pending = encoder.pending = []
        request = Request(None, [None] * len(args), dict.fromkeys(kwargs), self._context(), is_nested=INSIDE)
        for container, arguments in ((request.args, enumerate(args)), (request.kwargs, kwargs.items())):
            for key, value in arguments:
                if isinstance(value, Future):
                    pending.append(PendingValue(value, container, key))
                else:
                    container[key] = encoder.encode(value)  # type: ignore[index]
        request.function, request.num_returns = self._encode_function(function, encoder), options.num_returns
        task = Task(self, options, encoder, request)
        upstream = [value.future for value in pending]
        for future in upstream:
            # Its result may be an object whose methods read variables.
            encoder.names.update(getattr(future, "names", ()))
            if isinstance(future, values.ValueRef):
                encoder.dependencies |= future.dependencies
        # Deploying here reports errors to the submitter, and keeps it off the thread that delivers results.
        self.target.prepare(options.variant, encoder.dependencies)
        if self.module_variables() is not None:
            self._add_overrides(task, function if type(function) is Batch else None)
        for entry in encoder.entries:
            if entry.size >= LARGE:
                # Hundreds of tasks could start before the first one reports its load time.
                self.target.observe(entry.definition, entry.load_estimate, options.variant, may_block=True)
        if pending or after is not None:
            self._block(task, upstream, after)
        else:
            self._queue.append(task)
            self._start_queued()
        return task.future

    def _encode_function(self, function: Any, encoder: Encoder) -> values.Serialized:
        if type(function) is not Batch:
            return encoder.encode(function)
        if function.encoded is None:
            own = self.encoder()
            own.pending = []
            serialized = own.encode_stored(function.function)
            if own.pending:  # Each task has to wait for these futures.
                return encoder.encode(function.function)
            function.encoded = Encoded(serialized, own)
        return encoder.include(function.encoded)

    def _context(self) -> Context:
        if INSIDE:
            return self.parent or Context()
        context = self._environment.new_context()
        if self.file_server is not None:
            context.task_number, context.directory = next(self._numbers), os.getcwd()
        return context

    def _add_overrides(self, task: Task, batch: Batch | None) -> None:
        """Gives a task the driver's module variables, as they are now."""
        names = task.future.names = frozenset(task.encoder.names)
        known = {} if batch is None else batch.overrides
        if names not in known:
            starts_batch = batch is not None or all(other.future.done() for other in self.running())
            known[names] = self._overrides(names, task.options, starts_batch)
        if (overrides := known[names]) is not None:
            task.request.context.overrides = task.encoder.include(overrides)

    def _overrides(self, names: frozenset[str], options: Options, starts_batch: bool) -> Encoded | None:
        overrides = previous = None
        # An override may need further modules, which have variables of their own.
        while (variables := self.module_variables()) is not None and variables is not previous:
            overrides, previous = variables.overrides(names, options.variant, self.encoder, starts_batch), variables
            if overrides is not None:
                self.target.prepare(options.variant, overrides.encoder.dependencies)
        return overrides

    def warn_about_scratch(self, name: str) -> None:
        """Reports the first file that a task left in its private /tmp."""
        if not self._has_warned_about_scratch:
            self._has_warned_about_scratch = True
            warnings.warn(
                f"a task created {'/tmp/' + name!r}, which was deleted with its private /tmp; "
                "to keep a file, write it to a directory that the driver has created",
                RuntimeWarning,
                stacklevel=1,
            )

    def _block(self, task: Task, upstream: list[Any], after: concurrent.futures.Future[Any] | None) -> None:
        task.future._upstream = upstream
        awaited = upstream if after is None else [*upstream, after]
        with self._lock:
            self._blocked[task] = len(awaited)

        def unblock(_: object) -> None:
            with self._lock:
                count = self._blocked.pop(task, 0)
                if count > 1:
                    self._blocked[task] = count - 1
                elif count:
                    self._queue.append(task)
            self._start_queued()

        for future in awaited:
            # A future keeps its callbacks, which must not keep the task's arguments and result alive.
            future.add_done_callback(_Once(unblock))

    def release(self, task: Task, requeue: bool = False) -> None:
        """Lets another task start after an attempt has completed."""
        with self._lock:
            self._running.discard(task)
            self._blocked.pop(task, None)
            if requeue:
                self._queue.appendleft(task)
        if self._queue:
            self._start_queued()

    def _start_queued(self) -> None:
        # Only one thread starts tasks at a time. This also turns a chain of failures into a loop.
        while True:
            with self._lock:
                if self._is_starting or not self._queue or len(self._running) >= self._max_in_flight:
                    return
                task = self._queue.popleft()
                if task.future._call is None:
                    continue  # It was cancelled.
                self._running.add(task)
                self._is_starting = True
            try:
                task.start()
            finally:
                self._is_starting = False

    def running(self) -> list[Task]:
        """Returns the tasks that are in flight."""
        with self._lock:
            return list(self._running)

    def has_unstarted(self) -> bool:
        """Tells whether a task still depends on this process to start it."""
        return bool(self._blocked) or any(task.future._call is not None for task in self._queue)


class _Once:
    """A callback that forgets its function after the first call."""

    def __init__(self, function: Any) -> None:
        self._functions = [function]

    def __call__(self, future: object) -> None:
        self._functions.pop()(future)
