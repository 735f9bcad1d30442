"""The workloads of `scripts/bench compare`. They use only what release 0.3 offers."""

import itertools
import json
import os
import re
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from statistics import median

from benchlib import HERE, Cluster, example, wrk

MIB = 1 << 20
ONE_NODE, TWO_NODES, THREE_NODES = "n1", "n1:1,n2:1", "n1:1,n2:1,n3:1"

# Runs a workload once, and returns a time.
Measurement = Callable[[], float]
Workloads = Iterator[tuple[str, Measurement]]


class BuildCluster(Cluster):
    """A cluster of one build, which also compiles its guests."""

    def __init__(self, nodes: int, binary: str, cache: str | None, package: str | None) -> None:
        self.binary = binary
        # The directory that has the Python client of this build.
        self.package = package
        self.environment = os.environ | {"FAASM": binary} | ({"FAASM_CACHE": cache} if cache else {})
        super().__init__(nodes)

    def deploy(self, source: str, *options: str, compiler: str = "cc -O2", name: str = "") -> None:
        name = name or Path(source).stem
        module = f"{self.dir}/{name}.wasm"
        command = [self.binary, *compiler.split(), os.path.join(HERE, source), "-o", module]
        subprocess.run(command, env=self.environment, check=True, timeout=600)
        self.run("upload", f"bench/{name}", module, *options)
        # Shards move for a while after a cluster has started.
        self.run("upgrade", "wait")

    def logged(self, function: str, *arguments: object, node: str = "n1") -> float:
        """Returns the median of the numbers that a call logs."""
        call = self.run("invoke", f"bench/{function}", "--node", node, "--async", "--", *map(str, arguments)).strip()
        if json.loads(self.run("status", call, "--wait", "60s", "--json"))["result"] != 0:
            sys.exit(f"{function} failed: {self.run('logs', call)}")
        return median(map(float, self.run("logs", call).split()))

    def job(self, function: str, arguments: str, ranks: int = 2, hosts: str = ONE_NODE) -> float:
        """Returns the first number that a job prints."""
        options = ["-n", str(ranks), "--hosts", hosts, "-x", "OMP_NUM_THREADS=2"]
        return float(self.run("mpirun", *options, f"bench/{function}", "--", *arguments.split()).split()[0])

    def url(self, function: str, node: int = 0) -> str:
        return f"http://{self.nodes[node]['http']}/v1/functions/bench/{function}/invoke"

    def completed_calls(self) -> float:
        """Returns the number of calls that have succeeded on any node."""
        total = 0.0
        for node in self.nodes:
            with urllib.request.urlopen(f"http://{node['http']}/metrics", timeout=10) as response:
                text = response.read().decode()
            total += sum(map(float, re.findall(r'^faasm_calls_ended_total\{result="ok"\} (\S+)', text, re.MULTILINE)))
        return total


def reciprocal(measure: Callable[..., float], *arguments: object) -> Measurement:
    """Converts operations per second to microseconds for each."""
    return lambda: 1e6 / measure(*arguments)


def requests(name: str, url: str, clients: int) -> Workloads:
    yield f"{name} (µs)", lambda: wrk(url, 1, 1)[0]
    yield f"{name}, {clients} clients (µs)", lambda: 1e6 / wrk(url, clients, 1)[2]


def chained_calls(cluster: BuildCluster, where: str, *options: str) -> Workloads:
    cluster.deploy(example("noop.c"), *options)
    cluster.deploy("pingpong.c")
    yield f"{where} chained call (µs)", lambda: cluster.pingpong("noop", 2000)[0]
    yield f"{where} chained call, 64 in flight (µs)", lambda: 1e6 / cluster.pingpong("noop", 50, 64)[2]


def local(cluster: BuildCluster) -> Workloads:
    yield from chained_calls(cluster, "local")
    yield from requests("HTTP call", cluster.url("noop"), 32)
    cluster.deploy("http_hello.c", "--http", "--public")
    functions = json.loads(cluster.run("functions", "--json"))["functions"]
    yield from requests("endpoint", next(it["url"] for it in functions if it.get("url")), 32)


def pair(cluster: BuildCluster) -> Workloads:
    yield from chained_calls(cluster, "two nodes: unpinned")


def durable_burst(cluster: BuildCluster, clients: int) -> tuple[float, float]:
    """Returns the microseconds for each durable call until it is accepted, and until all have completed.

    The cluster accepts calls faster than it runs them, and its backlog must not delay the other build's turn.
    """
    before = cluster.completed_calls()
    start = time.monotonic()
    accepted_per_second = wrk(cluster.url("noop") + "?async", clients, 2)[2]
    # This call queues behind the backlog.
    last = cluster.run("invoke", "bench/noop", "--async").strip()
    cluster.run("status", last, "--wait", "60s")
    seconds = time.monotonic() - start
    return 1e6 / accepted_per_second, 1e6 * seconds / (cluster.completed_calls() - before)


def remote(cluster: BuildCluster) -> Workloads:
    yield from chained_calls(cluster, "remote", "--pin", "n2")
    yield "durable call accepted (µs)", lambda: wrk(cluster.url("noop") + "?async", 1, 1)[0]
    yield "durable call accepted, 256 clients (µs)", lambda: durable_burst(cluster, 256)[0]
    yield "durable call completed, 256 clients (µs)", lambda: durable_burst(cluster, 256)[1]


