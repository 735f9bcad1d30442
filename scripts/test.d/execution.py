"""Runs one test in a process of its own, and determines its outcome."""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections import deque
from dataclasses import dataclass, field
from pathlib import Path

from catalog import ROOT, Test

# All processes of a test inherit this variable, including nodes that leave its process group.
MARKER = "FAASM_TEST_PROCESS"
# How long the processes that outlive a test may take to stop its nodes and remove its namespaces.
CLEANUP_SECONDS = 10
# How often a running test is checked for its deadline and its log size.
POLL_SECONDS = 0.2
# A test that prints in an endless loop must not fill the disk.
MAX_LOG_BYTES = 256 << 20
# The exit code of a test binary in which a test has panicked.
PANICKED = 101
MEMORY_DIRECTORY = "/dev/shm"
# Enough for the data directories of the tests that run on one core.
TEMPORARY_BYTES_PER_CORE = 3 << 30

# These two are written by tests/harness/lib.rs.
SKIP = re.compile(r"skipped\b:?\s*(.*)", re.IGNORECASE)
SEED = re.compile(r"seed: (\d+)")
# Written by tests/kit/report-panics, possibly after the test has exited.
NODE_PANIC = "a node panicked"
PRODUCT_PANIC = re.compile(r"thread '.* panicked at src/")
SUMMARY = re.compile(r"test result: \w+\. (\d+) passed; (\d+) failed; (\d+) ignored")


@dataclass
class Plan:
    """How to run a test."""

    test: Test
    timeout: float
    environment: dict[str, str]
    # A command that runs the test binary.
    wrapper: list[str]
    is_exclusive: bool
    log: Path


@dataclass
class Outcome:
    test: Test
    log: Path
    seconds: float = 0
    failure: str | None = None
    # The reasons why the test did not run, each with a note if it affected only some parts.
    skips: dict[str, str] = field(default_factory=dict)
    # The seeds that were started last. A simulation runs one on each core.
    seeds: deque[str] = field(default_factory=lambda: deque(maxlen=len(os.sched_getaffinity(0))))


def network_wrapper() -> list[str]:
    """A command that gives a test its own loopback interface, or none if that is not permitted.

    Without it, a test could take the port of a node that another test is restarting.
    """
    start = ["--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
    wrapper = ["unshare", *start]
    if os.geteuid() != 0:
        drop_capabilities = ["setpriv", "--inh-caps=-all", "--ambient-caps=-all"]
        wrapper = ["unshare", "--map-current-user", "--keep-caps", *start, *drop_capabilities]
    trial = subprocess.run(["env", *wrapper, "true"], capture_output=True, timeout=60, check=False)
    if trial.returncode == 0:
        return wrapper
    print("Network namespaces are unavailable. If tests fail because a port is in use, pass --jobs 1.", file=sys.stderr)
    return []


def prefer_temporary_files_in_memory() -> None:
    """Uses a tmpfs if it is large enough, unless TMPDIR is set. Tests otherwise wait for the disk to sync and delete."""
    if "TMPDIR" in os.environ or not os.access(MEMORY_DIRECTORY, os.W_OK):
        return
    space, needed = os.statvfs(MEMORY_DIRECTORY), TEMPORARY_BYTES_PER_CORE * len(os.sched_getaffinity(0))
    if space.f_bavail * space.f_frsize >= needed and not space.f_flag & os.ST_NOEXEC:
        tempfile.tempdir = MEMORY_DIRECTORY


def execute(plan: Plan, interrupted: threading.Event) -> Outcome:
    """Runs the test once. Its log and its temporary directory are kept only if it fails."""
    outcome = Outcome(plan.test, plan.log)
    directory = tempfile.mkdtemp(prefix="faasm-")
    # Some tests run programs as other users.
    os.chmod(directory, 0o755)
    started = time.monotonic()
    with plan.log.open("wb") as log:
        process = subprocess.Popen(
            [*plan.wrapper, plan.test.path, "--exact", plan.test.name, "--nocapture", "--quiet", "--color=never"],
            cwd=ROOT,
            env={**plan.environment, "TMPDIR": directory, MARKER: directory},
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            start_new_session=True,
        )
    try:
        aborted = supervise(process, plan, interrupted)
        outcome.seconds = time.monotonic() - started
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        status = process.wait()
        kill_leftovers(directory)
    has_reported = read_log(outcome)
    outcome.failure = aborted or outcome.failure or describe_exit(status, has_reported)
    if not outcome.failure:
        plan.log.unlink()
    if not outcome.failure or interrupted.is_set() or not os.listdir(directory):
        shutil.rmtree(directory, ignore_errors=True)
    return outcome


def supervise(process: subprocess.Popen[bytes], plan: Plan, interrupted: threading.Event) -> str | None:
    """Waits until the process exits, or returns the reason to abort it."""
    deadline = time.monotonic() + plan.timeout
    # Unlike `wait` with a timeout, which polls, this notices the exit at once.
    waiter = threading.Thread(target=process.wait)
    waiter.start()
    while True:
        waiter.join(POLL_SECONDS)
        if not waiter.is_alive():
            return None
        if interrupted.is_set():
            return "interrupted"
        if time.monotonic() > deadline:
            return f"timed out after {plan.timeout:g} s"
        if plan.log.stat().st_size > MAX_LOG_BYTES:
            return f"printed more than {MAX_LOG_BYTES >> 20} MiB"


def read_log(outcome: Outcome) -> bool:
    """Collects skips, seeds and panics of nodes. Returns whether the binary reported one test, and no failure."""
    counts = None
    with outcome.log.open(encoding="utf-8", errors="replace") as log:
        for line in log:
            if skip := SKIP.match(line):
                reason, _, note = skip[1].partition("\t")
                outcome.skips[reason or "no reason was given"] = note
            elif seed := SEED.match(line):
                outcome.seeds.append(seed[1])
            # Unit tests inject panics. In the other binaries, a panic in src/ is that of an in-process node.
            elif line.startswith(NODE_PANIC) or (PRODUCT_PANIC.match(line) and not outcome.test.is_in_library):
                outcome.failure = NODE_PANIC
            elif summary := SUMMARY.search(line):
                counts = tuple(map(int, summary.groups()))
    if counts == (0, 0, 1):
        outcome.skips["the test is marked as ignored"] = ""
    return counts in ((1, 0, 0), (0, 0, 1))


def describe_exit(status: int, has_reported: bool) -> str | None:
    if status < 0:
        return f"crashed with signal {-status} ({signal.strsignal(-status)})"
    if status == PANICKED:
        return "failed"
    if status != 0:
        return f"exited with code {status}"
    return None if has_reported else "exited without reporting a result"


def kill_leftovers(marker: str) -> None:
    deadline = time.monotonic() + CLEANUP_SECONDS
    while (leftovers := processes_with(marker)) and time.monotonic() < deadline:
        time.sleep(0.05)
    for pid in leftovers:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)


def processes_with(marker: str) -> list[int]:
    variable = os.fsencode(f"{MARKER}={marker}\0")
    found = []
    for pid in filter(str.isdigit, os.listdir("/proc")):
        # The process may have exited, or may belong to another user.
        with contextlib.suppress(OSError), open(f"/proc/{pid}/environ", "rb", buffering=0) as environment:
            if variable in environment.read():
                found.append(int(pid))
    return found
