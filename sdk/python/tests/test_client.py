"""Invocations from outside a function."""

from __future__ import annotations

import array
import asyncio
import concurrent.futures
import contextlib
import io
import os
import pickle
import threading
import unittest

from support import CLIENT_FUNCTION, PATIENCE, Cluster, eventually

import faasm
from faasm import errors

cluster = Cluster()


def setUpModule() -> None:
    cluster.start()
    unittest.addModuleCleanup(cluster.stop)
    cluster.upload_c("steps", CLIENT_FUNCTION)


def running_calls() -> list[object]:
    return faasm._session.backend().request("GET", "/v1/calls").json()["calls"]


class Outcomes(unittest.TestCase):
    def test_inputs_of_any_size_come_back_with_and_without_a_log(self) -> None:
        for size in (0, 1, 65_400, 65_536, 65_537, 5 << 20):
            data = os.urandom(size)
            for args in ([], ["print", "x"]):
                with self.subTest(size=size, args=args):
                    done = faasm.invoke("steps", data, args=args, on_log=len)
                    self.assertTrue(done.output == data)
                    self.assertEqual((done.result, done.node, len(done.call_id)), (0, "n1", 32))

    def test_text_and_buffers_are_inputs(self) -> None:
        numbers = array.array("d", [1, 2, 3])
        self.assertEqual(faasm.invoke("admin/steps", "é").output, "é".encode())
        self.assertEqual(faasm.invoke("steps", numbers).output, numbers.tobytes())
        self.assertEqual(faasm.invoke("steps", memoryview(b"abcd")[::2]).output, b"ac")

    def test_arguments_and_variables_keep_special_characters(self) -> None:
        text = "a b&c=d+%41/é\r\n"
        log: list[bytes] = []
        done = faasm.invoke("steps", args=["print", text, "env", "V"], env={"V": text}, on_log=log.append)
        self.assertEqual((done.output.decode(), b"".join(log).decode()), (text, text))

    def test_a_nonzero_result_raises_unless_check_is_off(self) -> None:
        with self.assertRaises(errors.NonzeroResultError) as caught:
            faasm.invoke("steps", b"out", args=["return", "7"])
        copy = pickle.loads(pickle.dumps(caught.exception))
        self.assertEqual((copy.result, copy.output, copy.call_id), (7, b"out", caught.exception.call_id))
        self.assertEqual(faasm.invoke("steps", args=["return", "7"], check=False).result, 7)

    def test_the_log_of_a_call_that_traps_is_printed(self) -> None:
        with contextlib.redirect_stdout(io.StringIO()) as printed, self.assertRaises(errors.CallFailedError) as caught:
            faasm.invoke("steps", args=["print", "last words\n", "trap", ""])
        self.assertIn("last words\n", printed.getvalue())
        self.assertTrue(caught.exception.call_id)

    def test_the_log_arrives_while_the_call_runs_and_only_once(self) -> None:
        log: list[bytes] = []
        future = faasm.invoke_async("steps", args=["print", "a", "await", "seen", "print", "b"], on_log=log.append)
        eventually(lambda: log, "the first print arrives")
        faasm.state.set("seen", b"")
        future.result(PATIENCE)
        self.assertEqual(b"".join(log), b"ab")

    def test_errors_have_the_class_of_their_code(self) -> None:
        self.assertRaises(errors.NotFoundError, faasm.invoke, "missing", bytes(8 << 20))
        self.assertRaises(TimeoutError, faasm.invoke, "steps", args=["sleep", "60000"], timeout=0.05)
        self.assertRaises(errors.InvalidArgumentError, faasm.invoke, "steps", policy="none")
        self.assertRaises(errors.NotSupportedError, faasm.read_input)

    def test_invalid_arguments_are_rejected(self) -> None:
        for name in ("", "a/b/c", "../x", "a b"):
            self.assertRaises(ValueError, faasm.invoke, name)
        for options in ({"timeout": float("nan")}, {"retries": -1}, {"env": {"A=B": ""}}):
            self.assertRaises(ValueError, faasm.invoke, "steps", **options)
        for options in ({"args": "abc"}, {"args": [1]}, {"unknown": 1}, {"input": 5}):
            self.assertRaises(TypeError, faasm.invoke, "steps", **options)

    def test_the_node_rejects_parameters_that_contradict_logs_or_append(self) -> None:
        request = faasm._session.backend().request
        for other in ("async", "in=1s", "stream", "fail=status"):
            path = f"/v1/functions/admin/steps/invoke?logs&{other}"
            self.assertRaisesRegex(ValueError, "logs", request, "POST", path)
        self.assertRaisesRegex(ValueError, "append", request, "PUT", "/v1/state/admin/k?append", b"", {"if-match": "*"})

    def test_an_mpi_job_returns_the_logs_of_all_ranks(self) -> None:
        log: list[bytes] = []
        done = faasm.invoke("steps", b"in", ranks=3, args=["print", "rank\n"], on_log=log.append)
        self.assertEqual((done.output, b"".join(log)), (b"in", b"rank\n" * 3))


