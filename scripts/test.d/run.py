"""Builds the tests and runs them: what fails is tried again alone, and listed as flaky if it passes then.

Tests of one binary share its process, and so the clusters that it starts. Those of `faults` want the machine for
themselves and run one at a time. See scripts/test for the options, and long.txt beside this file for the long tests."""

from __future__ import annotations

import argparse
import dataclasses
import json
import os
import re
import signal
import subprocess
import sys
import threading
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent.parent
LONG = Path(__file__).with_name("long.txt")
# Binaries whose tests run one at a time.
ALONE = {"faults"}
# Tests that wait for clusters more than they compute.
WAITING = {"cluster"}
# Tests whose clusters live in the test's process: each has one to itself, since pools of instances reserve addresses.
OWN_PROCESS = tuple(
    f"cluster::{module}::"
    for module in ("calls", "faasm_functions", "fencing", "file_sweep", "hostile", "peers")
)
# Tests that wait for many compilations, whose low priority would starve them next to other tests.
COMPILING = ("cluster::upgrade::",)
# A failed test is tried so often again.
RETRIES = 2
# No binary takes longer: with its quick tests, those with all their seeds, its long ones. What does hangs.
MOST_SECONDS = {"quick": 1500, "full": 3600, "long": 7200}
# What simulations and storms do in the quick run; without these they do all that they are worth.
QUICK = {
    "FAASM_SIM_SEEDS": "40",
    "FAASM_SIM_REPLAYS": "3",
}

ENDED = re.compile(r"^test (\S+)(?: - should panic)? \.\.\. (ok|FAILED|ignored)(?:.*<([\d.]+)s>)?")
QUIET = re.compile(r"^$|running \d+ tests?$|test result: ok")


@dataclasses.dataclass(frozen=True)
class Test:
    """One test: the binary that has it, and its name there."""

    binary: str
    name: str

    def __str__(self) -> str:
        return f"{self.binary}::{self.name}"


@dataclasses.dataclass
class Results:
    """What became of the tests so far."""

    seconds: dict[Test, float] = dataclasses.field(default_factory=dict)
    failed: list[Test] = dataclasses.field(default_factory=list)
    flaky: list[Test] = dataclasses.field(default_factory=list)


def build() -> dict[str, Path]:
    """The test binaries by their names; the unit tests are `lib`."""
    command = ["cargo", "test", "--workspace", "--locked", "--lib", "--bins", "--tests", "--no-run"]
    done = subprocess.run(
        [*command, "--message-format=json-render-diagnostics"], cwd=ROOT, stdout=subprocess.PIPE, check=False
    )
    if done.returncode != 0:
        sys.exit(done.returncode)
    binaries: dict[str, Path] = {}
    for line in done.stdout.splitlines():
        message = json.loads(line)
        if message.get("reason") == "compiler-artifact" and message.get("executable") and message["profile"]["test"]:
            target = message["target"]
            name = "lib" if "lib" in target["kind"] else target["name"]
            binaries.setdefault(name if "bin" not in target["kind"] else "main", Path(message["executable"]))
    return binaries


def build_sdk_library() -> None:
    """Compiles the SDK library now, so that no test with a deadline waits for it."""
    for options in ([], ["-pthread"]):
        command = [str(ROOT / "sdk/c/faasm-cc"), *options, "-x", "c", "-", "-o", os.devnull]
        subprocess.run(command, input=b"int main(void) { return 0; }", check=True)


def tests_of(binary: str, path: Path) -> list[Test]:
    """All tests of a binary."""
    done = subprocess.run([path, "--list", "--format", "terse"], cwd=ROOT, capture_output=True, text=True, check=True)
    return [Test(binary, line[: -len(": test")]) for line in done.stdout.splitlines() if line.endswith(": test")]


def run(path: Path, tests: list[Test], results: Results, kind: str) -> list[Test]:
    """Runs tests of one binary, long ones one at a time; gives those that did not pass."""
    binary = tests[0].binary
    cores = os.cpu_count() or 1
    alone = binary in ALONE or kind == "long"
    threads = 1 if alone else cores * (2 if binary in WAITING else 1)
    # The times of tests are an unstable option of the test harness; only the binary sees this variable.
    environment = {**os.environ, "RUSTC_BOOTSTRAP": "1", **(QUICK | given() if kind == "quick" else {})}
    command = [str(path), "-Zunstable-options", "--report-time", f"--test-threads={threads}", "--exact"]
    process = subprocess.Popen(
        [*command, *(test.name for test in tests)],
        cwd=ROOT,
        env=environment,
        stdout=subprocess.PIPE,
        text=True,
        errors="replace",
    )
    timer = threading.Timer(MOST_SECONDS[kind], process.kill)
    timer.start()
    left = {test.name: test for test in tests}
    bad: list[Test] = []
    assert process.stdout is not None
    for line in process.stdout:
        ended = ENDED.match(line)
        if ended and ended[1] in left:
            test = left.pop(ended[1])
            results.seconds[test] = float(ended[3] or 0)
            if ended[2] == "FAILED":
                bad.append(test)
        # What the harness says of a run without failures is noise.
        if not (ended and ended[2] == "ok") and not QUIET.match(line):
            sys.stdout.write(line)
            sys.stdout.flush()
    process.wait()
    timer.cancel()
    if left:
        print(f"\n{binary} ended by {process.returncode} before these did:", *left, sep="\n    ")
    return bad + list(left.values())


