"""`faasm new`, `run`, `upload`, `dev` and `mpirun` with Python functions, and `faasm node --temporary`."""

import json
import subprocess
import unittest
import urllib.request
from pathlib import Path
from typing import Any

from packages import ProjectTest
from support import BINARY, COMMAND_TIMEOUT, PATIENCE, Cluster, eventually, needs_numpy, needs_runtime


class TemporaryNode(unittest.TestCase):
    def test_it_serves_until_stdin_closes_and_leaves_nothing(self) -> None:
        with subprocess.Popen([BINARY, "node", "--temporary"], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as node:
            assert node.stdin and node.stdout
            address = json.loads(node.stdout.readline())
            headers = {"Authorization": f"Bearer {address['token']}"}
            opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
            with opener.open(urllib.request.Request(f"{address['url']}/v1/functions", headers=headers)) as response:
                self.assertEqual(json.load(response)["functions"], [])
            node.stdin.close()
            self.assertEqual(node.wait(PATIENCE), 0)
        self.assertFalse(Path(address["data_dir"]).exists())


@needs_runtime
class Commands(ProjectTest):
    cluster = Cluster()

    @classmethod
    def setUpClass(cls) -> None:
        cls.cluster.start()
        cls.addClassCleanup(cls.cluster.stop)

    def succeed(self, *args: str) -> subprocess.CompletedProcess[str]:
        done = self.faasm(*args)
        self.assertEqual(done.returncode, 0, done.stderr)
        return done

    def upload(self, *args: str) -> Any:
        return json.loads(self.succeed("upload", "--json", *args).stdout)

    def start(self, *args: str) -> Path:
        """Starts a command that runs until the end of the test, and returns the file with its output."""
        log = self.root / "output.txt"
        with log.open("wb") as file:
            process = subprocess.Popen(
                [BINARY, *args], cwd=self.root, stdin=subprocess.DEVNULL, stdout=file, stderr=file
            )
        self.addCleanup(process.wait, PATIENCE)
        self.addCleanup(process.terminate)
        return log

    def test_a_new_project_runs(self) -> None:
        self.succeed("new", ".", "--lang", "python")
        self.assertEqual(self.succeed("run", "--input", "Ada").stdout, "Hello, Ada!\n")

    def test_a_new_endpoint_serves(self) -> None:
        self.succeed("new", ".", "--lang", "python", "--template", "http")
        self.upload(".")
        log = self.start("run", "--temporary", "--public")
        eventually(lambda: "://" in log.read_text(), "the URL is printed", COMMAND_TIMEOUT)
        url = next(word for word in log.read_text().split() if "://" in word)
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"{url}?name=Ada") as response:
            self.assertEqual(response.read(), b"Hello, Ada!\n")

    def test_the_fastapi_template_implies_python(self) -> None:
        self.assertIn("requires --lang python", self.faasm("new", ".", "--template", "fastapi", "--lang", "c").stderr)
        self.succeed("new", ".", "--template", "fastapi")
        self.assertIn("fastapi", (self.root / "requirements.txt").read_text().splitlines())

    def test_a_script_runs_as_under_python_and_leaves_no_file(self) -> None:
        self.write({"cat.py": "import sys\nprint(open(sys.argv[1]).read())\nsys.exit(3)", "words.txt": "one"})
        done = self.faasm("run", "--temporary", "cat.py", "--", "words.txt")
        self.assertEqual((done.returncode, done.stdout), (3, "one\n"), done.stderr)
        self.assertEqual({path.name for path in self.root.iterdir()}, {"cat.py", "words.txt"})

    def test_an_upload_shows_the_log_of_the_initialisation_and_the_sizes(self) -> None:
        self.write({"sized.py": "print('loading')\ndef faasm_main(): pass"})
        self.assertIn("loading\n", self.succeed("upload", "sized.py").stderr)
        self.assertRegex(self.succeed("functions").stdout, r"admin/sized +[\d.]+MiB +python [\d.]+MiB, faasm .*, app ")
        self.assertNotIn("snapshot_size", self.upload("sized.py", "--snapshot=false"))

    def test_an_edit_changes_only_the_layer_of_the_project(self) -> None:
        versions = []
        for text in ("one", "two"):
            self.write({"edited.py": f"def faasm_main(): return '{text}'"})
            versions.append({(layer["name"], layer["hash"]) for layer in self.upload("edited.py")["layers"]})
            self.assertEqual(self.succeed("invoke", "admin/edited").stdout, text)
        self.assertEqual([name for name, _ in versions[1] - versions[0]], ["app"])

    def test_dev_rebuilds_when_a_module_or_a_data_file_changes(self) -> None:
        self.write({"main.py": "import pkg.a", "pkg/__init__.py": "", "pkg/a.py": "def (", "word.txt": "first"})
        log = self.start("dev", "main.py")
        eventually(lambda: "pkg/a.py:1" in log.read_text(), "the syntax error is shown")
        self.write({"pkg/a.py": "print(open('word.txt').read())"})
        # With empty caches, the node first compiles the interpreter.
        eventually(lambda: "first" in log.read_text(), "the fixed module runs", COMMAND_TIMEOUT)
        self.write({"word.txt": "second"})
        eventually(lambda: "second" in log.read_text(), "the new data is read")

    @needs_numpy
    def test_mpirun_runs_the_current_version_of_a_script(self) -> None:
        for number, command in enumerate((["ranks.py"], ["python3", "-m", "mpi4py", "ranks.py"])):
            source = f"import sys\nfrom mpi4py import MPI\nprint({number}, MPI.COMM_WORLD.size, *sys.argv[1:])"
            self.write({"ranks.py": source})
            self.assertEqual(self.succeed("mpirun", "-n", "2", *command, "-x").stdout, f"{number} 2 -x\n" * 2)


if __name__ == "__main__":
    unittest.main()
