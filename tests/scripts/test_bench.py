"""Tests the command line of scripts/bench."""

import os
import subprocess
import tempfile
import unittest
from pathlib import Path

BENCH = Path(__file__).resolve().parents[2] / "scripts/bench"


class Help(unittest.TestCase):
    def test_every_benchmark_prints_its_usage_without_a_build(self) -> None:
        with tempfile.TemporaryDirectory() as directory:
            cargo = Path(directory, "cargo")
            cargo.write_text("#!/bin/sh\necho 'cargo was started' >&2\nexit 1\n")
            cargo.chmod(0o755)
            environment = os.environ | {"PATH": f"{directory}:{os.environ['PATH']}", "FAASM_BIN": ""}

            def bench(*arguments: str) -> str:
                return subprocess.check_output([BENCH, *arguments], env=environment, encoding="utf-8", timeout=60)

            names = bench("--list").split()
            self.assertIn("calls", names)
            for name in names:
                with self.subTest(name):
                    self.assertRegex(bench(name, "--help"), rf"(?i)usage: (scripts/bench )?{name}\b")
