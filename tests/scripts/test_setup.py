"""Runs scripts/demo and the parts of scripts/setup and .ci/run on systems that lack something."""

import os
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

REPO = Path(__file__).resolve().parents[2]
PACKAGE_TOOLS = ("apt-get", "apt-cache", "dpkg", "dpkg-query", "sudo")


class ScriptTest(unittest.TestCase):
    def setUp(self):
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.bin = self.root / "bin"
        self.bin.mkdir()
        self.environment = {name: value for name, value in os.environ.items() if name != "FAASM"}
        self.environment["CARGO_TARGET_DIR"] = str(self.root / "target")

    def use_system_without(self, *missing):
        """Makes PATH a directory with the system's programs, except for these and the package manager."""
        (self.bin / "python3").symlink_to(sys.executable)
        for program in (it for directory in ("/usr/bin", "/bin") for it in Path(directory).iterdir()):
            if not os.path.lexists(self.bin / program.name):
                (self.bin / program.name).symlink_to(program)
        for name in (*missing, *PACKAGE_TOOLS):
            (self.bin / name).unlink(missing_ok=True)
        self.environment["PATH"] = str(self.bin)

    def add_program(self, name, script):
        (self.bin / name).write_text(f"#!/bin/sh\n{script}\n")
        (self.bin / name).chmod(0o755)

    def run_script(self, *command, code):
        done = subprocess.run(command, env=self.environment, capture_output=True, text=True, timeout=240, check=False)
        self.assertEqual(done.returncode, code, done.stdout + done.stderr)
        return done

    def run_functions(self, script, code=0):
        self.environment["FAASM_CACHE"] = str(self.root / "cache")
        prelude = "".join(f'source "$0/scripts/{it}.sh"; ' for it in ("lib", "setup.d/ci", "setup.d/progress"))
        return self.run_script("bash", "-c", prelude + script, REPO, code=code)


class SetupTest(ScriptTest):
    def test_one_error_lists_everything_that_is_missing(self):
        self.use_system_without("cc", "make", "curl", "cargo")
        self.add_program("cargo", "echo cargo 1.63.0")
        done = self.run_script(REPO / "scripts/setup", "--for", "test", code=1)
        for missing in ("a C compiler", "- make", "- curl", "rustup update"):
            self.assertIn(missing, done.stderr)
        self.assertEqual(done.stdout, "")

    def test_the_demo_runs_an_installed_faasm_without_rust_and_without_dpkg(self):
        self.use_system_without("cargo", "rustc", "faasm")
        self.add_program("cargo", "echo 'cargo was started' >&2; exit 1")
        (self.bin / "faasm").symlink_to(os.environ.get("FAASM") or REPO / "target/debug/faasm")
        done = self.run_script(REPO / "scripts/demo", "--size", "1", code=0)
        self.assertIn(f"Using {self.bin}/faasm", done.stdout)
        self.assertIn("The results match", done.stdout)
        self.assertNotIn("cargo was started", done.stderr + (self.root / "target/setup.log").read_text())

    def test_the_demo_announces_a_build_if_another_version_is_installed(self):
        self.use_system_without("cargo", "faasm")
        self.add_program("faasm", "echo faasm 0.1.0")
        self.add_program("cargo", 'case $1 in --version) echo cargo 9.0.0 ;; build) echo "no space"; exit 1 ;; esac')
        done = self.run_script(REPO / "scripts/demo", code=1)
        self.assertRegex(done.stdout, r"^The set-up takes about \d+ min.*\n  - .*build faasm")
        self.assertIn("no space", done.stderr)


class FirstBuildTest(ScriptTest):
    def test_only_the_first_demo_builds_without_optimization_and_nothing_else_gets_that_binary(self):
        self.use_system_without("cargo")
        binary = self.root / "target/debug/faasm"
        build = f'mkdir -p "{binary.parent}"; echo "$*" >"{binary}"'
        self.add_program("cargo", f"case $1 in --version) echo cargo 9.0.0 ;; build) {build} ;; esac")
        self.run_script(REPO / "scripts/setup", "--for", "demo", code=0)
        self.assertIn("opt-level=0", (self.root / "target/demo/faasm").read_text())
        self.assertFalse(binary.exists())
        binary.touch()
        self.run_script(REPO / "scripts/setup", "--for", "demo", code=0)
        self.assertRegex(binary.read_text(), r"--bin faasm --examples\n$")


class ProgressTest(ScriptTest):
    def test_only_headings_and_the_progress_of_cargo_are_shown(self):
        step = r"""step() { say Title; echo noise; printf '  Building [=> ] 7/9: quinn  \r'; sleep 3; }"""
        script = (REPO / "scripts/setup.d/progress.sh").read_text().replace("interval_seconds=60", "interval_seconds=1")
        script = f'source "$0/scripts/lib.sh"\n{script}\n{step}; with_progress "{self.root}/log" step'
        output = self.run_script("bash", "-c", script, REPO, code=0).stdout
        self.assertIn("==> Title", output)
        self.assertIn("] Building: step 7 of 9: quinn\n", output)
        self.assertNotIn("noise", output)
        self.assertIn("noise", (self.root / "log").read_text())

    def test_the_failure_of_either_side_is_a_failure(self):
        steps = "good() { true; }; bad() { (exit 3); echo continued; }; "
        for sides, code in (("good good", 0), ("bad good", 1), ("good bad", 3)):
            done = self.run_functions(f"{steps} side_by_side {sides}", code)
            self.assertNotIn("continued", done.stdout + done.stderr)

    def test_a_phase_is_timed(self):
        self.environment["FAASM_PHASES"] = str(self.root / "phases")
        self.run_functions("slow() { SECONDS=$((SECONDS + 125)); }; phase 'the build' slow")
        self.assertRegex((self.root / "phases").read_text(), r"^ +2:0\d  the build\n$")


class CacheTest(ScriptTest):
    def test_a_cache_is_filled_only_with_time_to_spare(self):
        fill = f"fill_cache Fortran 10 touch '{self.root}/built'"
        self.assertIn("NOT TESTED, and this run has no time", self.run_functions(f"SECONDS=4000; {fill}").stdout)
        self.assertFalse((self.root / "built").exists())
        self.assertIn("the next run tests it", self.run_functions(f"SECONDS=3000; {fill}").stdout)
        self.assertTrue((self.root / "built").exists())

    def test_a_fill_that_fails_or_runs_out_of_time_is_reported(self):
        self.assertIn("FAILED with status 1", self.run_functions("fill_cache numpy 1 false", code=1).stderr)
        self.assertIn("ran out of time", self.run_functions("SECONDS=4497; fill_cache numpy 0 sleep 60").stdout)

    def test_third_party_crates_are_restored_after_a_change_of_their_versions(self):
        debug = self.root / "target/debug"
        for name in (".fingerprint/quinn", "build/ring", "deps/libquinn.rlib", "deps/libfaasm_net.rlib"):
            (debug / name).parent.mkdir(parents=True, exist_ok=True)
            (debug / name).touch()
        self.run_functions('save_crates; archive=$(crate_archive); mv "$archive" "${archive%-*}-earlier.tar"')
        shutil.rmtree(debug)
        self.run_functions("restore_crates")
        self.assertEqual(os.listdir(debug / "deps"), ["libquinn.rlib"])
