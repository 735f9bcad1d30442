"""A cluster in network namespaces, whose links have a chosen MTU and loss rate."""

import contextlib
import json
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import benchlib

# With four hosts, one has no replica of a given shard.
HOSTS = (1, 2, 3, 4)
SWITCH = 0
DEFAULT_MTU = 1500
NETNS = Path(benchlib.ROOT, "scripts", "netns")
PREFIX = f"links{os.getpid()}-"

# CPU seconds by host, thread name and thread id.
ThreadTimes = dict[tuple[int, str, str], float]


def run(*words: object, stdin: str = "") -> str:
    """Returns the output of a command, or exits with its error."""
    command = [str(word) for word in words]
    done = subprocess.run(
        command, input=stdin, capture_output=True, text=True, timeout=600, check=False
    )
    if done.returncode:
        sys.exit(f"{' '.join(command)}\n{done.stdout}{done.stderr}")
    return done.stdout


def on(host: int) -> list[str]:
    """The prefix that runs a command on a host."""
    return ["ip", "netns", "exec", PREFIX + ("sw" if host == SWITCH else f"n{host}")]


def address(host: int) -> str:
    return f"10.77.0.{host}"


def set_loss(percent: float) -> None:
    """Makes each host drop this share of what the others send it. A segmented send crosses a
    virtual link in one piece, so its packets are lost together, with TCP as with UDP."""
    rules = "flush ruleset\n"
    if percent:
        rules += f"""table ip loss {{
            chain input {{
                type filter hook input priority 0
                iif eth0 ip saddr != {address(254)} numgen random mod 100000 < {round(percent * 1000)} drop
            }}
        }}\n"""
    for host in HOSTS:
        run(*on(host), "nft", "-f", "-", stdin=rules)


class Hosts:
    def __init__(self, directory: Path) -> None:
        self.directory = directory

    def netns(self, *words: object) -> None:
        run(NETNS, "--dir", self.directory, "--prefix", PREFIX, *words)

    def faasm(self, *words: object) -> str:
        return run(*on(SWITCH), benchlib.FAASM, "--data-dir", self.directory, *words)

    def thread_times(self) -> ThreadTimes:
        times = {}
        for host in HOSTS:
            pid = (self.directory / f"n{host}" / "netns.pid").read_text().strip()
            for task in Path("/proc", pid, "task").iterdir():
                # An idle thread of the blocking pool may exit meanwhile.
                with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                    name = (task / "comm").read_text().strip()
                    nanoseconds = int((task / "schedstat").read_text().split()[0])
                    times[host, name, task.name] = nanoseconds / 1e9
        return times

    def set_mtu(self, mtu: int) -> None:
        """Also restarts the nodes, because a connection rarely repeats its path MTU discovery."""
        for host in HOSTS:
            self.netns("kill", host)
            run(*on(host), "ip", "link", "set", "eth0", "mtu", mtu)
            run(*on(SWITCH), "ip", "link", "set", f"port{host}", "mtu", mtu)
        self.netns("heal")

    def wait_until_idle(self) -> None:
        """Gives background work up to ten seconds to finish."""
        for _ in range(20):
            before = sum(self.thread_times().values())
            time.sleep(0.5)
            if sum(self.thread_times().values()) - before < 0.05:
                return

    def wait_for_shards(self) -> None:
        """Waits until every node owns shards, and all replicas are in place."""
        deadline = time.monotonic() + 120
        while time.monotonic() < deadline:
            shards = json.loads(self.faasm("shards", "--json"))["shards"]
            owners = {shard["owner"] for shard in shards}
            is_settled = all(set(it["in_sync"]) == set(it["targets"]) for it in shards)
            if len(owners) == len(HOSTS) and is_settled:
                return
            time.sleep(0.5)
        sys.exit("the shards did not settle within two minutes")


@contextlib.contextmanager
def cluster(scratch: Path, mtu: int, executors: int) -> Iterator[Hosts]:
    """Starts the nodes; with 0 `executors` they use their default."""
    hosts, options = Hosts(scratch / "cluster"), scratch / "options.toml"
    options.write_text(f"net.executors = {executors}\n" if executors else "")
    try:
        flags = ["--isolated", "--options", options, "--binary", benchlib.FAASM]
        hosts.netns("up", len(HOSTS), *flags)
        if mtu != DEFAULT_MTU:
            hosts.set_mtu(mtu)
        hosts.wait_for_shards()
        yield hosts
    finally:
        hosts.netns("down")