class Futures(unittest.TestCase):
    def test_each_of_many_calls_gets_its_own_output(self) -> None:
        futures = [faasm.invoke_async("steps", str(number)) for number in range(100)]
        self.assertEqual([int(future.result(PATIENCE).output) for future in futures], list(range(100)))

    def test_threads_wait_concurrently(self) -> None:
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            outputs = pool.map(lambda number: int(faasm.invoke("steps", str(number)).output), range(100))
            self.assertEqual(list(outputs), list(range(100)))

    def test_blocked_calls_all_run_at_once(self) -> None:
        futures = [faasm.invoke_async("steps", args=["sleep", "600000"]) for _ in range(100)]
        eventually(lambda: len(running_calls()) == 100, "all calls run")
        self.assertTrue(all(future.cancel() for future in futures))
        eventually(lambda: not running_calls(), "the calls are cancelled")
        self.assertEqual(len(concurrent.futures.wait(futures, PATIENCE).done), 100)
        self.assertRaises(concurrent.futures.CancelledError, futures[0].result)

    def test_futures_complete_without_a_waiting_thread(self) -> None:
        async def gather() -> list[faasm.CallResult]:
            return await asyncio.gather(*(faasm.invoke_async("steps", text) for text in "abc"))

        self.assertEqual([done.output for done in asyncio.run(gather())], [b"a", b"b", b"c"])

    def test_a_callback_can_wait_for_another_call(self) -> None:
        outputs: list[bytes] = []
        future = faasm.invoke_async("steps", args=["sleep", "20"])
        future.add_done_callback(lambda _: outputs.append(faasm.invoke("steps", b"inner").output))
        self.assertEqual(eventually(lambda: outputs, "the callback completes"), [b"inner"])

    def test_a_timeout_leaves_the_call_running_and_cancelling_wakes_a_waiter(self) -> None:
        future = faasm.invoke_async("steps", args=["sleep", "600000"])
        self.assertRaises(concurrent.futures.TimeoutError, future.result, 0.01)
        self.assertFalse(future.done())
        threading.Timer(0.02, future.cancel).start()
        self.assertRaises(concurrent.futures.CancelledError, future.result, PATIENCE)
        eventually(lambda: not running_calls(), "the call is cancelled")

    def test_shutdown_fails_pending_futures_and_the_next_use_reconnects(self) -> None:
        future = faasm.invoke_async("steps", args=["sleep", "600000"])
        faasm.shutdown()
        self.assertFalse(faasm.is_initialized())
        self.assertRaises(errors.CallCancelledError, future.result, PATIENCE)
        eventually(lambda: not running_calls(), "the call is cancelled")


class Processes(unittest.TestCase):
    def test_interrupts_cancel_only_the_blocking_call(self) -> None:
        done = cluster.python("""
            import faasm, os, queue, signal, threading, time
            delays = queue.SimpleQueue()
            def interrupt():
                while True:
                    time.sleep(delays.get())
                    os.kill(os.getpid(), signal.SIGINT)
            threading.Thread(target=interrupt, daemon=True).start()
            signal.signal(signal.SIGINT, signal.default_int_handler)
            others = [faasm.invoke_async("steps", str(number)) for number in range(150)]
            for delay in range(20):
                try:
                    delays.put(delay / 2000)
                    faasm.invoke("steps", args=["sleep", "600000"])
                except KeyboardInterrupt:
                    pass
            assert [int(future.result(60).output) for future in others] == list(range(150))
            assert signal.getsignal(signal.SIGINT) is signal.default_int_handler
            deadline = time.monotonic() + 60
            while faasm._session.backend().request("GET", "/v1/calls").json()["calls"]:
                assert time.monotonic() < deadline
                time.sleep(0.02)
        """)
        self.assertEqual(done.stderr, "")

    def test_a_forked_child_has_its_own_connections_and_exit_is_silent(self) -> None:
        done = cluster.python("""
            import faasm, os, sys, warnings
            warnings.simplefilter("always", ResourceWarning)
            warnings.simplefilter("ignore", DeprecationWarning)
            pending = faasm.invoke_async("steps", b"parent", args=["await", "forked"])
            if os.fork() == 0:
                assert faasm.invoke("steps", b"child").output == b"child"
                sys.exit()
            assert os.wait()[1] == 0
            faasm.state.set("forked", b"")
            assert pending.result(60).output == b"parent"
            faasm.invoke_async("steps", args=["sleep", "600000"])
        """)
        self.assertEqual(done.stderr, "")
        eventually(lambda: not running_calls(), "the exit cancels the last call")

    def test_importing_the_package_loads_no_slow_modules(self) -> None:
        done = cluster.python("""
            import sys
            before = set(sys.modules)
            import faasm
            print(*(set(sys.modules) - before) & {"typing", "threading", "re", "json", "ssl", "numpy"}, end="")
        """)
        self.assertEqual(done.stdout, "")


if __name__ == "__main__":
    unittest.main()
