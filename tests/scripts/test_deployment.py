"""Tests the Debian package's maintainer scripts, and how `scripts/up --hosts` counts the nodes that are ready."""

import json
import os
import subprocess
import tempfile
import unittest
from pathlib import Path

SCRIPTS = Path(__file__).resolve().parents[2] / "scripts"
TIMEOUT_SECONDS = 60
NAMESPACE = ["unshare", "--map-root-user", "--mount"]
IN_ROOT = 'mount --bind "$ROOT/etc" /etc && mount --bind "$ROOT/run" /run && exec "$@"'


def output_of(command: list[str | Path], variables: dict[str, str], stdin: str = "") -> str:
    return subprocess.check_output(command, env=os.environ | variables, input=stdin, text=True, timeout=TIMEOUT_SECONDS)


class ReadyNodes(unittest.TestCase):
    def count(self, listed: int, sessions: dict[str, str | None]) -> int:
        nodes = [{"node": node, "session": session} for node, session in sessions.items()]
        script = f'source "$0" && count_ready {listed}'
        report = json.dumps({"nodes": nodes}, indent=2)
        return int(output_of(["bash", "-c", script, SCRIPTS / "hosts.d/describe.sh"], {}, report))

    def test_nodes_that_joined_later_do_not_count(self) -> None:
        self.assertEqual(self.count(2, {"n1": "i1", "n2": "i1", "n10": "i1"}), 2)
        self.assertEqual(self.count(2, {"n1": "i1", "n2": None, "n3": "i1"}), 1)


class MaintainerScripts(unittest.TestCase):
    """The scripts run in a mount namespace with their own /etc and /run, and with stubs of systemd's commands."""

    def setUp(self) -> None:
        if subprocess.run([*NAMESPACE, "true"], capture_output=True, check=False).returncode != 0:
            self.skipTest("cannot create a mount namespace")
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.units = self.root / "etc/systemd/system"
        self.link = self.units / "multi-user.target.wants/faasm.service"
        for directory in (self.link.parent, self.root / "etc/faasm", self.root / "run/systemd/system"):
            directory.mkdir(parents=True)
        self.link.touch()
        for name in ("id", "systemctl", "deb-systemd-invoke"):
            (self.root / name).write_text('#!/bin/sh\necho "$*" >>"$ROOT/requests"\n')
            (self.root / name).chmod(0o755)

    def upgrade_and_purge(self) -> str:
        variables = {"ROOT": str(self.root), "SYSCTL_ROOT": str(self.root), "PATH": f"{self.root}:{os.environ['PATH']}"}
        output = ""
        for script, *arguments in (["postinst", "configure", "0.1"], ["prerm", "remove"], ["postrm", "purge"]):
            command = [*NAMESPACE, "sh", "-c", IN_ROOT, "sh", "sh", SCRIPTS / "package.d" / script, *arguments]
            output += output_of(command, variables)
        return output

    def requests(self) -> list[str]:
        return [line for line in (self.root / "requests").read_text().splitlines() if line.endswith(".service")]

    def test_the_packaged_service_is_restarted_stopped_and_disabled(self) -> None:
        self.upgrade_and_purge()
        self.assertEqual(self.requests(), ["try-restart faasm.service", "stop faasm.service"])
        self.assertFalse(self.link.exists())

    def test_a_provisioned_service_keeps_running_and_keeps_its_arguments(self) -> None:
        (self.units / "faasm.service").write_text((SCRIPTS.parent / "cluster/node.service").read_text())
        (self.root / "etc/faasm/node.env.provisioned").write_text("FAASM_ARGUMENTS=--id 2\n")
        self.assertIn("which this package does not change", self.upgrade_and_purge())
        self.assertEqual(self.requests(), [])
        self.assertTrue(self.link.exists())
        self.assertEqual((self.root / "etc/faasm/node.env").read_text(), "FAASM_ARGUMENTS=--id 2\n")


if __name__ == "__main__":
    unittest.main()
