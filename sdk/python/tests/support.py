"""Shared support for the tests: a real cluster, C functions, and drivers in their own processes.

`FAASM` names the binary. Importing this module makes `import faasm` use this checkout, and hides the
user's own cluster configuration. A test module typically starts with:

    cluster = Cluster()
    setUpModule, tearDownModule = cluster.start, cluster.stop
"""

from __future__ import annotations

import functools
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import textwrap
import time
import unittest
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

if TYPE_CHECKING:
    from typing_extensions import Self

SDK = Path(__file__).resolve().parents[1]
REPOSITORY = SDK.parents[1]
BINARY = os.path.abspath(shutil.which(os.environ.get("FAASM", "")) or REPOSITORY / "target/debug/faasm")
CACHE = Path(os.environ.get("FAASM_CACHE") or Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "faasm"))
RUNTIME = CACHE / "python"
CLIENT_FUNCTION = SDK / "tests/client_function.c"
# Long enough to compile the interpreter on a loaded machine.
COMMAND_TIMEOUT = 900
# For a condition that should hold almost at once.
PATIENCE = 60

T = TypeVar("T")

for name in ("FAASM_CLUSTER", "FAASM_DATA_DIR", "FAASM_TOKEN", "FAASM_CA"):
    os.environ.pop(name, None)
os.environ.update(
    FAASM=BINARY,
    FAASM_PYTHON_SDK=str(SDK),
    XDG_CONFIG_HOME=str(SDK / "tests/no-configuration"),
    PYTHONPATH=os.pathsep.join(filter(None, [str(SDK / "src"), os.environ.get("PYTHONPATH")])),
    PYTHONDONTWRITEBYTECODE="1",
)
sys.path.insert(0, str(SDK / "src"))
sys.dont_write_bytecode = True

needs_runtime = unittest.skipUnless(
    (RUNTIME / "python.wasm").exists(), "the Python runtime is not built: run `faasm setup --lang python`"
)
needs_numpy = unittest.skipUnless(
    (RUNTIME / "numpy/python.wasm").exists(), "numpy is not built: run `faasm setup --lang python --with numpy`"
)


def eventually(condition: Callable[[], T], what: str, seconds: float = PATIENCE) -> T:
    """Polls until the condition is true, and returns its value."""
    deadline = time.monotonic() + seconds
    while not (value := condition()):
        if time.monotonic() > deadline:
            raise AssertionError(f"timed out waiting until {what}")
        time.sleep(0.02)
    return value


class Cluster:
    """A local cluster in a temporary directory. `options` is the text of a node settings file."""

    user = "admin"

    def __init__(self, nodes: int = 1, options: str = "") -> None:
        self._size = nodes
        self._options = options
        self.nodes: list[dict[str, Any]] = []

    def start(self) -> None:
        """Starts the nodes. Until `stop`, commands, drivers and `faasm.init()` use this cluster by default."""
        self.directory = Path(tempfile.mkdtemp(prefix="faasm-test-"))
        self.data_dir = self.directory / "cluster"
        self._previous = os.environ.get("FAASM_DATA_DIR")
        os.environ["FAASM_DATA_DIR"] = str(self.data_dir)
        options = self.write("options.toml", self._options)
        try:
            started = self.run("cluster", "up", "--json", "--nodes", str(self._size), "--options", options)
        except BaseException:
            self.stop()
            raise
        self.nodes = json.loads(started.stdout)["nodes"]
        self.url: str = self.nodes[0]["url"]
        self.token = (self.data_dir / "admin.token").read_text().strip()
        self.ca = self.data_dir / "ca/ca.pem"

    def stop(self) -> None:
        """Disconnects this process, kills the nodes and deletes their data."""
        shutdown = getattr(sys.modules.get("faasm"), "shutdown", None)
        if shutdown:
            shutdown()
        status = self.run("cluster", "status", "--json", check=False).stdout
        for node in json.loads(status)["nodes"] if status else []:
            if node["pid"]:
                os.kill(node["pid"], signal.SIGKILL)
        del os.environ["FAASM_DATA_DIR"]
        if self._previous:
            os.environ["FAASM_DATA_DIR"] = self._previous
        try:
            _run([REPOSITORY / "tests/kit/report-panics", self.data_dir], True, {})
        finally:
            shutil.rmtree(self.directory, ignore_errors=True)

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def write(self, name: str, text: str) -> Path:
        """Writes dedented text to a file in the temporary directory."""
        path = self.directory / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(textwrap.dedent(text), encoding="utf-8")
        return path

    def run(self, *args: str | Path, check: bool = True, **options: Any) -> subprocess.CompletedProcess[str]:
        """Runs a `faasm` command. `options` are those of `subprocess.run`, such as `input` and `cwd`."""
        return _run([BINARY, "--data-dir", self.data_dir, *args], check, {"cwd": self.directory, **options})

    def python(self, source: str, check: bool = True, **options: Any) -> subprocess.CompletedProcess[str]:
        """Runs a driver script with this interpreter."""
        return _run([sys.executable, self.write("driver.py", source)], check, {"cwd": self.directory, **options})

    def upload_c(self, name: str, source: Path, *flags: str) -> None:
        """Compiles a C file, and uploads it as `admin/NAME` with the given upload flags."""
        module = self.directory / f"{name}.wasm"
        module.write_bytes(_compile(source))
        self.run("upload", f"{self.user}/{name}", module, *flags)

    def kill(self, index: int) -> None:
        """Kills a node without warning."""
        os.kill(self.nodes[index]["pid"], signal.SIGKILL)


@functools.cache
def _compile(source: Path) -> bytes:
    with tempfile.TemporaryDirectory() as directory:
        module = Path(directory, "module.wasm")
        _run([REPOSITORY / "sdk/c/faasm-cc", "-O1", source, "-o", module], True, {})
        return module.read_bytes()


def _run(command: list[str | Path], check: bool, options: dict[str, Any]) -> subprocess.CompletedProcess[str]:
    defaults: dict[str, Any] = {"input": "", "text": True, "timeout": COMMAND_TIMEOUT}
    done = subprocess.run(command, capture_output=True, check=False, **{**defaults, **options})
    if check and done.returncode:
        raise AssertionError(f"{command} exited with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done
