"""`@faasm.function`, and the remote functions that it creates."""

from __future__ import annotations

import functools
import inspect
import types
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence, Sized
from typing import TYPE_CHECKING, Any, Generic, ParamSpec, TypeVar, overload

from .._session import INSIDE
from .current import runner
from .options import RAY_DEFAULTS, Options, Variant
from .printing import progress as bars
from .refs import ObjectRef, split
from .serialization.dependencies import declared_variants
from .serialization.source import lines_of
from .submission.mapping import MapOptions, start_map
from .submission.runner import Batch

if TYPE_CHECKING:
    from .._actors import ActorClass

P = ParamSpec("P")
R = TypeVar("R")


class RemoteFunction(Generic[P, R]):
    """A function that can run as a task. Calling it directly runs it in this process."""

    def __init__(self, function: Callable[P, R], options: Mapping[str, Any]) -> None:
        for name in ("__module__", "__name__", "__qualname__", "__doc__"):
            setattr(self, name, getattr(function, name, type(function).__name__))
        self.__wrapped__ = function
        self._options = Options(options)
        self._streams = self._options.streams(function)
        self._checked_shape: object = None

    @property
    def _faasm_variant(self) -> Variant:
        return self._options.variant

    def __reduce__(self) -> tuple[Any, ...]:
        return RemoteFunction, (self.__wrapped__, self._options.given)

    def __repr__(self) -> str:
        return f"<faasm.function {vars(self)['__qualname__']}>"

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        if instance is None:
            return self
        return RemoteFunction(types.MethodType(self.__wrapped__, instance), self._options.given)

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> R:
        """Runs the function in this process."""
        return self.__wrapped__(*args, **kwargs)

    local = __call__

    def options(self, **options: Any) -> RemoteFunction[P, R]:
        """Returns the same function with some options of `faasm.function` changed."""
        return RemoteFunction(self.__wrapped__, {**self._options.given, **options})

    def remote(self, *args: Any, **kwargs: Any) -> Any:
        """Submits a task, and returns its `ObjectRef`, or a list of them if `num_returns` is more than 1.

        An argument that is a future is replaced by its result before the task starts. For a generator function,
        this returns an `ObjectRefGenerator`.
        """
        if self._streams:
            self._check_arguments(args, kwargs)
            return runner().submit_generator(self.__wrapped__, args, kwargs, self._options)
        future = self._submit(args, kwargs)
        count = self._options.num_returns
        return future if count == 1 else split(future, count)

    spawn = remote

    def _submit(self, args: Sequence[Any], kwargs: Mapping[str, Any], batch: Batch | None = None) -> ObjectRef[R]:
        shape = (len(args), *kwargs)
        if shape != self._checked_shape and not INSIDE:
            self._check_arguments(args, kwargs)
            self._checked_shape = shape
        return runner().submit(batch or self.__wrapped__, args, kwargs, self._options)

    def _check_arguments(self, args: Sequence[Any], kwargs: Mapping[str, Any]) -> None:
        if isinstance(self.__wrapped__, types.FunctionType):
            try:
                inspect.signature(self.__wrapped__, follow_wrapped=False).bind(*args, **kwargs)
            except TypeError as error:
                raise TypeError(f"{self.__wrapped__.__qualname__}(): {error}") from None
            except NameError:
                pass  # Python 3.14 evaluates the annotations here. The task checks its arguments anyway.

    def map(self, *iterables: Iterable[Any], **options: Any) -> Iterator[R]:
        """Like the built-in `map`, with one task for each item. The options are those of `starmap`."""
        if not iterables:
            raise TypeError("map needs at least one iterable")
        if all(isinstance(iterable, Sized) for iterable in iterables):
            options.setdefault("total", min(len(iterable) for iterable in iterables))  # type: ignore[arg-type]
        return self.starmap(zip(*iterables, strict=False), **options)

    def starmap(
        self,
        arguments: Iterable[Iterable[Any]],
        *,
        kwargs: Mapping[str, Any] | None = None,
        order_outputs: bool = True,
        return_exceptions: bool = False,
        max_in_flight: int | None = None,
        progress: bool | None = None,
        total: int | None = None,
    ) -> Iterator[R]:
        """Runs a task for each tuple of arguments, and returns an iterator over the results.

        The input is read as results are consumed. An exception, Ctrl-C or dropping the iterator
        cancels the remaining tasks.

        Args:
            arguments: The positional arguments of each task.
            kwargs: Keyword arguments for all tasks.
            order_outputs: If false, results are yielded as they arrive.
            return_exceptions: If true, a task's exception is yielded instead of raised.
            max_in_flight: How many tasks may be ahead of the consumer.
            progress: Whether to show a progress bar. By default, only on a terminal.
            total: The number of tasks, for the progress bar, if `arguments` has no length.
        """
        if total is None and isinstance(arguments, Sized):
            total = len(arguments)
        has_bar = not INSIDE and bars.is_terminal() if progress is None else progress
        bar = bars.Bar(vars(self)["__name__"], total) if has_bar else None
        options = MapOptions(order_outputs, return_exceptions, max_in_flight, bar, self._options.scheduling.cpus_millis)
        # A generator may change the function's variables between its items.
        batch = None if total is None or inspect.isgenerator(arguments) else Batch(self.__wrapped__)
        return start_map(lambda args: self._submit(tuple(args), kwargs or {}, batch), arguments, options)

    def for_each(self, *iterables: Iterable[Any], **options: Any) -> None:
        """Like `map`, but waits for all tasks and discards their results."""
        for _ in self.map(*iterables, **{"order_outputs": False, **options}):
            pass


