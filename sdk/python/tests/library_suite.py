#!/usr/bin/env python3
"""Runs Dask's own tests of bags, arrays and data frames, and joblib's of `Parallel`, with their tasks on a local cluster.

Unlike a temporary node, that cluster does not share the driver's files. Exits with 1 if a test fails that
library_failures.toml does not explain, if a test that it lists passes, or if a suite completes no task.

It needs Python 3.11, Dask, joblib, numpy, pandas, PyArrow, pytest, pytest-mock and pytest-timeout. `FAASM` names the binary.
"""

from __future__ import annotations

import argparse
import collections
import contextlib
import os
import random
import sys
import tempfile
from pathlib import Path
from typing import Any

import dask
import pytest
import tomllib
from expectations import explains, matches
from library_backends import TaskCounter, in_process_pool, on_cluster, selects_local_backend
from support import COMMAND_TIMEOUT

# The tests are part of the installed packages.
PACKAGES = Path(dask.__file__).parents[1]
SUITES = {
    "bag": "dask/bag/tests",
    "array": "dask/array/tests",
    "dataframe": "dask/dataframe",
    "joblib": "joblib/test/test_parallel.py",
}
# The tests of data frames would take many hours, so only this many of each file run. Those of Parquet matter most.
FRAME_TESTS_PER_FILE = 3
FRAME_TESTS_PER_PARQUET_FILE = 25
FAILURES = Path(__file__).with_name("library_failures.toml")
PYTEST_OPTIONS = [
    *("-q", "--no-summary", "--disable-warnings", "--tb=short", f"--timeout={COMMAND_TIMEOUT}"),
    *("-c", os.devnull, f"--rootdir={PACKAGES}", f"--confcutdir={PACKAGES}", "-p", "no:cacheprovider"),
    # Functions are sent as source, which rewritten assertions do not have.
    "--assert=plain",
    # Dask also skips its slow tests by default.
    *("-m", "not slow and not network and not gpu"),
]
MAX_MESSAGE_LENGTH = 4000


