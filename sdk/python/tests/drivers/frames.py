"""Passes data frames to tasks that have other packages than the driver. The oracle is calling them in this process.

usage: frames.py PYTHONPATH_OF_TASKS TEST_CASE
"""

import functools
import os
import sys
import tempfile
import unittest
from pathlib import Path

import native_worker
import pandas as pd

from faasm import _tasks as faasm
from faasm._tasks.errors import SerializationError
from faasm._tasks.serialization.encoder import Definitions, Encoder

os.environ["PYTHONPATH"] = sys.argv.pop(1)
# Dask has many tasks. In the other cases, each task imports pandas itself, as it does without a snapshot.
native_worker.Backend().connect(sys.executable, ["dask.dataframe"] if "DaskWithParquet" in sys.argv else [])


def remotely(function, *args):
    return faasm.get(faasm.function(function).remote(*args))


def sales():
    frame = pd.DataFrame({"shop": ["north", "süd", None, "north", ""], "cents": [100, 250, 1, 50, 2**40]})
    return frame.assign(masked=frame.shop.astype("string"), category=frame.shop.astype("category"))


class OnlyOneSideHasPyArrow(unittest.TestCase):
    def test_the_sides_differ(self):
        storages = {sales().shop.dtype.storage, remotely(lambda: sales().shop.dtype.storage)}
        self.assertEqual(storages, {"python", "pyarrow"})

    def test_frames_pass_in_both_directions(self):
        functions = [
            lambda frame: frame,
            lambda frame: frame[["cents"]],
            lambda frame: frame.iloc[:0],
            lambda frame: pd.concat([frame] * 5, ignore_index=True).iloc[3:22],
            lambda frame: frame.groupby("shop").sum(numeric_only=True),
            lambda frame: frame.set_index(["shop", "masked"]).iloc[::2],
            lambda frame: frame.astype(frame.dtypes.to_dict()),
        ]
        for function in functions:
            expected = function(sales())
            pd.testing.assert_frame_equal(remotely(function, sales()), expected)
            pd.testing.assert_frame_equal(remotely(lambda frame: frame, expected), expected)

    def test_a_task_can_capture_a_frame(self):
        frame = sales()
        pd.testing.assert_series_equal(remotely(lambda: frame.shop.str.upper()), frame.shop.str.upper())

    def test_a_frame_does_not_deploy_pyarrow(self):
        encoder = Encoder(Definitions(lambda: None))
        encoder.encode(sales())
        self.assertEqual({name.partition(".")[0] for name in encoder.dependencies} & {"pandas", "pyarrow"}, {"pandas"})

    def test_text_that_arrow_cannot_hold_keeps_its_storage(self):
        names = pd.Series(["caf\udce9.txt", None], dtype="string[python]")
        pd.testing.assert_series_equal(remotely(lambda value: value, names), names)


class DaskWithParquet(unittest.TestCase):
    def setUp(self):
        parent = tempfile.TemporaryDirectory()
        self.addCleanup(parent.cleanup)
        self.directory = Path(parent.name, "driver")
        self.directory.mkdir()

    def compute(self, collection):
        """The native worker would see the driver's directory, so that is moved away while a task runs."""
        import dask.local

        def run_hidden(directory, function, *args):
            hidden = directory.rename(directory.with_name("hidden"))
            try:
                return function(*args)
            finally:
                hidden.rename(directory)

        def submit(function, *args):
            return faasm.function(run_hidden).remote(self.directory, function, *args)

        return collection.compute(scheduler=functools.partial(dask.local.get_async, submit, 1))

    def test_a_partitioned_data_set_is_written_and_read(self):
        import dask.dataframe as dd

        frame = pd.DataFrame({"shop": ["north", "south"] * 3, "cents": range(2**40, 2**40 + 6)})
        options = {"partition_on": ["shop"], "write_metadata_file": True, "compute": False}
        self.compute(dd.from_pandas(frame, npartitions=2).to_parquet(self.directory / "sales", **options))
        self.assertTrue((self.directory / "sales/_metadata").is_file())
        self.assertEqual(sorted(pd.read_parquet(self.directory / "sales").cents), frame.cents.tolist())
        totals = self.compute(dd.read_parquet(self.directory / "sales").groupby("shop").cents.sum())
        self.assertEqual(totals.to_dict(), frame.groupby("shop").cents.sum().to_dict())

    def test_a_task_cannot_write_outside_its_data_set(self):
        import dask.dataframe as dd

        frame = dd.from_pandas(sales(), npartitions=1)
        writes = frame.to_parquet(self.directory / "sales", name_function=lambda _: "../other", compute=False)
        self.assertRaisesRegex(PermissionError, "cannot write", self.compute, writes)
        self.assertFalse((self.directory / "other").exists())
        (self.directory / "notes").write_text("mine")
        writes = frame.to_parquet(self.directory, name_function=lambda _: "notes", compute=False)
        self.assertRaisesRegex(PermissionError, "cannot write", self.compute, writes)

    def test_only_code_that_needs_pyarrow_deploys_it(self):
        def packages(function):
            encoder = Encoder(Definitions(lambda: None))
            encoder.encode(function)
            return {name.partition(".")[0] for name in encoder.dependencies}

        self.assertIn("pyarrow", packages(lambda path: pd.read_parquet(path)))
        self.assertIn("pyarrow", packages(lambda path: pd.read_csv(path, dtype="int64[pyarrow]")))
        self.assertIn("pyarrow", packages(lambda path, engine="pyarrow": pd.read_csv(path, engine=engine)))
        self.assertIn("pyarrow", packages(functools.partial(pd.read_parquet, columns=["shop"])))
        self.assertIn("pandas", packages(lambda table: table.to_pandas()))
        self.assertNotIn("pyarrow", packages(lambda path: pd.read_csv(path)))


class EarlierPandasOnTheDriver(unittest.TestCase):
    def test_an_argument_is_right(self):
        self.assertEqual(remotely(lambda frame: frame.shop.dropna().tolist(), sales()), ["north", "süd", "north", ""])

    def test_a_result_that_cannot_be_loaded_names_both_versions_and_the_remedy(self):
        expected = (
            rf"pickled with pandas (3\S+), but the driver has pandas {pd.__version__}; run `pip install pandas==\1`"
        )
        with self.assertRaisesRegex(SerializationError, expected):
            remotely(sales)

    def test_an_error_of_other_code_is_unchanged(self):
        class Broken:
            def __reduce__(self):
                return (lambda: {}["absent"]), ()

        self.assertRaises(KeyError, remotely, lambda: [pd.RangeIndex(2), Broken()])


if __name__ == "__main__":
    unittest.main()
