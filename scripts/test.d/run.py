"""Selects the tests and runs each of them once. scripts/test describes the options."""

from __future__ import annotations

import argparse
import dataclasses
import math
import os
import random
import signal
import sys
import zlib
from pathlib import Path

from caches import prepare_caches
from catalog import (
    ROOT,
    Test,
    build,
    build_sdk_library,
    has_lp64,
    list_tests,
    listed_in,
    update_python_runtime,
)
from execution import Plan, network_wrapper, prefer_temporary_files_in_memory
from report import Console, Report
from scheduling import run_all

# A test that takes longer than this has hung, even on a busy machine.
QUICK_SECONDS = 300
# With empty caches, several Python suites compile their interpreters at the same time.
LONG_SECONDS = 1800
THOROUGH_SECONDS = 3600
# How many of the slowest tests are listed.
SLOWEST = 10
SLOWEST_IN_CI = 30
# The settings of the first two tiers. The environment overrides them.
SHORT = {"FAASM_SIM_SEEDS": "40", "FAASM_SIM_REPLAYS": "3"}
# The settings of --all, which also chooses new values for the seeds.
THOROUGH = {
    "FAASM_ACTOR_MESSAGES": "100000",
    "FAASM_CHECKPOINT_KILLS": "100",
    "FAASM_DAMAGE": "3",
    "FAASM_MOVES": "2",
    "FAASM_OPENMP_CASES": "1000",
}
SEEDS = (
    "FAASM_ACTORS_SEED",
    "FAASM_CHAOS_SEED",
    "FAASM_COMBINED_SEED",
    "FAASM_HISTORIES_SEED",
    "FAASM_DAMAGE_SEED",
    "FAASM_KILLS_SEED",
    "FAASM_PROCEDURES_SEED",
    "FAASM_REORDER_SEED",
)


def positive(text: str) -> int:
    if not text.isdecimal() or int(text) == 0:
        raise argparse.ArgumentTypeError(f"`{text}` is not a positive integer")
    return int(text)


def parse(arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="scripts/test", add_help=False)
    tier = parser.add_mutually_exclusive_group()
    tier.add_argument("--ci", action="store_true")
    tier.add_argument("--all", action="store_true")
    tier.add_argument("--share", type=float, metavar="SECONDS")
    parser.add_argument("--strict", action="store_true")
    parser.add_argument("--expect-skip", action="append", default=[], metavar="TEXT")
    parser.add_argument("--jobs", type=positive, metavar="N")
    parser.add_argument("--timeout", type=positive, metavar="SECONDS")
    parser.add_argument("--resume", type=Path, metavar="FILE")
    parser.add_argument("--times", type=Path, metavar="FILE")
    parser.add_argument("--list", action="store_true")
    parser.add_argument("names", nargs="*", metavar="NAME")
    options = parser.parse_intermixed_args(arguments)
    for file in (options.resume, options.times):
        if file and (file.is_dir() or not os.access(file.parent, os.W_OK)):
            parser.error(f"cannot write to {file}")
    return options


def network_settings(name: str) -> dict[str, str]:
    """The suites that stress the data plane get several executors, which a small machine would not have."""
    is_selected = name.startswith(("faults::", "functions::mpi", "cluster::jobs", "lib::mpi"))
    return {"FAASM_TEST_EXECUTORS": "3"} if is_selected and not name.startswith("faults::idle_memory") else {}


def with_both_abis(tests: list[Test], listed: set[Test]) -> list[Test]:
    """Replaces each listed test with one for each ABI."""
    if listed and not has_lp64():
        sys.exit("test: the C libraries for LP64 are not built; run ./scripts/setup --ci")
    abis = {False: [""], True: ["ilp32", "lp64"]}
    return [dataclasses.replace(test, abi=abi) for test in tests for abi in abis[test in listed]]


