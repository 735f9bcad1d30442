"""A `concurrent.futures.Executor` that runs functions as tasks."""

from __future__ import annotations

import collections
import concurrent.futures
import functools
import itertools
import sys
import threading
import warnings
from collections.abc import Callable, Iterable, Iterator, Sized
from typing import Any, TypeVar

from .current import runner
from .options import Options
from .refs import ObjectRef, interrupt
from .remote_function import RemoteFunction
from .serialization.source import SHARES_BYTECODE
from .submission.runner import Batch, label_of

T = TypeVar("T")
Gate = concurrent.futures.Future[None]
# One runs, while the data of the other is in transit.
_TASKS_PER_CORE = 2


def _run_chunk(function: Callable[..., T], chunk: list[tuple[Any, ...]]) -> list[T]:
    return [function(*arguments) for arguments in chunk]


def _with_initializer(initializer: Any, initargs: Any, function: Any) -> Callable[..., Any]:
    # A closure is sent as one definition, so the function sees the globals that the initializer sets.
    def run(*args: Any, **kwargs: Any) -> Any:
        initializer(*initargs)
        return function(*args, **kwargs)

    vars(run)["_faasm_label"] = label_of(function)
    return run


def _options(given: dict[str, Any]) -> Options:
    options = Options(given)
    options.stores_result = False  # The futures of an executor outlive it, and the connection to the cluster.
    return options


class Executor(concurrent.futures.Executor):
    """Runs functions in the cluster, as `ProcessPoolExecutor` does in processes.

    `max_workers` limits the tasks that run at once. Every task has a fresh instance, so `initializer`
    runs before each one. The other options are those of `faasm.function`.
    """

    def __init__(
        self,
        max_workers: int | None = None,
        *,
        initializer: Callable[..., object] | None = None,
        initargs: tuple[Any, ...] = (),
        **options: Any,
    ) -> None:
        if max_workers is not None and max_workers <= 0:
            raise ValueError("max_workers must be greater than 0")
        self._options = _options(options)
        self._initializer = initializer
        self._initargs = initargs
        self._initialized: tuple[Any, Any] = (None, None)
        self._limit = max_workers
        self._lock = threading.Lock()
        self._is_shut_down = False
        self._futures: dict[concurrent.futures.Future[Any], None] = {}
        # The tasks beyond `max_workers`, each with the future that holds it back.
        self._gates: collections.OrderedDict[concurrent.futures.Future[Any], Gate] = collections.OrderedDict()

    @property
    def _max_workers(self) -> int:
        """Dask keeps this many tasks in flight. Its default would be the number of the driver's cores."""
        if sys._getframe(1).f_globals.get("__name__") == "dask.multiprocessing" and not SHARES_BYTECODE:
            text = "Dask sends bytecode to a pool=, which crashes under the cluster's version of Python"
            warnings.warn(f"{text}; pass the executor as scheduler= instead", RuntimeWarning, stacklevel=1)
        dask = sys.modules.get("dask.config")
        configured = dask.get("num_workers", None) if dask else None
        return self._limit or configured or _TASKS_PER_CORE * runner().target.limits().cores

    def submit(self, fn: Callable[..., T], /, *args: Any, **kwargs: Any) -> ObjectRef[T]:
        """Submits `fn(*args, **kwargs)` as a task."""
        function, options = self._unwrap(fn)
        return self._submit(function, args, kwargs, options)

    def _unwrap(self, function: Any) -> tuple[Any, Options]:
        if isinstance(function, RemoteFunction):
            return function.__wrapped__, _options({**function._options.given, **self._options.given})
        return function, self._options

    def _initialize_first(self, function: Any) -> Any:
        if self._initializer is None or type(function) is Batch:
            return function
        pair = self._initialized
        if pair[0] is not function:
            pair = self._initialized = function, _with_initializer(self._initializer, self._initargs, function)
        return pair[1]

    def _submit(self, function: Any, args: tuple[Any, ...], kwargs: dict[str, Any], options: Options) -> ObjectRef[Any]:
        if self._is_shut_down:
            raise RuntimeError("cannot schedule new futures after shutdown")
        gate = None if self._limit is None else Gate()
        future = runner().submit(self._initialize_first(function), args, kwargs, options, gate)
        with self._lock:
            self._futures[future] = None
            if gate is not None:
                self._gates[future] = gate
        future.add_done_callback(self._on_done)
        future._kept = []
        self._open_gates()
        return future

    def _on_done(self, future: concurrent.futures.Future[Any]) -> None:
        with self._lock:
            del self._futures[future]
            self._gates.pop(future, None)
        self._open_gates()

    def _open_gates(self) -> None:
        while self._limit is not None:
            with self._lock:
                if not self._gates or len(self._futures) - len(self._gates) >= self._limit:
                    return
                _, gate = self._gates.popitem(last=False)
            gate.set_result(None)

    def map(
        self,
        fn: Callable[..., T],
        *iterables: Iterable[Any],
        timeout: float | None = None,
        chunksize: int = 1,
        **more: Any,
    ) -> Iterator[T]:
        """Like `map(fn, *iterables)`. Each task processes `chunksize` items, and all are submitted at once."""
        if chunksize < 1:
            raise ValueError("chunksize must be at least 1")
        function, options = self._unwrap(fn)
        if chunksize > 1:
            function = functools.partial(_run_chunk, function)
        # A generator may change the function's variables between its items.
        if all(isinstance(iterable, Sized) for iterable in iterables):
            function = Batch(self._initialize_first(function))
        task: Any = function if options is self._options else RemoteFunction(function, options.given)
        if chunksize == 1:
            return super().map(task, *iterables, timeout=timeout, **more)
        items = zip(*iterables, strict=False)
        chunks = iter(lambda: list(itertools.islice(items, chunksize)), [])
        return itertools.chain.from_iterable(super().map(task, chunks, timeout=timeout, **more))

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        """Accepts no more tasks. `cancel_futures` cancels those that have not started, and `wait` waits for the rest."""
        with self._lock:
            self._is_shut_down = True
            futures: list[Any] = list(self._futures)
        if cancel_futures:
            interrupt(future for future in futures if not future.running())
        try:
            for future in futures if wait else ():
                future._backend.wait(future.done)
        except KeyboardInterrupt:
            interrupt(futures)
            raise

    def __exit__(self, kind: object, error: object, traceback: object) -> None:
        if isinstance(error, KeyboardInterrupt):
            with self._lock:
                futures = list(self._futures)
            interrupt(futures)
        self.shutdown()
