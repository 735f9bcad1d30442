"""Dask and joblib on a cluster, compared with their own schedulers."""

import dataclasses
import enum
import gc
import multiprocessing
import os
import tempfile
import threading
import time
import unittest
from importlib.metadata import version

import dask
import dask.bag
from joblib import Parallel, delayed, effective_n_jobs, parallel_config

import faasm
from faasm.util.joblib import register_faasm

register_faasm()
# Otherwise each package that a test adds would cause another installation.
faasm.init(runtime_env={"pip": [f"{name}=={version(name)}" for name in ("dask", "joblib", "toolz")]})


def scale(value: int, table: list[int], factor: int = 1) -> int:
    return table[value] * factor


class Colour(enum.Enum):
    RED = 1


@dataclasses.dataclass(frozen=True)
class Key:
    number: int
    colour: Colour = Colour.RED

    def reduced(self) -> "Key":
        return Key(self.number % 2)


def set_variable(value: str) -> None:
    os.environ["INITIALIZED"] = value


class Dask(unittest.TestCase):
    def test_graphs_run_in_the_cluster_and_give_the_local_results(self) -> None:
        squares = dask.delayed(sum)([dask.delayed(lambda x: x * x)(x) for x in range(10)])
        counts = dask.bag.from_sequence(range(100), npartitions=4).map(lambda x: x % 7).frequencies()
        place = dask.delayed(faasm.in_function)()
        with faasm.Executor() as executor, dask.config.set(scheduler=executor):
            self.assertEqual(dask.compute(squares, counts), dask.compute(squares, counts, scheduler="sync"))
            self.assertTrue(place.compute())
            self.assertRaises(ZeroDivisionError, (squares / 0).compute)

    def test_groupby_shuffles_through_the_cluster_and_leaves_nothing_behind(self) -> None:
        groups = dask.bag.range(3000, npartitions=5).groupby(lambda x: x % 7, npartitions=3, blocksize=400)
        expected = {key: sorted(items) for key, items in groups.compute(scheduler="sync")}
        with faasm.Executor() as executor:
            self.assertEqual({key: sorted(items) for key, items in groups.compute(scheduler=executor)}, expected)
        deadline = time.monotonic() + 30
        while any("-index" in key for key in faasm.state.keys("faasm.tasks/")):
            self.assertLess(time.monotonic(), deadline, "the shuffled data should be deleted")
            gc.collect()
            time.sleep(0.05)

    def test_instances_of_the_classes_of_the_script_are_elements_and_keys(self) -> None:
        keys = dask.bag.from_sequence(map(Key, range(8)), npartitions=8)
        groups = keys.groupby(Key.reduced, shuffle="tasks").starmap(lambda key, items: (key.number, len(items)))
        with faasm.Executor() as executor:
            self.assertEqual(sorted(groups.compute(scheduler=executor)), [(0, 4), (1, 4)])

    def test_a_retried_task_adds_its_part_of_a_shuffle_once(self) -> None:
        def fail_once(number: int) -> int:
            if number == 90 and faasm.state.update("attempts", lambda old: (old or b"") + b".") == b".":
                os._exit(1)
            return number % 2

        groups = dask.bag.range(100, npartitions=2).groupby(fail_once, blocksize=10)
        with faasm.Executor(retries=1) as executor:
            self.assertEqual([len(items) for _, items in groups.compute(scheduler=executor)], [50, 50])
        self.assertGreater(len(faasm.state.get("attempts")), 1)

    def test_text_files_are_written_and_read_on_the_driver(self) -> None:
        lines = [f"é {number}" * 40 for number in range(12_000)]
        bag = dask.bag.from_sequence(lines, npartitions=2)
        with tempfile.TemporaryDirectory() as root, faasm.Executor() as pool, dask.config.set(scheduler=pool):
            for suffix, options in (".txt", {"blocksize": 500_000}), (".gz", {}):
                actual = bag.to_textfiles(f"{root}/actual/*{suffix}")
                expected = bag.to_textfiles(f"{root}/expected/*{suffix}", scheduler="sync")
                self.assertEqual(list(map(os.path.getsize, actual)), list(map(os.path.getsize, expected)))
                self.assertEqual([line.strip() for line in dask.bag.read_text(actual, **options).compute()], lines)

    def test_the_cluster_determines_how_many_tasks_are_in_flight(self) -> None:
        for limit, expected in [(None, 2 * faasm.cluster_resources()["CPU"]), (3, 3)]:
            self.assertEqual(dask.base.get_scheduler(scheduler=faasm.Executor(limit)).args[1], expected)


class Joblib(unittest.TestCase):
    def test_jobs_run_in_the_cluster_and_give_the_local_results(self) -> None:
        table = list(range(30_000))
        jobs = [delayed(scale)(x, table, factor=x) for x in range(60)]
        expected = Parallel()(jobs)
        with parallel_config(backend="faasm", retries=1):
            self.assertEqual(effective_n_jobs(-1), max(2, faasm.cluster_resources()["CPU"]))
            self.assertEqual(Parallel()(iter(jobs)), expected)
            self.assertEqual(sorted(Parallel(return_as="generator_unordered", batch_size=7)(jobs)), expected)
            self.assertEqual(Parallel()([delayed(faasm.in_function)()]), [True])
            self.assertEqual(Parallel()([delayed(faasm.get)(faasm.put(7))]), [7])

    def test_the_initializer_runs_before_the_jobs(self) -> None:
        for backend in "loky", "faasm":
            parallel = Parallel(2, backend=backend, initializer=set_variable, initargs=("yes",))
            self.assertEqual(parallel(delayed(os.getenv)("INITIALIZED") for _ in range(2)), ["yes", "yes"])

    def test_a_failure_cancels_the_other_jobs_and_leaves_the_backend_usable(self) -> None:
        with Parallel(2, backend="faasm") as parallel:
            for _ in range(2):  # Otherwise the two sleeping jobs would occupy both workers.
                self.assertRaises(ValueError, parallel, [delayed(time.sleep)(3600), delayed(int)("x")])
            self.assertEqual(parallel([delayed(abs)(-1)]), [1])

    def test_a_failure_spares_another_parallel_with_the_same_backend(self) -> None:
        with parallel_config(backend="faasm"):
            failing = Parallel(return_as="generator")([delayed(int)("x")])
            other = Parallel(return_as="generator")([delayed(time.sleep)(0.5)])
            self.assertRaises(ValueError, list, failing)
            self.assertEqual(list(other), [None])

    def test_a_late_job_that_cannot_be_sent_raises(self) -> None:
        jobs = (delayed(str)(value) for value in [*range(20), threading.Lock()])
        self.assertRaises(faasm.SerializationError, Parallel(2, backend="faasm", batch_size=1), jobs)

    def test_the_timeout_applies(self) -> None:
        parallel = Parallel(backend="faasm", timeout=0.1)
        self.assertRaises(multiprocessing.TimeoutError, parallel, [delayed(time.sleep)(3600)])

    def test_a_task_can_use_the_backend(self) -> None:
        @faasm.function
        def outer() -> list[int]:
            register_faasm()
            with parallel_config(backend="faasm"):
                return Parallel(2)(delayed(abs)(-x) for x in range(20))

        self.assertEqual(outer.remote().result(), list(range(20)))


if __name__ == "__main__":
    unittest.main()
