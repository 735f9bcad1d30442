"""Tests an installation with prebuilt runtimes, in which shell scripts stand in for the interpreter and for clang."""

import os
import runpy
import shutil
import subprocess
import sys
import tempfile
import unittest
import zipfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

REPO = Path(__file__).resolve().parents[2]
PACKER = runpy.run_path(str(REPO / "scripts/package.d/runtimes.py"))
INTERPRETER = "native/bin/python3.13"
# The command line prints the error in the builder's report.
BUILDER = b"""#!/bin/sh
echo "{\\"error\\": \\"built by $(cat "$FAASM_PYTHON_RUNTIME/version")\\"}"
"""


class Installation(unittest.TestCase):
    def setUp(self) -> None:
        # The binary resolves symbolic links to itself, and a hard link must be on the same file system.
        binary = Path(os.environ["FAASM"]).resolve()
        self.root = Path(tempfile.mkdtemp(prefix="faasm prebuilt ", dir=binary.parent))
        self.addCleanup(shutil.rmtree, self.root)
        self.binary, self.cache = self.root / "bin/faasm", self.root / "cache"
        self.binary.parent.mkdir()
        self.binary.hardlink_to(binary)
        self.environment = {"PATH": f"{self.root}/tools:{os.defpath}", "FAASM_CACHE": str(self.cache)}
        self.write("main.py", "")

    def write(self, name: str, text: str) -> None:
        path = self.root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        path.chmod(0o755)

    def install(self, files: dict[str, bytes], kind: str = "python-prebuilt", version: str | None = None) -> Path:
        archives = self.root / "lib/faasm/runtimes" / kind
        shutil.rmtree(archives, ignore_errors=True)
        PACKER["pack"](kind, version, files, self.root / "lib/faasm", self.root / "compressed")
        return next(archives.iterdir())

    def execute(self, *command: str | Path) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            command, cwd=self.root, env=self.environment, capture_output=True, text=True, timeout=300, check=False
        )

    def build(self) -> str:
        return self.execute(self.binary, "build", "main.py").stderr

    def test_concurrent_builds_use_the_installed_version_of_the_runtime(self) -> None:
        for version in ("one", "two"):
            self.install({INTERPRETER: BUILDER, "long" * 50: bytes(3 << 20), "version": version.encode()})
            with ThreadPoolExecutor() as pool:
                for message in pool.map(lambda _: self.build(), range(3)):
                    self.assertIn(f"built by {version}", message)
        self.assertIn("prebuilt", self.execute(self.binary, "setup", "--check", "--with", "numpy").stdout)
        self.assertFalse((self.cache / "python").exists())

    def test_a_damaged_archive_or_an_interruption_leaves_no_runtime(self) -> None:
        archive = self.install({INTERPRETER: BUILDER, "version": b"one"}, version="1")
        intact = archive.read_bytes()
        wrong_checksum = intact[:-20] + bytes(4) + intact[-16:]
        escaping = PACKER["lzip"](PACKER["tar"]({"../outside": b""}))
        for damaged in (b"", intact[:100], wrong_checksum, escaping):
            archive.write_bytes(damaged)
            self.assertIn("failed to unpack", self.build())
            self.assertEqual(os.listdir(self.cache / "python-prebuilt"), ["1.lock"])
        archive.write_bytes(intact)
        self.write("cache/python-prebuilt/1.unpacking/version", "o")
        self.assertIn("built by one", self.build())

    def test_the_compiler_completes_the_prebuilt_toolchain_without_setup(self) -> None:
        self.write("clang/include/stddef.h", "")
        for tool in ("clang-22", "wasm-ld-22", "llvm-ar-22"):
            self.write(f"tools/{tool}", f"#!/bin/sh\necho '{self.root}/clang'\n")
        for abi in ("ilp32", "lp64"):
            home = Path(self.execute(REPO / "sdk/toolchains/c/build", "--abi", abi, "--directory").stdout.strip())
            self.install({"sysroot/include/stdio.h": b"", "empty/": b""}, home.parent.name, home.name)
            done = self.execute(self.binary, "cc", f"-m{abi}", "--print-toolchain")
            self.assertIn(f"the libc in {home}", done.stdout, done.stderr)
            self.assertTrue((home / "resource/include/stddef.h").exists())
            self.assertEqual(list(PACKER["read_files"](home)), ["bin/", "empty/", "sysroot/include/stdio.h"])

    def test_the_client_prefers_the_binary_of_its_wheel_to_the_one_in_path(self) -> None:
        site = "lib/python3/site-packages"
        shutil.copytree(REPO / "sdk/python/src", self.root / site)
        self.write("tools/faasm", "")
        self.write(f"{site}/find.py", "from faasm._http.binary import find_binary; print(find_binary(''), end='')")
        for record, expected in [("faasm/__init__.py,,\n", "tools/faasm"), ("../../../bin/faasm,,\n", "bin/faasm")]:
            self.write(f"{site}/faasm-1.dist-info/RECORD", record)
            self.assertEqual(self.execute(sys.executable, f"{site}/find.py").stdout, str(self.root / expected))

    def test_licences_are_collected_from_layers_and_wheels(self) -> None:
        with zipfile.ZipFile(self.root / "a.whl", "w", zipfile.ZIP_DEFLATED) as wheel:
            wheel.writestr("a-1.dist-info/licenses/COPYING", "first")
            wheel.writestr("a/licenses.py", "code")
        files = {
            "wheels/a.whl": PACKER["without_compression"](self.root / "a.whl"),
            "stdlib.tar": PACKER["tar"]({"licenses/b.txt": b"second"}),
        }
        self.assertEqual(dict(PACKER["licenses"](files)), {"a-1/COPYING": b"first", "b.txt": b"second"})
