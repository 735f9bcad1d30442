"""Runs a task inside a function."""

from __future__ import annotations

import contextlib
import importlib
import os
import pickle
import sys
import types
from typing import Any

from .. import _session
from . import classes, current, output, parcels, protocol
from .encoder import Definitions, Encoder
from .errors import DeploymentError
from .needs import COMMON_MODULES

# Faster loads of definitions are not reported, since a new snapshot could hardly pay for itself.
_SLOW_LOAD_SECONDS = 0.0005

_definitions = Definitions(lambda: current.runner().target.store())
_directory: str | None = None


def prepare_snapshot(modules: list[str], definitions: bytes, directory: str | None) -> None:
    """Imports modules and loads definitions, so that tasks need not."""
    from .._runtime import shutdown

    global _directory
    _directory = directory
    output.install()
    shutdown.install()  # Registers the new streams, which would otherwise be finalized in every call.
    _enter_directory()
    package = sys.modules[__name__.partition(".")[0]]
    for name in package.__all__:
        with contextlib.suppress(ImportError):
            getattr(package, name)
    # What fails here fails again in the task that needs it, and is reported there.
    for name in [*sorted(COMMON_MODULES), *modules]:
        with contextlib.suppress(Exception):
            importlib.import_module(name)
    for definition in pickle.loads(definitions):
        with contextlib.suppress(Exception):
            parcels.preloaded[definition.digest] = definition.load()
        classes.filled.clear()
    parcels.load_times.clear()
    parcels.compiled.clear()
    current.existing = None


def _enter_directory() -> None:
    if _directory is not None:
        os.chdir(_directory)


def _run(request: tuple[Any, ...]) -> Any:
    version, _, num_returns, function_item, args, kwargs = request
    if version != protocol.VERSION:
        raise DeploymentError("the faasm package and the faasm command are from different releases; update the older")
    load = parcels.load
    function = load(function_item)
    result = function(*[load(item) for item in args], **{name: load(item) for name, item in kwargs.items()})
    if isinstance(result, types.CoroutineType):
        import asyncio

        result = asyncio.run(result)
    if isinstance(result, types.GeneratorType):
        result = list(result)
    if num_returns > 1:
        result = list(result)
        if len(result) != num_returns:
            raise ValueError(f"the task returned {len(result)} values, but num_returns={num_returns}")
    return result


def _extras(item: parcels.Item) -> dict[str, Any]:
    extras: dict[str, Any] = {}
    sys.stdout.flush()
    sys.stderr.flush()
    if output.captured:
        extras["log"] = bytes(output.captured)
    if current.existing is not None:
        owned = [stored for stored in parcels.stored_in(item) if stored.owner is not None]
        extras["objects"] = [stored.key for stored in owned]
        for stored in owned:
            stored.owner = None
    if parcels.compiled:
        extras["bytecode"] = parcels.compiled
    slow = [entry for entry in parcels.load_times if entry[1] > _SLOW_LOAD_SECONDS]
    if slow:
        extras["load_times"] = slow
    return extras


def main() -> bytes:
    """The entry point of a task. Returns its reply."""
    request = pickle.loads(_session.backend().read_input())
    context = current.context = request[1]
    output.install()
    _enter_directory()
    if context[4]:
        output.captured = bytearray()
    encoder = Encoder(_definitions)
    encoder.origin = context[3]
    try:
        item = encoder.encode(_run(request))
    except BaseException as error:  # noqa: BLE001 - The caller re-raises it.
        # The traceback starts at the task's function.
        frames = error.__traceback__
        while frames is not None and frames.tb_next is not None and frames.tb_frame.f_globals is globals():
            frames = frames.tb_next
        item = encoder.failure(error.with_traceback(frames))
    return pickle.dumps((item, _extras(item) or None), 5)
