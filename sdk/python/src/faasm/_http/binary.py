"""Finds and runs the `faasm` binary."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from ..errors import TimedOutError, UnavailableError

# A command may have to build large packages from source.
COMMAND_TIMEOUT = 4 * 3600
# The messages of a command that completes sooner are of no interest.
_PROGRESS_DELAY = 5
_PROGRESS_INTERVAL = 1


def _bundled_binary() -> str | None:
    """Returns the binary of the platform wheel. It is not in `PATH` unless its environment is activated."""
    site = Path(__file__).parents[2]
    for record in site.glob("faasm-*.dist-info/RECORD"):
        if listed := re.search(r"^((?:.*/)?bin/faasm),", record.read_text("utf-8"), re.MULTILINE):
            # `pip install --target` moves the file without correcting the record.
            return shutil.which(str(site / "bin/faasm")) or shutil.which(os.path.normpath(site / listed[1]))
    return None


def find_binary(purpose: str) -> str:
    """Returns the binary that `FAASM` names, else this package's, else the one in `PATH`. `purpose` is for the error."""
    name = os.environ.get("FAASM") or _bundled_binary() or "faasm"
    found = shutil.which(name)
    if found is None:
        raise UnavailableError(
            f"{purpose} requires the faasm command, but `{name}` was not found or is not executable; "
            "install it in PATH, or set FAASM to its path"
        )
    return os.path.abspath(found)


def run_command(
    command: Sequence[str], environment: Mapping[str, str], on_progress: Callable[[str], None]
) -> subprocess.CompletedProcess[bytes]:
    """Captures a command's output. If it is slow, its messages other than warnings and errors go to `on_progress`."""
    deadline = time.monotonic() + COMMAND_TIMEOUT
    pause, reported = _PROGRESS_DELAY, 0
    pipe = subprocess.PIPE
    with subprocess.Popen(command, env=environment, stdin=subprocess.DEVNULL, stdout=pipe, stderr=pipe) as process:
        try:
            while time.monotonic() < deadline:
                try:
                    output, messages = process.communicate(timeout=pause)
                    return subprocess.CompletedProcess(command, process.returncode, output, messages)
                except subprocess.TimeoutExpired as running:
                    *lines, _incomplete = (running.stderr or b"").partition(b"faasm: error: ")[0].split(b"\n")
                for line in lines[reported:]:
                    if line and not line.startswith(b"faasm: warning: "):
                        on_progress(line.decode(errors="replace"))
                pause, reported = _PROGRESS_INTERVAL, len(lines)
        finally:
            process.kill()
    raise TimedOutError(f"`{' '.join(command)}` did not complete within {COMMAND_TIMEOUT} s")