def _decorate(target: Any, options: Mapping[str, Any], defaults: Mapping[str, Any]) -> Any:
    if target is None:
        return functools.partial(_decorate, options=options, defaults=defaults)
    if isinstance(target, type):
        from .._actors import ActorClass

        actor: ActorClass[Any] = ActorClass(target, options)
        declared_variants.setdefault(target.__module__, set()).add(actor._faasm_variant)
        return actor
    if not callable(target):
        raise TypeError(f"expected a function, not {type(target).__name__}; options must be given by keyword")
    if isinstance(target, RemoteFunction):
        return target.options(**options)
    task: RemoteFunction[Any, Any] = RemoteFunction(target, {**defaults, **options})
    if not INSIDE:
        declared_variants.setdefault(vars(task)["__module__"], set()).add(task._faasm_variant)
        if isinstance(target, types.FunctionType):
            lines_of(target.__code__.co_filename)  # Caches the source before the file can be edited.
    return task


@overload
def function(target: Callable[P, R], /, **options: Any) -> RemoteFunction[P, R]: ...
@overload
def function(**options: Any) -> Callable[[Callable[P, R]], RemoteFunction[P, R]]: ...
def function(target: Any = None, /, **options: Any) -> Any:
    """Makes a function runnable as a task. Use it as a decorator, with or without options.

    Args:
        target: The function.
        **options: Any of the following.
            memory: The memory limit, such as `"256MiB"`. It is also the first estimate of what a task uses.
            cpus: The cores to reserve, such as 2, 0.5 or 0. Ray's name is `num_cpus`.
            reserve_memory: The memory to reserve, in bytes or as text.
            resources: The amounts of named resources that it holds while it runs, such as `{"db": 1}`.
            near: The key of a value, on whose node the task should run.
            timeout: The run time limit in seconds, or as text such as `"5m"`.
            retries: How often to run the task again after it exited, crashed or lost its node; -1 for no limit.
            retry_exceptions: True, or a list of exception types, to retry these too.
            net: The destinations that it may connect to, such as `["example.org:443"]`.
            env: Environment variables.
            requirements: Packages to install, besides those that it imports.
            include: Patterns of data files to send, relative to the script.
            threads: True if a library starts threads.
            policy: The placement policy, such as `"spread"`.
            num_returns: The number of futures that `remote` returns.
            max_ahead: A generator pauses while this many of its items have not been taken.
    """
    return _decorate(target, options, {})


@overload
def remote(target: type, /, **options: Any) -> ActorClass[Any]: ...  # type: ignore[overload-overlap]
@overload
def remote(target: Callable[P, R], /, **options: Any) -> RemoteFunction[P, R]: ...
@overload
def remote(**options: Any) -> Callable[[Callable[P, R]], RemoteFunction[P, R]]: ...
def remote(target: Any = None, /, **options: Any) -> Any:
    """The same as `faasm.function`, with Ray's name and its default of three retries. A class becomes an actor."""
    return _decorate(target, options, RAY_DEFAULTS)
