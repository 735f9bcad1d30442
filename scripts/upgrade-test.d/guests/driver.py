"""Uses the feature of the Python client that its argument selects."""

import contextlib
import os
import sys
import time
import warnings
from collections.abc import Iterator
from typing import Any

import faasm

# A result of this size is an object, if the cluster has them.
SIZE = 2 << 20


def produce() -> bytes:
    assert os.getpid() > 0
    return bytes(SIZE)


def measure(data: bytes) -> int:
    return len(data)


def generate() -> Iterator[int]:
    yield from range(3)


def work(key: str) -> None:
    try:
        faasm.state.set(key, b"started")
        time.sleep(600)
    finally:
        faasm.state.set(key, b"unwound")


def cancel() -> None:
    key = f"cancelled-{os.urandom(8).hex()}"
    future = remote(work)(key)
    while not faasm.state.exists(key):
        assert not faasm.wait([future], timeout=0.05)[0], future.exception()
    # Before the upgrade is finalized, this names the command that does so.
    warnings.simplefilter("error", RuntimeWarning)
    faasm.cancel(future)
    with contextlib.suppress(faasm.exceptions.TaskCancelledError):
        future.result()
    assert faasm.state.get(key) == b"unwound"


class Counter:
    count = 0

    def add(self) -> int:
        self.count += 1
        return self.count


def remote(target: Any, **options: Any) -> Any:
    return faasm.remote(target).options(**options).remote


def main(feature: str) -> None:
    if feature == "results":
        sizes = [remote(measure)(remote(produce, policy="spread", num_cpus=1)()) for _ in range(6)]
        assert faasm.get(sizes) == [SIZE] * 6
        assert [faasm.get(item) for item in remote(generate)()] == [0, 1, 2]
    elif feature == "cancellation":
        cancel()
    elif feature == "reservations":
        assert faasm.get(remote(measure, cpus=0.5)(b"hi")) == 2
    else:
        counter = (
            remote(Counter, name="counter")() if feature == "named_actors" else remote(Counter)()
        )
        assert faasm.get([counter.add.remote() for _ in range(3)]) == [1, 2, 3]


if __name__ == "__main__":
    main(sys.argv[1])
