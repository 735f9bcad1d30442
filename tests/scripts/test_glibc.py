"""Tests the check that keeps programs for a newer glibc out of the packages."""

import runpy
import subprocess
import sys
import tempfile
import unittest
import zipfile
from pathlib import Path

REPO = Path(__file__).resolve().parents[2]
PACKER = runpy.run_path(str(REPO / "scripts/package.d/runtimes.py"))


class SymbolVersions(unittest.TestCase):
    def setUp(self) -> None:
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.root = Path(directory.name)

    def link(self, name: str, source: str, *options: str) -> Path:
        command = ["cc", "-shared", "-fPIC", "-nostdlib", "-o", name, "-x", "c", "-", "-x", "none", *options]
        subprocess.run(command, input=source, text=True, cwd=self.root, timeout=60, check=True)
        return self.root / name

    def program(self, name: str, *versions: str) -> Path:
        """Links a program that needs these symbol versions from a library of its own."""
        functions = [f"f{index}" for index in range(len(versions))]
        script = "".join(f"{version} {{ {it}; }};" for version, it in zip(versions, functions, strict=True))
        (self.root / "versions").write_text(script)
        self.link("library.so", "".join(f"void {it}(void) {{}}" for it in functions), "-Wl,--version-script=versions")
        calls = "".join(f"void {it}(void); void call_{it}(void) {{ {it}(); }}" for it in functions)
        return self.link(name, calls, "./library.so")

    def problems(self, path: Path) -> list[str]:
        command = [sys.executable, REPO / "scripts/package.d/check_glibc.py", "2.28", path]
        done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
        self.assertEqual(done.returncode, 1 if done.stderr else 0, done.stderr)
        return done.stderr.replace(f"{self.root}/", "").splitlines()

    def test_only_newer_versions_of_glibc_are_reported(self) -> None:
        older = ["GLIBC_2.2.5", "GLIBC_2.9", "GLIBC_2.28", "GLIBCXX_3.4"]
        self.assertEqual(self.problems(self.program("old", *older)), [])
        self.program("new", "GLIBC_2.29", *older, "GLIBC_ABI_DT_RELR")
        expected = "new needs GLIBC_2.29, GLIBC_ABI_DT_RELR, but must run on glibc 2.28"
        self.assertEqual(self.problems(self.root), [expected])

    def test_a_program_among_the_runtimes_in_a_wheel_is_reported(self) -> None:
        files = {"native/python": self.program("python", "GLIBC_2.35").read_bytes(), "python.wasm": b"\0asm"}
        with zipfile.ZipFile(self.root / "a.whl", "w") as wheel:
            wheel.writestr("1.tar.lz", PACKER["lzip"](PACKER["tar"](files)))
        expected = "a.whl/1.tar.lz/native/python needs GLIBC_2.35, but must run on glibc 2.28"
        self.assertEqual(self.problems(self.root / "a.whl"), [expected])

    def test_a_wheel_is_tagged_for_its_binary_or_else_for_the_runtimes(self) -> None:
        script = 'source scripts/lib.sh; source scripts/package.d/sysroot.sh; source scripts/package.d/prebuilt.sh; wheel_glibc "$1"'
        for needed, tag in [("GLIBC_2.17", "2.28"), ("GLIBC_2.34", "2.34")]:
            command = ["bash", "-c", script, "bash", self.program("faasm", "GLIBC_2.9", needed)]
            self.assertEqual(subprocess.check_output(command, cwd=REPO, text=True, timeout=60), f"{tag}\n")
