"""The programs in examples/python, and the commands of the Python tutorial."""

from __future__ import annotations

import os
import re
import runpy
import subprocess
import tempfile
import unittest
from pathlib import Path

from support import BINARY, COMMAND_TIMEOUT, REPOSITORY, RUNTIME, Cluster, needs_numpy, needs_runtime

EXAMPLES = REPOSITORY / "examples/python"


@needs_runtime
class Examples(unittest.TestCase):
    cluster = Cluster(nodes=3)

    @classmethod
    def setUpClass(cls) -> None:
        cls.cluster.start()
        cls.addClassCleanup(cls.cluster.stop)

    def test_wordcount_counts_nested_files_and_deletes_its_copies(self) -> None:
        self.cluster.write("texts/one.txt", "b a B\nç")
        self.cluster.write("texts/more texts/two.txt", "a b")
        self.cluster.write("texts/empty.txt", "")
        done = self.cluster.python((EXAMPLES / "wordcount.py").read_text().replace("sys.argv", "['', 'texts']"))
        self.assertEqual(" ".join(done.stdout.split()), "3 b 2 a 1 ç 6 words, 3 distinct")
        self.assertNotIn("wordcount", self.cluster.run("files", "ls", "admin").stdout)

    @needs_numpy
    def test_sgd_learns_the_hidden_model(self) -> None:
        accuracies = re.findall(r"accuracy (\S+)%", self.cluster.python((EXAMPLES / "sgd.py").read_text()).stdout)
        self.assertGreater(float(accuracies[-1]), max(94, float(accuracies[0])))

    @needs_numpy
    def test_the_mpi_program_computes_pi(self) -> None:
        done = self.cluster.run("mpirun", "-n", "4", "pi_mpi.py", cwd=EXAMPLES)
        self.assertEqual(done.stdout, "4 ranks computed pi = 3.1415926536\n")


class CsvSummary(unittest.TestCase):
    """The release check runs the whole example, for which it builds pandas."""

    def test_parts_of_any_size_contain_every_line_once(self) -> None:
        read_part = runpy.run_path(str(EXAMPLES / "csv_summary.py"))["read_part"]
        header, rows = b"city,sales\n", b"Oslo,1\n\nRio de Janeiro,22\r\nRome,3"
        with tempfile.NamedTemporaryFile(buffering=0) as file:
            size = file.write(header + rows)
            for step in range(1, size + 2):
                parts = [read_part(file.name, start, start + step) for start in range(0, size, step)]
                self.assertEqual(b"".join(part.partition(header)[2] for part in parts), rows, step)


@needs_runtime
class Tutorial(unittest.TestCase):
    def setUp(self) -> None:
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.home = Path(directory.name)
        for name in ("bin", "tutorial"):
            (self.home / name).mkdir()
        (self.home / "bin/faasm").symlink_to(BINARY)
        self.addCleanup(self.shell, "faasm cluster down || true")

    def shell(self, line: str) -> str:
        # The default cluster is in the home directory, and must not be the developer's own.
        variables = {
            **os.environ,
            "HOME": str(self.home),
            "XDG_CACHE_HOME": str(RUNTIME.parents[1]),
            "PATH": f"{self.home}/bin:{os.environ['PATH']}",
        }
        options = {"cwd": self.home / "tutorial", "env": variables, "input": "", "timeout": COMMAND_TIMEOUT}
        done = subprocess.run(["bash", "-c", line], capture_output=True, text=True, check=False, **options)
        self.assertEqual(done.returncode, 0, f"{line}: {done.stderr}")
        return done.stdout

    def test_its_commands_print_what_it_shows(self) -> None:
        page = (REPOSITORY / "docs/start/python-tutorial.md").read_text()
        for source, name in re.findall(r"```python\n(# (\S+)\n.*?)```", page, re.DOTALL):
            (self.home / "tutorial" / name).write_text(source)
        steps = re.findall(r"^\$ (.*)\n((?:[^$`].*\n)*)", page, re.MULTILINE)
        self.assertGreaterEqual(len(steps), 7)
        for line, shown in steps:
            printed = self.shell(line)
            if not line.startswith(("faasm cluster", "faasm upload")):
                self.assertEqual(printed, shown, line)
