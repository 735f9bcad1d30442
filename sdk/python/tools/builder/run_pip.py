"""Runs the pip that setup installed, through `installer.py` with the user's configuration."""

import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

from .cross.trees import empty_directory
from .indexes.chooser import POLICY_VARIABLE
from .indexes.policy import IndexPolicy
from .messages import BuildError
from .runtime import Runtime

# installer.py and indexes/chooser.py depend on the internals of this version, which sdk/toolchains/sources.ini pins.
PIP_VERSION = "26.3.1"
# The function's own version comes first, because source distributions are built with this interpreter.
HOST_PYTHONS = ("python3.13", "python3", "/usr/bin/python3", "python3.14", "python3.12", "python3.11", "python3.10")
HOST_CHECK = "import ssl, sys; assert sys.version_info >= (3, 10); print(sys.executable)"
# Enough for hundreds of packages on a slow connection.
INSTALL_TIMEOUT_SECONDS = 1800
PROBE_TIMEOUT_SECONDS = 60
# The end of pip's output names the cause of a failure.
MAX_ERROR_LINES = 25
MAX_ERROR_LINE_LENGTH = 500


def describe_origin(chain: list[str], origin: str) -> str:
    """Says why a package is needed, given the packages that lead to it from a file of requirements."""
    return f"required by {' <- '.join([*reversed(chain), origin])}"


class Pip:
    """The pinned pip, under one of the system's interpreters. The runtime's own has no TLS."""

    def __init__(self, runtime: Runtime, root: Path, scratch: Path, policy: IndexPolicy) -> None:
        # Relative paths in requirements start at `root`.
        self.root, self._scratch = root, scratch
        self._versions = {"python": ".".join(map(str, sys.version_info[:3])), **runtime.package_versions()}
        # The wheels that are built here lack their extensions, so the user's own pip must not find them.
        self.environment = _environment() | {"PIP_CACHE_DIR": str(runtime.directory / "pip-cache")}
        self._python = self._find_python()
        self.directory = runtime.directory / f"pip-{PIP_VERSION}"
        if not self.directory.is_dir():
            raise BuildError(f"pip {PIP_VERSION} is not installed; run `faasm setup --lang python`")
        self.index_key = policy.key()
        self.environment.pop(POLICY_VARIABLE, None)
        if values := policy.for_chooser():
            self.environment[POLICY_VARIABLE] = self._write_json(values | {"pip": str(self.directory)})
        if url := policy.default_from_variable:
            # This variable takes precedence over pip's files, as pip's own does.
            self.environment.setdefault("PIP_INDEX_URL", url)

    def install(self, file: Path, origin: str, plan: dict[str, Any]) -> tuple[Path, dict[str, Any]]:
        """Installs a file of requirements. Returns the directory with the packages, and the installer's report."""
        output = empty_directory(self._scratch / "output")
        target, report = empty_directory(output / "packages"), output / "report.json"
        command = self._command(plan | {"output": str(output)}, "install")
        command += ["--requirement", file, "--target", target, "--no-compile", "--no-warn-conflicts"]
        succeeded, messages = self._run(command, self.root, INSTALL_TIMEOUT_SECONDS)
        if not succeeded:
            details = _tail(messages.replace(str(file), origin))
            raise BuildError(f"failed to install the requirements in {origin}:\n{details}")
        resolved = json.loads(report.read_bytes())
        # Build tools come from the indexes that the requirements name.
        self.environment |= resolved.get("index_variables", {})
        return target, resolved

    def download_command(self, requires: list[str], constraint: str, destination: Path) -> list[str | Path]:
        """The command that downloads the wheels of build tools for the runtime's native interpreter."""
        constraints = self._scratch / "constraints.txt"
        constraints.write_text(constraint, encoding="utf-8")
        return self._command({}, "download", "--only-binary=:all:", "-c", constraints, "--dest", destination, *requires)

    def _command(self, plan: dict[str, Any], *arguments: str | Path) -> list[str | Path]:
        script = Path(__file__).with_name("installer.py")
        return [self._python, script, self.directory, self._write_json(plan | {"versions": self._versions}), *arguments]

    def _write_json(self, value: dict[str, Any]) -> str:
        """Returns the path of a new file, which only this user can read."""
        with tempfile.NamedTemporaryFile("w", encoding="utf-8", dir=self._scratch, delete=False) as file:
            json.dump(value, file)
        return file.name

    def _run(self, command: list[str | Path], directory: Path, timeout: int) -> tuple[bool, str]:
        # A file rather than a pipe, which a process that a build leaves behind would hold open.
        with tempfile.TemporaryFile() as log:
            options: dict[str, Any] = {"cwd": directory, "stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
            try:
                done = subprocess.run(command, env=self.environment, timeout=timeout, check=False, **options)
            except subprocess.TimeoutExpired:
                raise BuildError(f"pip did not finish within {timeout} s; check the network connection") from None
            if done.returncode == -signal.SIGINT:
                raise KeyboardInterrupt
            log.seek(0)
            return done.returncode == 0, log.read().decode(errors="replace")

    def _find_python(self) -> str:
        for python in filter(None, map(shutil.which, HOST_PYTHONS)):
            succeeded, output = self._run([python, "-c", HOST_CHECK], self._scratch, PROBE_TIMEOUT_SECONDS)
            if succeeded and output.strip():
                return output.splitlines()[-1]
        raise BuildError("installing requirements needs Python 3.10 or later with the ssl module; install python3")


def _environment() -> dict[str, str]:
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTHON")}
    return environment | {
        # Without a compiler, a source distribution omits an optional extension, or else fails early.
        **dict.fromkeys(["CC", "CXX", "FC", "RUSTC", "CARGO"], "false"),
        **dict.fromkeys(["PIP_REQUIRE_VIRTUALENV", "PIP_USER"], "0"),
        **dict.fromkeys(["PIP_NO_INPUT", "PIP_DISABLE_PIP_VERSION_CHECK", "PIP_NO_COLOR", "PYTHONUTF8"], "1"),
        "PIP_ROOT_USER_ACTION": "ignore",
        "PIP_PROGRESS_BAR": "off",
    }


def _tail(output: str) -> str:
    routine = ("Collecting ", "Downloading ", "Using cached ", "Looking in ", "Processing ", "copying ", "creating ")
    lines = [line for line in output.splitlines() if line.strip() and not line.lstrip().startswith(routine)]
    return "\n".join(f"  {line[:MAX_ERROR_LINE_LENGTH]}" for line in lines[-MAX_ERROR_LINES:])
