"""Tests the engine of scripts/release-check with fake steps in a temporary repository."""

import os
import re
import signal
import subprocess
import sys
import tempfile
import time
import unittest
from pathlib import Path

ENGINE = Path(__file__).resolve().parents[2] / "scripts/release-check.d"
TIMEOUT_SECONDS = 60
DRIVER = """
import pathlib, sys, engine, supervisor
supervisor.GRACE_SECONDS = 1
here = pathlib.Path.cwd()
sys.exit(engine.main([engine.Step(*step) for step in {steps!r}], here, here.parent / "state"))
"""
# Leaves its process group, loses its parent and ignores SIGTERM.
START_DAEMON = "(trap '' TERM; setsid sleep 600 & echo $! >../pid.part); mv ../pid.part ../pid"


class ReleaseCheck(unittest.TestCase):
    def setUp(self):
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.repository = self.root / "repository"
        self.repository.mkdir()
        self.environment = {"PATH": os.environ["PATH"], "PYTHONPATH": str(ENGINE)}
        self.steps = []
        self.shell("git init -q && git config user.name test && git config user.email test@localhost")
        self.shell("echo ignored >.gitignore && touch source ../ran && git add . && git commit -qm first")

    def shell(self, command):
        subprocess.run(command, shell=True, cwd=self.repository, env=self.environment, check=True)

    def add_step(self, name, command="true", timeout=TIMEOUT_SECONDS, needs=(), is_preparation=False):
        self.steps.append((name, f"echo {name} >>../ran; {command}", timeout, needs, is_preparation))

    def start(self, *arguments):
        command = [sys.executable, "-B", "-c", DRIVER.format(steps=self.steps), *arguments]
        options = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
        process = self.enterContext(subprocess.Popen(command, cwd=self.repository, env=self.environment, **options))
        self.addCleanup(process.terminate)
        return process

    def finish(self, process, code):
        """Checks the exit code, and returns the result of each step in the table."""
        self.output = process.communicate(timeout=TIMEOUT_SECONDS)[0]
        self.assertEqual(process.returncode, code, self.output)
        return dict(re.split(r"  +", row)[:2] for row in self.output.partition("detail\n")[2].splitlines())

    def check(self, *arguments, code=0):
        return self.finish(self.start(*arguments), code)

    def executed(self):
        return (self.root / "ran").read_text().split()

    def wait_for_pid(self):
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not (self.root / "pid").exists():
            self.assertLess(time.monotonic(), deadline, "the step should start")
            time.sleep(0.02)
        return int((self.root / "pid").read_text())

    def test_a_step_that_is_tried_again_skips_the_parts_that_passed(self):
        first = "once first sh -c 'echo first >>\"$0\"; echo its output' \"$OLDPWD/../ran\""
        second = 'second() { test -e "$OLDPWD/../repaired"; echo second >>"$OLDPWD/../ran"; }; once second second'
        (self.root / "parts").write_text(f'source "{ENGINE}/lib.sh"; {second}; {first}; require_all_parts')
        self.add_step("suites", "bash ../parts", is_preparation=True)
        self.check(code=1)
        self.assertIn('these parts failed: "second"', self.output)
        (self.root / "repaired").touch()
        self.check()
        self.assertEqual(self.executed(), ["suites", "first", "suites", "second"])
        self.assertIn("its output", next(self.root.glob("state/*/suites.log")).read_text())

    def test_a_failure_blocks_only_dependent_steps(self):
        self.add_step("build", "echo disk full; exit 3")
        self.add_step("package", needs=("build",))
        self.add_step("lint")
        self.assertEqual(self.check(code=1), {"build": "failed", "package": "blocked", "lint": "passed"})
        self.assertIn("exit code 3: disk full", self.output)

    def test_a_second_run_resumes_a_failed_preparation_but_keeps_other_failures(self):
        fails_once = 'cd "$RELEASE_STEP_DIR"; [ -e progress ] || { touch progress; false; }'
        self.add_step("lint")
        self.add_step("build", fails_once, is_preparation=True)
        self.add_step("tests", fails_once)
        self.check(code=1)
        self.assertEqual(self.check(code=1), {"lint": "passed", "build": "passed", "tests": "failed"})
        self.assertEqual(self.executed(), ["lint", "build", "tests", "build"])

    def test_restart_discards_the_result_and_files_of_selected_steps(self):
        self.add_step("lint")
        self.add_step("tests", 'mkdir "$RELEASE_STEP_DIR/progress"')
        self.check()
        self.assertEqual(self.check("--restart", "tests"), {"tests": "passed"})
        self.check()
        self.assertEqual(self.executed(), ["lint", "tests", "tests"])

    def test_a_change_of_content_invalidates_results(self):
        self.add_step("lint")
        for change in ("echo edit >source", "touch untracked", "chmod +x source", "rm source"):
            self.check()
            self.shell(change)
            self.assertEqual(self.check("--list"), {"lint": "not run"}, change)

    def test_commits_and_ignored_files_keep_results(self):
        self.add_step("lint")
        self.shell("echo edit >source")
        self.check()
        self.shell("git commit -qam second && mkdir __pycache__ && touch ignored __pycache__/module.pyc")
        self.assertEqual(self.check("--list"), {"lint": "passed"})

    def test_a_change_during_a_step_discards_it_and_stops_the_run(self):
        self.add_step("lint", "echo edit >source")
        self.add_step("tests")
        self.assertEqual(self.check(code=1), {"lint": "invalidated", "tests": "not run"})
        self.shell("git checkout -q source")
        self.assertEqual(self.check("--list", "lint"), {"lint": "not run"})

    def test_a_timeout_fails_even_if_the_step_then_exits_cleanly(self):
        self.add_step("tests", "trap 'exit 0' TERM; sleep 600", timeout=0.2)
        self.add_step("lint")
        self.assertEqual(self.check(code=1), {"tests": "timed out", "lint": "passed"})

    def test_an_interrupt_leaves_no_processes(self):
        self.add_step("demo", f"{START_DAEMON}; sleep 600")
        self.add_step("lint")
        process = self.start()
        daemon = self.wait_for_pid()
        process.send_signal(signal.SIGINT)
        self.assertEqual(self.finish(process, code=130), {"demo": "interrupted", "lint": "not run"})
        self.assertFalse(Path(f"/proc/{daemon}").exists())

    def test_a_concurrent_run_is_rejected(self):
        self.add_step("demo", f"{START_DAEMON}; sleep 600")
        self.start()
        self.wait_for_pid()
        self.check(code=1)
        self.assertIn("another release check", self.output)

    def test_a_concurrent_run_may_select_other_steps(self):
        self.add_step("build")
        self.add_step("demo", f"{START_DAEMON}; sleep 600", needs=["build"])
        self.add_step("package", needs=["build"])
        self.check("build")
        self.start("demo")
        daemon = self.wait_for_pid()
        self.assertEqual(self.check("package"), {"package": "passed"})
        self.assertTrue(Path(f"/proc/{daemon}").exists())
        self.check("--restart", "build", code=1)
        self.assertIn("another release check is using the step build", self.output)
        self.assertEqual(self.check("--list", "build"), {"build": "passed"})

    def test_an_unknown_step_runs_nothing(self):
        self.add_step("lint")
        self.check("lint", "typo", code=2)
        self.assertEqual(self.executed(), [])


if __name__ == "__main__":
    unittest.main()
