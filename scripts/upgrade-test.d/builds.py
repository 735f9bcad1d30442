"""Finds or builds the two binaries."""

import os
import shutil
import subprocess
from dataclasses import dataclass, field
from pathlib import Path

from checks import TestError, say

REPO = Path(__file__).resolve().parents[2]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", REPO / "target")).resolve()


@dataclass
class Build:
    name: str
    binary: Path
    environment: dict[str, str] = field(default_factory=dict)


def cargo_build(source: Path, target: Path, is_release: bool = False) -> Path:
    command = ["cargo", "build", "--locked", "--bin", "faasm", "--target-dir", str(target)]
    subprocess.run([*command, "--release"] if is_release else command, cwd=source, check=True)
    return target / ("release/faasm" if is_release else "debug/faasm")


def old_build(given: str) -> Build:
    """It has its own cache, because its Python runtime would replace that of the new build."""
    cache = TARGET / "upgrade-test/cache"
    return Build("old", old_binary(given), {"FAASM_CACHE": str(cache)})


def set_up_toolchains(build: Build, languages: list[str], environment: dict[str, str]) -> None:
    """Builds what the cache lacks. That can take an hour, so it precedes the load and has no deadline."""
    for language in languages:
        say(f"Setting up the {build.name} build's toolchain for {language}")
        command = [str(build.binary), "setup", "--lang", language]
        subprocess.run(command, env=environment | build.environment, stdin=subprocess.DEVNULL, check=True)


def old_binary(given: str) -> Path:
    """Returns `given` if it is a file, and otherwise builds that commit."""
    if Path(given).is_file():
        return Path(given).resolve()
    verify = ["git", "rev-parse", "--quiet", "--verify", f"{given}^{{commit}}"]
    commit = subprocess.run(verify, cwd=REPO, capture_output=True, text=True, check=False).stdout
    if not commit:
        raise TestError(f"`{given}` is neither a file nor a commit")
    root = TARGET / "upgrade-test"
    binary = root / f"faasm-release-{commit[:12]}"
    if not binary.exists():
        say(f"Building {commit[:12]}")
        source = root / "source"
        shutil.rmtree(source, ignore_errors=True)
        source.mkdir(parents=True)
        archive = subprocess.check_output(["git", "archive", commit.strip()], cwd=REPO)
        # With the commit's own file times, cargo could mistake an earlier build for a current one.
        subprocess.run(["tar", "--touch", "-xC", source], input=archive, check=True)
        # An interrupted copy must not be mistaken for a cached binary.
        partial = binary.with_suffix(".part")
        # Under the test's load, a debug build takes more than ten minutes to compile Python.
        shutil.copy(cargo_build(source, root / "target", is_release=True), partial)
        partial.replace(binary)
    return binary
