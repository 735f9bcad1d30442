"""The part `checkpoints` of `scripts/bench mpi`: slowdowns, pauses, sizes and restart times."""

import json
import os
import signal
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import benchlib

TIMEOUT_SECONDS = 300
# Description, program, options of the compiler, ranks and arguments.
SLOWDOWNS = [
    ("conjugate gradients", "mpi_cg", [], 2, ["32", "100"]),
    ("hydrodynamics", "mpi_hydro", [], 2, ["20", "200"]),
    ("short OpenMP loops", "mpi_checkpoint", ["-fopenmp"], 1, ["2000"]),
]


def upload(cluster: Any, name: str, options: list[str]) -> str:
    """Builds and uploads a program, and returns its function."""
    source, module = Path(benchlib.HERE, f"{name}.c"), Path(cluster.dir, f"{name}.wasm")
    subprocess.run([benchlib.FAASM, "mpicc", "-O3", "-msimd128", *options, source, "-o", module], check=True)
    cluster.run("upload", f"bench/{name}", str(module))
    return f"bench/{name}"


def slowdown(cluster: Any, words: list[str], runs: int) -> float:
    """Runs a job alternately with and without `--checkpoint`, and returns the difference in percent."""
    ratios = []
    for _ in range(runs):
        plain, resumable = (cluster.run("mpirun", *option, *words).split() for option in ([], ["--checkpoint"]))
        if plain[1] != resumable[1]:
            sys.exit(f"the checksum is {plain[1]}, but {resumable[1]} with --checkpoint")
        ratios.append(float(resumable[0]) / float(plain[0]))
    return (statistics.median(ratios) - 1) * 100


def python_slowdown(cluster: Any, runs: int) -> float:
    """Needs `faasm setup --lang python --with numpy`."""
    cluster.run("upload", "bench/python", str(Path(benchlib.HERE, "mpi_interpreter.py")), timeout=TIMEOUT_SECONDS)
    words = ["-n", "2", "--hosts", "n1", "bench/python", "--"]
    # The first job with checkpoints compiles the interpreter again.
    cluster.run("mpirun", "--checkpoint", *words, timeout=TIMEOUT_SECONDS)
    return slowdown(cluster, words, runs)


def wait_for(what: str, probe: Callable[[], Any]) -> Any:
    """Returns the first true result of `probe`."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not (found := probe()):
        if time.monotonic() > deadline:
            sys.exit(f"timed out waiting for {what}")
        time.sleep(0.5)
    return found


def disturb(cluster: Any, function: str, log: Path, *, is_drain: bool) -> tuple[float, float, float]:
    """Takes a node from the job. Returns its pause, its second image in percent, and the time to run again."""

    def times() -> list[float]:
        return [float(line) for line in log.read_text().split()]

    def events(kind: str) -> list[Any]:
        record = json.loads(cluster.run("status", function, "--json"))
        return [event for event in record["checkpoints"]["events"] if event["kind"] == kind]

    wait_for("the job to start", times)
    wait_for("two checkpoints", lambda: events("committed")[1:])
    first, second, *_ = (event["checkpoint"] for event in events("committed"))
    start = time.time()
    if is_drain:
        cluster.run("nodes", "drain", "n3", timeout=TIMEOUT_SECONDS)
    else:
        os.kill(cluster.nodes[2]["pid"], signal.SIGKILL)
    restarted = wait_for("the restart", lambda: events("restarted"))[0]["at_ms"] / 1e3
    running = wait_for("more output", lambda: [at for at in times() if at > restarted])[0]
    return (first["stop_ms"] + first["pause_ms"]) / 1e3, 100 * second["written_bytes"] / first["bytes"], running - start


def recover(*, is_drain: bool) -> tuple[float, float, float]:
    """Applies `disturb` to four ranks of 64 MiB on three new nodes."""
    with benchlib.Cluster(3) as cluster:
        function, log = upload(cluster, "mpi_checkpoint", []), Path(cluster.dir, "times")
        options = ["-n", "4", "--map-by", "node", "--checkpoint-every", "5s", "--timeout", "1h"]
        command = [benchlib.FAASM, "mpirun", *options, "--data-dir", cluster.dir, function, "0"]
        with log.open("w") as output, subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output) as job:
            try:
                return disturb(cluster, function, log, is_drain=is_drain)
            finally:
                job.kill()


def measure(cluster: Any, runs: int) -> Iterator[tuple[str, float]]:
    """Yields the description and the median of each measure."""
    for description, name, options, ranks, arguments in SLOWDOWNS:
        words = ["-n", str(ranks), "--hosts", "n1", upload(cluster, name, options), "--", *arguments]
        yield f"slowdown between checkpoints, {description} (%)", slowdown(cluster, words, runs)
    drains, kills = ([recover(is_drain=is_drain) for _ in range(runs)] for is_drain in (True, False))
    yield "pause for the first checkpoint, 4 ranks of 64 MiB (s)", statistics.median(it[0] for it in drains + kills)
    yield "second image after a change of 5 % (% of the first)", statistics.median(it[1] for it in drains + kills)
    yield "running again after a drain (s)", statistics.median(it[2] for it in drains)
    yield "running again after kill -9 (s)", statistics.median(it[2] for it in kills)
    yield "slowdown between checkpoints, pure Python with mpi4py (%)", python_slowdown(cluster, runs)
