"""Tests that must pass with both `faasm.Executor` and its oracle, `ProcessPoolExecutor`.

usage: main.py faasm|processes    Run it in a copy of this directory, because it edits the files.
"""

import concurrent.futures
import contextlib
import functools
import glob
import multiprocessing
import os
import shutil
import sqlite3
import sys
import tempfile
import unittest
from os import listdir
from pathlib import Path
from unittest import mock

Path("at_import.txt").write_text("read at import")
os.environ["POOL_SEED"] = "7"

import config

config.OFFSET = 5
config.set_label("early")

import closures
import delayed_logs
import journal
import model
import outputs

import faasm

if sys.argv.pop(1) == "faasm":
    faasm.init(temporary=True)
    Pool = faasm.Executor
else:
    Pool = functools.partial(concurrent.futures.ProcessPoolExecutor, mp_context=multiprocessing.get_context("fork"))

SETTINGS = {"rate": 0, "table": list(range(50_000)), "buffer": bytearray(100_000)}


def run(function, *args):
    with Pool(1) as pool:
        return pool.submit(function, *args).result()


def read_settings(_=None):
    return SETTINGS["rate"], SETTINGS["table"][-1], SETTINGS["buffer"][-1]


def read_config(name):
    return getattr(config, name, None)


def process_inputs():
    return config.NEXT_SEED, config.Job().seed, config.SCRIPT


def script_version():
    import graphlib  # noqa: F401 - A new module causes a new deployment.

    return "as loaded", model.version()


def initialize(rate):
    SETTINGS["rate"] = rate


class Values(unittest.TestCase):
    def test_a_sweep_sees_each_value_of_a_large_variable(self):
        with contextlib.ExitStack() as pools:
            futures = []
            for rate in (1, 2, 3):
                SETTINGS["rate"] = SETTINGS["table"][-1] = SETTINGS["buffer"][-1] = rate
                futures.append(pools.enter_context(Pool(1)).submit(read_settings))
        self.assertEqual([future.result() for future in futures], [(1, 1, 1), (2, 2, 2), (3, 3, 3)])

    def test_map_with_an_initializer(self):
        with Pool(2, initializer=initialize, initargs=(7,)) as pool:
            for chunksize in (1, 2):
                self.assertEqual([row[0] for row in pool.map(read_settings, range(3), chunksize=chunksize)], [7] * 3)

    def test_a_future_keeps_its_result(self):
        with Pool(1) as pool:
            future = pool.submit(list, "ab")
        self.assertIs(future.result(), future.result())

    def test_an_exception_keeps_its_type(self):
        self.assertRaises(ZeroDivisionError, run, divmod, 1, 0)


def unset(name):
    del os.environ[name]
    return os.getenv(name)


class Modules(unittest.TestCase):
    def test_tasks_see_what_the_driver_changed(self):
        self.assertEqual(run(model.describe), (1, 1, 1, "red", 1, 5, 3))
        for value in (2, 1):
            config.RATE = config.OPTIONS["depth"] = config.limits.size = config.Defaults.colour = value
            config.TABLE[5] = model.WIDTH = value
            config.set_scale(value)
            self.assertEqual(run(model.describe), (value,) * 7)

    def test_a_change_reaches_the_modules_that_were_imported_after_it(self):
        self.assertEqual(run(model.offsets), (5, 10, 5))

    def test_variables_from_the_environment_and_the_command_line(self):
        self.assertEqual(run(process_inputs), (8, 7, sys.argv[0]))

    def test_a_change_by_a_function_before_faasm_was_imported(self):
        self.assertEqual(run(read_config, "LABEL"), "early")

    def test_changes_to_closures_defaults_and_attributes_of_functions(self):
        self.assertEqual(run(closures.describe), (1, -1, 0, 7, 0, [], None))
        for value in (2, 3):
            for change in (closures.set_rate, closures.TOTALS["a"], closures.remember, closures.swap):
                change(value)
            history = [2, 3][: value - 1]
            self.assertEqual(run(closures.describe), (value, -value, sum(history), 7, len(history), history, value))

    def test_changes_to_a_singleton(self):
        for value in (2, 3):
            closures.Settings().depth = value
            self.assertEqual(run(closures.depth), value)

    def test_a_task_deletes_a_credential(self):
        os.environ["POOL_TOKEN"] = "secret"
        self.assertIsNone(run(unset, "POOL_TOKEN"))

    def test_changes_to_the_environment(self):
        self.assertEqual(run(os.getenv, "POOL_SEED"), "7")
        for value in "ab":
            os.environ["POOL_MODE"] = value
            self.assertEqual(run(os.getenv, "POOL_MODE"), value)
        del os.environ["POOL_MODE"]
        self.assertIsNone(run(os.getenv, "POOL_MODE"))

    def test_added_and_deleted_variables(self):
        self.assertTrue(run(read_config, "OBSOLETE"))
        del config.OBSOLETE
        config.ADDED = 4
        self.assertEqual((run(read_config, "OBSOLETE"), run(read_config, "ADDED")), (None, 4))

    def test_a_replaced_function(self):
        original = model.step
        with mock.patch.object(model, "step", functools.wraps(original)(lambda: original() + 10)):
            self.assertEqual(run(model.two_steps), 22)
        self.assertEqual(run(model.two_steps), 2)

    def test_edits_do_not_reach_a_running_job(self):
        for path in map(Path, (__file__, model.__file__)):
            path.write_text(path.read_text().replace('return "as loaded"', 'return "as edited"'))
        self.assertEqual(run(script_version), ("as loaded", "as loaded"))


