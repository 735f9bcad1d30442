"""A function that runs one module of CPython's test suite, which is in `/cpython/test` of the user's files.

usage: main.py MODULE [PATTERN...]

Tests whose ids match a pattern are not run. The last line of stdout is a JSON report.
"""

import fnmatch
import importlib
import json
import os
import sys
import tempfile
import threading
import unittest
from collections.abc import Iterator


def can_start_threads() -> bool:
    try:
        threading.Thread().start()
    except RuntimeError:
        return False
    return True


def configure_support() -> None:
    """Makes the suite treat this runtime as a Unix without processes. It skips far more on WASI."""
    support = importlib.import_module("test.support")
    vars(support).update(is_wasi=False, has_socket_support=True, verbose=0, use_resources={})
    vars(importlib.import_module("test.support.threading_helper")).update(can_start_thread=can_start_threads())


def flatten(suite: unittest.TestSuite) -> Iterator[unittest.TestCase]:
    for test in suite:
        if isinstance(test, unittest.TestSuite):
            yield from flatten(test)
        else:
            yield test


class LoggedResult(unittest.TestResult):
    """Names each test before it runs, so that the log shows which one aborted a call."""

    def startTest(self, test: unittest.TestCase) -> None:
        os.write(2, f"{test.id()}\n".encode(errors="replace"))
        super().startTest(test)


def main() -> None:
    name, *excluded = sys.argv[1:]
    sys.path.insert(0, "/cpython")
    os.chdir(tempfile.mkdtemp())
    configure_support()
    tests = flatten(unittest.defaultTestLoader.loadTestsFromModule(importlib.import_module(f"test.{name}")))
    selected = [test for test in tests if not any(fnmatch.fnmatchcase(test.id(), it) for it in excluded)]
    result = LoggedResult()
    unittest.TestSuite(selected).run(result)
    # A failed subtest counts as a failure of its test.
    failures = {getattr(test, "test_case", test).id(): text for test, text in result.failures + result.errors}
    skipped = {getattr(test, "test_case", test).id() for test, _ in result.skipped}
    report = {"run": result.testsRun, "skipped": len(skipped), "failures": failures}
    print("\n" + json.dumps(report), file=sys.__stdout__)


if __name__ == "__main__":
    main()
