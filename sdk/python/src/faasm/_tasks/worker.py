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
import types
from typing import TYPE_CHECKING, Any

from .. import _session
from .._fingerprint import ATOMS
from . import classes, current, output, parcels, protocol
from .encoder import Definitions, Encoder
from .errors import DeploymentError
from .needs import COMMON_MODULES

if TYPE_CHECKING:
    from .._driver_files.client import FileClient

# Faster loads of definitions are not reported, since a new snapshot could hardly pay for itself.
_SLOW_LOAD_SECONDS = 0.0002
# Enough for the interpreter to specialize every instruction on the way.
_WARM_UP_RUNS = 16

_definitions = Definitions(lambda: current.runner().target.store())
_directory: str | None = None
_driver_files: FileClient | None = None
_is_prepared = False


def prepare_snapshot(
    modules: list[str], definitions: bytes, directory: str | None, files: FileClient | None = None
) -> None:
    """Imports modules and loads definitions, so that tasks need not."""
    from .._runtime import shutdown

    global _directory, _driver_files, _is_prepared
    _directory, _driver_files, _is_prepared = directory, files, True
    output.install()
    shutdown.install()  # Registers the new streams, which would otherwise be finalized in every call.
    if directory is not None:
        os.chdir(directory)
    package = sys.modules[__name__.partition(".")[0]]
    for name in package.__all__:
        with contextlib.suppress(ImportError):
            getattr(package, name)
    # What fails here fails again in the task that needs it, and is reported there.
    with files.importing() if files else contextlib.nullcontext():
        for name in [*sorted(COMMON_MODULES), *modules]:
            with contextlib.suppress(Exception):
                importlib.import_module(name)
    _preload(pickle.loads(definitions))
    _warm_up()
    atexit.unregister(logging.shutdown)  # `main` registers it again if there is something to flush.
    parcels.load_times.clear()
    parcels.compiled.clear()
    current.existing = current.context = None


def _preload(definitions: list[parcels.Definition]) -> None:
    fills: dict[bytes, dict[type, Any]] = {}
    for definition in definitions:
        classes.recorded_fills = fills.setdefault(definition.digest, {})
        with contextlib.suppress(Exception):
            parcels.preloaded[definition.digest] = definition.load()
        classes.filled.clear()
    classes.recorded_fills = None
    # The driver may have changed a class between two definitions that use it.
    counts = collections.Counter(cls for filled in fills.values() for cls in filled)
    for digest, filled in fills.items():
        if shared := {cls: state for cls, state in filled.items() if counts[cls] > 1}:
            parcels.shared_classes[digest] = shared


def _warm_up() -> None:
    """Runs a task, so that the snapshot has the specialized bytecode and the caches that each call would build."""

    def task(*values: object) -> object:
        return values

    encoder = Encoder(_definitions)
    function, args = encoder.encode(task), [encoder.encode(value) for value in (1, [_Sample()])]
    context = protocol.Context("", "", "", "", False)
    request = pickle.dumps((protocol.VERSION, tuple(context), 1, *parcels.pack_function(function), args, {}), 5)
    for _ in range(_WARM_UP_RUNS):
        _serve(request)


class _Sample:
    """An argument for `_warm_up`."""


def _enter(context: protocol.Context) -> None:
    """Adopts the driver's working directory and module variables."""
    for name in context.links:
        os.symlink(f"{protocol.MIRRORED_TMP}/{name}", f"/tmp/{name}")
    if _driver_files is not None and context.directory is not None:
        _driver_files.start_task(context.task, context.directory)
    if _directory is not None:
        os.chdir(_directory)
    if context.overrides is not None:
        for override in parcels.load(context.overrides):
            override.apply()


def _run(request: tuple[Any, ...], context: protocol.Context) -> Any:
    if not protocol.OLDEST_VERSION <= request[0] <= protocol.VERSION:
        raise DeploymentError("the faasm package and the faasm command are from different releases; update the older")
    version, _, num_returns, digest, packed, args, kwargs = request
    _enter(context)
    load = parcels.load
    function = parcels.find_preloaded(digest)
    if function is None:
        function = load(packed if digest is None else pickle.loads(packed))
    if kwargs:
        kwargs = {name: load(item) for name, item in kwargs.items()}
    result = function(*[load(item) for item in args], **kwargs)
    if type(result) is types.CoroutineType:
        import asyncio

        result = asyncio.run(result)
    if num_returns > 1 or type(result) is types.GeneratorType:
        result = list(result)
        if num_returns not in (1, len(result)):
            raise ValueError(f"the task returned {len(result)} values, but num_returns={num_returns}")
    if num_returns > 1 and version > protocol.OLDEST_VERSION:
        return [_encoder(context.origin).encode(value) for value in result]
    return result if type(result) in ATOMS else _encoder(context.origin).encode(result)


def _extras(item: parcels.Item, has_exited: bool) -> dict[str, Any] | None:
    extras: dict[str, Any] = {"exited": True} if has_exited else {}
    if _driver_files is not None and _driver_files.uses_tmp:
        extras["scratch"] = _driver_files.scratch_entries()
    if output.captured is not None:
        sys.stdout.flush()
        sys.stderr.flush()
        extras["log"] = bytes(output.captured)
    if current.existing is not None:
        owned = [stored for stored in parcels.stored_in(item) if stored.owner is not None]
        extras["objects"] = [stored.key for stored in owned]
        for stored in owned:
            stored.owner = None
    if parcels.load_times:
        extras["bytecode"] = parcels.compiled
        extras["load_times"] = [entry for entry in parcels.load_times if entry[1] > _SLOW_LOAD_SECONDS]
    return extras if any(extras.values()) else None


def _encoder(origin: str) -> Encoder:
    encoder = Encoder(_definitions)
    encoder.origin = origin
    return encoder


def _serve(data: bytes) -> bytes:
    request = pickle.loads(data)
    del data
    context = current.context = protocol.Context(*request[1])
    has_exited = False
    if context.is_nested:
        output.captured = bytearray()
    try:
        item = _run(request, context)
    except BaseException as error:  # noqa: BLE001 - The caller re-raises it.
        has_exited = isinstance(error, SystemExit)
        # The traceback starts at the task's function.
        frames = error.__traceback__
        while frames is not None and frames.tb_next is not None and frames.tb_frame.f_globals is globals():
            frames = frames.tb_next
        item = _encoder(context.origin).failure(error.with_traceback(frames))
    return pickle.dumps((item, _extras(item, has_exited)), 5)


def main() -> bytes:
    """The entry point of a task. Returns its reply."""
    if not _is_prepared:
        output.install()
    reply = _serve(_session.backend().read_input())
    if _is_prepared and len(logging._handlerList) > 1:  # type: ignore[attr-defined]
        atexit.register(logging.shutdown)
    return reply
