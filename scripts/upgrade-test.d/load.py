"""The clients that keep the cluster busy while its nodes restart."""

import itertools
import json
import random
import threading
import time
import uuid

from checks import TestError, say, wait_for
from modules import FANOUT, FUNCTION
from nodes import NODES, Cluster

# The calls that must be submitted after each stop and each start, before the next step.
CALLS_PER_STEP = 10
# 20 s of work for a function that runs one call at a time on each node.
BACKLOG = 300
BACKLOG_CLIENTS = 15
# Small data is stored inline, whereas large data takes several messages and pieces.
WRITE_SIZES = (1, 100, 5_000, 70_000, 1_200_000)
# Bounds the disk space. It has no factor in common with the number of sizes, so overwrites resize.
WRITTEN_NAMES = 32


class Load:
    def __init__(self, cluster: Cluster, clients: int) -> None:
        cluster.call("PUT", "/v1/functions/load/echo", FUNCTION)
        cluster.call("PUT", "/v1/functions/load/serial?instances=1", FUNCTION)
        cluster.call("PUT", "/v1/functions/load/fanout", FANOUT)
        self.cluster = cluster
        self.written: dict[str, bytes] = {}
        self.writing = threading.Lock()
        self.writes = 0
        self.inputs: dict[str, str] = {}
        self.failures: list[str] = []
        self.fanouts = 0
        self.slowest_s = 0.0
        self.stopping = threading.Event()
        self.threads = [threading.Thread(target=self.run, daemon=True) for _ in range(clients)]
        self.threads.append(threading.Thread(target=self.run_fanouts, daemon=True))
        self.threads.append(threading.Thread(target=self.run_writes, daemon=True))
        for thread in self.threads:
            thread.start()

    def run(self) -> None:
        for turn in itertools.count():
            if self.stopping.wait(0.1):
                return
            # A delayed call is still waiting when the node that accepted it stops.
            self.submit(
                "echo/invoke?policy=spread&" + ("in=2s" if turn % 4 == 0 else "async"), turn
            )

    def run_fanouts(self) -> None:
        """Runs one fan-out at a time, so that the load adapts to the speed of the machine."""
        while not self.stopping.is_set():
            call = self.submit("fanout/invoke?async", self.fanouts)
            if call is None:
                return
            try:
                self.cluster.call("GET", f"/v1/calls/{call}?wait=60s")
            except TestError as error:
                self.failures.append(str(error))
            self.fanouts += 1

    def run_writes(self) -> None:
        while not self.stopping.wait(0.2):
            turn = self.writes
            path = f"/v1/{('state', 'files')[turn % 2]}/load/data-{turn % WRITTEN_NAMES}"
            data = random.randbytes(WRITE_SIZES[turn % len(WRITE_SIZES)])
            with self.writing:
                try:
                    # Otherwise the overwrite would hide a lost write.
                    if path in self.written:
                        self.read_back(path, self.written.pop(path), turn)
                    self.cluster.call("PUT", path, data, first=turn)
                    self.written[path] = data
                except TestError as error:
                    self.failures.append(str(error))
            self.writes += 1

    def read_back(self, path: str, data: bytes, first: int) -> None:
        if self.cluster.call("GET", path, first=first) != data:
            self.failures.append(f"{path} differs from its last acknowledged write")

    def verify_writes(self) -> None:
        with self.writing:
            for (path, data), first in itertools.product(self.written.items(), range(len(NODES))):
                self.read_back(path, data, first)

    def submit(self, target: str, first: int) -> str | None:
        """Returns the id of the call, unless it was rejected."""
        call = None
        text, started = str(uuid.uuid4()), time.monotonic()
        path = f"/v1/functions/load/{target}"
        try:
            reply = self.cluster.call("POST", path, text.encode(), text, first)
            call = json.loads(reply)["call"]
            self.inputs[call] = text
        except TestError as error:
            self.failures.append(str(error))
        self.slowest_s = max(self.slowest_s, time.monotonic() - started)
        return call

    def add_backlog(self) -> None:
        """Queues more calls on n1 than the cluster can run in that node's grace period."""

        def submit_share() -> None:
            for _ in range(BACKLOG // BACKLOG_CLIENTS):
                self.submit("serial/invoke?policy=spread&async", 0)

        threads = [
            threading.Thread(target=submit_share, daemon=True) for _ in range(BACKLOG_CLIENTS)
        ]
        for thread in threads:
            thread.start()
        wait_for("the backlog to be accepted", lambda: not any(t.is_alive() for t in threads))

    def wait_for_progress(self) -> None:
        goal = len(self.inputs) + CALLS_PER_STEP
        wait_for("calls to be accepted", lambda: len(self.inputs) >= goal)

    def verify(self) -> None:
        self.stopping.set()
        for thread in self.threads:
            thread.join()
        self.verify_writes()
        for call, text in self.inputs.items():
            try:
                record = json.loads(self.cluster.call("GET", f"/v1/calls/{call}?wait=60s"))
                if record.get("result") != 0:
                    raise TestError(f"call {call} did not succeed: {record}")
                if self.cluster.call("GET", f"/v1/calls/{call}/output") != text.encode():
                    raise TestError(f"call {call} has the wrong output")
            except TestError as error:
                self.failures.append(str(error))
        say(
            f"{len(self.inputs)} durable calls ({self.fanouts} fan-outs) and {self.writes} writes, "
            f"{len(self.failures)} failed; "
            f"the slowest submission took {self.slowest_s:.1f} s"
        )
        if self.failures:
            raise TestError("\n".join(self.failures[:20]))
