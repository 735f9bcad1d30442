"""Builds the test binaries, and lists their tests."""

from __future__ import annotations

import functools
import json
import os
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

from caches import cache_directory

ROOT = Path(__file__).resolve().parents[2]
# Listing the tests of a binary takes milliseconds.
LIST_SECONDS = 120
# Compiling the SDK's library takes less than a minute on an idle machine.
SDK_SECONDS = 900
PYTHON_SECONDS = 2 * 3600


@dataclass(frozen=True)
class Test:
    binary: str
    path: Path
    # The name within its binary.
    name: str
    # The value of FAASM_ABI, if the test runs once with each.
    abi: str = field(default="", compare=False)

    @property
    def is_in_library(self) -> bool:
        return self.binary.partition("::")[0] == "lib"

    def __str__(self) -> str:
        return f"{self.binary}::{self.name}" + (f"::{self.abi}" if self.abi else "")


def build(show: Callable[[str], None]) -> dict[str, Path]:
    """Returns the test binaries by name. The unit tests of a crate are in `lib::CRATE`."""
    command = ["cargo", "test", "--workspace", "--locked", "--lib", "--bins", "--test", "*", "--no-run"]
    command += ["--quiet", "--message-format=json-render-diagnostics"]
    binaries: dict[str, Path] = {}
    with subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE) as cargo:
        assert cargo.stdout is not None
        artifacts = (it for it in map(json.loads, cargo.stdout) if it["reason"] == "compiler-artifact")
        for count, artifact in enumerate(artifacts, 1):
            target = artifact["target"]
            show(f"Building: {count} targets are complete")
            if artifact["executable"] and artifact["profile"]["test"]:
                library = "lib::" + target["name"].removeprefix("faasm_")
                name = {"lib": library, "bin": "main"}.get(target["kind"][0], target["name"])
                if name in binaries:
                    sys.exit(f"test: two test binaries are named {name}")
                binaries[name] = Path(artifact["executable"])
            elif artifact["executable"] and target["name"] == "faasm":
                # The SDK's wrappers would otherwise prefer a release build, if that is newer.
                os.environ["FAASM"] = artifact["executable"]
    if cargo.returncode != 0:
        sys.exit("test: the build failed")
    return binaries


@functools.cache
def has_lp64() -> bool:
    """Whether the C libraries for LP64 are built."""
    command = [str(ROOT / "sdk/toolchains/c/build"), "--abi", "lp64", "--check"]
    return subprocess.run(command, check=False, timeout=LIST_SECONDS).returncode == 0


def build_sdk_library() -> None:
    """Compiles the SDK's library now, so that no test with a deadline waits for it."""
    for abi in ["-milp32", "-mlp64"] if has_lp64() else ["-milp32"]:
        for options in ([abi], [abi, "-pthread"]):
            command = [str(ROOT / "sdk/c/faasm-cc"), *options, "-x", "c", "-", "-o", os.devnull]
            output_of(command, SDK_SECONDS, "int main(void) { return 0; }")


def update_python_runtime() -> None:
    """Rebuilds the outdated parts of the Python runtime, if it is installed, so that the tests see every edit."""
    runtime = cache_directory() / "python"
    if (runtime / "python.wasm").exists():
        options = ["--with", "numpy"] if (runtime / "numpy/python.wasm").exists() else []
        output_of([str(ROOT / "sdk/toolchains/python/build"), *options], PYTHON_SECONDS)


def list_tests(binaries: dict[str, Path]) -> list[Test]:
    return [
        Test(binary, path, line.removesuffix(": test"))
        for binary, path in sorted(binaries.items())
        for line in output_of([str(path), "--list", "--format=terse"], LIST_SECONDS).splitlines()
        if line.endswith(": test")
    ]


def listed_in(file: Path, tests: list[Test]) -> set[Test]:
    """The tests whose names start with a line of the file. A line that matches none is an error."""
    lines = map(str.strip, file.read_text(encoding="utf-8").splitlines())
    names = {str(test): test for test in tests}
    listed: set[Test] = set()
    for prefix in (line for line in lines if line and not line.startswith("#")):
        matches = {test for name, test in names.items() if name.startswith(prefix)}
        if not matches:
            sys.exit(f"test: {file.name} lists `{prefix}`, but no test's name starts with that")
        listed |= matches
    return listed


def output_of(command: list[str], seconds: float, stdin: str = "") -> str:
    try:
        done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=seconds, check=False)
    except subprocess.TimeoutExpired:
        sys.exit(f"test: `{' '.join(command)}` did not finish within {seconds} s")
    if done.returncode != 0:
        sys.exit(f"{done.stderr}test: `{' '.join(command)}` failed with status {done.returncode}")
    return done.stdout
