#!/usr/bin/env python3
"""Runs CPython's own test suite as functions, one call per module, on a temporary cluster.

Exits with 1 if a test fails that `cpython/expected.txt` does not explain. `FAASM` names the binary.
"""

from __future__ import annotations

import argparse
import fnmatch
import json
import os
import sys
from dataclasses import dataclass, field
from pathlib import Path

from support import RUNTIME, Cluster

FUNCTION = Path(__file__).parent / "cpython"
TESTS = RUNTIME / "build/cpython/Lib/test"


@dataclass
class Module:
    """A module's entry in `expected.txt`. The patterns match test ids."""

    needs_threads: bool = False
    failing: list[str] = field(default_factory=list)
    excluded: list[str] = field(default_factory=list)


@dataclass
class Outcome:
    passed: int = 0
    skipped: int = 0
    expected: int = 0
    # The traceback of each unexpected failure, by test id.
    unexpected: dict[str, str] = field(default_factory=dict)


class Suite:
    """The modules and expected failures of `expected.txt`, and the functions that run them."""

    def __init__(self, cluster: Cluster) -> None:
        self.modules: dict[str, Module] = {}
        self._unsupported: list[str] = []
        self._cluster = cluster
        self._uploaded: set[str] = set()
        module = Module()
        for line in (FUNCTION / "expected.txt").read_text(encoding="utf-8").splitlines():
            keyword, _, rest = line.partition("#")[0].strip().partition(" ")
            if keyword == "unsupported":
                self._unsupported.append(rest)
            elif keyword in ("fails", "exclude"):
                patterns = module.failing if keyword == "fails" else module.excluded
                patterns.extend(f"*{pattern}*" for pattern in rest.split())
            elif keyword in ("modules", "threads"):
                module = Module(needs_threads=keyword == "threads")
                self.modules.update(dict.fromkeys(rest.split(), module))
            elif keyword:
                raise ValueError(f"invalid line in expected.txt: {line}")

    def run(self, name: str) -> Outcome:
        module = self.modules.get(name, Module())
        function = self._upload(module.needs_threads)
        call = self._cluster.run("invoke", function, "--", name, *module.excluded, check=False, errors="replace")
        if call.returncode:
            return Outcome(unexpected={name: call.stderr[-4000:]})
        report = json.loads(call.stdout.splitlines()[-1])
        failures: dict[str, str] = report["failures"]
        unexpected = {test: text for test, text in failures.items() if not self._is_expected(module, test, text)}
        passed = max(report["run"] - report["skipped"] - len(failures), 0)
        return Outcome(passed, report["skipped"], len(failures) - len(unexpected), unexpected)

    def _is_expected(self, module: Module, test: str, traceback: str) -> bool:
        is_listed = any(fnmatch.fnmatchcase(test, pattern) for pattern in module.failing)
        return is_listed or any(text in traceback for text in self._unsupported)

    def _upload(self, threads: bool) -> str:
        function = f"{self._cluster.user}/cpython-{'threads' if threads else 'plain'}"
        if not self._uploaded:
            self._cluster.run("files", "put", TESTS, f"{self._cluster.user}/cpython/test")
        if function not in self._uploaded:
            flags = ["--output", "stdout,64MiB", "--log", "16MiB", "--memory", "2GiB", "--run-time", "10m"]
            environment = {**os.environ, "FAASM_PYTHON_THREADS": "yes" if threads else "no"}
            self._cluster.run("upload", function, FUNCTION / "main.py", *flags, env=environment)
            self._uploaded.add(function)
        return function


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("modules", nargs="*", help="modules such as test_json (default: all that expected.txt lists)")
    names = parser.parse_args().modules
    if not TESTS.exists():
        sys.exit("the Python runtime is not built: run `faasm setup --lang python`")
    outcomes = []
    with Cluster() as cluster:
        suite = Suite(cluster)
        for name in names or suite.modules:
            outcome = suite.run(name)
            outcomes.append(outcome)
            for test, traceback in outcome.unexpected.items():
                print(f"FAILED {test}\n{traceback}")
            print(summarize(name, [outcome]), flush=True)
    print(summarize("total", outcomes))
    return int(any(outcome.unexpected for outcome in outcomes) or not any(it.passed for it in outcomes))


def summarize(name: str, outcomes: list[Outcome]) -> str:
    return (
        f"{name}: {sum(it.passed for it in outcomes)} passed, {sum(it.skipped for it in outcomes)} skipped, "
        f"{sum(it.expected for it in outcomes)} expected failures, "
        f"{sum(len(it.unexpected) for it in outcomes)} unexpected failures"
    )


if __name__ == "__main__":
    sys.exit(main())
