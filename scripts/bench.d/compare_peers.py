"""The native programs beside which `scripts/bench compare` runs some of its rows."""

import functools
import os
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from benchlib import HERE

# scripts/bench has built this from machine.c.
MACHINE = Path(os.environ.get("FAASM_BENCH_MACHINE", "machine"))
OVER_TCP = ["--mca", "btl", "self,tcp", "--mca", "btl_tcp_if_include", "lo"]


class Peer(NamedTuple):
    name: str
    # Returns a time in the row's unit, or None if the peer is not installed.
    measure: Callable[[], float | None]


def first_number(*command: str | Path) -> float:
    return float(subprocess.run(command, capture_output=True, check=True, timeout=120).stdout.split()[0])


@functools.cache
def build_mpi_program() -> Path:
    program = MACHINE.with_name("mpi")
    subprocess.run(["mpicc", "-O3", Path(HERE, "mpi.c"), "-o", program, "-lm"], check=True, timeout=120)
    return program


def open_mpi(arguments: str, *options: str) -> Peer:
    def measure() -> float | None:
        if not shutil.which("mpicc"):
            return None
        command = ["mpirun", "--allow-run-as-root", "--oversubscribe", "-n", "2", *options]
        return first_number(*command, build_mpi_program(), *arguments.split())

    return Peer("Open MPI", measure)


PEERS = {
    "local chained call (µs)": Peer("a thread", lambda: first_number(MACHINE, "thread")),
    "remote chained call (µs)": Peer("a UDP round trip", lambda: first_number(MACHINE, "udp")),
    "MPI latency, one node (µs)": open_mpi("latency"),
    "MPI latency, two nodes (µs)": open_mpi("latency", *OVER_TCP),
    **{f"MPI {it}, 2 ranks (µs)": open_mpi(it) for it in ("barrier", "allreduce 1", "bcast 1", "allgather 2")},
}
