"""How `init` finds or starts a cluster."""

from __future__ import annotations

import contextlib
import io
import json
import os
import signal
import socket
import subprocess
import sys
import unittest
from pathlib import Path
from unittest import mock

from file_server_checks import FileServerTest  # noqa: F401 - unittest runs it.
from support import BINARY, PATIENCE, Cluster, eventually

import faasm
from faasm import errors

cluster = Cluster()
tokens: dict[str, str] = {}


def setUpModule() -> None:
    cluster.start()
    unittest.addModuleCleanup(cluster.stop)
    for user in ("alice", "bob"):
        tokens[user] = json.loads(cluster.run("user", "add", user, "--json").stdout)["token"]


def node_process() -> subprocess.Popen[bytes]:
    """The process of the running temporary node."""
    from faasm._driver import _driver

    assert _driver.node is not None
    return _driver.node._process


class InitTest(unittest.TestCase):
    def setUp(self) -> None:
        """Gives each test a home directory without a cluster."""
        self.home = cluster.directory / self.id()
        self.home.mkdir()
        environment = mock.patch.dict(os.environ, HOME=str(self.home), XDG_CONFIG_HOME="")
        environment.start()
        self.addCleanup(environment.stop)
        self.addCleanup(faasm.shutdown)
        del os.environ["FAASM_DATA_DIR"]


class Selection(InitTest):
    def test_the_command_line_selects_the_same_user(self) -> None:
        directory = self.home / ".config/faasm"
        directory.mkdir(parents=True)
        (self.home / "a.token").write_text(f"# mine\r\nFAASM_TOKEN='{tokens['alice']}'\r\n", encoding="utf-16")
        (directory / "config.toml").write_text(
            f'current = "prod"\n[clusters.Prod]\nurl = "{cluster.nodes[0]["http"]}"\ntoken-file = "~/a.token"\n'
            f'[clusters.dir]\ndata_dir = "{os.path.relpath(cluster.data_dir, directory)}"\n',
            encoding="utf-8-sig",
        )
        bob, data_dir = tokens["bob"], str(cluster.data_dir)
        cases: list[tuple[dict[str, str], dict[str, str], str]] = [
            ({}, {}, "alice"),
            ({"address": "dir"}, {}, "admin"),
            ({}, {"FAASM_TOKEN": f" {bob}\r"}, "bob"),
            ({}, {"FAASM_DATA_DIR": data_dir}, "admin"),
            ({}, {"FAASM_CLUSTER": cluster.url, "FAASM_TOKEN": bob}, "bob"),
            ({"address": "prod"}, {"FAASM_CLUSTER": cluster.url, "FAASM_TOKEN": bob}, "alice"),
            ({"data_dir": data_dir}, {"FAASM_CLUSTER": cluster.url, "FAASM_TOKEN": bob}, "admin"),
            ({"data_dir": data_dir}, {"FAASM_TOKEN": bob}, "bob"),
            ({"address": cluster.url, "token": str(self.home / "a.token")}, {"FAASM_TOKEN": bob}, "alice"),
        ]
        flags = {"address": "--cluster", "data_dir": "--data-dir", "token": "--token"}
        for number, (arguments, variables, user) in enumerate(cases):
            with self.subTest(case=number), mock.patch.dict(os.environ, variables):
                options = [f"{flags[key]}={value}" for key, value in arguments.items()]
                command = [BINARY, "user", "whoami", "--json", *options]
                self.assertEqual(json.loads(subprocess.check_output(command, timeout=PATIENCE))["user"], user)
                with faasm.init(**arguments) as session:
                    self.assertEqual(session.user, user)

    def test_silent_and_closed_addresses_in_a_list_are_skipped(self) -> None:
        with socket.create_server(("127.0.0.1", 0)) as silent, socket.socket() as closed:
            closed.bind(("127.0.0.1", 0))
            urls = [*(f"http://127.0.0.1:{bound.getsockname()[1]}" for bound in (silent, closed)), cluster.url]
            os.environ["FAASM_TOKEN"] = tokens["alice"]
            for command in (["use", "prod", "--cluster", ", ".join(urls)], ["user", "whoami"]):
                subprocess.run([BINARY, *command], check=True, capture_output=True, timeout=PATIENCE)
            for address in (None, ",".join(urls)):
                with faasm.init(address) as session:
                    self.assertEqual(session.user, "alice")

    def test_the_admin_token_is_not_sent_to_a_cluster_that_is_given_by_address(self) -> None:
        os.environ["FAASM_DATA_DIR"] = str(cluster.data_dir)
        self.assertRaises(errors.PermissionDeniedError, faasm.init, cluster.url)
        self.assertFalse(faasm.is_initialized())

    def test_a_directory_whose_address_belongs_to_another_cluster_is_rejected(self) -> None:
        (self.home / "cluster.toml").write_text(f'id = "{"0" * 32}"\n[[nodes]]\nhttp = "{cluster.nodes[0]["http"]}"\n')
        self.assertRaisesRegex(errors.UnavailableError, "belongs to cluster", faasm.init, data_dir=self.home)

    def test_invalid_selections_name_the_cause(self) -> None:
        for pattern, address, options in [
            ("no cluster named prod", "prod", {}),
            ("invalid cluster address", "http://127.0.0.1:port", {}),
            ("invalid token", cluster.url, {"token": "two words"}),
            ("no valid CA certificate", cluster.url, {"ca": cluster.data_dir / "cluster.toml"}),
            ("no cluster found", "auto", {}),
            ("no cluster found", None, {"data_dir": self.home}),
        ]:
            self.assertRaisesRegex(errors.FaasmError, pattern, faasm.init, address, **options)

    def test_a_token_is_not_sent_to_another_machine_without_tls(self) -> None:
        from faasm._http.node import Node

        # Creating a node opens no connection.
        self.assertRaisesRegex(ValueError, "unencrypted", Node, "http://node.invalid:7001", "token")

    def test_init_is_idempotent_but_does_not_ignore_other_arguments(self) -> None:
        for _ in range(2):
            faasm.init(data_dir=cluster.data_dir, user="bob")
        self.assertEqual(faasm.init().user, "bob")
        self.assertRaisesRegex(ValueError, "shutdown", faasm.init, temporary=True)
        self.assertEqual(faasm.init(num_cpus=1, ignore_reinit_error=True).user, "bob")
        self.assertEqual([(node["NodeID"], node["Alive"]) for node in faasm.nodes()], [("n1", True)])
        self.assertLessEqual(faasm.available_resources()["CPU"], faasm.cluster_resources()["CPU"])


