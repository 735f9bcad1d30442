"""The task API on a cluster. The oracles are the documented behaviour of Ray and of `concurrent.futures`.

This script has no `__main__` guard, as many of Ray's have none.
"""

import asyncio
import concurrent.futures
import itertools
import os
import sys
import time
import unittest
import uuid

from stored import stored_objects

import faasm

PATIENCE = 60
LARGE = 1 << 20


@faasm.remote
def identity(value):
    return value


@faasm.remote(num_cpus=1, max_retries=0)
def add(a, b=0):
    return a + b


@faasm.function
def invert(number):
    return 1 / number


@faasm.function
def held(key, value=None):
    """Announces its start, and runs until it is released."""
    faasm.state.set(f"{key}/started", b"")
    eventually(lambda: faasm.state.exists(key))
    faasm.state.set(f"{key}/completed", b"")
    return value


@faasm.remote
def fibonacci(n):
    return n if n < 2 else sum(faasm.get([fibonacci.remote(n - 1), fibonacci.remote(n - 2)]))


@faasm.function(env={"COLOUR": "red"}, timeout=30)
def colour():
    return os.environ.get("COLOUR")


@faasm.remote
class Log:
    def __init__(self, *entries):
        self.entries = list(entries)

    def add(self, entry):
        self.entries.append(entry)
        return 1 / entry

    def read(self):
        return self.entries


def eventually(condition):
    deadline = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < deadline, "the condition did not hold in time"
        time.sleep(0.01)


def new_key():
    return uuid.uuid4().hex


def release(key):
    faasm.state.set(key, b"")


class Futures(unittest.TestCase):
    def test_a_task_runs_remotely_and_a_call_locally(self):
        where = faasm.function(lambda: __import__("sys").platform)
        self.assertEqual(where.remote().result(), "wasi")
        self.assertNotEqual(where(), "wasi")
        self.assertEqual(where.local(), where())
        self.assertIsInstance(where.remote(), concurrent.futures.Future)

    def test_mistakes_are_reported_at_once(self):
        self.assertRaisesRegex(TypeError, "add.*missing", add.remote)
        self.assertRaisesRegex(TypeError, "unknown task option 'memroy'", faasm.function, abs, memroy=1)
        self.assertRaisesRegex(TypeError, "expects futures", faasm.get, [1])

    def test_a_future_as_an_argument_is_replaced_by_its_result(self):
        key = new_key()
        first = held.remote(key, 1)
        total = add.remote(add.remote(first, faasm.put(2)), b=first)
        release(key)
        self.assertEqual(faasm.get(total), 4)

    def test_a_future_inside_an_argument_stays_a_future(self):
        key = new_key()
        futures = [held.remote(key, 1), faasm.put(2)]
        result = faasm.remote(lambda values: faasm.get(values["all"])).remote({"all": futures})
        futures.clear()
        release(key)
        self.assertEqual(faasm.get(result), [1, 2])

    def test_a_failure_propagates_along_a_long_chain(self):
        key = new_key()
        future = invert.remote(held.remote(key, 0))
        for _ in range(3000):
            future = add.remote(future, 1)
        release(key)
        self.assertRaises(ZeroDivisionError, faasm.get, future)

    def test_wait_returns_the_ready_futures_in_order(self):
        key = new_key()
        slow, first, second = held.remote(key), identity.remote(1), identity.remote(2)
        self.assertEqual(faasm.wait([slow, first, second], num_returns=2), ([first, second], [slow]))
        self.assertEqual(faasm.wait([slow, first, second]), ([first], [slow, second]))
        self.assertEqual(faasm.wait([slow], timeout=0.01), ([], [slow]))
        self.assertRaises(faasm.exceptions.GetTimeoutError, faasm.get, [first, slow], timeout=0.01)
        release(key)
        self.assertEqual(faasm.get([first, slow], timeout=PATIENCE), [1, None])

    def test_several_results(self):
        quotient, remainder = faasm.remote(divmod).options(num_returns=2).remote(7, 2)
        self.assertEqual(faasm.get(add.remote(quotient, remainder)), 4)
        self.assertRaisesRegex(ValueError, "num_returns=2", faasm.get, identity.options(num_returns=2).remote("abc"))

    def test_a_result_is_immutable(self):
        pair = faasm.remote(lambda: [[1, 2]] * 2).options(num_returns=2).remote()
        for future in (identity.remote([1, 2]), faasm.put([1, 2]), *pair):
            faasm.get(future).pop()
            self.assertEqual(faasm.get([future, identity.remote(future)]), [[1, 2], [1, 2]])

    def test_futures_can_be_awaited(self):
        async def gather():
            return await asyncio.gather(add.remote(1, 2), faasm.put(4))

        self.assertEqual(asyncio.run(gather()), [3, 4])

    def test_cancelling_aborts_a_running_task_and_its_dependants(self):
        key = new_key()
        future = held.remote(key)
        dependant = identity.remote(future)
        eventually(lambda: faasm.state.exists(f"{key}/started"))
        self.assertTrue(faasm.cancel(future))
        self.assertRaises(faasm.exceptions.TaskCancelledError, faasm.get, dependant)

    def test_more_tasks_than_can_be_in_flight(self):
        self.assertEqual(faasm.get([identity.remote(number) for number in range(600)]), list(range(600)))


