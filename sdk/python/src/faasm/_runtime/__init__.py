"""Runs a Python program as a function. The launcher calls `prepare_snapshot` and `run_call`.

- `program` reads the entry and decides how to run it, with the help of `syntax`.
- `preload` imports the libraries of a script ahead of its calls.
- `immortal` keeps calls from writing to the reference counts of the runtime's definitions.
- `restore` and `randomness` give a call from a snapshot its own environment and random numbers.
- `fork_hooks` tells libraries that the call is a copy of a process.
- `shutdown` replaces the interpreter's finalisation.
- `patches` and `joblib_backends` adapt libraries to this platform.
- `wsgi` and `asgi` serve the HTTP requests that `cgi` reads, and `frameworks` prepares Django and Flask for them.
- `chained` runs single functions of the program, and `turns` runs it as an actor.

Every page that a call writes to must be restored afterwards, so the path of a call does as little
as it can. These modules import nothing that a bare interpreter has not loaded, except built-in
modules, so that they neither slow down a start without a snapshot nor hide a project's modules.
"""

from __future__ import annotations

import gc
import sys

import _faasm

from .. import _snapshot
from . import fork_hooks, immortal, patches, program, randomness, restore, shutdown

# An instance is reused only if its memory has not grown, so the snapshot includes a free heap of this size.
FREE_HEAP_BYTES = 8 << 20

_program: program.Program | None = None


def function_name() -> str:
    """Returns the name under which this function was uploaded, without the user."""
    with open("/proc/self/cmdline", "rb") as file:
        return file.read().partition(b"\0")[0].decode()


def _select_program() -> program.Program:
    sys.stdout.reconfigure(line_buffering=True)  # type: ignore[union-attr]
    shutdown.install()
    patches.install()
    return program.select()


def prepare_snapshot() -> int:
    """Does the work that all calls share. Returns an exit code, which fails the upload unless it is 0."""
    global _program
    try:
        randomness.start_tracking()
        fork_hooks.start_tracking()
        _program = _select_program()
        _program.prepare()
        fork_hooks.run_before_snapshot()
        for hook in _faasm.snapshot_hooks:
            hook()
    except BaseException as error:  # noqa: BLE001
        code = shutdown.report(error)
        if isinstance(error, SystemExit):
            print(
                "faasm: the module exited while it was imported for the snapshot, which has no arguments or input; "
                "move that code into its handler, or upload with --snapshot=false",
                file=sys.stderr,
            )
        return shutdown.complete(code or 1)
    if not shutdown.flush_streams():
        return shutdown.FLUSH_FAILED
    gc.unfreeze()
    gc.collect()
    randomness.renew_in_calls()
    restore.prepare()
    shutdown.freeze()
    immortal.mark_runtime()
    _faasm.reserve_heap(FREE_HEAP_BYTES)
    return 0


def begin_call() -> program.Program:
    """Starts a call or a new actor, and returns its program."""
    if _program is None:
        return _select_program()
    restore.apply()
    fork_hooks.run_in_call()
    return _program


def run_call(arguments: list[str] | None) -> int:
    """Runs a call, and returns its exit code. `arguments` is C's argv, or None for a chained function."""
    try:
        current = begin_call()
        if arguments is None:
            from . import chained

            code = chained.run(current)
        else:
            if len(arguments) > 1:
                sys.argv += arguments[1:]
                sys.orig_argv += arguments[1:]
            current.load()
            _snapshot.run_hooks()
            code = current.run()
    except BaseException as error:  # noqa: BLE001
        code = shutdown.report(error)
    return shutdown.complete(code)
