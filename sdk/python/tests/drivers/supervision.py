"""Cancellation, task errors and named resources behave as in Ray. With `ACTORS_ON=ray`, this runs on Ray itself."""

import asyncio
import os
import pickle
import time
import unittest

ON_RAY = os.environ.get("ACTORS_ON") == "ray"
if ON_RAY:
    import ray
    from ray.exceptions import RayTaskError
else:
    import faasm as ray
    from faasm.task_errors import RayTaskError

errors = ray.exceptions
PATIENCE = 120


def setUpModule():
    ray.init(num_gpus=0, resources={"db": 2, "licence": 1}, **{"num_cpus": 8} if ON_RAY else {})


def get(futures):
    return ray.get(futures, timeout=PATIENCE)


@ray.remote(num_cpus=0)
class Journal:
    def __init__(self):
        self.entries = []
        self.count = self.peak = 0

    def add(self, entry):
        self.entries.append(entry)

    def has(self, entry):
        return entry in self.entries

    def change(self, step):
        self.count += step
        self.peak = max(self.peak, self.count)
        return self.peak

    def fail(self):
        raise KeyError("missing")


def wait_for_entry(journal, entry):
    deadline = time.monotonic() + PATIENCE
    while not get(journal.has.remote(entry)):
        assert time.monotonic() < deadline, f"{entry!r} should be in the journal by now"
        time.sleep(0.02)


def compute():
    while True:
        pass


def sleep():
    while True:
        time.sleep(1 if ON_RAY else 3600)  # Ray does not interrupt a sleep.


@ray.remote(num_cpus=0, max_retries=0)
def guarded(journal, name, work, *args):
    try:
        get(journal.add.remote(f"{name} started"))
        return work(*args)
    finally:
        get(journal.add.remote(f"{name} unwound"))


def run_child(journal, work, *args):
    return ray.get(guarded.remote(journal, "child", work, *args))


def work_until_told(journal):
    wait_for_entry(journal, "go on")
    get(journal.add.remote("child completed"))


class Cancellation(unittest.TestCase):
    def setUp(self):
        self.journal = Journal.remote()

    def test_finally_runs_whether_the_task_computes_or_sleeps(self):
        for work in compute, sleep:
            future = guarded.remote(self.journal, work.__name__, work)
            wait_for_entry(self.journal, f"{work.__name__} started")
            time.sleep(0.2)
            ray.cancel(future)
            self.assertRaises(errors.TaskCancelledError, get, future)
            self.assertTrue(get(self.journal.has.remote(f"{work.__name__} unwound")))

    def test_force_skips_finally(self):
        future = guarded.remote(self.journal, "task", sleep)
        wait_for_entry(self.journal, "task started")
        ray.cancel(future, force=True)
        self.assertRaises((errors.TaskCancelledError, errors.WorkerCrashedError), get, future)
        time.sleep(0.5)
        self.assertFalse(get(self.journal.has.remote("task unwound")))

    def test_children_unwind_too(self):
        future = guarded.remote(self.journal, "parent", run_child, self.journal, sleep)
        wait_for_entry(self.journal, "child started")
        ray.cancel(future)
        wait_for_entry(self.journal, "parent unwound")
        wait_for_entry(self.journal, "child unwound")

    def test_children_continue_unless_it_is_recursive(self):
        future = guarded.remote(self.journal, "parent", run_child, self.journal, work_until_told, self.journal)
        wait_for_entry(self.journal, "child started")
        ray.cancel(future, recursive=False)
        self.assertRaises(errors.TaskCancelledError, get, future)
        time.sleep(0.5)
        self.journal.add.remote("go on")
        wait_for_entry(self.journal, "child completed")

    def test_a_task_continues_after_the_timeout_of_a_coroutine(self):
        async def give_up(awaitable):
            with self.assertRaises(asyncio.TimeoutError):
                await asyncio.wait_for(awaitable(), 0.1)

        future = guarded.remote(self.journal, "child", work_until_told, self.journal)
        asyncio.run(give_up(lambda: future))
        asyncio.run(give_up(lambda: asyncio.wrap_future(future.future())))
        self.journal.add.remote("go on")
        self.assertIsNone(get(future))


