"""An MPI job that spends its time in the Python interpreter. Prints its duration in seconds and a checksum."""

import time

from mpi4py import MPI  # type: ignore[import-not-found]


def main() -> None:
    world, total = MPI.COMM_WORLD, 0
    world.Barrier()
    start = time.perf_counter()
    for step in range(100):
        table: dict[int, int] = {}
        for i in range(20_000):
            table[i % 97] = table.get(i % 97, 0) + i * step % 7
        total += world.allreduce(sum(table.values()))
    if world.rank == 0:
        print(time.perf_counter() - start, total)


if __name__ == "__main__":
    main()
