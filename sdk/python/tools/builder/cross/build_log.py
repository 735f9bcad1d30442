"""Runs the commands of a build, with their output in a log and a summary of their progress on stderr."""

import contextlib
import os
import re
import shlex
import signal
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from ..messages import BuildError, note

# The largest packages take about an hour on one core.
COMMAND_TIMEOUT_SECONDS = 4 * 3600
PROGRESS_INTERVAL_SECONDS = 15
# How long a build tool may take to stop its own children.
STOP_TIMEOUT_SECONDS = 10
# Only the end of a command's output is searched.
MAX_SEARCHED_BYTES = 1 << 20
MAX_CAUSE_LINES = 8
MAX_LINE_LENGTH = 300
# What ninja, Cargo, Cython and setuptools print as they advance.
PROGRESS = re.compile(r"^ *(\[\d+/\d+\]|Compiling \S+|building '\S+' extension)", re.MULTILINE)
CAUSE = re.compile(r"\berror(\[\w+\])?:|ERROR:|\w*(Error|Exception):|CMake Error|\.pyx:\d+:\d+:|Hunk .* FAILED")


class BuildLog:
    """The log of one build. `subject` names the package in messages, and `origin` says why it is needed."""

    def __init__(self, path: Path, subject: str, origin: str) -> None:
        self.path, self._subject, self._origin = path, subject, origin
        self._started = self._reported = time.monotonic()
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(b"")

    def error(self, cause: str) -> BuildError:
        """Returns the error for a failed build."""
        return BuildError(f"failed to build {self._subject} ({self._origin}): {cause}\nThe log is {self.path}")

    def run(self, activity: str, command: Sequence[str | Path], **options: Any) -> str:
        """Runs a command with the options of `subprocess.Popen`. Returns its output, or raises a BuildError."""
        deadline = time.monotonic() + COMMAND_TIMEOUT_SECONDS
        with self.path.open("ab", buffering=0) as log:
            log.write(os.fsencode(f"$ {shlex.join(map(str, command))}\n"))
            start = log.tell()
            # The command stays in this process group, so that Ctrl-C reaches all of its children.
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, **options)
        try:
            while not _has_exited(process, 1):
                if time.monotonic() > deadline:
                    raise self.error(f"{activity} did not finish within {COMMAND_TIMEOUT_SECONDS} s")
                self._show_progress(activity, start)
        finally:
            process.send_signal(signal.SIGINT)
            if not _has_exited(process, STOP_TIMEOUT_SECONDS):
                process.kill()
        if process.returncode == -signal.SIGINT:
            raise KeyboardInterrupt
        if process.returncode:
            raise self.error(f"{activity} failed:{summarize(self._output(start))}")
        return self._output(start)

    def _show_progress(self, activity: str, start: int) -> None:
        now = time.monotonic()
        if now - self._reported >= PROGRESS_INTERVAL_SECONDS:
            self._reported = now
            details = ": ".join([self._subject, activity, *PROGRESS.findall(self._output(start))[-1:]])
            note(f"{details} ({now - self._started:.0f} s)")

    def _output(self, start: int) -> str:
        with self.path.open("rb") as log:
            log.seek(max(start, self.path.stat().st_size - MAX_SEARCHED_BYTES))
            return log.read().decode(errors="replace")


def summarize(output: str) -> str:
    """The first errors in a command's output, or else its end, each on an indented line."""
    # CMake states the cause below the location.
    output = re.sub(r"CMake Error at .*:\n +", "CMake Error: ", output)
    lines = [line.strip() for line in re.sub(r"\x1b\[[\d;]*[mK]", "", output).splitlines() if line.strip()]
    causes = [line for line in dict.fromkeys(lines) if CAUSE.search(line) and "warning:" not in line]
    return "".join(f"\n  {line[:MAX_LINE_LENGTH]}" for line in causes[:MAX_CAUSE_LINES] or lines[-MAX_CAUSE_LINES:])


def _has_exited(process: subprocess.Popen[bytes], seconds: float) -> bool:
    with contextlib.suppress(subprocess.TimeoutExpired):
        process.wait(seconds)
    return process.returncode is not None
