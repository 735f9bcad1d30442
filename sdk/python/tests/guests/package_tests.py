"""Runs some of a package's own tests with pytest, for `package_suite.py`, which prepends imports for the snapshot.

The input is a JSON request. Events go to the log as they happen, one JSON array per line, so that they survive a trap.
"""

import fnmatch
import glob
import json
import os
import random
import sys
from typing import Any

import pytest

MAX_MESSAGE_LENGTH = 3000


class Reporter:
    """A pytest plugin that selects the sample, and reports each test."""

    def __init__(self, request: dict[str, Any]) -> None:
        self._request = request
        self._log = os.dup(2)

    def emit(self, event: str, test: str, message: str = "") -> None:
        os.write(self._log, f"\n@event {json.dumps([event, test, message[-MAX_MESSAGE_LENGTH:]])}\n".encode())

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        by_file: dict[str, list[str]] = {}
        for item in items:
            by_file.setdefault(item.nodeid.partition("::")[0], []).append(item.nodeid)
        chosen = set()
        for file, tests in by_file.items():
            count = min(len(tests), self._request["tests"] or len(tests))
            chosen.update(random.Random(f"{self._request['seed']} {file}").sample(sorted(tests), count))
        chosen.difference_update(self._request["done"])
        for pattern in self._request["exclude"]:
            chosen.difference_update(fnmatch.filter(chosen, pattern))
        items[:] = [item for item in items if item.nodeid in chosen]

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        if not report.passed:
            self.emit(report.outcome, report.nodeid, report.longreprtext)

    def pytest_runtest_logstart(self, nodeid: str) -> None:
        self.emit("started", nodeid)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.when == "call" or not report.passed:
            self.emit(report.outcome, report.nodeid, report.longreprtext if report.failed else "")


def main() -> int:
    request = json.load(sys.stdin)
    os.chdir(request["directory"])
    if "list" in request:
        print(json.dumps(sorted({file for pattern in request["list"] for file in glob.glob(pattern, recursive=True)})))
        return 0
    sys.path.insert(0, request["directory"])
    os.environ.update(PYTEST_DISABLE_PLUGIN_AUTOLOAD="1", HYPOTHESIS_STORAGE_DIRECTORY="/tmp/hypothesis")
    options = ["-q", "--rootdir=.", "--basetemp=/tmp/pytest", "--assert=plain", "--tb=native", "--capture=sys"]
    options += ["-p", "no:cacheprovider", "-p", "no:faulthandler", "--continue-on-collection-errors", "--no-summary"]
    code = pytest.main([*options, *request["arguments"]], [Reporter(request)])
    return 0 if code in (pytest.ExitCode.TESTS_FAILED, pytest.ExitCode.NO_TESTS_COLLECTED) else code


if __name__ == "__main__":
    sys.exit(main())
