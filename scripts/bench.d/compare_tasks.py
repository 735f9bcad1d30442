"""The Python driver of `scripts/bench compare`.

Each line of its input names a measurement and a number of tasks. It answers with the microseconds for each task.
"""

import statistics
import sys
import time
from typing import Any

import faasm


def no_op() -> None:
    """Does nothing."""


def latency(task: Any, count: int) -> float:
    """Returns the median seconds from a submission to its result."""
    times = []
    for _ in range(count):
        start = time.perf_counter()
        faasm.get(task.remote())
        times.append(time.perf_counter() - start)
    return statistics.median(times)


def batch(task: Any, count: int) -> float:
    """Submits all tasks at once, and returns the seconds for each."""
    start = time.perf_counter()
    faasm.get([task.remote() for _ in range(count)])
    return (time.perf_counter() - start) / count


def main() -> None:
    measurements = {"latency": latency, "batch": batch}
    faasm.init()
    task = faasm.remote(no_op)
    for line in sys.stdin:
        name, count = line.split()
        print(1e6 * measurements[name](task, int(count)), flush=True)


if __name__ == "__main__":
    main()