def scale(cluster: BuildCluster) -> Workloads:
    def load(function: str) -> float:
        nodes = len(cluster.nodes)
        with ThreadPoolExecutor(nodes) as pool:
            return sum(pool.map(lambda node: wrk(cluster.url(function, node), 32 // nodes, 1)[2], range(nodes)))

    for policy in ("bin-pack", "spread"):
        cluster.deploy(example("noop.c"), "--policy", policy, name=policy)
        yield f"HTTP calls to {len(cluster.nodes)} nodes, {policy} (µs)", reciprocal(load, policy)


def state(cluster: BuildCluster) -> Workloads:
    cluster.deploy("state.c", "--policy", "spread")
    run, serial = partial(cluster.logged, "state"), itertools.count()
    value = Path(cluster.dir, "value")
    value.write_bytes(os.urandom(MIB))

    def first_pull() -> float:
        keys = [f"pull{next(serial)}" for _ in range(3)]
        for key in keys:
            cluster.run("state", "put", f"bench/{key}", str(value))
        return run("pull", *keys, node="n2")

    def push(stride: int, offset: int, count: int) -> float:
        # The key determines the primary, which differs between the clusters.
        return run("push", f"push{next(serial)}", MIB, stride, offset, count)

    cluster.run("state", "put", "bench/cached", str(value))
    yield "get_state of a cached value (µs)", partial(run, "get", "cached", 200)
    yield "local lock and unlock (µs)", partial(run, "lock", "cached", 200)
    yield "first pull of 1 MiB (µs)", first_pull
    yield "durable push of 1 MiB (µs)", partial(push, 4096, -1, 10)
    yield "durable push of 4 KiB (µs)", partial(push, MIB, 0, 50)
    yield "append, 64 callers (µs)", reciprocal(run, "crowd", "a", 64, 30)
    yield "global lock and unlock (µs)", partial(run, "global", "lock", 50)
    yield "global lock and unlock, 64 callers (µs)", reciprocal(run, "crowd", "l", 64, 30)


def files(cluster: BuildCluster) -> Workloads:
    cluster.deploy("posix.c", "--policy", "spread", compiler="cc -O2 -ldl")
    serial = itertools.count()

    def run(*arguments: object) -> float:
        return float(cluster.run("invoke", "bench/posix", "--node", "n1", "--", *map(str, arguments)).split()[0])

    def crowd(count: int) -> float:
        return run("crowd", f"crowd{next(serial)}", count)

    yield "rewrite a file (µs)", partial(run, "create", ".", 50)
    for count in (2, 10):
        yield f"create a file, 512 callers of {count} each (µs)", reciprocal(crowd, count)


def mpi(cluster: BuildCluster) -> Workloads:
    def empty_job() -> float:
        start = time.monotonic()
        cluster.run("mpirun", "-n", "64", "--map-by", "node", "bench/mpi", "--", "nothing")
        return 1e3 * (time.monotonic() - start)

    for name in ("mpi", "mpi_rma", "mpi_io", "mpi_cg", "mpi_hydro"):
        cluster.deploy(f"{name}.c", compiler="mpicc -O3 -msimd128")
    for where, hosts in (("one node", ONE_NODE), ("two nodes", TWO_NODES)):
        yield f"MPI latency, {where} (µs)", partial(cluster.job, "mpi", "latency", 2, hosts)
        yield f"MPI transfer of 1 MB, {where} (µs)", reciprocal(cluster.job, "mpi", "bandwidth", 2, hosts)
        yield f"MPI put, {where} (µs)", partial(cluster.job, "mpi_rma", "put", 2, hosts)
    small = [(2, operation) for operation in ("barrier", "allreduce 1", "bcast 1", "allgather 2")]
    for ranks, operation in (*small, (8, "barrier"), (8, "alltoall 131072")):
        yield f"MPI {operation}, {ranks} ranks (µs)", partial(cluster.job, "mpi", operation, ranks)
    yield "MPI collective write of 48 MiB (s)", partial(cluster.job, "mpi_io", "write_all 32768", 3, THREE_NODES)
    yield "conjugate gradients (s)", partial(cluster.job, "mpi_cg", "32 30")
    yield "hydrodynamics (s)", partial(cluster.job, "mpi_hydro", "20 100")
    yield "mpirun of 64 ranks that do nothing (ms)", empty_job


def threads(cluster: BuildCluster) -> Workloads:
    cluster.deploy("threads.c", compiler="mpicc -O3 -fopenmp -pthread")
    for operation in ("create", "mutex", "handover", "region", "barrier", "task"):
        yield f"threads: {operation} (µs)", partial(cluster.job, "threads", operation, 1)


def python(cluster: BuildCluster) -> Workloads:
    assert cluster.package is not None, "the part should have been skipped"
    # These would select another cluster, or another build's package for the tasks.
    ignored = ("FAASM_CLUSTER", "FAASM_TOKEN", "FAASM_CA", "FAASM_PYTHON_SDK")
    environment = {name: value for name, value in cluster.environment.items() if name not in ignored}
    environment.update(FAASM_DATA_DIR=cluster.dir, PYTHONPATH=os.path.abspath(cluster.package))
    cluster.run("upgrade", "wait")
    command = [sys.executable, os.path.join(HERE, "compare_tasks.py")]
    with subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as driver:

        def measure(request: str) -> float:
            assert driver.stdin is not None and driver.stdout is not None
            print(request, file=driver.stdin, flush=True)
            return float(driver.stdout.readline() or sys.exit(f"the Python driver of {cluster.binary} failed"))

        yield "Python task (µs)", partial(measure, "latency 200")
        yield "Python task, 2,000 at once (µs)", partial(measure, "batch 2000")


# The number of nodes and the workloads of each part.
PARTS = {
    part.__name__: (nodes, part)
    for part, nodes in (
        (local, 1),
        (pair, 2),
        (remote, 3),
        (scale, 5),
        (state, 3),
        (files, 3),
        (mpi, 3),
        (threads, 1),
        (python, 1),
    )
}
