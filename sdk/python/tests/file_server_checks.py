"""Connections without the token cannot exhaust a driver. `test_client_init` runs these tests, which need no node."""

import contextlib
import os
import socket
import tempfile
import threading
import time
import unittest
from unittest import mock

import support  # noqa: F401 - It makes `faasm` importable.

from faasm._driver_files import client
from faasm._driver_files.protocol import HOST
from faasm._driver_files.server import FileServer
from faasm.errors import UnavailableError

LISTENER = "faasm._driver_files.listener"
MAX_UNAUTHENTICATED = 64
# Less than the deadline for authentication, which therefore cannot explain a closed connection.
WAIT_SECONDS = 5


def is_closed(connection):
    """Waits for the server to close a connection, on which it must send nothing."""
    try:
        return connection.recv(1) == b""
    except ConnectionError:
        return True
    except TimeoutError:
        return False


class FileServerTest(unittest.TestCase):
    def setUp(self):
        self.directory = self.enterContext(tempfile.TemporaryDirectory())
        self.enterContext(mock.patch.object(FileServer, "_report_losses"))
        self.server = FileServer(mock.Mock(on_close=self.addCleanup))

    def connect(self):
        return self.enterContext(socket.create_connection((HOST, self.server.port), WAIT_SECONDS))

    def task(self, token=None):
        files = client.FileClient(self.server.port, token or self.server.token, self.directory, "/opt/app")
        self.addCleanup(files.write_back)
        return files

    def assert_served(self, files):
        self.assertIsNone(files.request("flush", [self.directory], [self.directory]).error)

    def test_idle_connections_are_bounded_and_do_not_lock_out_tasks(self):
        earlier = self.task()
        self.assert_served(earlier)
        threads = threading.active_count()
        descriptors = len(os.listdir("/dev/fd"))
        idle = [self.connect() for _ in range(MAX_UNAUTHENTICATED + 50)]
        self.assert_served(self.task())
        self.assert_served(earlier)
        self.assertLessEqual(threading.active_count(), threads + 1)
        # This process also has the clients' ends.
        self.assertLessEqual(len(os.listdir("/dev/fd")) - descriptors, len(idle) + 1 + MAX_UNAUTHENTICATED)
        self.assertTrue(all(map(is_closed, idle[:50])))

    def test_the_deadline_covers_the_whole_token_and_nothing_after_it(self):
        files = self.task()
        with mock.patch(f"{LISTENER}._AUTHENTICATION_SECONDS", 0.5):
            self.assert_served(files)
            slow = self.connect()
            with contextlib.suppress(ConnectionError):
                for byte in f"{self.server.token}\n".encode():
                    slow.sendall(bytes([byte]))
                    time.sleep(0.1)
            self.assertTrue(is_closed(slow))
            self.assertTrue(is_closed(self.connect()))
        self.assert_served(files)

    def test_a_task_connects_again_if_it_was_too_slow_to_send_the_token(self):
        delayed = []

        class Delayed(socket.socket):
            def sendall(connection, data):
                if not delayed:
                    delayed.extend(self.connect() for _ in range(MAX_UNAUTHENTICATED))
                    connection.settimeout(WAIT_SECONDS)
                    self.assertTrue(is_closed(connection))
                super().sendall(data)

        with mock.patch.object(client, "_socket", mock.Mock(socket=Delayed)):
            self.assert_served(self.task())

    def test_a_request_that_may_have_been_performed_is_not_repeated(self):
        failure = mock.patch.object(self.server, "_respond", side_effect=ConnectionError)
        with failure as respond, self.assertRaises(UnavailableError):
            self.assert_served(self.task())
        respond.assert_called_once()

    def test_a_wrong_token_is_rejected(self):
        with self.assertRaises(UnavailableError):
            self.assert_served(self.task("0" * len(self.server.token)))
        connection = self.connect()
        connection.sendall(b"short\n")
        self.assertTrue(is_closed(connection))


if __name__ == "__main__":
    unittest.main()
