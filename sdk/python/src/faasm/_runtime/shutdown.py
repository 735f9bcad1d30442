"""Completes a call with the visible effects of the interpreter's finalisation, but without freeing anything.

It waits for threads, runs exit handlers, and then runs the finaliser of every remaining object.
Objects from the snapshot are frozen, so finding those of the call costs time only for what it created.
"""

from __future__ import annotations

import atexit
import errno
import gc
import os
import sys
from _io import TextIOWrapper, _IOBase, _RawIOBase
from _weakref import ref

import _faasm

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any

# Python's exit code when it cannot flush stdout.
FLUSH_FAILED = 120
_INTERRUPTED = 130
_WRITE_ERRORS = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EIO)
# The search for the streams that an object wraps ignores distant objects and large containers, which hold data.
_MAX_DEPTH = 12
_MAX_REFERENTS = 4096
# These refer to the whole program.
_OPAQUE = (type, type(sys), type(lambda: None))
_OWN_FILES = (os.path.dirname(__file__) + "/", os.path.dirname(os.path.dirname(__file__)) + "/_snapshot.py")


class _Marker:
    """An object with a finaliser. If the collector no longer lists it, the program has called `gc.freeze`."""

    def __del__(self) -> None:
        pass


_marker = _Marker()
# The objects with finalisers in the snapshot.
_frozen: list[Callable[[], object]] = []
# The layers of the standard streams, which stay open until the end.
_standard: dict[int, object] = {}
_has_lost_data = False


def install() -> None:
    """Starts to watch for files that cannot be flushed when they are dropped."""
    for stream in (sys.stdin, sys.stdout, sys.stderr):
        for layer in (stream, stream.buffer, getattr(stream.buffer, "raw", None)):
            _standard[id(layer)] = layer
    sys.unraisablehook = _on_unraisable


def _on_unraisable(event: Any) -> None:
    global _has_lost_data
    error = event.exc_value
    if isinstance(error, OSError) and not isinstance(error, ConnectionError):
        _has_lost_data |= isinstance(event.object, _IOBase) or error.errno in _WRITE_ERRORS
    sys.__unraisablehook__(event)


def freeze() -> None:
    """Hides the existing objects from the collector, so that a call neither scans nor writes to them."""
    global _marker
    for item in _pending_finalizers(_faasm.with_finalizers(gc.get_objects())):
        _frozen.append(ref(item) if type(item).__weakrefoffset__ else [item].pop)
    gc.freeze()
    _marker = _Marker()


def report(error: BaseException) -> int:
    """Handles an uncaught exception as `python` does, and returns the exit code."""
    if isinstance(error, SystemExit):
        return _exit_code(error.code)
    flush_streams()
    traceback = error.__traceback__
    while traceback is not None and traceback.tb_frame.f_code.co_filename.startswith(_OWN_FILES):
        traceback = traceback.tb_next
    error.__traceback__ = traceback
    sys.last_exc = sys.last_value = error
    sys.last_type, sys.last_traceback = type(error), traceback
    try:
        _faasm.call_detached(sys.excepthook, type(error), error, traceback)
    except SystemExit as request:
        return _exit_code(request.code)
    except BaseException as failure:  # noqa: BLE001
        failure.__suppress_context__ = True
        failure.__traceback__ = failure.__traceback__ and failure.__traceback__.tb_next
        print("Error in sys.excepthook:", file=sys.stderr)
        sys.__excepthook__(type(failure), failure, failure.__traceback__)
        print("\nOriginal exception was:", file=sys.stderr)
        sys.__excepthook__(type(error), error, traceback)
    return _INTERRUPTED if isinstance(error, KeyboardInterrupt) else 1


def _exit_code(code: object) -> int:
    if code is None or isinstance(code, int):
        return (code or 0) & 0xFF
    flush_streams()
    print(code, file=sys.stderr)
    return 1


def flush_streams() -> bool:
    """Flushes stdout and stderr, including replaced ones, and returns whether that succeeded."""
    global _has_lost_data
    streams: tuple[Any, ...] = (sys.stdout, sys.stderr)
    if sys.stdout is not sys.__stdout__ or sys.stderr is not sys.__stderr__:
        streams += (sys.__stdout__, sys.__stderr__)
    for stream in streams:
        try:
            stream.flush()
        except Exception as error:  # noqa: BLE001
            if stream is None or not _is_open(stream):
                continue
            _has_lost_data = True
            os.write(2, f"Exception ignored on flushing {stream!r}:\n{type(error).__name__}: {error}\n".encode())
    return not _has_lost_data


