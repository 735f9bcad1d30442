#!/usr/bin/env python3
"""Runs the tests of packages with native code on a temporary cluster. It needs Python 3.11.

Exits with 1 if a test fails that the package's tests.toml does not explain, or if fewer pass than it states. `FAASM` names
the binary.
"""

from __future__ import annotations

import argparse
import collections
import configparser
import json
import os
import random
import re
import subprocess
import sys
from typing import Any

import tomllib
from expectations import explains, matches
from support import BINARY, COMMAND_TIMEOUT, SDK, Cluster

TOOLCHAINS = SDK.parent / "toolchains"
FUNCTION = f"{Cluster.user}/package-tests"
# Starting pytest takes seconds, but after a trap the call's files are collected again.
FILES_PER_CALL = 10
# The upload builds the packages that are not cached.
UPLOAD_TIMEOUT = 8 * 3600
CALL_TIMEOUT = 3600
# These get their own functions, because all packages with their tests exceed the size limit of one. pandas is thus
# tested without PyArrow, which would change how it stores text.
SEPARATE_GROUPS = [{"scipy", "scikit-learn"}, {"pyarrow"}]


def upload(cluster: Cluster, suites: dict[str, dict[str, Any]]) -> None:
    """Uploads a function with several packages, because compiling an interpreter takes a minute."""
    sources = configparser.ConfigParser(interpolation=None)
    sources.read(TOOLCHAINS / "sources.ini")
    requirements, imports = ["pytest"], []
    for name, suite in suites.items():
        requirements += [f"{name}=={sources[name]['version']}", *suite.get("requires", [])]
        imports += [f"import {module}\n" for module in suite.get("preload", [])]
    cluster.write("project/requirements.txt", "\n".join(requirements))
    entry = cluster.write("project/main.py", "".join(imports) + (SDK / "tests/guests/package_tests.py").read_text())
    flags = ["--output", "stdout,64MiB", "--log", "64MiB", "--memory", "3GiB", "--run-time", f"{CALL_TIMEOUT}s"]
    command = [BINARY, "upload", FUNCTION, str(entry.parent), *flags]
    switches = dict.fromkeys(["FAASM_PYTHON_KEEP_TESTS", "FAASM_PYTHON_THREADS"], "yes")
    subprocess.run(command, env=os.environ | switches, timeout=UPLOAD_TIMEOUT, check=True)


class PackageRun:
    """One run of a package's tests."""

    def __init__(self, cluster: Cluster, name: str, suite: dict[str, Any], options: argparse.Namespace) -> None:
        self._cluster, self._name, self._suite, self._options = cluster, name, suite, options
        self._sample = {} if options.all else suite.get("sample", {})
        self._directory = f"/suites/{name}" if "copy" in suite else "/opt/packages"
        # `passed`, `skipped`, `explained` or `unexplained`, by test.
        self._outcomes: dict[str, str] = {}

    def run(self) -> bool:
        """Prints the unexplained failures and a summary. Returns whether the package meets its expectations."""
        if "copy" in self._suite:
            self._copy_tests()
        files = self._select_files()
        for start in range(0, len(files), FILES_PER_CALL):
            self._run_files(files[start : start + FILES_PER_CALL])
        counts = collections.Counter(self._outcomes.values())
        expected = 1 if self._options.only or self._options.seed else self._suite.get("passed", 1)
        print(
            f"{self._name}: {counts['passed']} passed (at least {expected} must), {counts['skipped']} skipped, "
            f"{counts['explained']} explained failures, {counts['unexplained']} unexplained failures",
            flush=True,
        )
        return counts["passed"] >= expected and not counts["unexplained"]

    def _copy_tests(self) -> None:
        source = self._cluster.directory / self._name
        source.mkdir()
        command = [str(TOOLCHAINS / "python/cross/sources"), "unpack", self._name]
        subprocess.run(command, cwd=source, timeout=COMMAND_TIMEOUT, check=True)
        for path in self._suite["copy"]:
            self._cluster.run("files", "put", source / path, f"{Cluster.user}{self._directory}/{path}")

    def _select_files(self) -> list[str]:
        files = json.loads(self._call({"list": self._suite["files"]}, check=True).stdout)
        files = [file for file in files if not matches(file, self._suite.get("exclude", []))]
        if self._options.only:
            return [file for file in files if matches(file, self._options.only)]
        count = min(len(files), self._sample.get("files", len(files)))
        return sorted(random.Random(self._options.seed).sample(files, count))

    def _run_files(self, files: list[str]) -> None:
        """A test that aborts its call has failed. Another call then runs the remaining ones."""
        request = {"arguments": [*files, *self._suite.get("arguments", [])], "exclude": self._suite.get("exclude", [])}
        request |= {"tests": self._sample.get("tests"), "seed": self._options.seed}
        started: list[str] = []
        while True:
            call, previous = self._call(request | {"done": started}, check=False), len(started)
            for line in re.findall(r"^@event (.*)$", call.stderr, re.MULTILINE):
                event, test, message = json.loads(line)
                if event == "started":
                    started.append(test)
                else:
                    self._record(test, event, message)
            if not call.returncode:
                return
            message = call.stderr.rpartition("\n@event ")[2] + call.stdout[-2000:]
            if len(started) == previous:
                self._record(" ".join(files), "failed", message)
                return
            self._record(started[-1], "failed", message)

    def _call(self, request: dict[str, Any], check: bool) -> subprocess.CompletedProcess[str]:
        file = self._cluster.write("request.json", json.dumps(request | {"directory": self._directory}))
        options = {"check": check, "errors": "replace", "timeout": CALL_TIMEOUT + COMMAND_TIMEOUT}
        return self._cluster.run("invoke", FUNCTION, "--input-file", file, **options)

    def _record(self, test: str, outcome: str, message: str) -> None:
        if self._outcomes.get(test) == "unexplained":
            return
        if outcome == "failed":
            is_explained = any(explains(it, test, message) for it in self._suite.get("failures", []))
            outcome = "explained" if is_explained else "unexplained"
            if not is_explained:
                print(f"FAILED {test}\n{message}", flush=True)
        self._outcomes[test] = outcome


def main() -> int:
    paths = sorted(TOOLCHAINS.glob("python/packages/*/tests.toml"))
    suites = {path.parent.name: tomllib.loads(path.read_text("utf-8")) for path in paths}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("packages", nargs="*", help=f"any of {', '.join(suites)} (default: the supported ones)")
    parser.add_argument("--all", action="store_true", help="run all tests instead of a sample")
    parser.add_argument("--only", action="append", metavar="GLOB", help="run only the files that match")
    parser.add_argument("--seed", type=int, default=0, help="choose another sample")
    parser.add_argument("--groups", action="store_true", help="only print the packages that share each function")
    options = parser.parse_args()
    if unknown := set(options.packages).difference(suites):
        parser.error(f"there is no recipe for {', '.join(sorted(unknown))}")
    names = options.packages or [name for name, suite in suites.items() if "passed" in suite]
    groups = [sorted(set(names).difference(*SEPARATE_GROUPS)), *(sorted(it.intersection(names)) for it in SEPARATE_GROUPS)]
    if options.groups:
        print(*(",".join(group) for group in groups if group))
        return 0
    results: list[bool] = []
    with Cluster() as cluster:
        for group in filter(None, groups):
            upload(cluster, {name: suites[name] for name in group})
            results += [PackageRun(cluster, name, suites[name], options).run() for name in group]
    return int(not results or not all(results))


if __name__ == "__main__":
    sys.exit(main())
