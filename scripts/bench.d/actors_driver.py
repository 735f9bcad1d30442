"""The driver of `scripts/bench actors`, for faasm or Ray. Prints its figures, in milliseconds, as JSON.

Usage: actors_driver.py faasm|ray CALLS [URL]

With the URL of a cluster, faasm's actor is durable. Otherwise it is volatile, on one temporary node.
"""

import importlib
import json
import statistics
import sys
import time
from typing import Any

ENTRIES = 200_000
PIPELINED = 1000


class Counter:
    """Counts its calls, and changes one of its entries in each."""

    def __init__(self, entries: int) -> None:
        self.total = 0
        self.entries = {index: str(index) for index in range(entries)}

    def add(self) -> int:
        """Returns the number of calls so far."""
        self.total += 1
        if self.entries:
            self.entries[self.total * 7919 % len(self.entries)] = str(self.total)
        return self.total


def median_time(system: Any, actor: Any, rounds: int, width: int) -> float:
    """Returns the time to make `width` calls and get their replies. The first third of the rounds warms up."""
    times, total = [], system.get(actor.add.remote())
    for _ in range(rounds):
        start = time.perf_counter()
        replies = system.get([actor.add.remote() for _ in range(width)])
        times.append(time.perf_counter() - start)
        assert replies == list(range(total + 1, total + width + 1)), replies
        total += width
    return 1e3 * statistics.median(times[rounds // 3 :])


def main() -> None:
    """Prints the figures."""
    name, calls, *address = sys.argv[1:]
    system = importlib.import_module(name)
    system.init(*address, include_dashboard=False)
    counter = (system.remote(durable=bool(address)) if name == "faasm" else system.remote)(Counter)
    small = counter.remote(0)
    figures = {
        "small": median_time(system, small, int(calls), 1),
        "pipelined": median_time(system, small, 7, PIPELINED),
        "large": median_time(system, counter.remote(ENTRIES), int(calls), 1),
    }
    system.shutdown()
    print(json.dumps(figures))


if __name__ == "__main__":
    main()
