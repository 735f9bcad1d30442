"""Runs steps in order, and records their results under the hash of the working tree."""

import argparse
import fcntl
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Literal

from supervisor import Supervisor

# These keep the report readable in a terminal. The log has the complete output.
DETAIL_COLUMNS = 90
FAILURE_LINES = 20


@dataclass(frozen=True)
class Step:
    """A shell command that runs in the repository, and whose last line of output summarizes its result.

    RELEASE_TREE names the git tree under test. RELEASE_STEP_DIR is a directory that persists between attempts for that
    tree. The directories of the steps in `needs`, which must have passed, are next to it.

    A failure stands until it is discarded, unless the step is a preparation, which tests nothing.
    """

    name: str
    command: str
    timeout_seconds: float
    needs: tuple[str, ...] = ()
    is_preparation: bool = False


@dataclass(frozen=True)
class Result:
    status: Literal["passed", "failed", "timed out", "interrupted", "blocked", "invalidated", "not run"]
    seconds: float | None = None
    detail: str = ""


def hash_working_tree() -> str:
    """Stores all files that git does not ignore as a tree object, without changing the index. Returns its hash."""
    with tempfile.TemporaryDirectory() as directory:
        environment = os.environ | {"GIT_INDEX_FILE": f"{directory}/index"}

        def git(*arguments: str) -> str:
            return subprocess.check_output(["git", *arguments], env=environment, text=True, start_new_session=True)

        git("read-tree", "HEAD")
        git("add", "--all", "--", ".", ":(exclude)*.pyc")
        return git("write-tree").strip()


def format_duration(seconds: float | None) -> str:
    if seconds is None:
        return "-"
    minutes, rest = divmod(round(seconds), 60)
    return f"{minutes}m {rest:02}s"


def print_table(results: dict[str, Result]) -> None:
    rows = [("step", "result", "duration", "detail")]
    rows += [(name, it.status, format_duration(it.seconds), it.detail) for name, it in results.items()]
    width = max(len(row[0]) for row in rows)
    for name, status, duration, detail in rows:
        print(f"{name:{width}}  {status:11}  {duration:>8}  {detail[:DETAIL_COLUMNS]}".rstrip())


class ReleaseCheck:
    """The results for the content that the working tree has when this object is created."""

    def __init__(self, state: Path) -> None:
        self.tree = hash_working_tree()
        self.directory = state / self.tree[:12]

    def recorded(self, name: str) -> Result:
        try:
            return Result(**json.loads((self.directory / name / "result.json").read_text()))
        except (FileNotFoundError, ValueError, TypeError):
            return Result("not run")

    def discard(self, name: str) -> None:
        if (self.directory / name).exists():
            shutil.rmtree(self.directory / name)

    def run(self, steps: list[Step], supervisor: Supervisor) -> dict[str, Result]:
        results = {step.name: self.recorded(step.name) for step in steps}
        for step in steps:
            if supervisor.is_interrupted:
                break
            if results[step.name].status == "passed":
                print(f"{step.name}: already passed", flush=True)
            elif results[step.name].status in ("failed", "timed out") and not step.is_preparation:
                print(f"{step.name}: already {results[step.name].status}; --restart runs it again", flush=True)
            elif missing := [name for name in step.needs if self.recorded(name).status != "passed"]:
                results[step.name] = Result("blocked", detail=f"needs {', '.join(missing)}")
            else:
                results[step.name] = self._attempt(step, supervisor)
                if results[step.name].status == "invalidated":
                    break
        return results

    def _attempt(self, step: Step, supervisor: Supervisor) -> Result:
        directory, log = self.directory / step.name, self.directory / f"{step.name}.log"
        directory.mkdir(parents=True, exist_ok=True)
        print(f"{step.name}: running; the log is {log}", flush=True)
        started = time.monotonic()
        variables = {"RELEASE_TREE": self.tree, "RELEASE_STEP_DIR": str(directory)}
        code = supervisor.run(step.command, variables, log, step.timeout_seconds)
        seconds = time.monotonic() - started
        if hash_working_tree() != self.tree:
            # The step's partial results may belong to either content.
            self.discard(step.name)
            return Result("invalidated", seconds, "the working tree changed during this step; see `git status`")

        lines = log.read_text(errors="replace").strip().splitlines() or [""]
        summary = lines[-1].removeprefix("==>").strip()
        if code == 0:
            result = Result("passed", seconds, summary)
        elif code is not None:
            cause = f"exit code {code}" if code > 0 else f"signal {-code}"
            result = Result("failed", seconds, f"{cause}: {summary}")
        elif supervisor.is_interrupted:
            result = Result("interrupted", seconds)
        else:
            result = Result("timed out", seconds, f"the deadline is {format_duration(step.timeout_seconds)}")
        (directory / "result.json").write_text(json.dumps(asdict(result)))
        if result.status in ("failed", "timed out"):
            print("\n".join(f"    {line}" for line in lines[-FAILURE_LINES:]))
        print(f"{step.name}: {result.status} after {format_duration(seconds)}", flush=True)
        return result


@contextmanager
def lock_steps(steps: list[Step], directory: Path) -> Iterator[None]:
    """Prevents other runs from selecting these steps, or those whose output they use."""
    modes = {name: fcntl.LOCK_SH for step in steps for name in step.needs}
    modes |= {step.name: fcntl.LOCK_EX for step in steps}
    directory.mkdir(parents=True, exist_ok=True)
    with ExitStack() as files:
        for name, mode in modes.items():
            try:
                fcntl.flock(files.enter_context((directory / name).open("a+")), mode | fcntl.LOCK_NB)
            except BlockingIOError:
                sys.exit(f"release-check: another release check is using the step {name}; wait for it, or stop it")
        yield


def parse_arguments(names: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="release-check")
    parser.add_argument("steps", nargs="*", metavar="STEP")
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--list", action="store_true")
    mode.add_argument("--restart", action="store_true")
    arguments = parser.parse_intermixed_args()
    for name in arguments.steps:
        if name not in names:
            parser.error(f"unknown step {name}; the steps are {', '.join(names)}")
    return arguments


def main(steps: list[Step], repository: Path, state: Path) -> int:
    """Runs the command line and returns its exit code. Git must ignore `state`, which holds the results."""
    arguments = parse_arguments([step.name for step in steps])
    selected = [step for step in steps if step.name in arguments.steps] or steps
    os.chdir(repository)
    try:
        check = ReleaseCheck(state)
    except subprocess.CalledProcessError:
        sys.exit(f"release-check: failed to hash {repository}, which must be a git checkout")
    if arguments.list:
        signal.signal(signal.SIGPIPE, signal.SIG_DFL)
        print_table({step.name: check.recorded(step.name) for step in selected})
        return 0

    with lock_steps(selected, state / "locks"):
        if arguments.restart:
            for step in selected:
                check.discard(step.name)
        supervisor = Supervisor()
        results = check.run(selected, supervisor)
    print(f"\nResults for the tree {check.directory.name}, with logs in {check.directory}:\n")
    print_table(results)
    if supervisor.is_interrupted:
        return 130
    return 0 if all(result.status == "passed" for result in results.values()) else 1
