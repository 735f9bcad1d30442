"""Support for the tests of the builder: temporary projects, and reading the packages that are built from them."""

from __future__ import annotations

import io
import json
import os
import subprocess
import tarfile
import tempfile
import textwrap
import unittest
from pathlib import Path
from typing import Any

from support import BINARY, COMMAND_TIMEOUT

HEADER_BYTES = 8


def _leb128(data: bytes, position: int) -> tuple[int, int]:
    value = shift = 0
    while True:
        value |= (data[position] & 0x7F) << shift
        position, shift = position + 1, shift + 7
        if data[position - 1] < 0x80:
            return value, position


class Package:
    """The parts of a built function."""

    def __init__(self, data: bytes, messages: str) -> None:
        self.data, self.messages = data, messages
        self.sections: dict[str, bytes] = {}
        position = module_end = HEADER_BYTES
        while position < len(data):
            size, start = _leb128(data, position + 1)
            length, name_start = _leb128(data, start)
            name = data[name_start : name_start + length] if data[position] == 0 else b""
            position = start + size
            if name.startswith((b"faasm.layer.", b"faasm.defaults")):
                self.sections[name.decode()] = data[name_start + length : position]
            else:
                module_end = position
        self.module = data[:module_end]
        self.defaults = json.loads(self.sections["faasm.defaults"])

    def files(self, layer: str) -> set[str]:
        """The names in a layer, without bytecode and the builder's own file."""
        with tarfile.open(fileobj=io.BytesIO(self.sections[f"faasm.layer.{layer}"])) as archive:
            return {name for name in archive.getnames() if "__pycache__/" not in name} - {".faasm.json"}

    def read(self, layer: str, name: str) -> bytes:
        """The content of a file in a layer."""
        with tarfile.open(fileobj=io.BytesIO(self.sections[f"faasm.layer.{layer}"])) as archive:
            file = archive.extractfile(name)
            assert file is not None
            return file.read()


class ProjectTest(unittest.TestCase):
    """A test with an empty project directory, whose name has a space and a letter outside ASCII."""

    def setUp(self) -> None:
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.parent = Path(directory.name)
        self.root = self.parent / "my projé"
        self.root.mkdir()

    def write(self, files: dict[str, str | bytes]) -> None:
        """Creates files in the project. Text is dedented."""
        for name, content in files.items():
            path = self.root / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(content if isinstance(content, bytes) else textwrap.dedent(content).encode())

    def faasm(self, *args: str | Path, **environment: str) -> subprocess.CompletedProcess[str]:
        """Runs a command in the project."""
        options: dict[str, Any] = {"cwd": self.root, "env": os.environ | environment, "timeout": COMMAND_TIMEOUT}
        return subprocess.run([BINARY, *args], input="", text=True, capture_output=True, check=False, **options)

    def build(self, path: str = ".", **environment: str) -> Package:
        """Builds the project or a script in it."""
        output = self.parent / "package.wasm"
        done = self.faasm("build", path, "-o", output, **environment)
        self.assertEqual(done.returncode, 0, done.stderr)
        return Package(output.read_bytes(), done.stderr)

    def assert_build_fails(self, *words: str, path: str = ".", **environment: str) -> None:
        """Checks that the build fails with an error that contains the words."""
        done = self.faasm("build", path, "-o", self.parent / "package.wasm", **environment)
        self.assertEqual(done.returncode, 125, done.stderr)
        for word in words:
            self.assertIn(word, done.stderr.partition("faasm: error: ")[2])
