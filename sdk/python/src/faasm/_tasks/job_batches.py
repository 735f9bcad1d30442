"""Turns a batch of joblib's jobs into the arguments of one task, which does not need joblib.

Each distinct value becomes an argument of its own, so that a large one that many batches share is stored once.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from concurrent.futures import Future
from typing import Any

from ..errors import NotSupportedError
from . import mapped_arrays

# The index of a value. A future stands for itself, because as an argument it would be replaced by its result.
Index = int | Future
# A job's function, arguments and keyword arguments.
JobIndices = tuple[Index, list[Index], dict[str, Index]]


def flatten(jobs: Sequence[tuple[Any, Sequence[Any], Mapping[str, Any]]]) -> list[Any]:
    """Returns the arguments for `run_jobs`."""
    distinct: dict[int, tuple[int, Any]] = {}

    def index(value: Any) -> Index:
        return value if isinstance(value, Future) else distinct.setdefault(id(value), (len(distinct), value))[0]

    indices: list[JobIndices] = [
        (index(function), list(map(index, args)), {name: index(value) for name, value in kwargs.items()})
        for function, args, kwargs in jobs
    ]
    return [indices, *(value for _, value in distinct.values())]


def run_jobs(jobs: list[JobIndices], *values: Any) -> list[Any]:
    """Returns the result of each job."""

    def value(index: Index) -> Any:
        return values[index] if isinstance(index, int) else index

    results = [
        value(function)(*map(value, args), **{name: value(index) for name, index in kwargs.items()})
        for function, args, kwargs in jobs
    ]
    # joblib's documentation recommends a memmap for the output of jobs.
    if change := mapped_arrays.take_change():
        raise NotSupportedError(f"a job {change}")
    return results
