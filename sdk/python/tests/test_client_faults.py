"""The client under backpressure and the loss of nodes, over TLS."""

from __future__ import annotations

import os
import signal
import unittest
from unittest import mock

from support import CLIENT_FUNCTION, PATIENCE, Cluster, eventually

import faasm
from faasm import errors, state


class ClusterTest(unittest.TestCase):
    def start(self, nodes: int, options: str) -> Cluster:
        """Starts a cluster, and connects to it knowing only its first node."""
        cluster = Cluster(nodes, options)
        cluster.start()
        self.addCleanup(cluster.stop)
        cluster.upload_c("steps", CLIENT_FUNCTION)
        faasm.init(cluster.url, token=cluster.token, ca=cluster.ca)
        known = faasm._session.backend().cluster
        eventually(lambda: sum(node.up for node in known.nodes) == nodes, "all nodes are discovered")
        return cluster


class Failover(ClusterTest):
    def test_a_killed_node_fails_only_its_calls_and_only_those_with_retries_run_again(self) -> None:
        cluster = self.start(3, "[gateway]\ntls = true\n")
        self.assertTrue(cluster.url.startswith("https://"))
        data = os.urandom(3 << 20)
        self.assertTrue(faasm.invoke("steps", data).output == data)
        # Each node is the coordinator of one call of each kind.
        started: list[bytes] = []
        steps = ["print", "x", "await", "finish"]
        calls = {
            (retries, number): faasm.invoke_async(
                "steps", args=["mark", f"runs-{retries}-{number}", *steps], retries=retries, on_log=started.append
            )
            for retries in (0, 1)
            for number in range(3)
        }
        eventually(lambda: len(started) == 6, "all calls have started")
        cluster.kill(0)
        eventually(lambda: not faasm.nodes()[0]["Alive"], "the node is reported as down")
        state.set("finish", b"")
        failed = [key for key, future in calls.items() if future.exception(PATIENCE)]
        self.assertEqual([retries for retries, _ in failed], [0])
        self.assertIsInstance(calls[failed[0]].exception(), errors.NodeLostError)
        self.assertEqual([state.size(f"runs-0-{number}") for number in range(3)], [1, 1, 1])
        self.assertEqual(sorted(state.size(f"runs-1-{number}") for number in range(3)), [1, 1, 2])
        faasm.files.write("after", data)
        self.assertTrue(faasm.files.read("after") == data)
        self.assertEqual([node["Alive"] for node in faasm.nodes()], [False, True, True])

    def test_a_node_that_stops_responding_is_given_up(self) -> None:
        cluster = self.start(3, "")
        started: list[bytes] = []
        steps = ["print", "x", "await", "finish"]
        futures = [faasm.invoke_async("steps", args=steps, on_log=started.append) for _ in range(3)]
        eventually(lambda: len(started) == 3, "all calls have started")
        os.kill(cluster.nodes[0]["pid"], signal.SIGSTOP)
        eventually(lambda: any(future.done() for future in futures), "the stopped node's call fails")
        state.set("finish", b"")
        failures = [type(error) for future in futures if (error := future.exception(PATIENCE))]
        self.assertEqual(failures, [errors.NodeLostError])
        self.assertNotEqual(faasm.invoke("steps").node, "n1")

    def test_a_draining_node_gets_no_calls(self) -> None:
        self.start(3, "")
        faasm._session.backend().request("PUT", "/v1/nodes/n1/drain")
        futures = [faasm.invoke_async("steps") for _ in range(50)]
        self.assertNotIn("n1", {future.result(PATIENCE).node for future in futures})

    def test_calls_wait_for_a_restart_but_not_forever(self) -> None:
        cluster = self.start(1, "")
        cluster.run("cluster", "down")
        future = faasm.invoke_async("steps", b"back")
        cluster.run("cluster", "up")
        self.assertEqual(future.result(PATIENCE).output, b"back")
        cluster.run("cluster", "down")
        with mock.patch("faasm._http.dispatcher.RECONNECT_PATIENCE", 0.1):
            self.assertRaisesRegex(errors.UnavailableError, "refused", faasm.invoke, "steps")
        with mock.patch("faasm._http.blocking.RECONNECT_PATIENCE", 0.1):
            self.assertRaisesRegex(errors.UnavailableError, "refused", state.get, "key")

    def test_a_node_is_trusted_only_with_its_ca(self) -> None:
        with Cluster() as other, Cluster(1, "[gateway]\ntls = true\n") as cluster:
            self.assertRaisesRegex(errors.UnavailableError, "FAASM_CA", faasm.init, cluster.url)
            self.assertRaisesRegex(errors.UnavailableError, "certificate", faasm.init, cluster.url, ca=other.ca)
            self.assertEqual(faasm.init().url, cluster.url)


class Backpressure(ClusterTest):
    def test_a_reservation_that_no_node_can_hold_is_not_retried(self) -> None:
        self.start(1, '[memory]\nlimit = "1GiB"\n')
        future = faasm.invoke_async("steps", reserve_memory="900MiB")
        self.assertRaisesRegex(errors.OutOfMemoryError, "900 ?MiB", future.result, PATIENCE)

    def check_each_call_runs_once(self, options: str) -> None:
        self.start(1, options)
        futures = [faasm.invoke_async("steps", str(n), args=["mark", "runs", "sleep", "20"]) for n in range(100)]
        self.assertEqual([int(future.result(PATIENCE).output) for future in futures], list(range(100)))
        self.assertEqual(state.size("runs"), 100)

    def test_the_limit_on_requests(self) -> None:
        self.check_each_call_runs_once("[gateway]\nrequests_per_user = 4\n")

    def test_the_limit_on_connections(self) -> None:
        self.check_each_call_runs_once("[gateway]\nconnections_per_user = 8\n")

    def test_the_limit_on_connections_with_tls(self) -> None:
        self.check_each_call_runs_once("[gateway]\ntls = true\nconnections_per_address = 8\n")

    def test_the_limit_on_calls(self) -> None:
        self.check_each_call_runs_once("[calls]\nlive_per_user = 4\n")

    def test_thousands_of_calls_sleep_at_once_with_few_descriptors(self) -> None:
        cluster = self.start(1, "")
        cluster.python("""
            import faasm, resource, time
            resource.setrlimit(resource.RLIMIT_NOFILE, (256, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
            futures = [faasm.invoke_async("steps", args=["sleep", "600000"]) for _ in range(2500)]
            deadline = time.monotonic() + 60
            while len(faasm._session.backend().request("GET", "/v1/calls?limit=9999").json()["calls"]) != 1900:
                assert time.monotonic() < deadline
                time.sleep(0.2)
            assert not any(future.done() for future in futures)
        """)


if __name__ == "__main__":
    unittest.main()
