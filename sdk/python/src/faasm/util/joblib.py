"""A joblib backend that runs jobs as tasks, and so distributes the `n_jobs` of scikit-learn.

register_faasm()
with joblib.parallel_config(backend="faasm", memory="512MiB"):
    search.fit(features, labels)
"""

from __future__ import annotations

from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

from joblib._parallel_backends import FallbackToBackend, SequentialBackend  # type: ignore[import-not-found]
from joblib.parallel import (  # type: ignore[import-not-found]
    AutoBatchingMixin,
    ParallelBackendBase,
    register_parallel_backend,
)

from .._invoke import in_function
from .._tasks import job_batches
from .._tasks.current import runner
from .._tasks.executor import Executor
from .._tasks.refs import interrupt

__all__ = ["FaasmBackend", "register_faasm", "register_ray"]


class FaasmBackend(AutoBatchingMixin, ParallelBackendBase):
    """Runs each batch of jobs as one task. The options are those of `faasm.function`."""

    default_n_jobs = -1
    supports_timeout = True
    # In a function, futures make progress only while something waits for one, as `retrieve_result` does.
    supports_retrieve_callback = not in_function()

    def __init__(self, nesting_level: int | None = None, **options: Any) -> None:
        super().__init__(nesting_level=nesting_level)
        self._options = options
        self._executor = Executor(**options)
        # The `Parallel` of each task in flight. All that are created under one `parallel_config` share the backend.
        self._owners: dict[Future[Any], Any] = {}
        # joblib's callbacks take its lock and submit tasks, so they must not run on the thread that receives results.
        self._callbacks = None if in_function() else ThreadPoolExecutor(1, "faasm-joblib")

    def effective_n_jobs(self, n_jobs: int | None) -> int:
        """A negative number counts down from the cores of the cluster."""
        if n_jobs == 0:
            raise ValueError("n_jobs == 0 in Parallel has no meaning")
        n_jobs = n_jobs or self.default_n_jobs
        # With a single worker, joblib would run the jobs in this process.
        return n_jobs if n_jobs > 0 else max(2, runner().target.limits().cores + 1 + n_jobs)

    def configure(self, n_jobs: int | None = 1, parallel: Any = None, **for_processes: Any) -> int:
        """Prepares for the jobs of one `Parallel`, and returns how many tasks run at once."""
        self.parallel = parallel
        workers = self.effective_n_jobs(n_jobs)
        if workers == 1:
            raise FallbackToBackend(SequentialBackend(nesting_level=self.nesting_level))
        initializer: dict[str, Any] = {
            name: for_processes[name] for name in ("initializer", "initargs") if name in for_processes
        }
        self._executor = Executor(workers, **{**self._options, **initializer})
        return workers

    def submit(self, func: Any, callback: Any) -> Future[Any]:
        """Starts a batch."""
        future: Future[Any]
        try:
            future = self._executor.submit(job_batches.run_jobs, *job_batches.flatten(func.items))
        except Exception as error:  # noqa: BLE001 - Raised in a callback, it would leave joblib waiting forever.
            future = Future()
            future.set_exception(error)
        self._owners[future] = callback.parallel
        future.add_done_callback(self._owners.pop)
        thread = self._callbacks
        future.add_done_callback(lambda done: thread.submit(callback, done) if thread else callback(done))
        return future

    def retrieve_result(self, out: Future[Any], timeout: float | None = None) -> Any:
        """Returns the results of a batch, or raises the exception of a job."""
        return out.result(timeout)

    retrieve_result_callback = retrieve_result
    # Its name before joblib 1.5.
    apply_async = submit

    def abort_everything(self, ensure_ready: bool = True) -> None:
        """Cancels the remaining tasks of the `Parallel` that has failed."""
        interrupt(future for future, parallel in self._owners.copy().items() if parallel._aborting)

    def terminate(self) -> None:
        """Forgets the batch size, which need not suit the next jobs."""
        self.reset_batch_stats()


def register_faasm() -> None:
    """Registers the backend under the name `faasm`."""
    register_parallel_backend("faasm", FaasmBackend)


def register_ray() -> None:
    """Registers the backend under the name `ray`, for programs that were written for Ray."""
    register_parallel_backend("ray", FaasmBackend)
