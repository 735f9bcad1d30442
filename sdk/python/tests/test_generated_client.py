"""A client that openapi-python-client generates from `/v1/openapi.json` works without changes."""

from __future__ import annotations

import os
import subprocess
import unittest
from pathlib import Path

from support import COMMAND_TIMEOUT, REPOSITORY, RUNTIME, SDK, Cluster

TOOLS = Path(os.environ.get("FAASM_CACHE") or RUNTIME.parent) / "openapi-generator/bin"


@unittest.skipUnless(
    (TOOLS / "openapi-python-client").exists(), "openapi-python-client is not installed: run ./scripts/setup"
)
class GeneratedClient(unittest.TestCase):
    def run_tool(self, cluster: Cluster, *command: str | Path) -> None:
        variables = {"PATH": f"{TOOLS}{os.pathsep}{os.environ['PATH']}", "PYTHONPATH": str(cluster.directory)}
        done = subprocess.run(
            command,
            cwd=cluster.directory,
            env={**os.environ, **variables, "URL": cluster.url, "TOKEN": cluster.token},
            capture_output=True,
            text=True,
            timeout=COMMAND_TIMEOUT,
            check=False,
        )
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)

    def test_it_is_generated_without_warnings_and_uses_the_api(self) -> None:
        with Cluster() as cluster:
            for name in ("echo", "trap"):
                cluster.run("cc", REPOSITORY / f"tests/guests/{name}.c", "-o", f"{name}.wasm")
            source = ["--url", f"{cluster.url}/v1/openapi.json"]
            output = ["--meta", "none", "--output-path", "faasm_client"]
            self.run_tool(cluster, "openapi-python-client", "generate", "--fail-on-warning", *source, *output)
            self.run_tool(cluster, TOOLS / "python", SDK / "tests/generated_client_checks.py")
