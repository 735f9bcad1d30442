"""numpy inside functions: its results compared with native numpy, snapshots, state and pickles."""

from __future__ import annotations

import json
import sys
import unittest
from pathlib import Path

import native
from support import Cluster, needs_numpy

ARRAYS = Path(__file__).parent / "scientific/arrays.py"

cluster = Cluster()
setUpModule, tearDownModule = cluster.start, cluster.stop


def draws_of_calls(setup: str, draw: str) -> list[list[float]]:
    """Runs `setup` before the snapshot, and returns the list `draw` as each of three calls evaluates it."""
    cluster.write("draws/main.py", f"""
        import json
        import numpy as np
        {setup}
        def faasm_main():
            return json.dumps([float(number) for number in {draw}])
    """)
    cluster.run("upload", "admin/draws", "draws/main.py", "--snapshot")
    return [json.loads(cluster.run("invoke", "admin/draws").stdout) for _ in range(3)]


@needs_numpy
class Results(unittest.TestCase):
    def test_results_equal_those_of_native_numpy(self) -> None:
        results = cluster.run("run", cluster.write("arrays/main.py", ARRAYS.read_text())).stdout
        native.output([native.PYTHON, ARRAYS, "--compare"], native.environment(native.NUMPY), results)

    def test_indices_and_counts_beyond_32_bits_are_not_truncated(self) -> None:
        script = cluster.write("truncation/main.py", """
            import numpy as np
            from numpy.testing import assert_raises_regex
            a = np.arange(4)
            uses = (
                a.__getitem__, a.flat.__getitem__, a.take, a.repeat, a.partition, np.bincount, lambda i: a.put(i, 0),
                lambda i: np.add.at(a, i, 1), lambda i: np.add.reduceat(a, i), lambda i: np.choose(i, a),
            )
            for use in uses:
                for index in ([2**32], np.array([1 - 2**32]), np.array([2**32 - 1], np.uint32)):
                    assert_raises_regex(IndexError, "out of bounds", use, index)
            assert_raises_regex(ValueError, "too big", a.repeat, 2**30)
            assert_raises_regex(ValueError, "too big", a.repeat, [2**30] * 4)
            assert_raises_regex(ValueError, "too big", np.bincount, [2**31 - 1])
        """)
        cluster.run("run", script)

    def test_a_mapped_array_can_exceed_the_memory_limit_and_outlive_its_file(self) -> None:
        script = cluster.write("mapped/main.py", """
            import os
            import numpy as np
            with open("weights.npy", "wb") as file:
                np.lib.format.write_array_header_1_0(file, dict(descr="<f8", fortran_order=False, shape=(20 << 20,)))
                file.seek((160 << 20) - 24, os.SEEK_CUR)
                file.write(np.arange(1.0, 4.0).tobytes())
            weights = np.load("weights.npy", mmap_mode="r")
            os.remove("weights.npy")
            def faasm_main():
                return str(weights.sum())
        """)
        cluster.run("upload", "admin/mapped", script, "--snapshot", "--memory", "128MiB")
        self.assertEqual(cluster.run("invoke", "admin/mapped").stdout, "6.0")

    def test_threads_compute_at_the_same_time(self) -> None:
        script = cluster.write("threads/main.py", """
            from concurrent.futures import ThreadPoolExecutor
            import numpy as np

            def error(seed):
                a = np.random.default_rng(seed).normal(size=(150, 150))
                return abs(np.fft.ifft(np.fft.fft(a @ np.linalg.inv(a))) - np.eye(150)).max()

            print(max(ThreadPoolExecutor(4).map(error, range(16))) < 1e-8)
        """)
        self.assertEqual(cluster.run("run", script).stdout, "True\n")

    def test_running_out_of_memory_raises_an_exception(self) -> None:
        script = cluster.write("memory/main.py", """
            import numpy as np
            # The first allocation fails in C, and the second one in C++.
            for allocate in (lambda: np.ones(2**27), lambda: np.fft.fft(np.ones(2), 2_000_003)):
                try:
                    allocate()
                except MemoryError:
                    print("MemoryError")
        """)
        self.assertEqual(cluster.run("run", script, "--memory", "128MiB").stdout, "MemoryError\n" * 2)