class SuiteRun:
    """A pytest plugin that selects the tests of one suite, and compares their outcomes with the expected ones."""

    def __init__(self, name: str, tasks: TaskCounter, options: argparse.Namespace) -> None:
        self._name = name
        self._tasks = tasks
        self._options = options
        self._listed: list[dict[str, Any]] = tomllib.loads(FAILURES.read_text("utf-8")).get(name, [])
        self._expected = [group for group in self._listed if group["fails_in_pool"] or not options.oracle]
        self._outcomes: dict[str, str] = {}
        self._problems: list[str] = []
        self._tasks_before_test = 0

    def run(self) -> bool:
        """Prints the problems and a summary. Returns whether the suite meets its expectations."""
        tasks_before = self._tasks.count
        code = pytest.main([*PYTEST_OPTIONS, str(PACKAGES / SUITES[self._name])], [self])
        tasks = self._tasks.count - tasks_before
        if code == pytest.ExitCode.NO_TESTS_COLLECTED and self._options.only and not self._problems:
            return True  # The patterns may be meant for another suite.
        if code not in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED):
            self._problems.append(f"pytest exited with {code!r}")
        if not tasks:
            self._problems.append("no task completed, so the tests did not use the backend")
        counts = collections.Counter(self._outcomes.values())
        summary = ", ".join(f"{count} {outcome}" for outcome, count in sorted(counts.items()))
        print(*self._problems, f"{self._name}: {summary}; {tasks} tasks", sep="\n", flush=True)
        return not self._problems

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        if report.failed:
            self._problems.append(f"cannot collect {report.nodeid}\n{report.longreprtext}")

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, items: list[pytest.Function]) -> None:
        patterns = [pattern for group in self._listed for pattern in group["tests"]]
        names = [_name_of(item.nodeid) for item in items]
        for pattern in patterns:
            if not any(matches(name, [pattern]) for name in names):
                self._problems.append(f"{FAILURES.name} lists {pattern}, which matches no test")
        for module in {item.module for item in items}:
            # Its functions and classes are then sent by value, like those of a script, so tasks need not import it.
            module.__spec__ = None
        if self._name == "dataframe" and not self._options.only:
            items[:] = self._sample_files(items)
        items[:] = self._sample([item for item in items if self._is_selected(item, patterns)])

    def _is_selected(self, item: pytest.Function, listed: list[str]) -> bool:
        name = _name_of(item.nodeid)
        if self._name == "joblib" and hasattr(item, "callspec") and selects_local_backend(item.callspec.params):
            return False
        return matches(name, self._options.only or ["*"]) and (matches(name, listed) or not self._options.listed)

    def _sample(self, items: list[pytest.Function]) -> list[pytest.Function]:
        cases = collections.defaultdict(list)
        for item in items:
            cases[item.nodeid.partition("[")[0]].append(item.nodeid)
        chosen: set[str] = set()
        for function, tests in cases.items():
            count = min(len(tests), self._options.sample or len(tests))
            chosen.update(random.Random(f"{self._options.seed} {function}").sample(sorted(tests), count))
        return [item for item in items if item.nodeid in chosen]

    def _sample_files(self, items: list[pytest.Function]) -> list[pytest.Function]:
        """Chooses some test functions of each file, and one case of each."""
        cases: dict[str, dict[str, list[str]]] = collections.defaultdict(lambda: collections.defaultdict(list))
        for item in items:
            cases[item.nodeid.partition("::")[0]][item.nodeid.partition("[")[0]].append(item.nodeid)
        chosen: set[str] = set()
        for file, functions in cases.items():
            generator = random.Random(f"{self._options.seed} {file}")
            most = FRAME_TESTS_PER_PARQUET_FILE if "parquet" in file else FRAME_TESTS_PER_FILE
            for function in generator.sample(sorted(functions), min(most, len(functions))):
                chosen.add(generator.choice(sorted(functions[function])))
        return [item for item in items if item.nodeid in chosen]

    def pytest_runtest_logstart(self) -> None:
        self._tasks_before_test = self._tasks.count

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.passed and report.when != "call":
            return
        test = _name_of(report.nodeid)
        self._outcomes[test] = outcome = self._classify(test, report)
        if outcome == "unexpected failures":
            self._problems.append(f"FAILED {test}\n{report.longreprtext[-MAX_MESSAGE_LENGTH:]}\n")
        elif outcome == "unexpected passes":
            self._problems.append(f"PASSED {test}, which {FAILURES.name} expects to fail")

    def _classify(self, test: str, report: pytest.TestReport) -> str:
        if report.skipped:
            return "skipped"
        if report.failed:
            is_explained = any(explains(group, test, report.longreprtext) for group in self._expected)
            return "expected failures" if is_explained else "unexpected failures"
        if any(matches(test, group["tests"]) for group in self._expected):
            return "unexpected passes"
        return "passed with tasks" if self._tasks.count > self._tasks_before_test else "passed without tasks"


def _name_of(node_id: str) -> str:
    """Removes the directory, as in `test_bag.py::test_map[2]`."""
    path, separator, test = node_id.partition("::")
    return Path(path).name + separator + test


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("suites", nargs="*", help=f"any of {', '.join(SUITES)} (default: all)")
    parser.add_argument("--only", action="append", metavar="GLOB", help="run only tests like 'test_bag.py::test_map*'")
    parser.add_argument("--listed", action="store_true", help=f"run only the tests in {FAILURES.name}")
    parser.add_argument("--sample", type=int, metavar="N", help="run at most N cases of each test function")
    parser.add_argument("--seed", type=int, default=0, help="choose another sample")
    parser.add_argument("--oracle", action="store_true", help="use process pools instead of a cluster")
    parser.add_argument("--suites", action="store_true", dest="prints_suites", help="only print the names of the suites")
    options = parser.parse_args()
    if options.prints_suites:
        print(*SUITES)
        return 0
    if unknown := set(options.suites).difference(SUITES):
        parser.error(f"there is no suite named {', '.join(sorted(unknown))}")
    if options.sample is not None and options.sample < 1:
        parser.error("--sample must be at least 1")
    tasks = TaskCounter()
    backend = in_process_pool if options.oracle else on_cluster
    with tempfile.TemporaryDirectory() as directory, contextlib.chdir(directory), backend(tasks):
        results = [SuiteRun(name, tasks, options).run() for name in options.suites or SUITES]
    return int(not all(results) or not tasks.count)


if __name__ == "__main__":
    sys.exit(main())
