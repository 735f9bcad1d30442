"""Objects, futures inside arguments, and generator tasks. The expected behaviour is that of Ray 2.61."""

import asyncio
import dataclasses
import os
import time
import tracemalloc
import unittest
import uuid
from unittest import mock

from stored import stored_objects

import faasm
from faasm._tasks.current import runner

PATIENCE = 60
LARGE = 2 << 20


def eventually(condition):
    deadline = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < deadline, "the condition did not hold in time"
        time.sleep(0.01)


class Gate:
    def __init__(self):
        self.key = uuid.uuid4().hex

    def open(self):
        faasm.state.append(self.key, b"x")
        return self.count()

    def count(self):
        return len(faasm.state.get(self.key, b""))

    def wait(self):
        eventually(self.count)


@dataclasses.dataclass
class Box:
    data: bytearray


@faasm.remote
def call(function, *args):
    return function(*args)


def after(gate, function, *args):
    return call.remote(lambda: gate.wait() or function(*args))


def everywhere(check):
    """Makes a test that runs a check on the driver and in a task, and expects it to leave nothing behind."""

    def test(_):
        before = stored_objects()
        check()
        faasm.get(call.remote(check), timeout=2 * PATIENCE)
        eventually(lambda: not stored_objects() - before)

    return test


def outcomes(futures):
    return [type(future.exception()) if future.exception() else future.result() for future in futures]


class Objects(unittest.TestCase):
    def test_a_large_result_bypasses_the_driver_and_attracts_its_reader(self):
        backend = runner().backend
        call.remote(len, "").result()
        tracemalloc.start()
        self.addCleanup(tracemalloc.stop)
        with mock.patch.object(backend, "start", wraps=backend.start) as start:
            smaller, larger = call.remote(bytes, LARGE), call.remote(bytes, 2 * LARGE)
            self.assertEqual(call.remote(lambda a, b: len(a + b), smaller, larger).result(), 3 * LARGE)
        self.assertLess(tracemalloc.get_traced_memory()[1], LARGE)
        self.assertEqual(start.call_args.args[2].scheduling.near, larger._stored().serialized.key)

    @everywhere
    def test_results_keep_their_types_and_are_immutable():
        for make in (bytes, lambda size: "é" * size, lambda size: Box(bytearray(size))):
            for size in (1, LARGE):
                assert call.remote(lambda value: value, call.remote(make, size)).result() == make(size)
        large, small = call.options(num_returns=2).remote(lambda: (bytearray(LARGE), [1]))
        large.result().clear()
        assert faasm.get([call.remote(len, large), small]) == [LARGE, [1]]

    @everywhere
    def test_a_returned_future_can_be_passed_on():
        inner = call.remote(lambda: call.remote(lambda: Box(bytearray(LARGE)))).result()
        assert call.remote(lambda box: len(box.data), inner).result() == LARGE

    def test_an_actor_frees_the_futures_that_it_replaces_but_not_for_their_readers(self):
        @faasm.remote
        class Cell:
            def swap(self, futures):
                previous, self.futures = vars(self).get("futures", []), futures
                return previous + futures

            def read(self):
                return self.futures

        before, cell = stored_objects(), Cell.remote()
        cell.swap.remote([call.remote(bytes, LARGE)])
        futures = cell.read.remote().result() + cell.swap.remote([]).result()
        self.assertEqual(faasm.get(futures), [bytes(LARGE)] * 2)
        del cell, futures
        eventually(lambda: not stored_objects() - before)