def complete(code: int) -> int:
    """Completes the call, and returns its exit code."""
    threading = sys.modules.get("threading")
    if threading is not None:
        try:
            threading._shutdown()
        except BaseException as error:  # noqa: BLE001
            code = code or report(error)
    atexit._run_exitfuncs()
    has_daemons = _faasm.begin_finalization()
    objects = _faasm.with_finalizers(gc.get_objects())
    if _frozen or len(objects) != 1 or objects[0] is not _marker:
        _run_finalizers(objects, has_daemons)
    if not flush_streams():
        code = code or FLUSH_FAILED
    # After a failure, the other ranks may never reach MPI_Finalize. Exiting without it aborts the job.
    mpi = sys.modules.get("mpi4py.MPI")
    if mpi is not None and code == 0 and mpi.Is_initialized() and not mpi.Is_finalized():
        mpi.Finalize()
    return code


def _is_open(stream: Any) -> bool:
    try:
        return not getattr(stream, "closed", False)
    except ValueError:
        # The stream was detached from its buffer.
        return False


def _pending_finalizers(objects: list[Any]) -> list[Any]:
    return [
        item
        for item in objects
        if item is not None
        and item is not _marker
        and id(item) not in _standard
        and (not isinstance(item, _IOBase) or _needs_closing(item))
    ]


def _needs_closing(stream: _IOBase) -> bool:
    try:
        return not stream.closed
    except Exception:  # noqa: BLE001
        # Its finaliser would ignore it too.
        return False


def _run_finalizers(objects: list[Any], has_daemons: bool) -> None:
    if any(item is _marker for item in objects):
        objects += [reference() for reference in _frozen]
    else:
        gc.unfreeze()
        objects = _faasm.with_finalizers(gc.get_objects())
    objects = _pending_finalizers(objects)
    if has_daemons:
        objects = [item for item in objects if not _may_be_in_use(item)]
    if any(isinstance(item, _IOBase) for item in objects):
        objects = _wrappers_first(objects)
    for item in objects:
        _faasm.finalize(item)


def _may_be_in_use(item: Any) -> bool:
    """Returns whether a stopped daemon thread may hold the object's lock, or be running it."""
    if isinstance(item, _IOBase):
        return not item.writable()
    return type(item).__name__ in ("generator", "coroutine", "async_generator")


def _layer(item: object) -> int:
    """Guesses how close an object is to a descriptor, which decides the order within a reference cycle."""
    if not isinstance(item, _IOBase):
        return 0
    if isinstance(item, TextIOWrapper):
        return 1
    return 4 if isinstance(item, _RawIOBase) else 3 if type(item).__module__ == "_io" else 2


def _wrappers_first(objects: list[Any]) -> list[Any]:
    """Orders objects so that each can still write to the streams below it, and streams are closed last."""
    wanted = {id(item) for item in objects}
    # For each visited object: the object, and whether it is or refers to a wanted object other than a stream.
    visited: dict[int, tuple[object, bool]] = {}
    postorder: list[Any] = []

    def visit(item: object, depth: int) -> bool:
        key = id(item)
        if key in visited:
            return visited[key][1]
        if depth > _MAX_DEPTH or not gc.is_tracked(item) or issubclass(type(item), _OPAQUE):
            return False
        is_early = key in wanted and not isinstance(item, _IOBase)
        visited[key] = item, is_early
        referents = gc.get_referents(item)
        if len(referents) <= _MAX_REFERENTS:
            for referent in referents:
                is_early |= visit(referent, depth + 1)
        visited[key] = item, is_early
        if key in wanted:
            postorder.append(item)
        return is_early

    # Reversing twice keeps unrelated objects in their order.
    objects.reverse()
    for item in sorted(objects, key=_layer):
        visit(item, 0)
    postorder.reverse()
    return sorted(postorder, key=lambda item: not visited[id(item)][1])