def plan(options: argparse.Namespace, tests: list[Test], lists: Path, logs: Path) -> list[Plan]:
    """The selected tests, in the order in which they start. `lists` is the directory of long.txt."""
    long, exclusive, online = (listed_in(lists / f"{name}.txt", tests) for name in ("long", "exclusive", "online"))
    if (options.ci or options.all) and not os.environ.get("FAASM_ABI"):
        tests = with_both_abis(tests, listed_in(lists / "both-abis.txt", tests))
    for name in options.names:
        if not any(name in str(test) for test in tests):
            sys.exit(f"test: no test's name contains `{name}`; see --all --list")
    if options.names:
        tests = [test for test in tests if any(name in str(test) for name in options.names)]
    elif options.share is not None:
        tests = list(long)
    elif not options.ci and not options.all:
        tests = [test for test in tests if test not in long]

    def order(test: Test) -> tuple[bool, bool, bool, int]:
        """Slow tests start first. The hash mixes suites that compute with suites that wait."""
        is_unit_test = test.is_in_library and "sim::" not in test.name
        return test in exclusive, test not in long, is_unit_test, zlib.crc32(str(test).encode())

    is_thorough = options.all or (options.names and not options.ci)
    settings = {} if is_thorough else SHORT
    if options.all:
        seed = os.environ.get("FAASM_SEED") or str(random.getrandbits(32))
        settings = THOROUGH | dict.fromkeys(SEEDS, seed)
    environment, wrapper = {**settings, **os.environ}, network_wrapper()

    def timeout(test: Test) -> int:
        if is_thorough:
            return THOROUGH_SECONDS
        return LONG_SECONDS if test in long else QUICK_SECONDS

    return [
        Plan(
            test=test,
            timeout=options.timeout or timeout(test),
            environment=network_settings(str(test)) | environment | ({"FAASM_ABI": test.abi} if test.abi else {}),
            wrapper=[] if test in online else wrapper,
            is_exclusive=test in exclusive,
            log=logs / f"{str(test).replace('::', '.')}.log",
        )
        for test in (sorted(tests, key=order) if options.share is None else random.sample(tests, len(tests)))
    ]


def run(options: argparse.Namespace, plans: list[Plan], console: Console) -> int:
    """Runs the tests, and returns the exit code."""
    expected_skips = options.expect_skip if options.strict or options.expect_skip else None
    report = Report(console, len(plans), expected_skips, options.resume)
    completed = report.resume({str(it.test) for it in plans})
    remaining = [it for it in plans if str(it.test) not in completed]
    try:
        run_all(remaining, report, options.jobs, math.inf if options.share is None else options.share)
    finally:
        if options.times:
            report.write_durations(options.times)
    if not report.failed and not report.passed:
        console.print("The run fails, because no test has passed")
    report.print_slowest(SLOWEST_IN_CI if options.ci or options.all else SLOWEST)
    report.print_summary()
    return 1 if report.failed or not report.passed else 0


def main() -> int:
    options, console = parse(sys.argv[1:]), Console()
    # A background job starts with some of these ignored, which the tests would inherit.
    for number in (signal.SIGINT, signal.SIGQUIT, signal.SIGHUP, signal.SIGTERM, signal.SIGUSR1, signal.SIGUSR2):
        signal.signal(number, signal.default_int_handler)
    logs = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "test-logs" / str(os.getpid())
    try:
        code_cache = prepare_caches()
        # The most thorough tier compiles every module itself.
        if not options.all:
            os.environ.setdefault("FAASM_TEST_CODE_CACHE", str(code_cache))
        plans = plan(options, list_tests(build(console.progress)), Path(__file__).parent, logs)
        if options.list:
            signal.signal(signal.SIGPIPE, signal.SIG_DFL)
            console.print("\n".join(sorted(str(it.test) for it in plans)))
            return 0
        console.progress("Building the SDK's library")
        build_sdk_library()
        if any(it.test.binary == "cluster" and "python" in it.test.name for it in plans):
            console.progress("Updating the Python runtime")
            update_python_runtime()
        # The build's dirty pages would delay every fsync that the tests wait for.
        os.sync()
        if not options.all:
            prefer_temporary_files_in_memory()
        logs.mkdir(parents=True, exist_ok=True)
        return run(options, plans, console)
    except KeyboardInterrupt:
        console.print("Interrupted before all tests had run")
        return 130
    finally:
        if logs.exists() and not any(logs.iterdir()):
            logs.rmdir()


if __name__ == "__main__":
    sys.exit(main())