class Options(unittest.TestCase):
    def test_the_listed_exceptions_are_retried(self):
        def flaky(key):
            faasm.state.append(key, b"x")
            if faasm.state.size(key) < 3:
                raise ConnectionError("again")
            return "done"

        task = faasm.remote(max_retries=2, retry_exceptions=[ConnectionError])(flaky)
        self.assertEqual(faasm.get(task.remote(new_key())), "done")
        for options in ({"max_retries": 1}, {"retry_exceptions": [KeyError]}, {"retry_exceptions": False}):
            self.assertRaises(ConnectionError, faasm.get, task.options(**options).remote(new_key()))

    def test_an_exit_or_a_crash_is_retried(self):
        def flaky(key, stop):
            faasm.state.append(key, b"x")
            return "done" if faasm.state.size(key) == 3 else stop()

        task = faasm.remote(max_retries=2)(flaky)
        for stop in (lambda: os._exit(0), lambda: sys.exit(1), os.abort):
            self.assertEqual(faasm.get(task.remote(new_key(), stop)), "done")
            with self.assertRaises(faasm.exceptions.WorkerCrashedError):
                faasm.get(task.options(max_retries=1).remote(new_key(), stop))

    def test_limits(self):
        limited = faasm.function(timeout=0.1)
        self.assertRaises(TimeoutError, faasm.get, limited(time.sleep).remote(PATIENCE))
        self.assertRaises(TimeoutError, faasm.get, limited(lambda: [_ for _ in itertools.count() if not _]).remote())
        nested = limited(time.sleep)
        self.assertRaises(TimeoutError, faasm.get, faasm.function(lambda: nested.remote(PATIENCE).result()).remote())
        limited = faasm.function(memory="128MiB")
        self.assertRaises((MemoryError, faasm.FaasmError), faasm.get, limited(lambda: bytearray(256 << 20)).remote())

    def test_an_exit_is_an_error(self):
        self.assertRaisesRegex(faasm.FaasmError, "status 3", faasm.get, faasm.function(os._exit).remote(3))


class Nesting(unittest.TestCase):
    def test_recursion(self):
        self.assertEqual(faasm.get(fibonacci.remote(7)), 13)

    def test_a_task_can_return_futures(self):
        outer = faasm.remote(lambda: [add.remote(1, 2), faasm.put(bytes(LARGE))])
        self.assertEqual(faasm.get(faasm.get(outer.remote())), [3, bytes(LARGE)])

    def test_a_nested_task_has_its_own_options(self):
        outer = faasm.function(lambda: (os.environ.get("COLOUR"), colour.remote().result()))
        self.assertEqual(faasm.get(outer.remote()), (None, "red"))

    def test_a_nested_exception_keeps_its_type(self):
        self.assertRaises(ZeroDivisionError, faasm.get, faasm.remote(lambda: list(invert.map([1, 0]))).remote())

    def test_the_whole_api_works_inside_a_task(self):
        def outer():
            ready, _ = faasm.wait([add.remote(add.remote(1, 1), 1)])
            with faasm.Executor(max_workers=2) as executor:
                futures = [executor.submit(pow, 2, power) for power in range(4)]
                powers = sorted(future.result() for future in concurrent.futures.as_completed(futures))
            return faasm.get(ready), powers

        self.assertEqual(faasm.get(faasm.function(outer).remote()), ([3], [1, 2, 4, 8]))


