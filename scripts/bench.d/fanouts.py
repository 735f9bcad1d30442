"""Clusters that run tests/guests/scheduling/fanout.c, whose first lines explain its arguments."""

import contextlib
import http.client
import json
import os
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Self
from urllib.parse import urlencode

from benchlib import FAASM, ROOT, Cluster

SOURCE = os.path.join(ROOT, "tests/guests/scheduling/fanout.c")
FUNCTION = "bench/fanout"
TIMEOUT_S = 120


@dataclass
class Outcome:
    seconds: float
    # Of the children that succeeded.
    values: list[int]
    errors: list[str]

    @staticmethod
    def parse(output: bytes) -> "Outcome":
        makespan, *lines = output.decode().splitlines()
        values = [int(line.split()[-1]) for line in lines if line.startswith("0 ")]
        return Outcome(float(makespan) / 1e3, values, [line for line in lines if not line.startswith("0 ")])

    def checked(self) -> "Outcome":
        if self.errors:
            raise RequestError(f"{len(self.errors)} children failed; the first with {self.errors[0]}")
        return self


class RequestError(Exception):
    pass


@contextlib.contextmanager
def pinned(core: int) -> Iterator[None]:
    """Confines the processes that are started in this block to one core."""
    allowed = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {core})
    try:
        yield
    finally:
        os.sched_setaffinity(0, allowed)


class FanoutCluster(Cluster):
    """Requests go to n1, where the parents run."""

    def __init__(self, nodes: int, workers: int = 2, memory: str = "") -> None:
        self.settings = f"function.workers = {workers}\n" + (f"memory.limit = '{memory}'" if memory else "")
        self.joiners: list[subprocess.Popen[bytes]] = []
        super().__init__(nodes, self.settings)

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as cleanup:
            cleanup.callback(self.__exit__)
            self.upload(FUNCTION, SOURCE)
            cleanup.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        for process in self.joiners:
            process.kill()
            process.wait()
        super().__exit__()

    def join(self) -> float:
        """Starts another node, without waiting for it. Returns the time at which its process started."""
        token = self.run("nodes", "token").strip()
        directory = Path(self.dir, f"joiner-{len(self.joiners)}")
        options = directory.with_suffix(".toml")
        options.write_text(self.settings)
        command = [FAASM, "node", "--join", self.nodes[0]["http"], "--token", token, "--options", str(options)]
        command += ["--http", "127.0.0.1:0", "--quic", "127.0.0.1:0", "--data-dir", str(directory)]
        started = time.time()
        with directory.with_suffix(".log").open("wb") as log:
            self.joiners.append(subprocess.Popen(command, stdout=log, stderr=log))
        return started

    def wait_for_sessions(self) -> float:
        """Returns the time at which all nodes had a session, without which they run no calls."""
        deadline = time.monotonic() + TIMEOUT_S
        while time.monotonic() < deadline and all(process.poll() is None for process in self.joiners):
            members = json.loads(self.request("GET", "/v1/nodes"))["nodes"]
            if sum(bool(member["session"]) for member in members) == len(self.nodes) + len(self.joiners):
                return time.time()
            time.sleep(0.005)
        sys.exit("a node did not join:\n" + "".join(log.read_text() for log in Path(self.dir).glob("joiner-*.log")))

    def request(self, method: str, path: str, body: bytes = b"", node: int = 0) -> bytes:
        with contextlib.closing(http.client.HTTPConnection(self.nodes[node]["http"], timeout=TIMEOUT_S)) as connection:
            connection.request(method, path, body)
            response = connection.getresponse()
            reply = response.read()
        if response.status >= 300 or response.getheader("faasm-result", "0") != "0":
            raise RequestError(f"{method} {path}: {response.status} {reply.decode(errors='replace')}")
        return reply

    def invoke(self, groups: str, function: str, query: str) -> bytes:
        arguments = urlencode({"arg": groups.split()}, doseq=True)
        return self.request("POST", f"/v1/functions/{function}/invoke?node=1&timeout=100s&{arguments}{query}")

    def fan_out(self, groups: str, function: str = FUNCTION) -> Outcome:
        """Runs groups of children, which are separated by spaces."""
        return Outcome.parse(self.invoke(groups, function, ""))

    def start(self, groups: str, function: str = FUNCTION) -> str:
        """Like `fan_out`, but returns the id of the parent at once."""
        return str(json.loads(self.invoke(groups, function, "&async"))["call"])

    def finish(self, call: str) -> Outcome:
        """Waits for a parent. If it fails, that is the only error."""
        record = json.loads(self.request("GET", f"/v1/calls/{call}?wait=100s"))
        if record.get("result") != 0:
            return Outcome(0, [], [str(record.get("error") or record.get("result"))])
        return Outcome.parse(self.request("GET", f"/v1/calls/{call}/output"))

    def starts(self, call: str) -> list[tuple[str, float]]:
        """Waits for a parent, and returns the node and the start time of each child."""
        count = len(self.finish(call).checked().values)
        spans = json.loads(self.request("GET", f"/v1/calls/{call}/tree?limit=5000"))["spans"]
        starts = [(span["node"], span["times"]["started_us"] / 1e6) for span in spans if span["depth"] == 1]
        if len(starts) != count:
            raise RequestError(f"{count} children have {len(starts)} spans")
        return starts

    def millions_per_ms(self) -> float:
        """Returns the value of `burn` that takes a millisecond."""
        return 20 / (1e3 * min(self.fan_out("direct,burn=20").seconds for _ in range(5)))

    def received_mib(self) -> float:
        """Returns what all nodes have received from each other."""
        pattern = re.compile(rb"^faasm_net_bytes_received_total\S* (\S+)$", re.MULTILINE)
        pages = (self.request("GET", "/metrics", node=node) for node in range(len(self.nodes)))
        return sum(float(value) for page in pages for value in pattern.findall(page)) / 2**20