class Promises(unittest.TestCase):
    @everywhere
    def test_a_task_starts_at_once_and_sees_each_future_complete():
        def consume(futures, gates):
            assert faasm.wait(futures, timeout=0) == ([], futures)
            gates[2].open()
            assert faasm.wait(futures) == (futures[2:], futures[:2])
            passed_on = call.remote(lambda inner: len(faasm.get(inner[0])), futures[:1])
            gates[1].open()
            eventually(futures[1].done)
            gates[0].open()
            return outcomes([passed_on, *futures[1:]])

        gates = [Gate() for _ in range(3)]
        futures = [after(gates[0], bytes, LARGE), after(gates[1], divmod, 1, 0), after(gates[2], Box, 1)]
        assert call.remote(consume, futures, gates).result() == [LARGE, ZeroDivisionError, Box(1)]

    def test_a_retry_gets_the_futures_again_and_sees_a_cancellation(self):
        first, attempts = Gate(), Gate()

        def consume(futures):
            first.open()
            futures[0].result()
            return outcomes(futures) if attempts.open() == 2 else os._exit(1)

        futures = [after(first, abs, -1), after(Gate(), abs, -2)]
        result = call.remote(consume, futures)
        eventually(lambda: attempts.count() == 2)
        futures[1].cancel()
        self.assertEqual(result.result(), [1, faasm.exceptions.TaskCancelledError])

    def test_only_the_beginning_of_a_chain_starts_at_once(self):
        gate = Gate()
        chain = [after(gate, int)]
        with mock.patch.object(runner(), "widen_if_stalled"):
            for _ in range(5):
                chain.append(call.remote(lambda futures: futures[0].result() + 1, chain[-1:]))
            self.assertEqual([future.running() for future in chain[1:]], [True, True, True, False, False])
        gate.open()
        self.assertEqual(chain[-1].result(PATIENCE), 5)

    def test_tasks_that_wait_leave_their_cores_and_connections_to_the_producer(self):
        gate, task = Gate(), call.options(num_cpus=faasm.cluster_resources()["CPU"])
        producer = task.remote(abs, after(gate, abs, 1))
        with mock.patch.object(runner().backend, "max_calls", 8):
            consumers = [task.remote(faasm.get, [producer]) for _ in range(4)]
            self.assertEqual([future.running() for future in consumers], [True, True, False, False])
            gate.open()
            self.assertEqual(faasm.get(consumers, timeout=PATIENCE), [[1]] * 4)


@faasm.remote
def generate(*steps):
    for step in steps:
        yield step() if callable(step) else step


class Generators(unittest.TestCase):
    @everywhere
    def test_items_arrive_while_the_task_runs_and_an_exception_is_the_last():
        gate = Gate()
        items = generate.remote(lambda: bytes(LARGE), gate.wait, lambda: [faasm.put(bytes(LARGE))], lambda: 1 / 0, 4)
        assert faasm.wait([items]) == ([items], []) and items.next_ready()
        assert call.remote(len, next(items)).result() == LARGE
        assert faasm.wait([items], timeout=0.01) == ([], [items]) and not items.next_ready()
        gate.open()
        assert items.completed().result() is None and not items.is_finished()
        nothing, futures, error = outcomes(items)
        assert (nothing, faasm.get(futures), error) == (None, [bytes(LARGE)], ZeroDivisionError)
        assert items.is_finished() and not list(items)

    @everywhere
    def test_a_retry_repeats_no_item():
        gate, attempts = Gate(), Gate()
        items = generate.remote(0, 1, gate.wait, lambda: 3 if attempts.open() == 2 else os._exit(1))
        first = next(items)
        gate.open()
        assert faasm.get([first, *items]) == [0, 1, None, 3]

    @everywhere
    def test_cancelling_ends_the_items():
        gate = Gate()
        items = generate.remote(0, lambda: bytes(LARGE), lambda: gate.open() and Gate().wait())
        first = next(items)
        gate.wait()
        assert faasm.cancel(items) and items.completed().cancelled()
        assert (first.result(), [future.cancelled() for future in items]) == (0, [True])

    @everywhere
    def test_a_task_pauses_until_its_items_are_taken_or_dropped():
        produced = Gate()
        items = generate.options(_generator_backpressure_num_objects=2).remote(*[produced.open] * 6)
        completed = items.completed()
        for ahead in (2, 3):
            eventually(lambda ahead=ahead: produced.count() >= ahead)
            assert not faasm.wait([completed], timeout=0.05)[0] and produced.count() == ahead
            next(items)
        del items
        assert completed.result(PATIENCE) is None and produced.count() == 6

    @everywhere
    def test_asynchronous_generators_and_iteration():
        async def produce():
            for number in (1, 2, 0):
                yield await asyncio.sleep(0, 2 // number)

        async def consume():
            return outcomes([future async for future in faasm.remote(produce).remote()])

        assert asyncio.run(consume()) == [2, 1, ZeroDivisionError]

    def test_a_generator_is_also_the_future_of_a_list(self):
        items = generate.options(max_ahead=1).remote(1, Box(2), 3)
        faasm.wait([items])
        self.assertEqual(faasm.get([items, items], timeout=PATIENCE), [[1, Box(2), 3]] * 2)
        self.assertRaisesRegex(ValueError, "as a list", next, items)
        self.assertEqual(call.remote(sum, generate.remote(1, 2)).result(), 3)
        self.assertEqual(list(generate.map([1, 2])), [[1], [2]])
        self.assertEqual(next(faasm.as_completed([generate.options(max_ahead=1).remote(1)], PATIENCE)).result(), [1])
        next(items := generate.remote(1, 2))
        self.assertRaisesRegex(ValueError, "after iterating", faasm.get, items)


unittest.main()
