"""Runs the runner of scripts/test on a real test binary, which is compiled from samples.rs."""

import contextlib
import io
import os
import subprocess
import sys
import tempfile
import time
import unittest
from pathlib import Path
from unittest import mock

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parents[1] / "scripts/test.d"))

import caches
import catalog
import run
from report import Console


class RunnerTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        binary = Path(cls.enterClassContext(tempfile.TemporaryDirectory()), "samples")
        subprocess.run(["rustc", "--edition=2024", "--test", HERE / "samples.rs", "-o", binary], check=True)
        cls.tests = catalog.list_tests({"samples": binary})

    def setUp(self):
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        os.environ["SAMPLES"] = str(self.directory)
        self.write_lists(long="", exclusive="", online="", **{"both-abis": ""})

    def write_lists(self, **lists):
        for name, text in lists.items():
            (self.directory / f"{name}.txt").write_text(text)

    def plan(self, *arguments):
        return run.plan(run.parse(arguments), self.tests, self.directory, self.directory)

    def run_tests(self, *arguments, code):
        with contextlib.redirect_stdout(io.StringIO()) as output:
            actual = run.run(run.parse(arguments), self.plan(*arguments), Console())
        self.assertEqual(actual, code, output.getvalue())
        return output.getvalue()

    def assert_fails(self, name, description, *arguments):
        output = self.run_tests("noisy", name, *arguments, code=1)
        summary = ["Failed:", f"    samples::{name}: {description}", "1 passed, 1 failed, 0 skipped"]
        self.assertEqual(output.splitlines()[-3:], summary)
        return output

    def test_a_successful_run_prints_only_the_count(self):
        self.assertEqual(self.run_tests("noisy", code=0), "1 passed, 0 failed, 0 skipped\n")

    def test_the_slowest_tests_are_listed(self):
        with mock.patch("run.SLOWEST", 1):
            output = self.run_tests("noisy", "hangs", "--timeout=3", code=1)
        self.assertRegex(output, r"The slowest tests, in seconds:\n +\d+\.\d+ samples::hangs\nFailed:")

    def test_the_least_recently_used_files_are_evicted_from_a_cache(self):
        cache = self.directory / "cache"
        cache.mkdir()
        for used, name in enumerate(("old", "recent", "new")):
            (cache / name).write_bytes(b"1234")
            os.utime(cache / name, (used, used))
        caches.evict(cache, 9)
        self.assertEqual(sorted(os.listdir(cache)), ["new", "recent"])

    def test_a_failure_is_not_retried_and_its_output_is_shown_as_text(self):
        self.assertIn("the cause ?[2J", self.assert_fails("fails_once", "failed"))

    def test_a_crash_names_the_test_and_its_seed(self):
        self.assert_fails("crashes_once", "crashed with signal 6 (Aborted) (seed 17)")

    def test_a_crash_after_the_result_is_a_failure(self):
        self.assert_fails("crashes_after_its_result", "crashed with signal 6 (Aborted)")

    def test_exit_code_zero_without_a_result_is_a_failure(self):
        self.assert_fails("exits_early", "exited without reporting a result")

    def test_a_hang_names_the_test_and_its_seed(self):
        self.assert_fails("hangs", "timed out after 5 s (seed 23)", "--timeout=5")

    def test_a_panic_in_the_log_of_a_node_is_a_failure(self):
        self.assertIn("panic: overflow", self.assert_fails("node_panics", "a node panicked"))

    def test_a_panic_of_a_node_in_the_process_of_the_test_is_a_failure(self):
        self.assert_fails("survives_a_panic", "a node panicked")

    def test_a_process_that_outlives_its_test_is_killed(self):
        with mock.patch("execution.CLEANUP_SECONDS", 0.5):
            self.run_tests("leaks", code=0)
        executable = Path("/proc", (self.directory / "leaked").read_text(), "exe")
        deadline = time.monotonic() + 30
        while executable.exists():
            self.assertLess(time.monotonic(), deadline)
            time.sleep(0.01)

    def test_skips_are_counted_and_listed_with_their_reasons(self):
        self.assertEqual(
            self.run_tests("noisy", "skips", "ignored", code=0),
            "Skipped: the test is marked as ignored\n    samples::ignored\n"
            "Skipped: the tool is missing\n    samples::skips (one part)\n"
            "1 passed, 0 failed, 2 skipped\n",
        )

    def test_only_expected_skips_pass_a_strict_run(self):
        self.assert_fails("skips", "unexpected skip: the tool is missing", "--strict")
        self.assert_fails("skips", "unexpected skip: the tool is missing", "--expect-skip=compiler")
        self.run_tests("noisy", "skips", "--strict", "--expect-skip=tool", code=0)

    def test_a_run_in_which_nothing_passes_is_a_failure(self):
        self.run_tests("skips", code=1)

    def test_a_resumed_run_keeps_passes_and_failures(self):
        arguments = ("passes_once", "fails_once", "skips", f"--resume={self.directory}/journal")
        self.assertIn("1 passed, 1 failed, 1 skipped", self.run_tests(*arguments, code=1))
        output = self.run_tests(*arguments, "noisy", code=1)
        self.assertIn("samples::fails_once: failed\n2 passed, 1 failed, 1 skipped", output)

    def test_an_exclusive_test_runs_alone(self):
        self.write_lists(exclusive="samples::locks_first")
        self.run_tests("locks_", "--jobs=2", code=0)

    def test_each_tier_includes_the_previous_one(self):
        self.write_lists(long="samples::hangs")
        for arguments, omitted in (([], {"hangs"}), (["--ci"], set()), (["--all"], set())):
            selected = {plan.test for plan in self.plan(*arguments)}
            self.assertEqual({test.name for test in self.tests if test not in selected}, omitted)

    def test_a_listed_test_runs_with_both_abis_unless_the_environment_selects_one(self):
        def runs(*arguments):
            return sorted((str(it.test), it.environment.get("FAASM_ABI")) for it in self.plan("noisy", *arguments))

        self.write_lists(**{"both-abis": "samples::noisy"})
        with mock.patch.dict(os.environ, FAASM_ABI=""), mock.patch.object(run, "has_lp64", lambda: True):
            self.assertEqual(runs("--ci"), [("samples::noisy::ilp32", "ilp32"), ("samples::noisy::lp64", "lp64")])
            self.assertEqual(runs(), [("samples::noisy", "")])
            os.environ["FAASM_ABI"] = "lp64"
            self.assertEqual(runs("--ci"), [("samples::noisy", "lp64")])

    def test_a_name_that_matches_no_test_is_an_error(self):
        with self.assertRaisesRegex(SystemExit, "`misspelt`"):
            self.plan("noisy", "misspelt")
        self.write_lists(long="samples::renamed")
        with self.assertRaisesRegex(SystemExit, "`samples::renamed`"):
            self.plan()


class PythonModuleTest(unittest.TestCase):
    def run_module(self, body):
        with tempfile.TemporaryDirectory() as directory:
            Path(directory, "sample.py").write_text(f"import unittest\nclass Sample(unittest.TestCase):\n    {body}")
            command = [sys.executable, HERE.parent / "kit/run_unittest.py", "sample"]
            done = subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)
        return done.returncode, done.stdout

    def test_skips_are_reported(self):
        outcome = self.run_module("def test(self): self.skipTest('no tool')")
        self.assertEqual(outcome, (0, "\nskipped: no tool\t(1 of its cases or classes; 0 cases passed)\n"))

    def test_a_failure_or_an_empty_module_fails(self):
        self.assertEqual(self.run_module("def test(self): self.fail()"), (1, ""))
        self.assertEqual(self.run_module("pass"), (1, ""))
