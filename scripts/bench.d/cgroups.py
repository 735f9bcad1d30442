"""Memory cgroups below this process's own, in cgroup v1 or v2."""
import contextlib
import os
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

ADVICE = "run this as root, and with cgroup v2 under `systemd-run --scope -p Delegate=yes`"


@dataclass
class Cgroup:
    path: Path
    is_v2: bool

    def enter(self) -> None:
        """Moves the calling process here."""
        (self.path / "cgroup.procs").write_text(str(os.getpid()))

    def child(self, name: str, cleanup: contextlib.ExitStack) -> "Cgroup":
        child = Cgroup(self.path / f"faasm-{os.getpid()}-{name}", self.is_v2)
        child.path.mkdir()
        cleanup.callback(child.remove)
        return child

    def remove(self) -> None:
        deadline = time.monotonic() + 30
        while (self.path / "cgroup.procs").read_text() and time.monotonic() < deadline:
            time.sleep(0.1)
        self.path.rmdir()

    def set_limit(self, limit: int) -> None:
        """Also turns off swap, which would hide an excess."""
        (self.path / ("memory.max" if self.is_v2 else "memory.limit_in_bytes")).write_text(str(limit))
        swap = self.path / ("memory.swap.max" if self.is_v2 else "memory.swappiness")
        if swap.exists():
            swap.write_text("0")

    def counters(self, file: str) -> dict[str, int]:
        lines = (self.path / file).read_text().splitlines()
        return {key: int(value) for key, value in map(str.split, lines)}

    def unreclaimable(self) -> int:
        """The bytes that are charged to it, except for the page cache of files on disk."""
        usage = self.path / ("memory.current" if self.is_v2 else "memory.usage_in_bytes")
        stat = self.counters("memory.stat")
        return int(usage.read_text()) - stat["active_file"] - stat["inactive_file"]

    def oom_kills(self) -> int:
        return self.counters("memory.events" if self.is_v2 else "memory.oom_control")["oom_kill"]


def own_cgroup() -> Cgroup:
    entries = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
    groups = {controller: Path(group) for _, names, group in entries for controller in names.split(",")}
    is_v2 = "memory" not in groups
    group = groups["" if is_v2 else "memory"]
    for line in Path("/proc/self/mountinfo").read_text().splitlines():
        mount, system = (part.split() for part in line.split(" - ", 1))
        has_memory = system[0] == "cgroup" and "memory" in system[-1].split(",")
        if (system[0] == "cgroup2" if is_v2 else has_memory) and group.is_relative_to(mount[3]):
            return Cgroup(mount[4] / group.relative_to(mount[3]), is_v2)
    raise FileNotFoundError("the memory controller is not mounted")


@contextlib.contextmanager
def limited(count: int, limit: int) -> Iterator[list[Cgroup]]:
    """Creates cgroups of `limit` bytes each. Their processes must exit before the block ends."""
    with contextlib.ExitStack() as cleanup:
        try:
            own = own_cgroup()
            control = own.path / "cgroup.subtree_control"
            if own.is_v2 and "memory" not in control.read_text().split():
                # In v2, a cgroup that contains processes cannot enable controllers for its children.
                own.child("clients", cleanup).enter()
                cleanup.callback(own.enter)
                control.write_text("+memory")
                cleanup.callback(control.write_text, "-memory")
            groups = [own.child(f"n{number + 1}", cleanup) for number in range(count)]
            for group in groups:
                group.set_limit(limit)
        except OSError as error:
            sys.exit(f"failed to create a memory cgroup: {error}; {ADVICE}")
        yield groups
