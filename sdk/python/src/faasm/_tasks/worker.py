"""Runs a task inside a function."""

from __future__ import annotations

import atexit
import collections
import contextlib
import importlib
import logging
import os
import pickle
import sys
import traceback
import types
from collections.abc import AsyncIterator, Iterator
from typing import TYPE_CHECKING, Any, cast

from .. import _session
from ..errors import CallCancelledError
from . import classes, current, environment, mapped_arrays, protocol_v1, sent_files, values
from .errors import add_hint
from .inheritance import log_files, missed_variables
from .overrides import Override
from .printing import abandoned_calls, output
from .protocol import VERSION, Context, Reply, Request, WrittenFile
from .refs import interrupt
from .serialization.dependencies import COMMON_MODULES
from .serialization.encoder import SCALARS, Definitions, Encoder
from .session import recovery
from .streams import StreamWriter
from .submission import cancellation, resources
from .submission.cancellation import Cancellation
from .submission.promises import Inbox

if TYPE_CHECKING:
    from .._driver_files.client import FileClient

# Faster loads of definitions are not reported, since a new snapshot could hardly pay for itself.
_SLOW_LOAD_SECONDS = 0.0002
# Enough for the interpreter to specialize every instruction on the way.
_WARM_UP_RUNS = 16

_definitions = Definitions(lambda: current.runner().target.store())
_directory: str | None = None
driver_files: FileClient | None = None
_is_prepared = False


def prepare_snapshot(
    modules: list[str], definitions: bytes, directory: str | None, files: FileClient | None = None
) -> None:
    """Imports modules and loads definitions, so that tasks need not."""
    from .._runtime import shutdown

    global _directory, driver_files, _is_prepared
    _directory, driver_files, _is_prepared = directory, files, True
    output.install()
    shutdown.install()  # Registers the new streams, which would otherwise be finalized in every call.
    log_files.install(files)
    if directory is not None:
        os.chdir(directory)
    package = sys.modules[__name__.partition(".")[0]]
    for name in package.__all__:
        with contextlib.suppress(ImportError):
            getattr(package, name)
    environment.watch()
    # What fails here fails again in the task that needs it, and is reported there.
    with files.importing() if files else contextlib.nullcontext():
        for name in [*sorted(COMMON_MODULES), *modules]:
            with contextlib.suppress(Exception):
                importlib.import_module(name)
    _preload(pickle.loads(definitions))
    _warm_up()
    atexit.unregister(logging.shutdown)  # `main` registers it again if there is something to flush.
    values.load_times.clear()
    values.compiled.clear()
    current.existing = current.deployment = current.context = None
    current.returns_warnings = False


def _preload(definitions: list[values.Definition]) -> None:
    fills: dict[bytes, dict[type, Any]] = {}
    for definition in definitions:
        classes.recorded_fills = fills.setdefault(definition.digest, {})
        with contextlib.suppress(Exception):
            values.preloaded[definition.digest] = definition.load()
        classes.filled.clear()
    classes.recorded_fills = None
    # The driver may have changed a class between two definitions that use it.
    counts = collections.Counter(cls for filled in fills.values() for cls in filled)
    for digest, filled in fills.items():
        if shared := {cls: state for cls, state in filled.items() if counts[cls] > 1}:
            values.shared_classes[digest] = shared


def _warm_up() -> None:
    """Runs a task, so that the snapshot has the specialized bytecode and the caches that each call would build."""

    def task(*arguments: object) -> object:
        return arguments

    encoder = Encoder(_definitions)
    function, args = encoder.encode(task), [encoder.encode(value) for value in (1, [_Sample()])]
    request = Request(function, args, {}, Context()).encode()
    for _ in range(_WARM_UP_RUNS):
        _serve(request)


class _Sample:
    """An argument for `_warm_up`."""


def adopt(request: Request) -> None:
    """Has nested tasks inherit a request's deployment and context."""
    current.deployment, current.context = request.deployment, request.context
    recovery.driver_prefix = request.deployment.key_prefix if request.context.has_objects else ""


def enter(context: Context) -> None:
    """Adopts the driver's working directory, environment and module variables."""
    protocol_v1.link_tmp(context.tmp_links)
    if driver_files is not None and context.directory is not None:
        driver_files.start_task(context.task_number, context.directory)
    if _directory is not None:
        os.chdir(_directory)
    environment.adopt(context)
    overrides: list[Override] = values.load(context.overrides) or []
    for override in overrides:
        override.apply()
    # The imports for the overrides may read withheld variables, because the overrides replace what they compute.
    environment.guard(context)


class _Interrupted(BaseException):
    """The task was cancelled, and has unwound."""


def _run_interruptibly(request: Request) -> values.Serialized:
    try:
        cancellation.accept()
        if not request.claims:
            return _run(request)
        with resources.held_by_task(_session.backend(), request):
            return _run(request)
    except KeyboardInterrupt:
        if cancellation.reject() is None:
            raise
        raise _Interrupted from None
    except Exception as error:
        if isinstance(error.__context__, KeyboardInterrupt) and cancellation.reject() is not None:
            traceback.print_exc()  # Its clean-up has failed, and nothing reads the outcome of a cancelled task.
        raise
    finally:
        received, nested = cancellation.reject(), current.existing
        if received is Cancellation.RECURSIVE and nested is not None:
            interrupt(call.future for call in list(nested.method_calls))
            nested.stop_tasks("the task that submitted this one was cancelled")
        elif received is Cancellation.TASK_ONLY and nested is not None:
            nested.hand_over()


