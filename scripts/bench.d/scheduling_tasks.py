"""The Python driver of `scripts/bench scheduling`, for faasm or Ray. Prints its figures as JSON.

Usage: scheduling_tasks.py faasm|ray handoff|hold RUNS [DATA_DIR]
"""

import importlib
import json
import statistics
import sys
import time
from typing import Any

system: Any = importlib.import_module(sys.argv[1])
RUNS = int(sys.argv[3])


def produce(byte: int, size: int) -> bytes:
    """Returns a result of this size."""
    return bytes([byte]) * size


def consume(data: bytes) -> tuple[int, int]:
    """Returns the arguments of `produce`."""
    return data[-1], len(data)


def sleep_with_memory() -> int:
    """Holds 100 MB for a while."""
    data = b"x" * 100_000_000
    time.sleep(0.25)
    return len(data)


def peak_mib() -> float:
    """Returns the peak resident memory of this process."""
    with open("/proc/self/status", encoding="ascii") as status:
        return next(int(line.split()[1]) for line in status if line.startswith("VmHWM:")) / 1024


def handoff() -> dict[str, float]:
    """Passes 32 MiB from one task to the next."""
    producer, consumer = system.remote(produce), system.remote(consume)

    def measure(byte: int, size: int) -> float:
        start = time.perf_counter()
        assert system.get(consumer.remote(producer.remote(byte, size))) == (byte, size)
        return 1e3 * (time.perf_counter() - start)

    measure(0, 1)
    # Resets the peak, which building the function has raised.
    with open("/proc/self/clear_refs", "w", encoding="ascii") as control:
        control.write("5")
    before = peak_mib()
    median = statistics.median(measure(run % 256, 32 << 20) for run in range(5 * RUNS))
    return {"ms": median, "growth_mib": peak_mib() - before}


def hold() -> dict[str, float]:
    """Runs 24 tasks that do not fit into memory together."""
    task = system.remote(num_cpus=1, max_retries=0)(sleep_with_memory)
    system.get(task.remote())
    failed, times = 0, []
    for _ in range(RUNS):
        start = time.perf_counter()
        for future in [task.remote() for _ in range(24)]:
            try:
                system.get(future)
            except (MemoryError, system.FaasmError):
                failed += 1
        times.append(time.perf_counter() - start)
    return {"failed": failed, "seconds": statistics.median(times)}


if __name__ == "__main__":
    system.init(include_dashboard=False, **({"data_dir": sys.argv[4]} if sys.argv[4:] else {}))
    figures = {"handoff": handoff, "hold": hold}[sys.argv[2]]()
    system.shutdown()
    print(json.dumps(figures))
