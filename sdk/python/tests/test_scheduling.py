"""The parts of task scheduling that need no cluster: options, admission and channels."""

import functools
import unittest

import support  # noqa: F401 - Selects this checkout.

from faasm._tasks.admission import Admission, Limits
from faasm._tasks.channel import ChannelReader, ChannelWriter
from faasm._tasks.options import Options
from faasm._tasks.runner import Batch, label_of
from faasm.errors import NodeLostError, NotFoundError


def take_all(admission, cores=1, early_bytes=1 << 40):
    return list(iter(lambda: admission.take(Limits(cores, early_tasks=2, early_bytes=early_bytes)), None))


class TaskOptions(unittest.TestCase):
    def test_amounts(self):
        for cpus, millis in ((None, None), (0, 0), (0.0001, 1), (1 / 3, 333), (1.001, 1001)):
            self.assertEqual(Options({"num_cpus": cpus}).scheduling.cpus_millis, millis)
        wanted = (
            Options({"cpus": 1, "num_cpus": 2, "memory": 256, "reserve_memory": "1.5 GB"}).call("f", None).scheduling
        )
        self.assertEqual((wanted.cpus_millis, wanted.memory_estimate, wanted.reserve_memory), (2000, 1 << 28, 3 << 29))
        self.assertIsNone(Options({}).scheduling.memory_estimate)

    def test_invalid_values_name_their_option(self):
        for name in ("num_cpus", "cpus", "reserve_memory", "near", "max_ahead"):
            for value in (-2, float("nan"), "", [1]):
                self.assertRaisesRegex(ValueError, name, Options, {name: value})

    def test_explicit_placement_overrides_the_largest_argument(self):
        for given, near in (({}, b"object"), ({"near": "key"}, "key"), ({"scheduling_strategy": "SPREAD"}, None)):
            self.assertEqual(Options(given).call("f", b"object").scheduling.near, near)

    def test_a_label_names_the_wrapped_function(self):
        self.assertEqual(label_of(Batch(functools.partial(map, take_all))), label_of(take_all))
        self.assertNotEqual(label_of(abs), label_of(len))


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
