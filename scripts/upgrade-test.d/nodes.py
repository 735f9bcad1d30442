"""Starts and stops the nodes, and sends them requests and commands."""

import http.client
import itertools
import json
import os
import signal
import subprocess
import time
import tomllib
from pathlib import Path
from typing import Any

from builds import Build
from checks import TIMEOUT_S, TestError, wait_for

NODES = ("n1", "n2", "n3")
ANY_PORTS = ("--http", "127.0.0.1:0", "--quic", "127.0.0.1:0")
# Allows the nodes to compile the Python interpreter on a busy machine.
COMMAND_TIMEOUT_S = 1800


def checked(request: str, status: int, reply: bytes) -> bytes:
    if status // 100 != 2:
        raise TestError(f"{request}: status {status}: {reply.decode(errors='replace').strip()}")
    return reply


class Cluster:
    def __init__(self, root: Path, options: Path | None) -> None:
        self.root = root
        self.options = ["--options", str(options)] if options else []
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.headers: dict[str, str] = {}
        self.addresses: dict[str, str] = {}
        self.environment = {k: v for k, v in os.environ.items() if not k.startswith("FAASM_")}
        if "FAASM_CACHE" in os.environ:
            self.environment["FAASM_CACHE"] = os.environ["FAASM_CACHE"]
        # Keeps the user's own backup key and default cluster out of the test.
        self.environment["XDG_CONFIG_HOME"] = str(root / "config")

    def create(self, build: Build) -> None:
        self.start("n1", build, "--bootstrap", *ANY_PORTS)
        token = self.faasm(build, "nodes", "token", "--uses", "2")
        for node in NODES[1:]:
            self.start(node, build, "--join", self.addresses["n1"], "--token", token, *ANY_PORTS)
        self.faasm(build, "upgrade", "wait")
        self.headers["Authorization"] = (
            f"Bearer {(self.root / 'n1/admin.token').read_text().strip()}"
        )
        for user in ("load", "trial", "carried"):
            self.call("PUT", f"/v1/users/{user}")

    def faasm(self, build: Build, *arguments: str) -> str:
        return self.run(build, str(build.binary), *arguments)

    def run(self, build: Build, *command: str) -> str:
        """Runs a client of n1, and returns its stdout."""
        selection = {"FAASM": str(build.binary), "FAASM_DATA_DIR": str(self.root / "n1")}
        done = subprocess.run(
            command,
            env=self.environment | build.environment | selection,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=COMMAND_TIMEOUT_S,
            check=False,
        )
        if done.returncode != 0:
            raise TestError(f"{' '.join(command)} failed: {(done.stderr or done.stdout).strip()}")
        return done.stdout.strip()

    def spawn(self, node: str, build: Build, *arguments: str) -> subprocess.Popen[bytes]:
        command = [str(build.binary), "node", "--data-dir", str(self.root / node), *arguments]
        command += ["--web", "127.0.0.1:0", *self.options]
        with open(self.root / f"{node}.log", "ab") as log:
            environment = self.environment | build.environment
            self.processes[node] = subprocess.Popen(command, env=environment, stderr=log)
        return self.processes[node]

    def last_log_line(self, node: str) -> str:
        return (self.root / f"{node}.log").read_text().splitlines()[-1]

    def start(self, node: str, build: Build, *arguments: str) -> None:
        process = self.spawn(node, build, *arguments)

        def is_ready() -> bool:
            if process.poll() is not None:
                raise TestError(f"{node} did not start: {self.last_log_line(node)}")
            if not (self.root / node / "node.toml").exists():
                return False
            members = tomllib.loads((self.root / node / "cluster.toml").read_text())["nodes"]
            self.addresses[node] = next(m["http"] for m in members if f"n{m['id']}" == node)
            return self.request(node, "GET", "/readyz")[0] == 200

        wait_for(f"{node} to be ready", is_ready)

    def stop(self, node: str) -> None:
        self.processes[node].send_signal(signal.SIGTERM)
        if self.processes[node].wait(TIMEOUT_S) != 0:
            raise TestError(f"{node} did not stop cleanly: {self.last_log_line(node)}")

    def kill_all(self) -> None:
        for process in self.processes.values():
            process.kill()
            process.wait()

    def request(
        self, node: str, method: str, path: str, body: bytes = b"", key: str = ""
    ) -> tuple[int, bytes]:
        """Returns the status and the body. The status is 0 if the node did not respond."""
        connection = http.client.HTTPConnection(self.addresses[node], timeout=TIMEOUT_S)
        try:
            connection.request(
                method, path, body, self.headers | ({"Idempotency-Key": key} if key else {})
            )
            response = connection.getresponse()
            return response.status, response.read()
        except (OSError, http.client.HTTPException) as error:
            return 0, str(error).encode()
        finally:
            connection.close()

    def call(
        self, method: str, path: str, body: bytes = b"", key: str = "", first: int = 0
    ) -> bytes:
        """Sends a request as a client should: to the next node, if one is down or returns 503."""
        deadline = time.monotonic() + TIMEOUT_S
        for turn in itertools.count(first):
            status, reply = self.request(NODES[turn % len(NODES)], method, path, body, key)
            if status not in (0, 503) or time.monotonic() > deadline:
                break
            time.sleep(0.02)
        return checked(f"{method} {path}", status, reply)

    def send(self, method: str, path: str, body: bytes = b"", node: str = "n1") -> bytes:
        """Sends a request once, by default to the node that is upgraded first."""
        return checked(f"{method} {path} at {node}", *self.request(node, method, path, body))

    def json(self, method: str, path: str, body: bytes = b"") -> Any:
        return json.loads(self.send(method, path, body))
