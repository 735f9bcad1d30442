"""Tests the Debian package's maintainer scripts, and the decisions of `scripts/up --hosts`."""

import json
import os
import subprocess
import tempfile
import unittest
from pathlib import Path

SCRIPTS = Path(__file__).resolve().parents[2] / "scripts"
TIMEOUT_SECONDS = 60
NAMESPACE = ["unshare", "--map-root-user", "--mount"]
IN_ROOT = 'set -e; for path in /var/lib /run /etc; do mount --bind "$ROOT$path" $path; done; exec "$@" 2>&1'
LOG_REQUEST = 'echo "$*" >>"$ROOT/requests"'
UNIT = "etc/systemd/system/faasm.service"
LINK = "etc/systemd/system/multi-user.target.wants/faasm.service"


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


class SystemdHost(unittest.TestCase):
    """Runs scripts in a mount namespace with its own system directories, and with stubs of the system's commands."""

    def setUp(self) -> None:
        if subprocess.run([*NAMESPACE, "true"], capture_output=True, check=False).returncode != 0:
            self.skipTest("cannot create a mount namespace")
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        for directory in ("etc/faasm", "run/systemd/system", "var/lib"):
            (self.root / directory).mkdir(parents=True)
        self.write("requests", "")
        self.write("bin/id", "echo 1000")
        self.write("bin/sudo", 'shift; exec "$@"')
        for name in ("systemctl", "deb-systemd-invoke"):
            self.write(f"bin/{name}", LOG_REQUEST)

    def write(self, name: str, text: str) -> None:
        path = self.root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        path.chmod(0o755)

    def run_script(self, script: Path, *arguments: str) -> str:
        path = f"{self.root}/bin:{os.environ['PATH']}"
        variables = {"ROOT": str(self.root), "SYSCTL_ROOT": str(self.root), "PATH": path}
        return output_of([*NAMESPACE, "sh", "-c", IN_ROOT, "sh", "sh", script, *arguments], variables)

    def requests(self) -> list[str]:
        return [line for line in (self.root / "requests").read_text().splitlines() if "faasm" in line]


class HostsUp(SystemdHost):
    def setUp(self) -> None:
        super().setUp()
        self.write("node/files/scripts/hosts.d/remote", (SCRIPTS / "hosts.d/remote").read_text())
        self.write("node/files/scripts/provision", f'echo provision faasm >>"$ROOT/requests"; touch /{UNIT}')
        self.write("node/files/faasm", "#!/bin/sh\nfor _ in $(seq 100); do sleep 0.1; done")
        for name in ("arguments", "cluster/cluster.toml", "certs/node-key.pem"):
            self.write(f"node/files/{name}", "")
        (self.root / UNIT).parent.mkdir(parents=True)

    def start_and_stop(self) -> str:
        remote = self.root / "node/files/scripts/hosts.d/remote"
        return self.run_script(remote, "-", "start") + self.run_script(remote, "-", "stop")

    def test_a_new_node_becomes_a_service(self) -> None:
        self.start_and_stop()
        self.assertEqual(self.requests(), ["provision faasm", "stop faasm.service"])

    def test_a_service_gets_its_settings(self) -> None:
        self.write("node/files/scripts/provision", LOG_REQUEST)
        self.write("node/files/arguments", "--config CLUSTER --options OPTIONS")
        self.write("node/files/cluster/options.toml", "")
        self.run_script(self.root / "node/files/scripts/hosts.d/remote", "-", "start")
        arguments = "--config /etc/faasm/cluster.toml --options /etc/faasm/options.toml"
        self.assertIn(f"--options {self.root}/node/files/cluster/options.toml -- {arguments}", self.requests()[0])

    def test_a_node_that_has_run_as_a_plain_process_remains_one(self) -> None:
        self.write("node/data/certs/node-key.pem", "")
        self.assertIn("stopped the node", self.start_and_stop())
        self.assertEqual(self.requests(), [])

    def test_a_user_without_sudo_gets_a_plain_process(self) -> None:
        self.write("bin/sudo", "exit 1")
        self.assertIn("does not start at boot", self.start_and_stop())
        self.assertEqual(self.requests(), [])

    def test_the_data_of_another_node_is_not_taken_over(self) -> None:
        self.write("var/lib/faasm/identity.json", "")
        with self.assertRaises(subprocess.CalledProcessError) as failure:
            self.start_and_stop()
        self.assertIn("belongs to another node", failure.exception.output)
        self.assertEqual(self.requests(), [])


class MaintainerScripts(SystemdHost):
    def upgrade_and_purge(self) -> str:
        self.write(LINK, "")
        calls = (["postinst", "configure", "0.1"], ["prerm", "remove"], ["postrm", "purge"])
        return "".join(self.run_script(SCRIPTS / "package.d" / script, *arguments) for script, *arguments in calls)

    def test_the_packaged_service_is_restarted_stopped_and_disabled(self) -> None:
        self.write("etc/faasm/node.env", "FAASM_JOIN_TOKEN=secret\n")
        self.upgrade_and_purge()
        self.assertEqual(self.requests(), ["try-restart faasm.service", "stop faasm.service"])
        self.assertFalse((self.root / LINK).exists())
        self.assertFalse((self.root / "etc/faasm").exists())

    def test_a_first_installation_creates_private_arguments(self) -> None:
        self.write("bin/install", LOG_REQUEST)
        self.run_script(SCRIPTS / "package.d/postinst", "configure")
        self.assertIn("-D -m 0600 /usr/share/faasm/node.env /etc/faasm/node.env", self.requests())

    def test_a_first_installation_keeps_existing_arguments(self) -> None:
        self.write("etc/faasm/node.env", "FAASM_ARGUMENTS=--id 2\n")
        self.run_script(SCRIPTS / "package.d/postinst", "configure")
        self.assertEqual((self.root / "etc/faasm/node.env").read_text(), "FAASM_ARGUMENTS=--id 2\n")

    def test_a_provisioned_service_keeps_running_and_keeps_its_arguments(self) -> None:
        self.write(UNIT, (SCRIPTS.parent / "cluster/node.service").read_text())
        self.write("etc/faasm/node.env.provisioned", "FAASM_ARGUMENTS=--id 2\n")
        self.assertIn("which this package does not change", self.upgrade_and_purge())
        self.assertEqual(self.requests(), [])
        self.assertTrue((self.root / LINK).exists())
        self.assertEqual((self.root / "etc/faasm/node.env").read_text(), "FAASM_ARGUMENTS=--id 2\n")


if __name__ == "__main__":
    unittest.main()
