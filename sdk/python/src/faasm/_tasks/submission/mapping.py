"""Applies a task to the items of an iterable, with a bounded number in flight."""

from __future__ import annotations

import collections
import itertools
from collections.abc import Callable, Generator, Iterable, Iterator
from typing import Any, NamedTuple

from ..current import runner
from ..printing import progress
from ..refs import Completions, ObjectRef, interrupt

# By default, enough tasks are in flight to hide the latency of short ones and the waits of others.
_MIN_WINDOW = 64
_WINDOW_PER_CORE = 4


class MapOptions(NamedTuple):
    """The keyword arguments of `map` and `starmap`."""

    order_outputs: bool
    return_exceptions: bool
    max_in_flight: int | None
    bar: progress.Bar | None
    cpus_millis: int | None


def start_map(submit: Callable[[Any], ObjectRef[Any]], inputs: Iterable[Any], options: MapOptions) -> Iterator[Any]:
    """Submits the first tasks, and returns an iterator over all results. Closing it cancels the remaining tasks."""
    if options.max_in_flight is not None and options.max_in_flight < 1:
        raise ValueError(f"max_in_flight must be at least 1, not {options.max_in_flight}")
    results = _results(submit, iter(inputs), options)
    next(results)
    return results


def _results(
    submit: Callable[[Any], ObjectRef[Any]], inputs: Iterator[Any], options: MapOptions
) -> Generator[Any, None, None]:
    backend, target, bar = runner().backend, runner().target, options.bar
    per_core = max(_WINDOW_PER_CORE, 2000 // (options.cpus_millis or 1000))
    window: collections.OrderedDict[ObjectRef[Any], None] = collections.OrderedDict()
    completions = Completions(backend)
    count = 0

    def completed() -> int:
        return count + sum(future.done() for future in window)

    def fill() -> None:
        size = options.max_in_flight or max(_MIN_WINDOW, per_core * target.limits().cores)
        for item in itertools.islice(inputs, max(0, size - len(window))):
            future = submit(item)
            future._is_expected = True
            window[future] = None
            if not options.order_outputs:
                completions.watch(future)

    try:
        fill()
        yield None  # From here on, dropping the iterator runs the `finally` clause.
        while window:
            is_ready = next(iter(window)).done if options.order_outputs else lambda: bool(completions.done)
            if bar is not None:
                bar.draw(completed)
            while not backend.wait(is_ready, None if bar is None else progress.INTERVAL):
                if bar is not None:
                    bar.draw(completed)
            future = next(iter(window)) if options.order_outputs else completions.done.popleft()
            del window[future]
            count += 1
            error = future.exception() if options.return_exceptions else None
            result = future.result() if error is None else error
            fill()
            if bar is not None:
                progress.erase()  # The consumer may print.
            yield result
    finally:
        progress.erase()
        interrupt(window)
