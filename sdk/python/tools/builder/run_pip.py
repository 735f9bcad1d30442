"""Runs the pip that setup installed, through `installer.py` with the user's configuration."""

import json
import os
import re
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path
from typing import Any

from .messages import BuildError
from .requirements import normalize

# installer.py depends on the internals of this version, which sdk/toolchains/sources.ini pins.
PIP_VERSION = "26.3.1"
# The function's own version comes first, because source distributions are built with this interpreter.
HOST_PYTHONS = ("python3.13", "python3", "/usr/bin/python3", "python3.14", "python3.12", "python3.11", "python3.10")
HOST_CHECK = "import ssl, sys; assert sys.version_info >= (3, 10); print(sys.executable)"
# Enough for hundreds of packages on a slow connection.
INSTALL_TIMEOUT_SECONDS = 1800
PROBE_TIMEOUT_SECONDS = 60
# The end of pip's output names the cause of a failure.
MAX_ERROR_LINES = 25
MAX_ERROR_LINE_LENGTH = 300
# The line with which pip starts on a package, from an index or from a file, with the requirements that lead to it.
COLLECTED = re.compile(
    r"^(?:Collecting |Processing (?:[^(\n]*/)?)(\w[\w.-]*?)(?:-\d[\w.]*)?(?![\w.-]).*?(?: \(from (.*)\))?$",
    re.MULTILINE,
)
# uv's variables, with those of pip that they stand in for.
INDEX_ALIASES = {
    "UV_DEFAULT_INDEX": "PIP_INDEX_URL",
    "UV_INDEX_URL": "PIP_INDEX_URL",
    "UV_EXTRA_INDEX_URL": "PIP_EXTRA_INDEX_URL",
}


def describe_origin(chain: list[str], origin: str) -> str:
    """Says why a package is needed, given the packages that lead to it from a file of requirements."""
    return f"required by {' <- '.join([*reversed(chain), origin])}"


class Pip:
    """The pinned pip, under one of the system's interpreters. The runtime's own has no TLS."""

    def __init__(self, runtime_directory: Path, scratch: Path) -> None:
        self._scratch = scratch
        # The wheels that are built here lack their extensions, so the user's own pip must not find them.
        self._environment = _environment() | {"PIP_CACHE_DIR": str(runtime_directory / "pip-cache")}
        self._python = self._find_python()
        self._directory = runtime_directory / f"pip-{PIP_VERSION}"
        if not self._directory.is_dir():
            raise BuildError(f"pip {PIP_VERSION} is not installed; run `faasm setup --lang python`")

    def install(self, file: Path, origin: str, root: Path, versions: dict[str, str]) -> tuple[Path, dict[str, Any]]:
        """Installs a file of requirements. Returns the directory with the packages, and the installer's report."""
        target, report = self._scratch / "packages", self._scratch / "report.json"
        target.mkdir()
        script = Path(__file__).with_name("installer.py")
        command: list[str | Path] = [self._python, script, self._directory, json.dumps(versions), report, "install"]
        command += ["--requirement", file, "--target", target, "--no-compile", "--no-warn-conflicts"]
        succeeded, output = self._run(command, root, INSTALL_TIMEOUT_SECONDS)
        resolved = json.loads(report.read_bytes()) if report.exists() else {"packages": {}}
        if not succeeded:
            raise _install_error(output.replace(str(file), origin), origin, resolved["packages"])
        return target, resolved

    def _run(self, command: list[str | Path], directory: Path, timeout: int) -> tuple[bool, str]:
        # A file rather than a pipe, which a process that a build leaves behind would hold open.
        with tempfile.TemporaryFile() as log:
            options: dict[str, Any] = {"cwd": directory, "stdin": subprocess.DEVNULL, "stdout": log, "stderr": log}
            try:
                done = subprocess.run(command, env=self._environment, timeout=timeout, check=False, **options)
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
    for alias, name in INDEX_ALIASES.items():
        if environment.get(alias):
            environment.setdefault(name, environment[alias])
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


def _install_error(output: str, origin: str, packages: dict[str, Any]) -> BuildError:
    """Explains a failure, with the package that could not be built if that was the cause."""
    name, chain = None, []
    if failed := re.search(r"^Failed to build (\S+)", output, re.MULTILINE):
        name = normalize(failed[1])
        chain = packages.get(name, {}).get("chain", [])
    elif "subprocess-exited-with-error" in output:
        # pip runs a package's build backend for its metadata right after collecting it.
        for collected in COLLECTED.finditer(output):
            parents = (re.match(r"\w[\w.-]*", parent) for parent in reversed((collected[2] or "").split("->")))
            name, chain = normalize(collected[1]), [normalize(parent[0]) for parent in parents if parent]
    if name is None:
        return BuildError(f"failed to install the requirements in {origin}:\n{_tail(output)}")
    return BuildError(
        f"{name} ({describe_origin(chain, origin)}) has no pure-Python wheel and failed to build from source, probably "
        f"because it has native code, which functions cannot load:\n{_tail(output)}"
    )
