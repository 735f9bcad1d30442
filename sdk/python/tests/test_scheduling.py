"""The parts of task scheduling that need no cluster: options, admission and channels."""

import functools
import pickle
import unittest
import warnings
from unittest import mock

import support  # noqa: F401 - Selects this checkout.

from faasm._tasks import values
from faasm._tasks.options import Options
from faasm._tasks.protocol import DeclaredResource, ResourceClaim
from faasm._tasks.session.spool import Spool
from faasm._tasks.streams import StreamSpec, StreamWriter
from faasm._tasks.submission.admission import Admission, Limits
from faasm._tasks.submission.channel import ChannelReader, ChannelWriter
from faasm._tasks.submission.runner import Batch, label_of
from faasm._tasks.submission.task import Task
from faasm.errors import LimitExceededError, NodeLostError, NotFoundError


def take_all(admission, cores=1, early_bytes=1 << 40):
    limits = Limits(cores, early_tasks=2, early_bytes=early_bytes, max_early_tasks=5)
    return list(iter(lambda: admission.take(limits), None))


class TaskOptions(unittest.TestCase):
    def test_amounts(self):
        for cpus, millis in ((None, None), (0, 0), (0.0001, 1), (1 / 3, 333), (1.001, 1001)):
            self.assertEqual(Options({"num_cpus": cpus}).scheduling.cpus_millis, millis)
        wanted = (
            Options({"cpus": 1, "num_cpus": 2, "memory": 256, "reserve_memory": "1.5 GB"}).call("f", None).scheduling
        )
        self.assertEqual((wanted.cpus_millis, wanted.memory_estimate, wanted.reserve_memory), (2000, 1 << 28, 3 << 29))
        self.assertIsNone(Options({}).scheduling.memory_estimate)

    def test_released_options_are_fitted_to_the_cluster_but_reservations_are_not(self):
        limits = Limits(cores=4, early_tasks=0, early_bytes=0, node_cores=2, memory=400 << 20)
        wanted = Options({"num_cpus": 8, "memory": "2GiB"}).call("f", None, limits).scheduling
        self.assertEqual((wanted.cpus_millis, wanted.memory_estimate), (2000, 90 << 20))
        wanted = Options({"cpus": 8, "reserve_memory": "2GiB"}).call("f", None, limits).scheduling
        self.assertEqual((wanted.cpus_millis, wanted.reserve_memory), (8000, 2 << 30))

    def test_invalid_values_name_their_option(self):
        for name in ("num_cpus", "cpus", "reserve_memory", "near", "max_ahead"):
            for value in (-2, float("nan"), "", [1]):
                self.assertRaisesRegex(ValueError, name, Options, {name: value})

    def test_explicit_placement_overrides_the_largest_argument(self):
        for given, near in (({}, b"object"), ({"near": "key"}, "key"), ({"scheduling_strategy": "SPREAD"}, None)):
            self.assertEqual(Options(given).call("f", b"object").scheduling.near, near)

    def test_a_placement_that_has_no_effect_gives_a_warning(self):
        for name in ("placement_group", "scheduling_strategy"):
            self.assertWarnsRegex(RuntimeWarning, f"{name}= has no effect", Options, {name: object()})
        with warnings.catch_warnings():
            warnings.simplefilter("error")
            Options({"placement_group": "default", "scheduling_strategy": "DEFAULT"})
            Options({"placement_group": None, "scheduling_strategy": "SPREAD"})

    def test_a_label_names_the_wrapped_function(self):
        self.assertEqual(label_of(Batch(functools.partial(map, take_all))), label_of(take_all))
        self.assertNotEqual(label_of(abs), label_of(len))


class RetriedGenerators(unittest.TestCase):
    def writer(self, skipped):
        store = mock.Mock(**{"backend.state_get.return_value": b"", "export.return_value": b"item"})
        return StreamWriter(StreamSpec("position", "channel", skipped, None), store, mock.Mock)

    def test_a_retry_warns_only_if_it_skips_items(self):
        with warnings.catch_warnings():
            warnings.simplefilter("error")
            writer = self.writer(skipped=0)
            writer.rewind()
            writer.run("ab")
        self.assertWarnsRegex(RuntimeWarning, "items come from two runs", writer.rewind)
        self.assertWarnsRegex(RuntimeWarning, "items come from two runs", self.writer, skipped=1)


