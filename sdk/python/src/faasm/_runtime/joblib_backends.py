"""Makes `joblib.Parallel` run its jobs one at a time where it would start processes, or threads that are unavailable."""

from __future__ import annotations

import io
import sys
import time

import _faasm

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any, NoReturn

# joblib's default for `max_nbytes`: its workers get a larger array as a read-only mapping.
_MAX_COPIED_ARRAY_BYTES = 1 << 20
# No call runs longer, and a timer rejects an infinite timeout.
_MAX_TIMER_SECONDS = 86_400


def _copy_job(job: object, pickler_class: Any) -> Any:
    """Copies a function and its arguments, so that the job cannot change the caller's, as in another process."""
    import pickle

    shared: list[object] = []
    numpy = sys.modules.get("numpy")

    class Pickler(pickler_class):
        def reducer_override(self, value: Any) -> Any:
            is_array = numpy is not None and type(value) is numpy.ndarray and not value.dtype.hasobject
            if is_array and value.nbytes > _MAX_COPIED_ARRAY_BYTES:
                value = value.view()
                value.flags.writeable = False
            # Loading a class in the process that defined it would replace the methods of the original.
            elif not isinstance(value, (type, numpy.memmap) if numpy else type):
                return getattr(super(), "reducer_override", lambda _: NotImplemented)(value)
            shared.append(value)
            return _shared_at, (len(shared) - 1,)

    class Unpickler(pickle.Unpickler):
        def find_class(self, module: str, name: str) -> Any:
            return shared.__getitem__ if module == __name__ else super().find_class(module, name)

    buffer = io.BytesIO()
    Pickler(buffer, pickle.HIGHEST_PROTOCOL).dump(job)
    buffer.seek(0)
    return Unpickler(buffer).load()


def _shared_at(index: int) -> NoReturn:
    """Stands for an object that is not copied. The unpickler substitutes its own lookup."""
    raise NotImplementedError


class _Expired(BaseException):
    """Passes through the job's own exception handlers."""


def _run_with_timeout(job: Any, seconds: float) -> object:
    """Raises joblib's error if the job takes too long. The timer interrupts waits, but not computation."""
    import multiprocessing
    import signal
    import threading

    def expire(*_: object) -> NoReturn:
        raise _Expired

    function, args, kwargs = job
    deadline = time.monotonic() + seconds
    has_timer = threading.current_thread() is threading.main_thread() and not signal.getitimer(signal.ITIMER_REAL)[0]
    previous = signal.signal(signal.SIGALRM, expire) if has_timer else None
    try:
        try:
            if has_timer:
                signal.setitimer(signal.ITIMER_REAL, min(seconds, _MAX_TIMER_SECONDS))
            result = function(*args, **kwargs)
        finally:
            if has_timer:
                signal.setitimer(signal.ITIMER_REAL, 0)
        if time.monotonic() <= deadline:
            return result
    except _Expired:
        if not has_timer:
            raise  # The timer is that of an enclosing job.
    finally:
        if has_timer:
            signal.signal(signal.SIGALRM, previous)
    raise multiprocessing.TimeoutError(f"a job exceeded timeout={seconds}")


def patch(module: Any) -> None:
    """Patches `joblib.parallel`."""
    import pickle

    # Older versions of joblib have their own copy.
    cloudpickle = sys.modules.get("joblib.externals.cloudpickle") or sys.modules.get("cloudpickle") or pickle

    def run_sequentially(backend: Any, is_isolated: bool) -> None:
        def configure(self: Any, n_jobs: int | None = 1, parallel: Any = None, **options: object) -> NoReturn:
            if n_jobs == 0:
                raise ValueError("n_jobs == 0 in Parallel has no meaning")
            sequential = module.SequentialBackend(nesting_level=self.nesting_level)
            sequential.copies_jobs = is_isolated and n_jobs not in (1, None)
            sequential.supports_timeout = sequential.times_jobs = n_jobs not in (1, None)
            raise module.FallbackToBackend(sequential)

        backend.configure = configure

    run_sequentially(module.LokyBackend, is_isolated=True)
    run_sequentially(module.MultiprocessingBackend, is_isolated=True)
    if not _faasm.HAS_THREADS:
        run_sequentially(module.ThreadingBackend, is_isolated=False)
    original = module.Parallel.__call__

    def call(self: Any, iterable: Any) -> Any:
        def prepare(job: object) -> object:
            # The backend is chosen only after the call has begun.
            if getattr(self._backend, "copies_jobs", False):
                job = _copy_job(job, cloudpickle.Pickler)
            if self.timeout is not None and getattr(self._backend, "times_jobs", False):
                return _run_with_timeout, (job, self.timeout), {}
            return job

        return original(self, map(prepare, iterable))

    module.Parallel.__call__ = call
