"""The driver of `scripts/bench python`, for faasm or Ray. Prints its figures as JSON.

Usage: python_tasks.py faasm|ray TASKS
"""

import importlib
import json
import os
import statistics
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

system: Any = importlib.import_module(sys.argv[1])
TASKS = int(sys.argv[2])


def no_op() -> None:
    """Does nothing."""


def echo(data: bytes) -> bytes:
    """Returns its argument."""
    return data


def recursion(n: int = 27) -> int:
    """Calls functions."""
    return n if n < 2 else recursion(n - 1) + recursion(n - 2)


def arithmetic() -> float:
    """Loops over floats."""
    total = 0.0
    for index in range(1, 500_000):
        total += (index % 7 - 3) / (index * 0.5 + 1.0)
    return total


def text() -> object:
    """Counts and sorts words."""
    counts: dict[str, int] = {}
    for word in " ".join(f"w{index * 7919 % 5003}" for index in range(150_000)).split():
        counts[word.upper()] = counts.get(word.upper(), 0) + 1
    return sorted(counts.items(), key=lambda item: (-item[1], item[0]))[:3]


def objects() -> int:
    """Allocates and walks small objects."""

    class Node:
        def __init__(self, depth: int) -> None:
            self.children = [Node(depth - 1) for _ in range(2 if depth else 0)]

        def size(self) -> int:
            return 1 + sum(child.size() for child in self.children)

    return sum(Node(10).size() for _ in range(25))


def best_time(kernel: Callable[[], object]) -> tuple[float, object]:
    """Returns the shortest of three runs in seconds, and the kernel's result."""
    times = []
    for _ in range(3):
        start = time.perf_counter()
        result = kernel()
        times.append(time.perf_counter() - start)
    return min(times), result


def round_trip(task: Any, *args: object) -> float:
    """Returns the seconds from a submission to its result."""
    start = time.perf_counter()
    system.get(task.remote(*args))
    return time.perf_counter() - start


def slowdown() -> float:
    """Returns the geometric mean of the kernels' times in a task, divided by their times here."""
    ratios = []
    for kernel in (recursion, arithmetic, text, objects):
        remote_time, remote_result = system.get(system.remote(best_time).remote(kernel))
        local_time, local_result = best_time(kernel)
        assert remote_result == local_result, f"{kernel.__name__}: {remote_result} is not {local_result}"
        ratios.append(remote_time / local_time)
    return statistics.geometric_mean(ratios)


def redeployment() -> float:
    """Edits a module that a task imports, and returns the seconds to the new result."""
    times = []
    for version in ("first", "the second"):
        Path("edited.py").write_text(f"VERSION = {version!r}\n")
        start = time.perf_counter()
        importlib.invalidate_caches()
        module = importlib.reload(importlib.import_module("edited"))
        assert system.get(system.remote(lambda module=module: module.VERSION).remote()) == version
        times.append(time.perf_counter() - start)
    return times[-1]


def measure() -> dict[str, float]:
    """Returns the figures."""
    start = time.perf_counter()
    system.init(include_dashboard=False)
    no_op_task, echo_task = system.remote(no_op), system.remote(echo)
    round_trip(no_op_task)
    figures = {"start": time.perf_counter() - start}
    if not TASKS:
        return figures
    system.get([no_op_task.remote() for _ in range(TASKS // 10)])
    figures["latency"] = 1e3 * statistics.median(round_trip(no_op_task) for _ in range(TASKS // 10))
    start = time.perf_counter()
    system.get([no_op_task.remote() for _ in range(TASKS)])
    figures["throughput"] = TASKS / (time.perf_counter() - start)
    # Each argument is different, so that it really is sent each time.
    figures["echo"] = 1e3 * statistics.median(round_trip(echo_task, os.urandom(1 << 20)) for _ in range(TASKS // 50))
    figures["slowdown"] = slowdown()
    if system.__name__ == "faasm":
        figures["redeploy"] = redeployment()
    return figures


if __name__ == "__main__":
    measured = measure()
    system.shutdown()
    print(json.dumps(measured))
