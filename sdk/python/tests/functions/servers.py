"""One client for an application that runs as a function, under gunicorn or under uvicorn."""

from __future__ import annotations

import contextlib
import http.client
import importlib.metadata
import importlib.util
import os
import socket
import subprocess
import sys
import unittest
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

from support import PATIENCE, eventually

from .project import cluster

Body = bytes | Iterable[bytes] | None

needs_reference_servers = unittest.skipUnless(
    all(map(importlib.util.find_spec, ("gunicorn", "uvicorn", "flask", "starlette", "django"))),
    "gunicorn, uvicorn and the web frameworks are not installed: run `./scripts/setup --ci`",
)


class Reply(NamedTuple):
    status: int
    headers: http.client.HTTPMessage
    text: str


class Server(NamedTuple):
    name: str
    address: str
    # What precedes the application's paths in a request.
    prefix: str

    @contextlib.contextmanager
    def send(
        self, path: str, body: Body = None, headers: dict[str, str] | None = None, method: str = ""
    ) -> Iterator[http.client.HTTPConnection]:
        """Sends a request, and disconnects at the end of the block."""
        with contextlib.closing(http.client.HTTPConnection(self.address, timeout=PATIENCE)) as connection:
            method = method or ("GET" if body is None else "POST")
            connection.request(method, self.prefix + path, body, {"Host": "localhost", **(headers or {})})
            yield connection

    def request(self, path: str, body: Body = None, headers: dict[str, str] | None = None, method: str = "") -> Reply:
        with self.send(path, body, headers, method) as connection:
            response = connection.getresponse()
            return Reply(response.status, response.headers, response.read().decode())

    def set_flag(self, name: str) -> None:
        assert self.request(f"/flag/{name}", b"").text == "True"

    def wait_for_flag(self, name: str) -> None:
        eventually(lambda: self.request(f"/flag/{name}").text == "True", f"{self.name} sets {name}")


def same_version(package: str) -> str:
    """The requirement that gives a function the version that the reference servers use."""
    return f"{package}=={importlib.metadata.version(package)}"


def endpoint(function: str) -> Server:
    return Server(function, urlsplit(cluster.nodes[0]["web"]).netloc, f"/{function}")


def reference(
    case: type[unittest.TestCase], program: str, directory: Path, application: str, variables: dict[str, str]
) -> Server:
    """Runs gunicorn or uvicorn until the end of a test class, with the prefix of the directory's function."""
    prefix = f"/{cluster.user}/{directory.name}"
    with socket.create_server(("127.0.0.1", 0)) as listener:
        descriptor, port = listener.fileno(), listener.getsockname()[1]
        options = {
            "gunicorn": [f"--bind=fd://{descriptor}", "--threads=4", "--graceful-timeout=1"],
            "uvicorn": [f"--fd={descriptor}", f"--root-path={prefix}", "--timeout-graceful-shutdown=1"],
        }
        command = [sys.executable, "-m", program, "--log-level=warning", *options[program], application]
        environment = {**os.environ, **variables, "SCRIPT_NAME": prefix, "HOME": str(cluster.directory)}
        process = subprocess.Popen(command, cwd=directory, env=environment, pass_fds=[descriptor])
    case.addClassCleanup(process.wait, PATIENCE)
    case.addClassCleanup(process.terminate)
    # uvicorn expects a proxy to have removed the prefix.
    return Server(program, f"127.0.0.1:{port}", prefix if program == "gunicorn" else "")