def survey(directory):
    """Reads a directory in all the usual ways."""
    return {
        "glob": sorted(glob.glob(f"{directory}/*.txt")),
        "rglob": {str(path): path.read_text() for path in Path(directory).rglob("*.txt")},
        "listdir": (sorted(listdir(directory)), sorted(os.listdir(os.fsencode(directory))), sorted(os.listdir())),
        "walk": sorted((parent, sorted(names)) for parent, _, names in os.walk(directory)),
        "exists": [os.path.exists(f"{directory}/{name}.txt") for name in "abz"],
        "stat": (os.path.getsize(f"{directory}/a.txt"), os.stat(f"{directory}/a.txt").st_mtime_ns),
        "paths": (os.getcwd(), os.path.realpath(f"{directory}/link.txt")),
    }


def beside_the_code():
    return sorted(Path(__file__).parent.glob("*.txt")), sorted(config.HERE.glob("*.txt")), config.AT_IMPORT


def reorganize():
    os.makedirs("out/deep")
    with tempfile.NamedTemporaryFile("w", dir="out", delete=False) as file:
        file.write("atomic")
    os.replace(file.name, "out/deep/result.txt")
    shutil.copytree("in/sub", "out/copy")
    shutil.rmtree("in")
    with tempfile.TemporaryDirectory() as scratch:
        Path(scratch, "moved.txt").write_text("moved")
        shutil.move(f"{scratch}/moved.txt", "out")
    os.rename("out", "final")
    os.chdir("final")
    Path("../last.txt").write_text("last")
    return os.path.getsize("../last.txt")


def read(path):
    return Path(path).read_text()


def append(number):
    with open("log.txt", "a") as file:
        print(number, file=file)


def query(statement):
    with contextlib.closing(sqlite3.connect("data.db")) as database, database:
        return database.execute(statement).fetchall()


class Files(unittest.TestCase):
    def setUp(self):
        self.addCleanup(os.chdir, os.getcwd())
        os.chdir(tempfile.mkdtemp(dir="."))
        os.makedirs("in/sub")
        for name in ("a", "b", "sub/c"):
            Path(f"in/{name}.txt").write_text(name)
        os.symlink("a.txt", "in/link.txt")

    def test_relative_and_absolute_paths(self):
        with tempfile.TemporaryDirectory() as outside:
            elsewhere = shutil.copytree("in", f"{outside}/in")
            for directory in ("in", os.path.abspath("in"), f"../{Path.cwd().name}/in", elsewhere):
                self.assertEqual(run(survey, directory), survey(directory))

    def test_paths_relative_to_the_code(self):
        self.assertEqual(run(beside_the_code), beside_the_code())

    def test_tasks_see_later_changes(self):
        run(survey, "in")
        Path("in/a.txt").write_text("A")
        os.rename("in/b.txt", "in/z.txt")
        self.assertEqual(run(survey, "in"), survey("in"))

    def test_the_driver_sees_what_a_task_wrote(self):
        self.assertEqual(run(reorganize), 4)
        self.assertEqual(
            {str(path): path.read_text() for path in Path().rglob("*") if path.is_file()},
            {
                "final/deep/result.txt": "atomic",
                "final/copy/c.txt": "sub/c",
                "final/moved.txt": "moved",
                "last.txt": "last",
            },
        )

    def test_concurrent_appends_are_all_kept(self):
        with Pool(4) as pool:
            for number in range(0, 20, 2):
                pool.submit(append, number)
                append(number + 1)
        self.assertEqual(sorted(map(int, Path("log.txt").read_text().split())), list(range(20)))

    def test_a_database(self):
        query("create table numbers (value)")
        with Pool(2) as pool:
            list(pool.map(query, [f"insert into numbers values ({value})" for value in (1, 2, 3)]))
        self.assertEqual(query("select sum(value) from numbers"), [(6,)])

    def test_errors(self):
        self.assertRaisesRegex(FileNotFoundError, "directory: 'missing/a'$", run, open, "missing/a", "w")
        self.assertRaises(FileExistsError, run, open, "in/a.txt", "x")
        self.assertRaises(IsADirectoryError, run, open, "in")
        self.assertRaises(NotADirectoryError, run, os.listdir, "in/a.txt")


class WritingImports(unittest.TestCase):
    """Runs last, because an open log rules out a snapshot."""

    def test_a_delayed_log_is_truncated_once(self):
        Path("tasks.log").write_text("stale\n")
        delayed_logs.log("shared", "driver")
        with Pool(1) as pool:
            list(pool.map(delayed_logs.log, ["tasks", "shared"] * 2, "abcd"))
        delayed_logs.log("shared", "end")
        self.assertEqual(Path("tasks.log").read_text().split(), ["a", "c"])
        self.assertEqual(Path("shared.log").read_text().split(), ["driver", "b", "d", "end"])

    def test_changes_to_files_are_not_repeated(self):
        outputs.record("driver")
        Path("status").write_text("running")
        run(outputs.record, "first")
        for _ in range(2):
            run(journal.log, "task")
            journal.log("driver")
        names = ["driver", "first", "second"]
        self.assertEqual(run(outputs.record, "second"), ["import", *names])
        self.assertEqual([Path("results/deep", name).read_text() for name in names], ["new"] * 3)
        self.assertEqual(
            [Path(name).read_text().split() for name in ("results/table.csv", "status", "runs", "journal.log")],
            [["header", *names], ["running"], ["run"], ["import", "task", "driver", "task", "driver"]],
        )
        self.assertEqual(glob.glob("*.old") + glob.glob("*.tmp"), [])
        self.assertEqual(run(read, "journal.log"), read("journal.log"))


unittest.main()
