"""Runs scripts/demo and the parts of scripts/setup and .ci/run on systems that lack something."""

import os
import re
import shlex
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
    def test_the_systems_python_does_not_replace_one_of_another_version(self):
        self.add_program("python3", "echo '(3, 99)'")
        self.environment["PATH"] = f"{self.bin}:{self.environment['PATH']}"
        done = self.run_functions('source "$0/scripts/test.d/install.sh"; fastest_python')
        self.assertEqual(done.stdout, "python3\n")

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


PRELUDE = 'cd "$0"; source scripts/lib.sh; source scripts/setup.d/ci.sh; '
WORKSPACE = {
    "Cargo.toml": '[package]\nname = "faasm"\nedition = "2024"\n[dependencies]\nfaasm-names.path = "src/names"',
    "Cargo.lock": 'version = 4\n[[package]]\nname = "faasm"\nversion = "0.0.0"\ndependencies = ["faasm-names"]\n'
    '[[package]]\nname = "faasm-names"\nversion = "0.0.0"',
    ".cargo/config.toml": "",
    "tests/kit/Cargo.toml": "",
    "src/main.rs": 'fn main() { println!("{} names", faasm_names::COUNT) }',
    "src/names/Cargo.toml": '[package]\nname = "faasm-names"\nedition = "2024"\n[lib]\npath = "lib.rs"',
    "src/names/lib.rs": 'pub const COUNT: &str = env!("COUNT");',
    "src/names/build.rs": """fn main() {
        println!("cargo::rerun-if-changed=all");
        println!("cargo::rustc-env=COUNT={}", std::fs::read_dir("all").unwrap().count());
    }""",
    "src/names/all/a": "",
    "src/names/all/b": "",
}


class WorkspaceCacheTest(ScriptTest):
    """Builds a small workspace in one clean checkout after another."""

    def build(self, files, command="run", code=0, restart_from=None):
        """Returns the program's output, and the crates that cargo has compiled or documented."""
        checkout = self.root / (restart_from or "checkout")
        shutil.rmtree(checkout, ignore_errors=True)
        for directory in ("scripts", ".ci"):
            shutil.copytree(REPO / directory, checkout / directory)
        for name, text in files.items():
            (checkout / name).parent.mkdir(parents=True, exist_ok=True)
            (checkout / name).write_text(text)
        # The checkout is older than the results of the last run.
        for path in checkout.rglob("*"):
            os.utime(path, (1e9, 1e9))
        self.environment.update(FAASM_CACHE=str(self.root / "cache"), CARGO_TARGET_DIR="target")
        steps = "restore_workspace >&2; "
        steps += f"RUSTDOC=$repo/scripts/check.d/rustdoc cargo {command} --offline --locked; save_workspace"
        restart = f"restart_at_fixed_path bash -c {shlex.quote(PRELUDE + steps)} .; " if restart_from else ""
        done = self.run_script("bash", "-c", PRELUDE + restart + steps, checkout, code=code)
        return done.stdout, re.findall(r"(?:Compiling|Documenting) (\S+)", done.stderr)

    def test_exactly_the_changed_crates_are_rebuilt(self):
        files = dict(WORKSPACE)
        self.assertEqual(self.build(files), ("2 names\n", ["faasm-names", "faasm"]))
        self.assertEqual(self.build(files), ("2 names\n", []))
        files["src/main.rs"] = files["src/main.rs"].replace(" names", " files")
        self.assertEqual(self.build(files), ("2 files\n", ["faasm"]))
        del files["src/names/all/b"]
        self.assertEqual(self.build(files), ("1 files\n", ["faasm-names", "faasm"]))
        self.assertEqual(self.build(files), ("1 files\n", []))

    def require_mounts(self):
        if self.run_functions("can_mount || echo no").stdout:
            self.skipTest("mounts are not permitted")

    def test_a_checkout_at_another_path_reuses_the_crates_but_reads_its_own_files(self):
        self.require_mounts()
        main = """fn main() {
            let text = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/docs/text")).unwrap();
            print!("{} {text}", faasm_names::COUNT)
        }"""
        files = WORKSPACE | {"src/main.rs": main, "docs/text": "first"}
        self.assertEqual(self.build(files, restart_from="first"), ("2 first", ["faasm-names", "faasm"]))
        files["docs/text"] = "second"
        self.assertEqual(self.build(files, restart_from="the second"), ("2 second", []))
        files["src/names/all/c"] = ""
        self.assertEqual(self.build(files, restart_from="third"), ("3 second", ["faasm-names", "faasm"]))

    def test_ci_returns_to_the_path_at_which_a_checkout_was_built(self):
        self.require_mounts()
        self.build(WORKSPACE)
        checkout = self.root / "checkout"

        def path_of_run(target="target"):
            self.environment["CARGO_TARGET_DIR"] = target
            script = PRELUDE + "restart_at_fixed_path pwd; pwd"
            return self.run_script("bash", "-c", script, checkout, code=0).stdout.strip()

        self.assertEqual(path_of_run(), str(checkout))
        shutil.rmtree(checkout / "target")
        self.assertEqual(path_of_run(), "/opt/faasm-ci")
        # At the fixed path, this directory would be shared by all checkouts.
        self.assertEqual(path_of_run("../target"), str(checkout))
        del self.environment["CARGO_TARGET_DIR"]
        self.run_script(checkout / ".ci/enter", "bash", "-c", PRELUDE + "mark_target_directory", ".", code=0)
        self.assertTrue((checkout / "target").exists())
        self.assertEqual(path_of_run(), "/opt/faasm-ci")

    def test_a_checkout_that_cannot_be_mounted_is_built_in_place(self):
        self.add_program("unshare", "echo 'unshare: Operation not permitted' >&2; exit 1")
        self.environment["PATH"] = f"{self.bin}:{self.environment['PATH']}"
        for checkout in ("first", "second"):
            self.assertEqual(self.build(WORKSPACE, restart_from=checkout), ("2 names\n", ["faasm-names", "faasm"]))
        self.assertIn("run this as root", self.run_script(REPO / ".ci/enter", "true", code=1).stderr)

    def test_documentation_is_checked_again_only_after_a_change_or_a_failure(self):
        self.environment["RUSTDOCFLAGS"] = "-D warnings"
        self.assertIn("faasm", self.build(WORKSPACE, "doc")[1])
        self.assertEqual(self.build(WORKSPACE, "doc")[1], [])
        broken = WORKSPACE | {"src/main.rs": "//! See [`Nothing`].\nfn main() {}"}
        for _ in range(2):
            self.assertEqual(self.build(broken, "doc", code=101)[1], ["faasm"])

    def test_an_archive_from_the_future_or_with_damage_is_not_used(self):
        self.build(WORKSPACE)
        (archive,) = (self.root / "cache/ci-workspace").iterdir()
        os.utime(archive, (4e9, 4e9))
        self.assertEqual(self.build(WORKSPACE), ("2 names\n", ["faasm-names", "faasm"]))
        os.truncate(archive, archive.stat().st_size // 2 + 1)
        self.assertEqual(self.build(WORKSPACE), ("2 names\n", ["faasm-names", "faasm"]))

    def test_a_new_file_counts_as_an_edit_of_those_beside_it(self):
        files = WORKSPACE | {"src/names/build.rs": WORKSPACE["src/names/build.rs"].replace("=all", "=all/a")}
        self.build(files)
        self.assertEqual(self.build(files | {"src/names/all/c": ""})[0], "3 names\n")
