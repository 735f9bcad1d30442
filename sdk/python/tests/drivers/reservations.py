"""Reservations of tasks and calls, on a temporary node with three cores."""

import asyncio
import pathlib
import tempfile
import time
import unittest
import uuid
import warnings
from unittest import mock

import faasm
from faasm import errors
from faasm._tasks.current import runner
from faasm._tasks.submission import waits

PATIENCE = 60
CORES = 3

waits.CHECK_SECONDS = 0.1
faasm.init(temporary=True, num_cpus=CORES)


def eventually(condition):
    deadline = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < deadline, "the condition did not hold in time"
        time.sleep(0.02)


@faasm.remote
def call(function, *args):
    return function(*args)


@faasm.remote
def sleeper(key):
    faasm.state.append(key, b"x")
    time.sleep(10 * PATIENCE)


def start(count, expected, **options):
    """Submits sleeping tasks, of which exactly `expected` must start."""
    key = uuid.uuid4().hex
    futures = [sleeper.options(**options).remote(key) for _ in range(count)]
    eventually(lambda: faasm.wait(futures, timeout=0.01) and len(faasm.state.get(key, b"")) >= expected)
    faasm.wait(futures, timeout=0.2)
    assert faasm.state.size(key) == expected, (options, faasm.state.size(key))
    return futures


def cancel(futures):
    for future in reversed(futures):
        future.cancel()


class Reservations(unittest.TestCase):
    def test_sleeping_tasks_hold_the_cores_that_they_declare(self):
        def check():
            for cpus, expected in ((1, 3), (2, 1), (0.5, 6), (0, 8), (None, 8)):
                cancel(start(8, expected, num_cpus=cpus))

        self.assertEqual(faasm.cluster_resources()["CPU"], CORES)
        check()
        call.remote(check).result()

    def test_a_task_lends_its_cores_however_it_waits(self):
        whole = call.options(cpus=CORES)

        def outer():
            async def inner():
                return await whole.remote(abs, -2)

            return whole.remote(abs, -1).result(), asyncio.run(inner())

        self.assertEqual(whole.remote(outer).result(PATIENCE), (1, 2))

    def test_what_can_never_fit_fails_at_once(self):
        def check(function):
            for options, kind in (({"cpus": 4}, errors.LimitExceededError), ({"reserve_memory": "2GiB"}, ValueError)):
                for future in (call.options(**options).remote(int), faasm.invoke_async(function, **options)):
                    assert isinstance(future.exception(), kind), future.exception()
                    assert any(map(str.isdigit, future.exception().detail)), "the message should have the amounts"
            for near in ("key", faasm.put(bytes(1 << 20))):
                faasm.invoke(function, cpus=0.5, reserve_memory=1 << 20, near=near, check=False, on_log=len)
            return call.options(near="key", reserve_memory="64MiB").remote(int).result()

        name = call.remote(lambda: runner().target._own.function).result()
        self.assertEqual((check(name), call.remote(check, name).result()), (0, 0))

    def test_num_cpus_is_lowered_to_the_largest_node(self):
        with self.assertWarnsRegex(RuntimeWarning, "num_cpus=64 exceeds .* reserving 3"):
            cancel(start(2, 1, num_cpus=64))
        self.assertEqual(call.remote(lambda: call.options(num_cpus=10_000).remote(abs, -1).result()).result(), 1)

    def test_tasks_that_start_early_can_wait_for_one_beyond_the_limit(self):
        def meet(key, futures):
            faasm.state.append(key, b"x")
            eventually(lambda: faasm.state.size(key) == 4)

        key, pending = uuid.uuid4().hex, start(1, 1)
        self.addCleanup(cancel, pending)
        limit = mock.patch.multiple("faasm._tasks.deployment.deployer", _MIN_EARLY=1, _EARLY_PER_CORE=0)
        with limit, mock.patch.object(waits, "_MEMORY_SHARE", 1):
            faasm.get([call.remote(meet, key, pending) for _ in range(4)], timeout=PATIENCE)

    def test_only_a_wait_for_something_other_than_cores_is_reported(self):
        fitting = int(faasm.cluster_resources()["memory"]) >> 30
        with warnings.catch_warnings(record=True) as caught, mock.patch.object(waits, "WARNING_SECONDS", 0):
            warnings.simplefilter("always", RuntimeWarning)
            cancel(start(2, 1, num_cpus=CORES))
            futures = [sleeper.options(reserve_memory="1GiB").remote("large") for _ in range(fitting + 1)]
            self.addCleanup(cancel, futures)
            eventually(lambda: caught)
        self.assertRegex(str(caught[0].message), "a task is still waiting for .*memory")

    def test_released_options_work_before_the_upgrade_is_finalized(self):
        with mock.patch.object(runner().backend, "has_scheduling", return_value=False):
            result = call.options(num_cpus=64).remote(bytes, 2 << 20)
            self.assertEqual(result._stored(), bytes(2 << 20))
            self.assertEqual(call.remote(len, faasm.put(bytes(2 << 20))).result(), 2 << 20)
            error = call.options(reserve_memory="1MiB").remote(int).exception()
            self.assertIn("faasm upgrade finalize", str(error))

    def test_the_driver_sees_a_file_when_a_generator_yields(self):
        @faasm.remote(max_ahead=1)
        def write(path):
            yield path.write_text("written")

        with tempfile.TemporaryDirectory() as directory:
            path = pathlib.Path(directory, "file")
            items = write.remote(path)
            faasm.wait([items])
            self.assertEqual((path.read_text(), faasm.get(list(items))), ("written", [7]))


unittest.main()
