"""Submits tasks, and starts each when its arguments are ready and the limits on the calls in flight allow it."""

from __future__ import annotations

import concurrent.futures
import contextlib
import dataclasses
import functools
import inspect
import itertools
import os
import threading
import time
import traceback
import types
import warnings
import weakref
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, cast

from ..._future import Future, weak_callback
from ..._session import INSIDE
from ...errors import CallCancelledError
from .. import values
from ..environment import DriverEnvironment
from ..generator import ObjectRefGenerator
from ..printing import abandoned_calls
from ..printing.unread_errors import UnreadErrors
from ..protocol import Context, Request, ResourceClaim
from ..refs import ObjectRef
from ..serialization.encoder import Definitions, Encoded, Encoder
from ..store import LARGE, Stored
from ..streams import StreamReader
from . import resource_claims
from .admission import Admission
from .cancellation import UNWINDING_SECONDS
from .task import Task

if TYPE_CHECKING:
    from ..._actors.mailbox import Mailbox, MethodCall
    from ..._backend import Backend
    from ..._driver_files.server import FileServer
    from ..deployment.target import Target
    from ..inheritance.variables import ModuleVariables
    from ..options import Options, Variant

# A character has at most 4 bytes, so a label with its prefix stays well below the limit of 256.
_LABEL_CHARACTERS = 28
# In a chain of tasks that start early, the delays of their polling add up.
_MAX_PROMISE_DEPTH = 3
_LAST_CALLS_SECONDS = 10.0
_MAX_WARNINGS = 1000


@dataclasses.dataclass
class Batch:
    """A function whose variables are read once for many tasks, which count as submitted together."""

    function: Any
    encoded: Encoded | None = None
    # By the names in a task's code.
    overrides: dict[frozenset[str], Encoded | None] = dataclasses.field(default_factory=dict)