def given() -> dict[str, str]:
    """What the caller's environment says goes before what is usual."""
    return {name: os.environ[name] for name in QUICK if name in os.environ}


def run_all(binaries: dict[str, Path], tests: list[Test], results: Results, kind: str) -> None:
    """Runs tests, binary by binary, and what failed again, alone."""
    for binary, path in binaries.items():
        chosen = [test for test in tests if test.binary == binary]
        if not chosen:
            continue
        print(f"\n==> {binary}: {len(chosen)} tests", flush=True)
        begun = time.monotonic()
        own = [test for test in chosen if str(test).startswith(OWN_PROCESS + COMPILING)]
        together = [test for test in chosen if test not in set(own)]
        bad = run(path, together, results, kind) if together else []
        for test in own:
            bad += run(path, [test], results, kind)
        for test in bad:
            again = any(not run(path, [test], results, kind) for _ in range(RETRIES))
            (results.flaky if again else results.failed).append(test)
        print(f"    {time.monotonic() - begun:.0f} s", flush=True)


def share(tests: list[Test], seconds: float, binaries: dict[str, Path], results: Results) -> None:
    """Runs long tests one after the other until the time is up; which is first depends on the commit."""
    commit = subprocess.run(["git", "rev-parse", "HEAD"], cwd=ROOT, capture_output=True, text=True, check=False).stdout
    first = int(commit[:8] or "0", 16) % max(len(tests), 1)
    until = time.monotonic() + seconds
    for test in tests[first:] + tests[:first]:
        if time.monotonic() > until:
            break
        run_all({test.binary: binaries[test.binary]}, [test], results, "long")


def report(results: Results, times: str | None) -> int:
    """Says how all went; the last line is the count."""
    slowest = sorted(results.seconds.items(), key=lambda item: -item[1])
    if times:
        Path(times).write_text("".join(f"{seconds:9.3f} {test}\n" for test, seconds in slowest), encoding="utf-8")
    print("\nThe slowest:", *(f"{seconds:6.1f} s  {test}" for test, seconds in slowest[:10]), sep="\n    ")
    if results.flaky:
        print("\nFlaky, failed and then passed alone:", *results.flaky, sep="\n    ")
    if results.failed:
        print("\nFailed:", *results.failed, sep="\n    ")
    print(f"\n{len(results.seconds) - len(results.failed)} passed, {len(results.failed)} failed")
    return 1 if results.failed or not results.seconds else 0


def main() -> int:
    """See scripts/test."""
    parser = argparse.ArgumentParser(prog="scripts/test")
    parser.add_argument("--all", action="store_true")
    parser.add_argument("--share", type=float, metavar="SECONDS")
    parser.add_argument("--times", metavar="FILE")
    parser.add_argument("names", nargs="*")
    options = parser.parse_args()
    # What is started in the background ignores signals, and so would all that tests start and interrupt.
    for name in (signal.SIGINT, signal.SIGQUIT, signal.SIGHUP):
        signal.signal(name, signal.SIG_DFL)
    binaries = build()
    build_sdk_library()
    # What building leaves to be written would be in the way of each fsync that the tests wait for.
    os.sync()
    tests = [test for binary, path in binaries.items() for test in tests_of(binary, path)]
    prefixes = tuple(line for line in LONG.read_text(encoding="utf-8").split("\n") if line and line[0] != "#")
    unknown = [prefix for prefix in prefixes if not any(str(test).startswith(prefix) for test in tests)]
    if unknown:
        sys.exit(f"{LONG.name} names what no test is called: {', '.join(unknown)}")
    long = [test for test in tests if str(test).startswith(prefixes)]
    quick = [test for test in tests if not str(test).startswith(prefixes)]
    results = Results()
    if options.names:
        chosen = [test for test in tests if any(name in str(test) for name in options.names)]
        run_all(binaries, chosen, results, "long")
    elif options.share is not None:
        share(long, options.share, binaries, results)
    elif options.all:
        run_all(binaries, quick, results, "full")
        run_all(binaries, long, results, "long")
    else:
        run_all(binaries, quick, results, "quick")
    return report(results, options.times)


if __name__ == "__main__":
    sys.exit(main())
