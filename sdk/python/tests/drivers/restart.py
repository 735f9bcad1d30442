"""Large values after the cluster has lost its objects. This restarts the cluster."""

import os
import subprocess
import time
import unittest

import faasm
from faasm._tasks.current import runner
from faasm._tasks.session import copies

PATIENCE = 60
LARGE = 2 << 20


@faasm.function
def call(function, *args):
    return function(*args)


@faasm.function
def generate(*sizes):
    yield from map(bytes, sizes)


@faasm.remote
class Keeper:
    def __init__(self, futures):
        self.futures = futures

    def size(self):
        return len(self.futures[0].result())


def await_copies():
    deadline, copies.IDLE_SECONDS = time.monotonic() + PATIENCE, 0
    while any(runner().target.store().uncopied_results()):
        assert time.monotonic() < deadline, "an idle driver should copy its results"
        time.sleep(0.02)
    copies.IDLE_SECONDS = copies.HELD_SECONDS = float("inf")


class Futures(unittest.TestCase):
    def test_a_restart_loses_only_the_results_that_have_no_copy_yet(self):
        result, keeper = call.remote(os.urandom, LARGE), Keeper.remote([call.remote(bytes, LARGE)])
        data, _ = faasm.get([result, keeper.size.remote()])
        await_copies()
        stored, recent = faasm.put([data]), call.remote(bytes, LARGE)
        faasm.wait([recent])
        for command in ("down", "up"):
            subprocess.run([os.environ["FAASM"], "cluster", command], check=True)

        self.assertTrue(faasm.get([result, stored]) == [data, [data]])
        nested = call.remote(lambda value: call.remote(lambda: stored.result() + [value]).result(), result)
        self.assertTrue(nested.result() == [data, data])
        self.assertEqual(keeper.size.remote().result(), LARGE)
        for future in (recent, call.remote(len, recent)):
            self.assertIsInstance(future.exception(), faasm.errors.NodeLostError)

    def test_results_can_be_read_after_a_shutdown_and_used_in_the_next_session(self):
        result, outer = call.remote(bytes, LARGE), call.remote(lambda: call.remote(bytearray, LARGE))
        listed, iterated = generate.remote(1, LARGE), generate.options(max_ahead=3).remote(1, LARGE)
        faasm.wait([result, outer, listed.completed(), iterated.completed()], num_returns=4)
        faasm.shutdown()
        found = [result.result(), outer.result().result(), *listed.result(), *faasm.get(list(iterated))]
        self.assertEqual(list(map(len, found)), [LARGE, LARGE, 1, LARGE, 1, LARGE])
        self.assertFalse(faasm.is_initialized())
        self.assertEqual(call.remote(len, result).result(), LARGE)


unittest.main()
