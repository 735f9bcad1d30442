"""Runs a command with a deadline, and then terminates every process that the command has started."""

import contextlib
import ctypes
import os
import signal
import subprocess
import time
from collections import defaultdict
from pathlib import Path

PR_SET_CHILD_SUBREAPER = 36
POLL_SECONDS = 0.02
# The time that scripts get to stop their clusters and delete their files.
GRACE_SECONDS = 15


def descendants() -> list[int]:
    children = defaultdict(list)
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with contextlib.suppress(OSError, IndexError):
            parent = Path("/proc", pid, "stat").read_bytes().rpartition(b")")[2].split()[1]
            children[int(parent)].append(int(pid))
    found, pending = [], [os.getpid()]
    while pending:
        generation = children.pop(pending.pop(), [])
        found += generation
        pending += generation
    return found


def signal_descendants(number: int) -> None:
    for pid in descendants():
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.kill(pid, number)


def reap(process: subprocess.Popen[bytes]) -> bool:
    """Reaps the children that have exited, including adopted ones. Returns whether any child remains."""
    try:
        while child := os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT):
            if child.si_pid == process.pid and process.returncode is None:
                process.wait()
            else:
                os.waitpid(child.si_pid, 0)
    except ChildProcessError:
        return False
    return True


def terminate_descendants(process: subprocess.Popen[bytes]) -> None:
    signal_descendants(signal.SIGTERM)
    kill_at = time.monotonic() + GRACE_SECONDS
    while reap(process) and time.monotonic() < kill_at + GRACE_SECONDS:
        if time.monotonic() > kill_at:
            signal_descendants(signal.SIGKILL)
        time.sleep(POLL_SECONDS)


class Supervisor:
    """Takes over this process's termination signals and all of its children."""

    def __init__(self) -> None:
        self.is_interrupted = False
        # Nodes leave their process group and outlive their parent. A subreaper adopts them, so it can still find them.
        if ctypes.CDLL(None, use_errno=True).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) != 0:
            raise OSError(ctypes.get_errno(), "failed to become a subreaper")
        signal.signal(signal.SIGINT, self._interrupt)
        signal.signal(signal.SIGTERM, self._interrupt)
        # Under nohup, the run continues when its terminal closes.
        if signal.getsignal(signal.SIGHUP) != signal.SIG_IGN:
            signal.signal(signal.SIGHUP, self._interrupt)

    def _interrupt(self, *_: object) -> None:
        self.is_interrupted = True

    def run(self, command: str, variables: dict[str, str], log: Path, timeout_seconds: float) -> int | None:
        """Returns the exit code of a shell command, or None if it timed out or was interrupted."""
        with log.open("wb") as output:
            process = subprocess.Popen(
                ["bash", "-c", command],
                env=os.environ | variables,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )
        deadline = time.monotonic() + timeout_seconds
        try:
            while process.returncode is None and not self.is_interrupted and time.monotonic() < deadline:
                time.sleep(POLL_SECONDS)
                reap(process)
            return process.returncode
        finally:
            terminate_descendants(process)
