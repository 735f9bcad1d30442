"""Replaces what the interpreter has copied from the surroundings of the upload with the call's own."""

from __future__ import annotations

import os
import sys
import time

import _faasm

_environment = b""
# `os.environ` at the end of the initialisation.
snapshot_variables: dict[bytes, bytes] = {}


def prepare() -> None:
    """Notes the surroundings at the end of the initialisation."""
    global _environment
    _environment = _faasm.environment()
    snapshot_variables.update(os.environb)
    if "logging" in sys.modules:
        _faasm.restore_hooks.append(_restart_logging_clock)


def apply() -> None:
    """Runs at the start of a call. The C library has already merged the call's variables into its environment."""
    environment = _faasm.environment()
    if environment != _environment:
        replace_environment(environment)
    for hook in _faasm.restore_hooks:
        hook()


def replace_environment(block: bytes) -> None:
    """Makes `os.environ` match the C library's variables."""
    variables: dict[bytes, bytes] = os.environ._data  # type: ignore[attr-defined]
    zone = variables.get(b"TZ"), variables.get(b"TZDIR")
    variables.clear()
    for entry in block.split(b"\0"):
        name, separator, value = entry.partition(b"=")
        if separator:
            variables[name] = value
    if zone != (variables.get(b"TZ"), variables.get(b"TZDIR")):
        time.tzset()


def _restart_logging_clock() -> None:
    """Makes `relativeCreated` count from the start of the call."""
    sys.modules["logging"]._startTime = time.time_ns()  # type: ignore[attr-defined]
