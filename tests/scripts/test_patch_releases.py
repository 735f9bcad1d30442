"""Tests the release step that looks for newer patch releases, with a stub of cargo."""

import os
import subprocess
import tempfile
import unittest
from pathlib import Path

STEP = Path(__file__).resolve().parents[2] / "scripts/release-check.d/patch-releases"
TIMEOUT_SECONDS = 60
INDEX = "    Updating crates.io index"
# The step must not change Cargo.lock.
CARGO = """#!/bin/sh
case " $* " in *" --dry-run "*) ;; *) exit 2 ;; esac
echo "$REPORT" >&2
exit "$STATUS"
"""


class PatchReleases(unittest.TestCase):
    def check(self, *report: str, cargo_status: int = 0, code: int) -> str:
        """Runs the step with this output of cargo, checks its exit code, and returns its output."""
        with tempfile.TemporaryDirectory() as directory:
            cargo = Path(directory, "cargo")
            cargo.write_text(CARGO)
            cargo.chmod(0o755)
            path = f"{directory}:{os.environ['PATH']}"
            variables = {"PATH": path, "REPORT": "\n".join(report), "STATUS": str(cargo_status)}
            step = subprocess.run(
                [STEP], env=variables, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False
            )
        output = step.stdout + step.stderr
        self.assertEqual(step.returncode, code, output)
        return output

    def test_other_crates_and_other_series_pass(self) -> None:
        self.check(
            INDEX,
            "    Updating rustls-webpki v0.103.1 -> v0.103.2",
            "    Updating tokio-rustls v0.26.1 -> v0.26.2",
            "   Unchanged wasmtime v48.0.12 (available: v52.0.1, requires Rust 1.98.0)",
            "   Unchanged h2 v0.4.21 (available: v0.5.0)",
            code=0,
        )

    def test_a_patch_release_of_each_crate_fails(self) -> None:
        for crate in ("wasmtime", "rustls", "quinn", "quinn-proto", "h2"):
            output = self.check(INDEX, f"    Updating {crate} v0.4.9 -> v0.4.10", code=1)
            self.assertIn(f"{crate} 0.4.9 -> 0.4.10", output)
            self.assertIn(f"`cargo update {crate}`", output)

    def test_a_patch_release_that_cargo_holds_back_fails(self) -> None:
        output = self.check(INDEX, "   Unchanged h2 v0.4.21 (available: v0.4.22, requires Rust 1.98.0)", code=1)
        self.assertIn("h2 0.4.21 -> 0.4.22 (held back)", output)

    def test_an_unreachable_registry_fails(self) -> None:
        output = self.check(INDEX, "error: download of config.json failed", cargo_status=101, code=1)
        self.assertIn("download of config.json failed", output)
        self.assertIn("check that cargo can reach its registry", output)

    def test_offline_mode_fails(self) -> None:
        output = self.check("     Locking 0 packages to latest compatible versions", code=1)
        self.assertIn("did not contact a registry", output)


if __name__ == "__main__":
    unittest.main()