class InFlight(unittest.TestCase):
    def test_the_limit_grows_with_the_cluster_and_is_separate_for_each_reservation(self):
        admission = Admission()
        for task in range(1000):
            admission.add(task, 1000)
        admission.add("free", 0)
        self.assertEqual(take_all(admission), [*range(512), "free"])
        self.assertEqual(take_all(admission, cores=100), list(range(512, 800)))
        admission.release(0)
        self.assertEqual(take_all(admission, cores=100), [800])

    def test_early_tasks_hold_back_neither_others_nor_one_whose_futures_have_completed(self):
        admission = Admission()
        for task in "abcd":
            admission.add_early(task, 1 << 30)
        self.assertEqual(take_all(admission, early_bytes=1 << 20), ["a"])
        self.assertEqual(take_all(admission), ["b"])
        for task in ("producer", "a", "d"):
            admission.add(task, None)
        self.assertEqual(take_all(admission), ["producer", "d"])
        admission.release("a")
        self.assertEqual(take_all(admission), ["c"])

    def test_tasks_that_wait_for_one_resource_do_not_hold_back_those_of_another(self):
        db, licence = (ResourceClaim(name, 1000, DeclaredResource("key", 2500)) for name in ("db", "licence"))
        admission = Admission()
        for number in range(3):
            admission.add(f"both {number}", None, claims=(db, licence))
        admission.add("db", None, claims=(db,))
        self.assertEqual(take_all(admission), ["both 0", "both 1", "db"])
        admission.release("both 1")
        self.assertEqual(take_all(admission), ["both 2"])

    def test_the_limits_grow_only_while_early_tasks_stall(self):
        admission = Admission()
        for task in range(10):
            admission.add_early(task, 0)
        self.assertEqual(take_all(admission), [0, 1])
        admission.release(0)
        for expected in ([2], [3, 4], [5], []):
            admission.widen_if_stalled(2)
            self.assertEqual(take_all(admission), expected)

    def test_a_deferred_task_starts_when_it_is_ready_or_after_a_stall(self):
        admission = Admission()
        for task in ("ready", "cancelled", "stalled"):
            admission.add_early(task, 0, is_deferred=True)
        admission.add("ready", None)
        admission.release("cancelled")
        for expected in (["ready"], ["stalled"]):
            admission.widen_if_stalled(2)
            self.assertEqual(take_all(admission), expected)
        self.assertFalse(admission.has_queued())


class Timeouts(unittest.TestCase):
    def test_the_message_counts_only_on_a_cluster_that_may_send_no_code(self):
        for limit, detail, is_finalized, expected in (
            ("run-time", "other words", True, True),
            (None, "run-time limit", True, False),
            (None, "run-time limit", False, True),
        ):
            error, task = LimitExceededError(detail), mock.Mock()
            error.limit, task._runner.backend.has_scheduling.return_value = limit, is_finalized
            self.assertEqual(Task._is_timeout(task, error), expected)


class PickledDefinitions(unittest.TestCase):
    @mock.patch.dict(values.bytecode_cache)
    def test_the_pickle_is_reused_until_a_task_returns_the_bytecode(self):
        definition = values.Definition(b"digest", (b"sources", None), b"data", [])
        self.assertIs(definition.dumps(), definition.dumps())
        values.cache_bytecode({b"sources": b"bytecode"})
        self.assertEqual(pickle.loads(definition.dumps()).code.bytecode, b"bytecode")

    def test_its_references_are_pickled_as_they_are_now(self):
        definition = values.Definition(b"digest", (b"sources", None), b"data", [1])
        definition.dumps()
        definition.refs[0] = 2
        self.assertEqual(pickle.loads(definition.dumps()).refs, [2])


class Copies(unittest.TestCase):
    @mock.patch("faasm._tasks.session.spool.MAX_BYTES", 8)
    def test_they_are_bounded_and_freed(self):
        spool = Spool()
        copies = [spool.write(3, [b"a", b"bc"]), spool.write(4, [b"defg"])]
        self.assertEqual([copy.open().read() for copy in copies], [b"abc", b"defg"])
        self.assertRaisesRegex(OSError, "size limit", spool.write, 2, [b"hi"])
        copies.clear()
        self.assertEqual(spool.write(2, [b"hi"]).open().read(), b"hi")


class State(dict):
    """A state that loses the acknowledgements of some appends."""

    appends = 0

    def state_append(self, key, data):
        self[key] = self.get(key, b"") + data
        self.appends += 1
        if self.appends in (2, 257):
            raise NodeLostError("lost")

    def state_get(self, key, offset, length):
        if key not in self:
            raise NotFoundError(key)
        return self[key][offset : offset + length]

    state_delete = dict.pop

    def defer(self, job):
        job()


class Channels(unittest.TestCase):
    def test_messages_of_any_size_arrive_once_and_are_deleted(self):
        state = State()
        writer, reader = ChannelWriter(state, "key"), ChannelReader(state, "key")
        self.assertEqual(reader.receive(), [])
        messages = [b"%d" % number * (1 << 20 if number == 505 else 1) for number in range(600)]
        for message in messages:
            writer.send(message)
        self.assertEqual([message for batch in iter(reader.receive, []) for message in batch], messages)
        self.assertEqual(list(state), ["key/2"])
        reader.delete()
        self.assertEqual(state, {})


if __name__ == "__main__":
    unittest.main()