def _run(request: Request) -> values.Serialized:
    enter(request.context)
    if request.promises_key:
        values.promised = Inbox(_session.backend(), request.promises_key).future
    function, num_returns = request.load_function(), request.num_returns
    kwargs = {name: values.load(value) for name, value in request.kwargs.items()}
    result = function(*[values.load(value) for value in request.args], **kwargs)
    if type(result) is types.CoroutineType:
        import asyncio

        result = asyncio.run(result)
    if type(result) is types.AsyncGeneratorType:
        result = _iterate(result)
    if request.stream is not None:
        with contextlib.closing(result):
            return StreamWriter(request.stream, _definitions.store(), lambda: _encoder(request.origin)).run(result)
    if num_returns > 1 or type(result) is types.GeneratorType:
        result = list(result)
        if num_returns not in (1, len(result)):
            raise ValueError(f"the task returned {len(result)} values, but num_returns={num_returns}")
    if num_returns > 1 and request.version != protocol_v1.VERSION:
        return [_encode_result(request, value) for value in result]
    return _encode_result(request, result)


def _iterate(items: AsyncIterator[Any]) -> Iterator[Any]:
    """Runs an asynchronous generator in one asyncio task, which pauses at each item."""
    import asyncio

    async def produce() -> None:
        try:
            async for item in items:
                ready.put_nowait([item])
                await ready.join()
        finally:
            ready.put_nowait([])

    ready: asyncio.Queue[list[Any]] = asyncio.Queue()
    with asyncio.Runner() as runner:
        producer = runner.get_loop().create_task(produce())
        while item := runner.run(ready.get()):
            yield item.pop()
            ready.task_done()
        producer.result()


def _encode_result(request: Request, value: Any) -> values.Serialized:
    if type(value) in SCALARS:
        return cast("values.Serialized", value)
    encoder = _encoder(request.origin)
    encoder.is_for_task = request.version == VERSION
    return encoder.encode_result(value) if request.stores_result else encoder.encode(value)


def _report_side_effects(request: Request, reply: Reply) -> None:
    reply.warnings = missed_variables.take_warnings(request.context)
    if change := mapped_arrays.take_change():
        reply.warnings.append(f"a task {change}")
    if current.existing is not None:
        current.existing.detach()
        reply.warnings += current.existing.warnings
        reply.retained_keys = list(current.existing.target.store().retained)
    if sent_files.may_have_written():
        reply.written_files = _take_written_files(request.origin)
    if driver_files is not None and driver_files.uses_tmp:
        reply.scratch_files = driver_files.scratch_entries()
    if isinstance(output.captured, bytearray):
        sys.stdout.flush()
        sys.stderr.flush()
        reply.log = bytes(output.captured)
    if current.existing is not None:
        parts = values.stored_in(reply.outcome, *(file.content for file in reply.written_files))
        owned = [stored for stored in parts if stored.owner is not None]
        reply.owned_keys = [stored.key for stored in owned]
        for stored in owned:
            stored.owner = None
    if values.load_times:
        reply.bytecode = values.compiled
        reply.load_times = {key: seconds for key, seconds in values.load_times.items() if seconds > _SLOW_LOAD_SECONDS}


def _take_written_files(origin: str) -> list[WrittenFile]:
    return sent_files.take_written(lambda content: _encoder(origin).encode_result(content))


def _encoder(origin: str) -> Encoder:
    encoder = Encoder(_definitions)
    encoder.origin = origin
    return encoder


def _serve(data: bytes) -> bytes:
    fields = pickle.loads(data)
    del data
    request = protocol_v1.upgrade_request(fields) if type(fields) is tuple else Request.from_fields(fields)
    adopt(request)
    current.token, current.attempt = request.token, request.attempt
    current.returns_warnings = request.version == VERSION
    if request.is_nested:
        output.captured = bytearray()
    try:
        reply = Reply(_run_interruptibly(request))
    except _Interrupted:
        reply = Reply(_encoder(request.origin).failure(CallCancelledError("the task was cancelled"), is_own=False))
    except BaseException as error:  # noqa: BLE001 - The caller re-raises it.
        add_hint(error, "task")
        # The traceback starts at the task's function.
        frames = error.__traceback__
        while frames is not None and frames.tb_next is not None and frames.tb_frame.f_globals is globals():
            frames = frames.tb_next
        has_exited = isinstance(error, SystemExit)
        failure = _encoder(request.origin).failure(error.with_traceback(frames), is_own=not has_exited)
        reply = Reply(failure, has_exited=has_exited)
        if request.is_nested and request.token and request.context.reads_abandoned_calls:
            backend, prefix, name = _session.backend(), request.deployment.key_prefix, "a nested task"
            abandoned_calls.record_failure(backend, prefix, request.attempt_token, name, error, failure.traceback)
    _report_side_effects(request, reply)
    return protocol_v1.encode_reply(reply) if request.version == protocol_v1.VERSION else reply.encode(request.version)


def main() -> bytes:
    """The entry point of a task. Returns its reply."""
    if not _is_prepared:
        output.install()
    reply = _serve(_session.backend().read_input())
    if _is_prepared and len(logging._handlerList) > 1:  # type: ignore[attr-defined]
        atexit.register(logging.shutdown)
    return reply
