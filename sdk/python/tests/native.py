"""Native installations of numpy and mpi4py, with which the tests compare the WebAssembly builds."""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
from pathlib import Path

from support import COMMAND_TIMEOUT, RUNTIME

PYTHON = RUNTIME / "native/bin/python3.13"
# The versions that the runtime contains.
NUMPY, MPI4PY = "numpy==2.5.5", "mpi4py==4.1.2"


def environment(requirement: str, version: str = "3.13") -> dict[str, str]:
    """Returns an environment in which that version of Python finds the package. It is installed on first use."""
    directory = RUNTIME.parent / "python-tests" / f"{requirement.replace('==', '-')}-{version}"
    if not directory.exists():
        directory.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=directory.parent) as partial:
            target = Path(partial, "packages")
            options = ["--quiet", "--no-compile", "--only-binary=:all:", "--ignore-requires-python"]
            options += ["--python-version", version]
            command = [sys.executable, "-m", "pip", "install", *options, "--target", str(target), requirement]
            subprocess.run(command, check=True, timeout=COMMAND_TIMEOUT)
            target.rename(directory)
    path = os.pathsep.join([str(directory), os.environ["PYTHONPATH"]])
    return {**os.environ, "PYTHONPATH": path, "PYTHONDONTWRITEBYTECODE": "", "OPENBLAS_NUM_THREADS": "1"}


def output(command: list[str | Path], variables: dict[str, str], stdin: str = "") -> str:
    """Runs a native program, which must succeed, and returns its stdout."""
    done = subprocess.run(
        command, env=variables, input=stdin, capture_output=True, text=True, check=False, timeout=COMMAND_TIMEOUT
    )
    if done.returncode:
        raise AssertionError(f"{command} exited with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout
