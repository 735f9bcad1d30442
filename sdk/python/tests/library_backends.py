"""Makes the tests of Dask and joblib compute on a cluster, or in a process pool, for `library_suite.py`."""

from __future__ import annotations

import contextlib
import functools
import multiprocessing
import os
import sys
from collections.abc import Iterator
from concurrent.futures import Future, ProcessPoolExecutor
from typing import Any
from unittest import mock

from support import Cluster

# isort: split
import dask
import dask.base
import dask.multiprocessing
import joblib.parallel  # type: ignore[import-untyped]
from joblib.externals import loky  # type: ignore[import-untyped]

import faasm
from faasm.util.joblib import FaasmBackend

# With two, the tasks of one computation run in different processes, as they do in a pool.
WORKERS = 2
# `assert_eq` and many tests ask for one of these. A test that asks for `threads` needs shared memory, and keeps it.
REPLACED_SCHEDULERS = ("sync", "synchronous", "single-threaded", "processes", "multiprocessing")
# joblib's default backend, whose name the tests also use to ask for other processes.
REPLACED_BACKEND = "loky"


class TaskCounter:
    """Counts the tasks that have returned a result."""

    def __init__(self) -> None:
        self.count = 0

    def watch(self, executor: type[Any]) -> contextlib.AbstractContextManager[Any]:
        """Counts the tasks of every instance of an executor class."""
        original = executor.submit

        def submit(*args: Any, **kwargs: Any) -> Future[Any]:
            future: Future[Any] = original(*args, **kwargs)
            future.add_done_callback(self._on_done)
            return future

        return mock.patch.object(executor, "submit", submit)

    def _on_done(self, future: Future[Any]) -> None:
        if not future.cancelled() and future.exception() is None:
            self.count += 1


@contextlib.contextmanager
def on_cluster(tasks: TaskCounter) -> Iterator[None]:
    """Starts a cluster, and makes both libraries use it."""
    with Cluster(WORKERS) as cluster, faasm.Executor() as executor:
        path = str(cluster.write("only-on-the-driver", ""))
        platform, has_file = executor.submit(lambda: (sys.platform, os.path.exists(path))).result()
        assert platform != sys.platform, "tasks should run in WebAssembly"
        assert not has_file, "tasks should not see the driver's files"
        with (
            tasks.watch(faasm.Executor),
            _dask_scheduler(executor),
            mock.patch.dict(joblib.parallel.BACKENDS, {REPLACED_BACKEND: FaasmBackend}),
        ):
            yield


@contextlib.contextmanager
def in_process_pool(tasks: TaskCounter) -> Iterator[None]:
    """Makes Dask use its `processes` scheduler. joblib uses loky by default."""
    # Dask would start a pool like this for each computation, which would take hours.
    os.environ["PYTHONHASHSEED"] = "1"
    context = multiprocessing.get_context("spawn")
    with (
        ProcessPoolExecutor(WORKERS, context, dask.multiprocessing.initialize_worker_process) as pool,
        tasks.watch(ProcessPoolExecutor),
        tasks.watch(loky.ProcessPoolExecutor),
        _dask_scheduler(functools.partial(dask.multiprocessing.get, pool=pool)),
    ):
        yield


@contextlib.contextmanager
def _dask_scheduler(scheduler: object) -> Iterator[None]:
    replacements = dict.fromkeys(REPLACED_SCHEDULERS, dask.base.get_scheduler(scheduler=scheduler))
    with dask.config.set(scheduler=scheduler), mock.patch.dict(dask.base.named_schedulers, replacements):
        yield


def selects_local_backend(parameters: dict[str, Any]) -> bool:
    """Tells whether the parameters of one of joblib's tests name a backend that is not replaced."""
    names = ("backend", "parent_backend", "outer_backend")
    backend = next((parameters[name] for name in names if name in parameters), None)
    return backend not in (None, REPLACED_BACKEND) and type(backend) is not joblib.parallel.BACKENDS[REPLACED_BACKEND]