class Objects(unittest.TestCase):
    def test_a_shared_argument_is_stored_once_and_is_never_stale(self):
        before, data = stored_objects(), bytearray(os.urandom(LARGE))
        item = faasm.function(lambda values, index: values[index])
        self.assertEqual(faasm.get([item.remote(data, index) for index in range(8)]), list(data[:8]))
        self.assertEqual(len(stored_objects() - before), 1)
        data[LARGE // 2] ^= 1
        self.assertEqual(item.remote(data, LARGE // 2).result(), data[LARGE // 2])

    def test_a_shared_member_of_a_tuple_is_stored_once(self):
        before, table = stored_objects(), [os.urandom(1024) for _ in range(128)]
        item = faasm.function(lambda pair: pair[0][pair[1]])
        self.assertEqual(list(item.map((table, index) for index in range(8))), table[:8])
        self.assertEqual(len(stored_objects() - before), 1)

    def test_an_object_lives_as_long_as_it_is_referenced(self):
        before, key = stored_objects(), new_key()
        length = faasm.function(lambda values, _: len(faasm.get(values[0])))
        future = length.remote([faasm.put(list(range(LARGE // 8)))], held.remote(key))
        self.assertEqual(len(stored_objects() - before), 1)
        release(key)
        self.assertEqual(future.result(), LARGE // 8)
        eventually(lambda: not stored_objects() - before)

    def test_a_task_deletes_the_objects_that_it_does_not_return(self):
        before = stored_objects()
        kept = faasm.function(lambda: [faasm.put(bytes(LARGE)), faasm.put("x" * LARGE)].pop()).remote().result()
        self.assertEqual((len(stored_objects() - before), kept.result()), (1, "x" * LARGE))
        del kept
        eventually(lambda: not stored_objects() - before)

    def test_a_large_captured_value_is_read_again_between_batches(self):
        table = list(range(LARGE // 8))
        lookup = faasm.function(lambda index: table[index])
        self.assertEqual(list(lookup.map([1, 2])), [1, 2])
        table[1] = -1
        self.assertEqual(list(lookup.map([1, 2])), [-1, 2])

    def test_a_large_captured_value_is_read_at_each_submission(self):
        key, table = new_key(), list(range(LARGE // 32))
        lookup, gate, futures = faasm.function(lambda _: repr(table[1])), held.remote(key), []
        for table[1] in (1, 1.0, 2):
            futures.append(lookup.remote(gate))
        release(key)
        self.assertEqual(faasm.get(futures), ["1", "1.0", "2"])


class Maps(unittest.TestCase):
    def test_all_tasks_get_the_variables_as_they_were_at_the_call(self):
        settings = {"rate": 1}
        results = faasm.function(lambda _: settings["rate"]).map(range(3), max_in_flight=1)
        settings["rate"] = 2
        self.assertEqual(list(results), [1, 1, 1])

    def test_results_are_ordered(self):
        self.assertEqual(list(add.map(range(100), itertools.repeat(1))), list(range(1, 101)))
        self.assertEqual(list(add.starmap([(1,), (2,)], kwargs={"b": 10})), [11, 12])
        self.assertEqual(sorted(identity.map(range(20), order_outputs=False)), list(range(20)))

    def test_the_input_is_read_lazily(self):
        numbers = itertools.count()
        results = identity.map(numbers, max_in_flight=4)
        self.assertEqual((next(results), next(results), next(numbers)), (0, 1, 6))

    def test_exceptions(self):
        self.assertRaises(ZeroDivisionError, list, invert.map([1, 0]))
        self.assertEqual(list(map(type, invert.map([1, 0], return_exceptions=True))), [float, ZeroDivisionError])


class Executors(unittest.TestCase):
    def test_map_and_as_completed(self):
        with faasm.Executor() as executor:
            for chunksize in (1, 4):
                results = executor.map(lambda a, b: a * b, range(10), range(10), chunksize=chunksize)
                self.assertEqual(list(results), [number**2 for number in range(10)])
            futures = [executor.submit(pow, 2, power) for power in range(3)]
            self.assertEqual({future.result() for future in concurrent.futures.as_completed(futures)}, {1, 2, 4})
        self.assertRaises(RuntimeError, executor.submit, print)

    def test_max_workers_holds_tasks_back_and_shutdown_cancels_them(self):
        key, executor = new_key(), faasm.Executor(max_workers=2)
        futures = [executor.submit(held, key, number) for number in range(4)]
        self.assertEqual([future.running() for future in futures], [True, True, False, False])
        executor.shutdown(wait=False, cancel_futures=True)
        release(key)
        self.assertEqual((faasm.get(futures[:2]), futures[3].cancelled()), ([0, 1], True))

    def test_the_function_sees_the_globals_of_the_initializer(self):
        def initialize(value):
            global OFFSET
            OFFSET = value

        with faasm.Executor(2, initializer=initialize, initargs=(10,)) as executor:
            self.assertEqual(list(executor.map(lambda x: x + OFFSET, range(5), chunksize=2)), [10, 11, 12, 13, 14])


class Actors(unittest.TestCase):
    def test_calls_run_in_order_and_an_exception_keeps_the_changes(self):
        log, other = Log.remote(identity.remote(-1)), Log.remote()
        futures = [log.add.remote(number) for number in range(10)]
        self.assertEqual(faasm.get([log.read.remote(), other.read.remote()]), [list(range(-1, 10)), []])
        self.assertRaises(ZeroDivisionError, faasm.get, futures[0])

    def test_tasks_share_an_actor(self):
        log = Log.remote()
        faasm.function(lambda handle, entry: handle.add.remote(entry).result()).for_each([log] * 8, range(1, 9))
        self.assertEqual(
            sorted(faasm.function(lambda: log.read.remote().result()).remote().result()), list(range(1, 9))
        )

    def test_failures(self):
        log = Log.remote()
        faasm.kill(log)
        self.assertRaisesRegex(faasm.FaasmError, "killed", faasm.get, log.read.remote())
        self.assertRaisesRegex(TypeError, "unexpected", faasm.get, Log.remote(wrong=1).read.remote())
        self.assertRaisesRegex(NotImplementedError, "durable", Log.options, max_concurrency=2, durable=True)


unittest.main()