def label_of(function: Any) -> str:
    """Names a function for the scheduler, which learns the duration and the size of each batch of tasks."""
    if type(function) is Batch:
        return label_of(function.function)
    if type(function) is functools.partial:
        return label_of(next(filter(callable, function.args), function.func))
    if type(function) is types.FunctionType:
        return vars(function).get("_faasm_label") or f"{function.__name__}:{function.__code__.co_firstlineno}"
    return str(getattr(function, "__name__", "")) if inspect.isroutine(function) else type(function).__name__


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
        # When an attempt last ended.
        self.active_at = 0.0
        self._environment = DriverEnvironment()
        self._numbers = itertools.count(1)
        self._has_warned_about_scratch = False
        self.unread_errors = UnreadErrors(backend)
        # In a task, a call may outlive its caller. An actor collects all outcomes.
        self.may_abandon_calls = False
        self._token_prefix = os.urandom(8).hex()
        self._undeclared: set[str] = set()
        self.warnings: set[str] = set()
        # In a task: whether its reply carries them.
        self.returns_warnings = False
        # Why no further task may start.
        self.stop_reason: str | None = None
        # The cluster tells the batches of different parents apart, but not those of different drivers.
        self._label_prefix = "task/" if INSIDE else f"{os.urandom(6).hex()}/"
        self.streams: weakref.WeakSet[StreamReader] = weakref.WeakSet()
        # The incomplete calls to actors, and the mailboxes by their actors' keys.
        self.method_calls: set[MethodCall] = set()
        self.mailboxes: weakref.WeakValueDictionary[str, Mailbox] = weakref.WeakValueDictionary()
        self.last_mailbox: Mailbox | None = None
        # Reentrant, because the garbage collector may close a map, which cancels its tasks.
        self._lock = threading.RLock()
        self._blocked: set[Task] = set()
        self._admission: Admission[Task] = Admission()
        self._is_starting = False

    def encoder(self) -> Encoder:
        """Returns an encoder for arguments."""
        encoder = Encoder(self.definitions)
        encoder.shares = True
        return encoder

    def _task_encoder(self, variant: Variant) -> Encoder:
        encoder = self.encoder()
        if variant.actor:
            encoder.is_for_actor = True
        else:
            encoder.is_for_task = True
            encoder.written_paths = {}
        return encoder

    def new_token(self) -> str:
        """Returns a text that identifies a call."""
        return f"{self._token_prefix}-{next(self._numbers)}"

    def turn_to(self, mailbox: Mailbox | None) -> None:
        """Announces a call to another actor than the last one, or a task."""
        previous, self.last_mailbox = self.last_mailbox, mailbox
        if previous is not None:
            previous.flush()

    def submit(
        self,
        function: Any,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
        options: Options,
        after: concurrent.futures.Future[Any] | None = None,
    ) -> ObjectRef[Any]:
        """Submits a task, which starts once its arguments and `after` are done. The values are read now."""
        task = self.create(function, args, kwargs, options)
        self._enqueue(task, after)
        return task.future

    def submit_generator(
        self,
        function: Any,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
        options: Options,
        after: concurrent.futures.Future[Any] | None = None,
    ) -> ObjectRefGenerator[Any]:
        """Like `submit`, for a task that streams its items."""
        task = self.create(function, args, kwargs, options)
        stream = task.stream = StreamReader(self.target.store(), options.max_ahead)
        if self.file_server is not None:
            stream.on_items = functools.partial(self.file_server.flush, task.request.context.task_number)
        self.streams.add(stream)
        self._enqueue(task, after)
        return ObjectRefGenerator(task.future, stream)

    def create(self, function: Any, args: Sequence[Any], kwargs: Mapping[str, Any], options: Options) -> Task:
        """Serializes a task and deploys what it needs, without submitting it."""
        if self.last_mailbox is not None:
            self.turn_to(None)
        encoder = self._task_encoder(options.variant)
        request = Request(None, *encoder.encode_arguments(args, kwargs), self._context(), is_nested=INSIDE)
        # Nested tasks would repeat the warning for each parent.
        if options.scheduling.exceeds(request.context.node_cores) and not INSIDE:
            options.scheduling.warn_about_lowering(request.context.node_cores)
        request.function, request.num_returns = self._encode_function(function, encoder), options.num_returns
        request.stores_result = options.stores_result
        if options.resources:
            request.claims = self._claims(options.resources, request.context)
        if options.retries or self.may_abandon_calls:
            request.token = self.new_token()
        label = self._label_prefix + (options.label or label_of(function))[-_LABEL_CHARACTERS:]
        task = Task(self, options, encoder, request, label)
        for upstream in encoder.pending or ():
            encoder.expect(upstream.future)
        # Deploying here reports errors to the submitter, and keeps it off the thread that delivers results.
        self.target.prepare(options.variant, encoder.dependencies)
        if self.module_variables() is not None:
            self._add_overrides(task, function if type(function) is Batch else None)
        for entry in encoder.entries:
            if entry.size >= LARGE:
                # Hundreds of tasks could start before the first one reports its load time.
                self.target.observe(entry.definition, entry.load_estimate, options.variant, may_block=True)
        return task

    def _claims(self, wanted: Mapping[str, int], context: Context) -> tuple[ResourceClaim, ...]:
        declared = context.resources or {}
        if not INSIDE and not wanted.keys() <= declared.keys() | self._undeclared:
            cast(Any, self.backend).refresh_capacity()  # A node may have declared it lately.
            declared = context.resources = self.target.declared_resources()
            self._undeclared |= wanted.keys() - declared.keys()
        for text in resource_claims.warnings_about(self.backend, wanted, declared):
            self.warn_once(text)
        return resource_claims.claims_of(wanted, declared)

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
        context.has_objects = self.backend.has_scheduling()
        context.reads_abandoned_calls = not context.ignores_unread_errors
        context.resources = self.target.declared_resources()
        context.namespace = getattr(self.backend, "namespace", "")
        limits = self.target.limits()
        context.node_cores, context.cluster_memory = limits.node_cores, limits.memory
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
        if (variables := self.module_variables()) is not None:
            task.request.context.overridden_variables = variables.overridden_variables(task.options.variant)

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

    def warn_once(self, text: str) -> None:
        """Warns from any thread, so it never raises, even if a filter turns warnings into exceptions."""
        if text not in self.warnings and len(self.warnings) < _MAX_WARNINGS:
            self.warnings.add(text)
            if self.returns_warnings:
                return
            try:
                warnings.warn(text, RuntimeWarning, stacklevel=1)
            except RuntimeWarning:
                traceback.print_exc()

    def _enqueue(self, task: Task, after: concurrent.futures.Future[Any] | None) -> None:
        required: list[Any] = [] if after is None else [after]
        promisable: list[Any] = []
        if pending := task.encoder.pending:
            task.future._upstream = [value.future for value in pending]
            for value in pending:
                can_wait = task.options.may_start_early and value.future._can_be_promised
                (promisable if can_wait and not task.is_argument(value) else required).append(value.future)
            depths = (value.future._promise_depth for value in pending if not Future.done(value.future))
            task.future._promise_depth = max(depths, default=0) + bool(promisable)
        task.required, task.promisable = len(required), len(promisable)
        with self._lock:
            self._place(task)
        for futures, method in ((promisable, task.on_promisable), (required, task.on_required)):
            if futures:
                callback = weak_callback(method)
                for future in futures:
                    future.add_done_callback(callback)
        self.start_queued()

    def _place(self, task: Task, is_retry: bool = False) -> None:
        wanted = task.options.scheduling
        if task.required:
            self._blocked.add(task)
            return
        self._blocked.discard(task)
        if task.promisable:
            size = max(wanted.reserve_memory or 0, wanted.memory_estimate or 0)
            self._admission.add_early(task, size, is_deferred=task.future._promise_depth > _MAX_PROMISE_DEPTH)
        else:
            task.future._promise_depth = 0
            self._admission.add(task, wanted.cpus_millis, is_retry, task.request.claims)

    def unblock(self, task: Task, required: int, promisable: int) -> None:
        """Counts futures of a task's arguments as completed."""
        with self._lock:
            task.required -= required
            task.promisable -= promisable
            if task.future._call is not None:
                self._place(task)
        self.start_queued()

    def release(self, task: Task, requeue: bool = False) -> None:
        """Lets another task start after an attempt has completed."""
        task.end_attempt()
        self.active_at = time.monotonic()
        with self._lock:
            self._admission.release(task)
            self._blocked.discard(task)
            if requeue:
                self._place(task, is_retry=True)
        self.start_queued()

    def start_queued(self) -> None:
        """Starts the tasks that the limits allow."""
        # Only one thread starts tasks at a time. This also turns a chain of failures into a loop.
        while self._admission.has_queued():
            limits = self.target.limits()
            with self._lock:
                if self._is_starting:
                    return
                self._is_starting = True
                task = None
                try:
                    task = self._admission.take(limits)
                finally:
                    self._is_starting = task is not None
            if task is None:
                return
            try:
                if task.future._call is None:  # It was cancelled.
                    self.release(task)
                else:
                    task.start()
            finally:
                self._is_starting = False

    def widen_if_stalled(self, factor: float) -> None:
        """Lets more tasks start before their futures, if those that have make no progress."""
        with self._lock:
            self._admission.widen_if_stalled(factor)
        self.start_queued()

    def receive_streams(self) -> None:
        """Fetches the items of the generators that have completed."""
        for stream in set(self.streams) - {task.stream for task in self.outstanding() if not task.future.done()}:
            stream.receive_all()

    def running(self) -> list[Task]:
        """Returns the tasks that are in flight."""
        with self._lock:
            return self._admission.running()

    def is_in_flight(self, task: Task) -> bool:
        """Tells whether an attempt of a task has started and not ended."""
        return self._admission.is_running(task)

    def stop_tasks(self, reason: str) -> None:
        """Fails all tasks, and waits while those in flight clean up. Ctrl-C ends the wait."""
        self.stop_reason = reason
        for task in reversed(self.running()):
            task.stop(CallCancelledError(reason))
        with contextlib.suppress(KeyboardInterrupt):
            if not self.backend.wait(lambda: not self._admission.has_running(), UNWINDING_SECONDS):
                self.warn_once("some tasks are aborted before their `finally` clauses have run")

    def hand_over(self) -> None:
        """Starts the tasks that wait for named resources, because this function may soon be aborted."""
        self._admission.is_handing_over = True
        self.start_queued()

    def outstanding(self) -> list[Task | MethodCall]:
        """Returns the tasks in flight, and the incomplete calls to actors."""
        return [*self.running(), *self.method_calls]

    def borrowed(self) -> list[Stored]:
        """Returns the objects that those may read."""
        return [stored for task in self.outstanding() for stored in task.borrowed()]

    def await_detached_actors(self) -> None:
        """Before a driver exits, gives its last calls to detached actors the time to arrive."""
        calls = [call for call in list(self.method_calls) if call.is_detached]

        def have_arrived() -> bool:
            while calls and calls[-1].has_arrived():
                calls.pop()
            return not calls

        if not self.backend.wait(have_arrived, _LAST_CALLS_SECONDS):
            warnings.warn("the driver exits before all calls have reached its detached actors", RuntimeWarning, 1)

    def detach(self) -> None:
        """Lets the remaining tasks of a function continue without it."""
        self.backend.wait(self._is_detached)
        if self.outstanding():
            self.backend.poll(bool)  # The calls that have completed may have printed, or have failed.
            self.backend.wait(self._is_detached)
        for stream in set(self.streams) - {task.stream for task in self.outstanding()}:
            stream.close()
        self.target.store().retained.update(stored.key for stored in self.borrowed())
        self.unread_errors.report_all()
        if self.may_abandon_calls:
            self.may_abandon_calls = False
            tokens = [call.token for call in self.outstanding() if call.token and not call.future._is_observed]
            abandoned_calls.record_abandoned(self.backend, self.target.store().prefix, tokens)

    def _is_detached(self) -> bool:
        for task in self.outstanding():
            # A generator that has paused may hold back other tasks.
            if task.stream is not None and task.stream.position >= 0:
                task.stream.discard()
        return self.has_started_all()

    def has_started_all(self) -> bool:
        """Tells whether no task or call to an actor is waiting for this process."""
        if any(mailbox.held for mailbox in list(self.mailboxes.values())):
            return False
        has_unsent = any(task.outbox is not None and task.outbox.has_unsent() for task in self.running())
        return not (self._blocked or self._admission.has_queued() or has_unsent)