@needs_numpy
class Snapshots(unittest.TestCase):
    def test_generators_without_a_seed_differ_in_every_call(self) -> None:
        setup = (
            "r = np.random; r.normal(); sequence = r.SeedSequence(); legacy = r.RandomState(); legacy.normal(); "
            "renewed = r.RandomState(1); renewed.seed(); "
            "all = [r, legacy, renewed, r.default_rng(), *r.default_rng().spawn(2), r.Generator(r.Philox().jumped())]"
        )
        spawned = "*all[3].spawn(1), r.default_rng(sequence), r.default_rng(r.get_bit_generator().spawn(1)[0])"
        calls = draws_of_calls(setup, f"[source.normal() for source in (*all, {spawned})]")
        numbers = [number for call in calls for number in call]
        self.assertEqual(len(set(numbers)), 30)

    def test_generators_with_a_seed_repeat_in_every_call(self) -> None:
        setup = (
            "r = np.random; r.seed(1); "
            "all = [r, r.RandomState(2), r.default_rng(3), *r.default_rng(4).spawn(1), r.Generator(r.PCG64(5).jumped())]"
        )
        draw = "[source.random() for source in all]"
        program = f"import numpy as np; {setup}; print({draw})"
        expected = json.loads(native.output([native.PYTHON, "-c", program], native.environment(native.NUMPY)))
        self.assertEqual(draws_of_calls(setup, draw), [expected] * 3)

    def test_an_assigned_state_is_kept_unless_it_came_from_a_generator_without_a_seed(self) -> None:
        setup = (
            "r = np.random; r.set_state(r.RandomState(1).get_state()); "
            "kinds = [r.MT19937, r.PCG64, r.PCG64DXSM, r.Philox, r.SFC64]; "
            "kept = [kind() for kind in kinds]; [setattr(it, 'state', type(it)(2).state) for it in kept]; "
            "renewed = [kind(3) for kind in kinds]; [setattr(it, 'state', type(it)().state) for it in renewed]; "
            "legacy = r.RandomState(); saved = legacy.get_state(); legacy.seed(4); legacy.set_state(saved); "
            "all = [r, *map(r.Generator, kept + renewed), legacy]"
        )
        draw = "[source.random() for source in all]"
        program = f"import numpy as np; {setup}; print({draw})"
        expected = json.loads(native.output([native.PYTHON, "-c", program], native.environment(native.NUMPY)))
        calls = draws_of_calls(setup, draw)
        self.assertEqual([call[:6] for call in calls], [expected[:6]] * 3)
        self.assertEqual(len({number for call in calls for number in call[6:]}), 18)


@needs_numpy
class State(unittest.TestCase):
    def test_an_array_is_the_value_itself_and_outlives_its_buffer(self) -> None:
        script = cluster.write("state/main.py", """
            import gc
            import faasm
            import numpy as np
            first = faasm.state.buffer("matrix", create=48).array(np.float64, (2, 3))
            gc.collect()
            with faasm.state.buffer("matrix") as second:
                first += np.arange(3)
                print(second.array().tolist(), first.flags.owndata)
                second.push()
            print(np.frombuffer(faasm.state.get("matrix")).sum(), first.sum())
        """)
        self.assertEqual(cluster.run("run", script).stdout, "[0.0, 1.0, 2.0, 0.0, 1.0, 2.0] False\n6.0 6.0\n")


DRIVER = """
    import warnings
    import faasm
    import numpy as np

    @faasm.function
    def copy(value):
        return repr(np.asarray(value).tolist()), value.copy(order="K")

    @faasm.function
    def draw(generator):
        return generator.random(3)

    warnings.simplefilter("error")
    faasm.init()
    cube = np.arange(24).reshape(2, 3, 4)
    for value in (
        cube, cube.T, cube[::-1, ::2], cube.transpose(1, 0, 2), np.arange(300_000.0), cube.astype(">i2"), cube > 5,
        np.int64(2**40), np.complex64(1j), np.array(["a", "βc"]), np.array([1, "a", None], object),
        np.array(["2024-02-29"], "M8[D]"), np.array([(1, 2.5)], "i1,f8"), np.array([(1, "a", 2)], "i4,O,i4"),
        np.ma.masked_less(cube, 5),
    ):
        seen, returned = copy.remote(value).result()
        assert seen == repr(np.asarray(value).tolist()), (seen, value)
        assert repr(returned) == repr(value) and returned.dtype == value.dtype, (returned, value)
    for make in (np.random.default_rng, np.random.RandomState):
        assert (draw.remote(make(1)).result() == make(1).random(3)).all()
"""


@needs_numpy
class Drivers(unittest.TestCase):
    def exchange_arrays(self, requirement: str) -> None:
        version = "{}.{}".format(*sys.version_info)
        cluster.python(DRIVER, env=native.environment(requirement, version))

    @unittest.skipIf(sys.version_info >= (3, 13), "numpy 1.26 requires Python 3.12 or earlier")
    def test_arrays_travel_to_and_from_numpy_1(self) -> None:
        self.exchange_arrays("numpy==1.26.4")

    @unittest.skipIf(sys.version_info >= (3, 14), "numpy 2.2 requires Python 3.13 or earlier")
    def test_arrays_travel_to_and_from_numpy_2(self) -> None:
        self.exchange_arrays("numpy==2.2.6")
