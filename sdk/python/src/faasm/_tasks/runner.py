"""Submits tasks: waits for their arguments, bounds the calls in flight, retries, and completes their futures."""

from __future__ import annotations

import collections
import concurrent.futures
import os
import pickle
import threading
import weakref
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

from .._future import Future
from .._session import INSIDE
from ..errors import CallFailedError, LimitExceededError, NodeLostError, NotFoundError, TimedOutError
from . import classes, parcels, protocol
from .encoder import Definitions, Encoder
from .errors import SerializationError
from .output import LogPrinter
from .refs import ObjectRef
from .store import LARGE, handle

if TYPE_CHECKING:
    from .._backend import Backend, RunningCall
    from .._call import CallResult
    from .mirror import Mirror
    from .options import Options
    from .target import Target

# Each call in flight takes a connection or an instance. Further tasks wait here.
_MIN_IN_FLIGHT = 512
_IN_FLIGHT_PER_CORE = 8
# How often a task is resubmitted because another driver's garbage collection deleted its function.
_MAX_REDEPLOYMENTS = 2


class Task:
    """One submission, through all of its attempts."""

    # Set on instances only when they differ, which is rare.
    _printer: LogPrinter | None = None
    _attempts = 0
    _redeployments = 0
    place = ("", "", "")
    call: RunningCall | None = None

    def __init__(self, runner: Runner, options: Options, encoder: Encoder, request: tuple[Any, ...]) -> None:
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
        if self._printer is not None:
            self._printer.finish()
        self._runner.release(self)

    def start(self) -> None:
        """Starts an attempt, or fails the future."""
        target, encoder = self._runner.target, self.encoder
        try:
            if encoder.pending:
                self._fill_arguments()
            self.place = target.prepare(self.options.variant, encoder.needs)
            context = (*self.place, classes.origin, INSIDE, self._runner.links)
            count, function, args, kwargs = self.request
            data = pickle.dumps((protocol.VERSION, context, count, *parcels.pack_function(function), args, kwargs), 5)
            self.future._is_started = True
            self.call = target.start(self.place, data, self.options, self)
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
        _, _, args, kwargs = self.request
        for items, index, future in pending:
            if items is args or items is kwargs:
                future.result()  # A failed argument fails the task.
            items[index] = encoder.outcome(future)

    def on_log(self, data: bytes) -> None:
        """Receives a piece of the call's log."""
        if self._printer is None:
            self._printer = LogPrinter()
        self._printer.feed(data)

    def on_done(self, outcome: CallResult | Exception) -> None:
        """Receives the outcome of an attempt."""
        value, error, is_retried = None, None, False
        try:
            if isinstance(outcome, Exception):
                error, is_retried = self._call_error(outcome)
            else:
                item = self._read_reply(outcome)
                if type(item) is parcels.Failure:
                    error = self._task_error(item)
                    is_retried = isinstance(error, self.options.retry_exceptions) and self._count_retry()
                else:
                    value = _load_result(item)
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
            return error, self._runner.target.forget(self.place)
        if isinstance(error, LimitExceededError) and "run-time limit" in error.detail:
            limit = self.options.given.get("timeout")
            error = TimedOutError(f"the task exceeded timeout={limit!r}" if limit else error.detail, error.call_id)
        # Outside a function, the backend has already retried.
        return error, INSIDE and isinstance(error, NodeLostError) and self._count_retry()

    def _task_error(self, failure: parcels.Failure) -> BaseException:
        error = failure.exception()
        is_local_file = isinstance(error, FileNotFoundError) and isinstance(error.filename, str | os.PathLike)
        if is_local_file and not INSIDE and os.path.exists(error.filename):  # type: ignore[attr-defined]
            error.strerror += (  # type: ignore[attr-defined]
                " in the cluster (it exists only on this machine: upload it with faasm.files, or send it with include=)"
            )
        return error

    def _read_reply(self, outcome: CallResult) -> parcels.Item:
        if outcome.result or not outcome.output:
            raise CallFailedError(f"the task exited with status {outcome.result} before it returned", outcome.call_id)
        item, extras = pickle.loads(outcome.output)
        if extras is not None:
            target = self._runner.target
            if "log" in extras:
                self.on_log(extras["log"])
            for key in extras.get("objects", ()):
                handle(key).owner = target.store()
            parcels.cache_bytecode(extras.get("bytecode", {}))
            for digest, seconds in extras.get("load_times", ()):
                for entry in self.encoder.entries:
                    if entry.definition.digest == digest:
                        target.observe(entry.definition, seconds, self.options.variant, may_block=False)
        return item


def _load_result(item: parcels.Item) -> Any:
    try:
        return parcels.load(item)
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
        self.mirror: Mirror | None = None
        self.links: tuple[str, ...] = ()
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
        items: list[Any] = [None] * len(args)
        named: dict[str, Any] = dict.fromkeys(kwargs)
        for container, values in ((items, enumerate(args)), (named, kwargs.items())):
            for index, value in values:
                if isinstance(value, Future):
                    pending.append((container, index, value))
                else:
                    container[index] = encoder.encode(value)  # type: ignore[index]
        task = Task(self, options, encoder, (options.num_returns, encoder.encode(function), items, named))
        future = task.future
        if self.mirror is not None:
            self.links = self.mirror.prepare([*args, *kwargs.values()], encoder.entries)
        # Deploying here reports errors to the submitter, and keeps it off the thread that delivers results.
        self.target.prepare(options.variant, encoder.needs)
        for entry in encoder.entries:
            if entry.size >= LARGE:
                entry.last_use = weakref.ref(future)
                # Hundreds of tasks could start before the first one reports its load time.
                self.target.observe(entry.definition, entry.load_estimate, options.variant, may_block=True)
        if pending or after is not None:
            self._block(task, [upstream for _, _, upstream in pending], after)
        else:
            self._queue.append(task)
            self._start_queued()
        return future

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
        """Frees the place of a task whose attempt is over."""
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
