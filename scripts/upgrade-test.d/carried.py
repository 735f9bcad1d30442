"""What the old build creates before the upgrade, with its own SDKs, and must outlast every step."""

import itertools
import json
import sys
import threading
import uuid
from pathlib import Path

from builds import Build
from checks import TestError, expect, say, wait_for
from modules import GUESTS
from nodes import NODES, Cluster

FUNCTIONS = "/v1/functions/carried"
JOB = f"job/invoke?mpi={len(NODES)}&map_by=node"
MESSAGE_INTERVAL_S = 0.1


class CounterLoad:
    """Keeps sending to a durable actor, which must handle each message exactly once."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.count = 0
        self.failure: TestError | None = None
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()

    def run(self) -> None:
        path = f"{FUNCTIONS}/counter/invoke?actor=busy&fail=status"
        try:
            while not self.stopping.wait(MESSAGE_INTERVAL_S):
                reply = self.cluster.call("POST", path, key=uuid.uuid4().hex, first=self.count)
                expect(int(reply), self.count + 1)
                self.count += 1
        except TestError as error:
            self.failure = error

    def wait_for_progress(self) -> None:
        before = self.count
        wait_for("the actor to reply", lambda: self.count > before or self.failure is not None)
        if self.failure:
            raise TestError(f"message {self.count + 1} to the durable actor: {self.failure}")

    def stop(self) -> None:
        self.wait_for_progress()
        self.stopping.set()
        self.thread.join()


class SuspendedJob:
    """A job that waits for a value, and is suspended except during `advance` and `finish`."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.key = uuid.uuid4().hex
        query = f"&async&checkpoint_every=1s&timeout=12h&arg={self.key}"
        self.path = f"/v1/calls/{cluster.json('POST', f'{FUNCTIONS}/{JOB}{query}')['call']}"
        self.suspend_after(None)

    def last_checkpoint(self) -> object:
        record = json.loads(self.cluster.call("GET", self.path))
        if record["phase"] == "done":
            raise TestError(f"the suspended job has ended: {record}")
        return (record.get("checkpoints") or {}).get("last")

    def suspend_after(self, earlier: object) -> None:
        wait_for("a new checkpoint", lambda: self.last_checkpoint() not in (None, earlier))
        expect(self.cluster.json("POST", f"{self.path}/suspend")["checkpoints"]["suspended"], True)

    def advance(self) -> None:
        """Restores the checkpoint that another build may have written, and writes the next."""
        earlier = self.last_checkpoint()
        self.cluster.send("POST", f"{self.path}/resume")
        self.suspend_after(earlier)

    def finish(self) -> None:
        self.cluster.send("PUT", f"/v1/state/carried/{self.key}", b"1")
        self.cluster.send("POST", f"{self.path}/resume")
        record = self.cluster.json("GET", f"{self.path}?wait=100s")
        if record.get("result") != 0:
            raise TestError(f"the suspended job did not succeed: {record}")
        expect(self.cluster.send("GET", f"{self.path}/output"), b"ok")


class CarriedPrograms:
    """C programs. One actor and one job run after every step, and another of each only at the end."""

    def __init__(self, cluster: Cluster, old: Build, new: Build) -> None:
        self.cluster = cluster
        self.new = new
        self.object = cluster.root / "carried-job.o"
        cluster.faasm(old, "mpicc", "-O2", "-c", str(GUESTS / "job.c"), "-o", str(self.object))
        self.upload(old, "job", self.object)
        self.upload(old, "counter?actor=durable", GUESTS / "counter.c")
        expect(self.invoke("counter/invoke?actor=idle"), b"1")
        self.load = CounterLoad(cluster)
        self.advancing_job = SuspendedJob(cluster)
        self.idle_job = SuspendedJob(cluster)

    def upload(self, build: Build, target: str, source: Path) -> None:
        module = self.cluster.root / "carried.wasm"
        self.cluster.faasm(build, "mpicc", "-O2", str(source), "-o", str(module))
        self.cluster.send("PUT", f"{FUNCTIONS}/{target}", module.read_bytes())

    def invoke(self, target: str) -> bytes:
        return self.cluster.send("POST", f"{FUNCTIONS}/{target}&fail=status")

    def advance(self) -> None:
        self.load.wait_for_progress()
        self.advancing_job.advance()

    def finish(self) -> None:
        self.load.stop()
        expect(self.invoke("counter/invoke?actor=idle"), b"2")
        self.advancing_job.finish()
        self.idle_job.finish()
        self.upload(self.new, "job", self.object)
        expect(self.invoke(JOB), b"ok")
        say(f"The old C actors ({self.load.count} messages), jobs and object file work")


class CarriedPython:
    """Detached durable actors, and tasks, of the old Python client."""

    def __init__(self, cluster: Cluster, old: Build, new: Build) -> None:
        self.cluster = cluster
        self.old = old
        self.new = new
        self.counts = itertools.count(1)
        expect(self.drive(old, "idle"), 1)
        self.advance()

    def drive(self, build: Build, actor: str) -> int:
        """Returns the number of times that the actor has been called."""
        sources = Path(self.cluster.faasm(build, "sdk")).parent / "python/src"
        driver = [sys.executable, "-B", str(GUESTS / "carried_driver.py"), actor]
        return int(self.cluster.run(build, "env", f"PYTHONPATH={sources}", *driver))

    def advance(self) -> None:
        expect(self.drive(self.old, "busy"), next(self.counts))

    def finish(self) -> None:
        self.advance()
        expect(self.drive(self.new, "busy"), next(self.counts))
        expect(self.drive(self.old, "idle"), 2)
        say("The old Python actors and client work")


class CarriedWork:
    def __init__(self, cluster: Cluster, old: Build, new: Build, languages: list[str]) -> None:
        self.parts: list[CarriedPrograms | CarriedPython] = []
        for language in languages:
            kind = CarriedPrograms if language == "c" else CarriedPython
            self.parts.append(kind(cluster, old, new))

    def advance(self) -> None:
        for part in self.parts:
            part.advance()

    def finish(self) -> None:
        for part in self.parts:
            part.finish()