class Rejected(Exception):
    def __init__(self, order, reason):
        super().__init__(order, reason)
        self.order = order


@ray.remote(num_cpus=0, max_retries=0)
def call(function, *args):
    return function(*args)


def reject(order):
    raise Rejected(order, "no stock")


class TaskErrors(unittest.TestCase):
    def test_an_exception_of_a_task_or_a_method_has_both_classes(self):
        nested = call.remote(lambda: ray.get(call.remote(reject, 7)))
        cases = [(call.remote(int, "x"), ValueError), (Journal.remote().fail.remote(), KeyError)]
        cases += [(call.remote(exec, "raise MemoryError"), MemoryError), (nested, Rejected)]
        for future, kind in cases:
            with self.assertRaises(RayTaskError) as caught:
                get(future)
            self.assertIsInstance(caught.exception, kind)
            self.assertIsInstance(caught.exception.cause, kind)
        self.assertEqual(caught.exception.order, 7)

    def test_other_failures_are_not_task_errors(self):
        dead = Journal.remote()
        get(dead.has.remote(1))
        ray.kill(dead)
        time.sleep(1 if ON_RAY else 0)
        slow = call.remote(sleep)
        attempts = [(dead.has.remote(1), PATIENCE), (call.remote(os._exit, 3), PATIENCE), (slow, 0.1)]
        for future, timeout in attempts:
            with self.assertRaises(errors.RayError) as caught:
                ray.get(future, timeout=timeout)
            self.assertNotIsInstance(caught.exception, RayTaskError)
        ray.cancel(slow, force=True)

    @unittest.skipIf(ON_RAY, "Ray's exceptions do not keep their attributes")
    def test_it_keeps_the_attributes_and_is_pickled_as_the_original(self):
        error = call.remote(open, "/missing").exception()
        self.assertEqual((error.filename, error.errno), ("/missing", FileNotFoundError(2, "").errno))
        self.assertIs(type(pickle.loads(pickle.dumps(error))), FileNotFoundError)


def occupy(journal):
    get(journal.change.remote(1))
    time.sleep(0.3)
    get(journal.change.remote(-1))


@ray.remote(num_cpus=0, max_retries=0, resources={"db": 1})
def query(function, *args):
    return function(*args)


class Resources(unittest.TestCase):
    def test_the_amounts_limit_the_tasks_of_one_submitter(self):
        for amount, expected in (1, 2), (2, 1), (0.5, 4):
            journal = Journal.remote()
            get(journal.change.remote(0))
            get([query.options(resources={"db": amount}).remote(occupy, journal) for _ in range(3 * expected)])
            peak = get(journal.change.remote(0))
            self.assertTrue(expected // 2 < peak <= expected, (amount, peak))

    def test_they_limit_the_tasks_of_all_submitters_together(self):
        journal = Journal.remote()
        get([call.remote(lambda: get([query.remote(occupy, journal) for _ in range(2)])) for _ in range(4)])
        self.assertEqual(get(journal.change.remote(0)), 2)

    def test_a_task_that_crashes_frees_its_amount(self):
        whole = query.options(resources={"db": 2})
        self.assertRaises(errors.WorkerCrashedError, get, whole.remote(os._exit, 1))
        self.assertEqual(get(whole.remote(abs, -1)), 1)

    def test_an_actor_holds_its_amount_until_it_dies(self):
        holder = Journal.options(resources={"licence": 1}).remote()
        get(holder.has.remote(1))
        waiting = query.options(resources={"licence": 1}).remote(abs, -1)
        self.assertEqual(ray.wait([waiting], timeout=1.5)[0], [])
        self.assertEqual((ray.cluster_resources()["licence"], ray.available_resources().get("licence", 0)), (1, 0))
        ray.kill(holder)
        self.assertEqual(get(waiting), 1)


if __name__ == "__main__":
    unittest.main()
