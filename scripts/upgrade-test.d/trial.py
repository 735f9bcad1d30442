"""Runs the checks between the restarts, and judges their errors."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from builds import REPO, Build
from checks import TestError, expect, say
from modules import GUESTS
from nodes import NODES, Cluster

REMEDY = "faasm upgrade finalize"
FUNCTIONS = "/v1/functions/trial"
JOB = f"job/invoke?mpi={len(NODES)}&hosts={','.join(f'{node}:1' for node in NODES)}"


@dataclass
class Feature:
    name: str
    check: Callable[["Trial"], None]
    language: str | None


class Trial:
    def __init__(self, cluster: Cluster, old: Build, new: Build, languages: list[str]) -> None:
        self.cluster = cluster
        self.old = old
        self.new = new
        self.languages = languages
        self.is_finalized = False
        self.round = 0
        self.failures: set[str] = set()
        self.stored: dict[str, Callable[[], None]] = {}
        self.modules: dict[str, bytes] = {}
        if "c" in languages:
            for source in GUESTS.glob("*.c"):
                self.compile(source.stem, str(source), "-lblas")
            mappings = str(REPO / "tests/guests/mappings/program.c")
            self.compile("mappings", mappings)
            self.compile("sanitized", mappings, "-fsanitize=address")
            self.compile("job-lp64", str(GUESTS / "job.c"), "-mlp64")
            self.compile("counter-lp64", str(GUESTS / "counter.c"), "-mlp64")
            self.upload("job", self.modules["job"])

    def faasm(self, *arguments: str) -> str:
        return self.cluster.faasm(self.new, *arguments)

    def compile(self, name: str, *arguments: str) -> None:
        module = self.cluster.root / f"{name}.wasm"
        self.faasm("mpicc", "-O2", *arguments, "-o", str(module))
        self.modules[name] = module.read_bytes()

    def upload(self, target: str, module: bytes) -> None:
        self.cluster.send("PUT", f"{FUNCTIONS}/{target}", module)

    def invoke(self, target: str, body: bytes = b"", node: str = "n1") -> bytes:
        """Returns the output of a successful call. `target` must have a query."""
        return self.cluster.send("POST", f"{FUNCTIONS}/{target}&fail=status", body, node)

    def nodes_before(self, protocol: int) -> list[str]:
        """Returns the nodes that n1 talks to in an earlier protocol."""
        nodes = self.cluster.json("GET", "/v1/upgrade")["nodes"]
        return [node["node"] for node in nodes if (node["negotiated"] or protocol) < protocol]

    def keep(self, name: str, check: Callable[[], None]) -> None:
        """Checks something that was stored: now, after the rollback, and at the end."""
        check()
        self.stored[name] = check

    def attempt(self, name: str, check: Callable[[], None], may_be_gated: bool = False) -> str:
        try:
            check()
        except TestError as error:
            if may_be_gated and REMEDY in str(error):
                return f"name `{REMEDY}`"
            say(f"  {name} FAILED: {error}")
            self.failures.add(name)
            return "failed"
        return "work"

    def try_features(self, features: list[Feature], is_finalized: bool) -> None:
        self.is_finalized = is_finalized
        self.round += 1
        outcomes: dict[str, list[str]] = {}
        for feature in features:
            if feature.language in (None, *self.languages):
                outcome = self.attempt(feature.name, partial(feature.check, self), not is_finalized)
            else:
                outcome = f"were skipped without --lang {feature.language}"
            outcomes.setdefault(outcome, []).append(feature.name)
        for outcome, names in outcomes.items():
            say(f"  {len(names)} features {outcome}: {', '.join(names)}")

    def verify_stored(self) -> None:
        for name, check in self.stored.items():
            self.attempt(f"stored {name}", check)

    def run_jobs(self) -> None:
        """Lets each node launch a job that has a rank on every node."""

        def run(node: str) -> None:
            expect(self.invoke(JOB, node=node), b"ok")

        if "c" in self.languages:
            for node in NODES:
                self.attempt("MPI job", partial(run, node))