class TemporaryNode(InitTest):
    def test_a_missing_or_failing_binary_is_reported(self) -> None:
        os.environ["FAASM"] = str(self.home / "faasm")
        self.assertRaisesRegex(errors.UnavailableError, "requires the faasm command", faasm.init)
        (self.home / "faasm").write_text("#!/bin/sh\necho the disk is full >&2\nexit 1\n")
        (self.home / "faasm").chmod(0o755)
        self.assertRaisesRegex(errors.UnavailableError, "the disk is full", faasm.init)

    def test_num_cpus_limits_the_workers_but_pins_nothing(self) -> None:
        faasm.init(num_cpus=1)
        self.assertEqual(faasm.cluster_resources()["CPU"], 1)
        self.assertEqual(os.sched_getaffinity(node_process().pid), os.sched_getaffinity(0))

    def test_shutdown_reports_why_the_node_ended_early(self) -> None:
        binary = self.home / "faasm"
        binary.write_text(f'#!/bin/sh\nulimit -c 0 && ulimit -t 1000 && exec "{BINARY}" "$@"\n')
        binary.chmod(0o755)
        os.environ["FAASM"] = str(binary)
        faasm.init()
        node_process().send_signal(signal.SIGXCPU)
        node_process().wait(PATIENCE)
        with contextlib.redirect_stderr(io.StringIO()) as messages:
            faasm.shutdown()
        self.assertIn("ulimit -t", messages.getvalue())

    def test_it_survives_ctrl_c_and_exits_when_the_driver_is_killed(self) -> None:
        source = """
            import faasm, os, signal, sys, time
            signal.signal(signal.SIGINT, signal.default_int_handler)
            faasm.init(num_cpus=1)
            faasm.state.set("key", b"kept")
            try:
                os.killpg(0, signal.SIGINT)
                time.sleep(60)
            except KeyboardInterrupt:
                pass
            assert faasm.cluster_resources()["CPU"] == 1
            directory = faasm._session.backend().cluster.target.ca.parents[1]
            if os.fork() == 0:
                print(faasm.state.get("key").decode(), directory, flush=True)
            sys.stdin.read()
        """
        command = [sys.executable, cluster.write("temporary.py", source)]
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        with subprocess.Popen(command, **pipes, text=True, start_new_session=True) as driver:
            value, _, directory = driver.stdout.readline().strip().partition(" ")
            self.assertEqual(value, "kept", value or driver.stderr.read())
            self.assertTrue(Path(directory).exists())
            driver.send_signal(signal.SIGKILL)
            # The forked child is still running.
            eventually(lambda: not Path(directory).exists(), "the node deletes its data")


if __name__ == "__main__":
    unittest.main()
