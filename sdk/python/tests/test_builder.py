"""What `faasm build` puts into the package of a Python function. No function is run."""

import io
import json
import os
import shutil
import tarfile
import unittest

from packages import ProjectTest
from support import RUNTIME, needs_numpy, needs_runtime


class MissingRuntime(ProjectTest):
    def test_the_error_names_the_setup_command(self) -> None:
        self.write({"main.py": ""})
        self.assert_build_fails("faasm setup --lang python", FAASM_CACHE=str(self.parent / "cache"))


@needs_runtime
class Files(ProjectTest):
    def test_a_project_omits_what_is_hidden_generated_or_secret(self) -> None:
        kept = {"main.py", "pkg/__init__.py", "pkg/build/rules.txt", "data/größe 1.bin"}
        omitted = {".env", ".git/config", "prod.env", "faasm.toml", "old.wasm", "build/x.py", "tls/server.key"}
        self.write(dict.fromkeys([*kept, *omitted, "env/pyvenv.cfg", "env/lib/x.py"], ""))
        self.assertEqual(self.build().files("app"), kept)

    def test_include_and_exclude_override_the_defaults(self) -> None:
        self.write(dict.fromkeys(["main.py", ".config/a", ".cache/b", "a.key", "docs/x", "pkg/docs", "pkg/a.csv"], ""))
        self.write({"faasm.toml": '[build]\ninclude = [".config/", "*.key"]\nexclude = ["/docs", "*.csv"]'})
        self.assertEqual(self.build().files("app"), {"main.py", ".config/a", "a.key", "pkg/docs"})

    def test_links_are_followed_unless_they_form_a_cycle(self) -> None:
        self.write({"main.py": "", "../common/shared.py": ""})
        for name, target in {"common": "../common", "up": "..", "common/back": str(self.root), "gone": "no"}.items():
            (self.root / name).symlink_to(target)
        os.mkfifo(self.root / "pipe")
        self.assertEqual(self.build().files("app"), {"main.py", "common/shared.py"})

    def test_a_script_gets_its_modules_and_data_only(self) -> None:
        self.write({"job.py": "import helper\nopen('tables/a.bin'), open('.env')", "helper.py": "from pkg import a"})
        used = {"pkg/__init__.py", "pkg/a.py", "pkg/words.dic", "tables/a.bin", "input.txt"}
        self.write(dict.fromkeys([*used, "other.py", ".env", "credentials.json", "photos/b.txt"], ""))
        self.write({"large.csv": bytes(2 << 20)})
        self.assertEqual(self.build("job.py").files("app"), {"job.py", "helper.py", *used})

    def test_a_home_directory_is_never_uploaded(self) -> None:
        self.write({"main.py": "open('a.txt'); 'Documents'", "a.txt": "", "notes.txt": "", "Documents/b.txt": ""})
        for path in (".", "main.py"):
            package = self.build(path, HOME=str(self.root), FAASM_CACHE=str(RUNTIME.parent))
            self.assertEqual(package.files("app"), {"main.py", "a.txt"})

    def test_the_package_depends_only_on_the_contents(self) -> None:
        self.write({"main.py": "import b\nprint({'x', 'y'}, 1.5)", "b.py": ""})
        first = self.build().data
        self.root = shutil.copytree(self.root, self.parent / "other", copy_function=shutil.copy)
        self.assertTrue(self.build().data == first)

    def test_data_files_keep_their_modification_times(self) -> None:
        self.write({"main.py": "", "static/new.css": "", "static/old.css": ""})
        os.utime(self.root / "static/new.css", (0, 1_700_000_000))
        os.utime(self.root / "static/old.css", (0, 0))
        with tarfile.open(fileobj=io.BytesIO(self.build().sections["faasm.layer.app"])) as archive:
            self.assertEqual(archive.getmember("static/new.css").mtime, 1_700_000_000)
            self.assertEqual(archive.getmember("static/old.css").mtime, 946_684_800)

    def test_too_much_data_is_an_error_that_names_the_file(self) -> None:
        self.write({"main.py": "", "huge.bin": ""})
        os.truncate(self.root / "huge.bin", 20 << 30)
        self.assert_build_fails("huge.bin", "exclude")


@needs_runtime
class Entry(ProjectTest):
    def test_the_entry_is_chosen_by_name_or_is_the_only_script(self) -> None:
        for name in ("only.py", "app.py", "main.py"):
            self.write({name: ""})
            self.assertEqual(json.loads(self.build().read("app", ".faasm.json"))["entry"], name)

    def test_an_ambiguous_entry_or_an_invalid_setting_is_an_error(self) -> None:
        self.write({"a.py": "", "b.py": ""})
        self.assert_build_fails("no main.py", "entry")
        for table, word in {
            'entry = "c.py"': "does not exist",
            'entry = "../a.py"': "outside",
            "thread = true": "unknown key `thread`",
            'include = "a"': "list of strings",
        }.items():
            self.write({"faasm.toml": f"[build]\n{table}"})
            self.assert_build_fails(word)

    def test_a_syntax_error_fails_the_build_only_in_a_module_that_is_needed(self) -> None:
        self.write({"main.py": "import a", "a.py": "", "python2.py": "print 1"})
        self.assertIn("python2.py", self.build().files("app"))
        self.write({"a.py": "x = 1\ndef f(:\n"})
        self.assert_build_fails("a.py:2:7: SyntaxError", "def f(:")

    def test_sources_in_other_encodings_work_or_name_the_cause(self) -> None:
        self.write({"main.py": b"\xef\xbb\xbfimport a\r\n", "a.py": b"# coding: latin-1\n'\xe9'"})
        self.assertTrue(self.build().read("app", "__pycache__/a.cpython-313.pyc"))
        self.write({"main.py": "print()".encode("utf-16")})
        self.assert_build_fails("main.py", "UTF-16")

    def test_an_import_without_a_requirement_is_a_warning(self) -> None:
        self.write({"main.py": "import json, faasm\nimport flask\ntry: import ujson\nexcept ImportError: pass"})
        (warning,) = self.build().messages.splitlines()
        self.assertIn("main.py:2 imports flask", warning)


@needs_runtime
class ExtremeInput(ProjectTest):
    def test_toml_that_cannot_be_parsed_is_an_error_that_names_the_file(self) -> None:
        for text in ("a = " + "[" * 5000, "a = " + "{a = " * 5000, "a." * 5000 + "a = 1", "a = " + "1" * 5000):
            self.write({"main.py": "", "pyproject.toml": text})
            self.assert_build_fails("pyproject.toml: invalid TOML")
            self.write({"main.py": f"# /// script\n# {text}\n# ///"})
            self.assert_build_fails("main.py: invalid TOML")

    def test_an_invalid_value_is_an_error_that_names_the_key(self) -> None:
        self.write({"main.py": "", "pyproject.toml": "project.dynamic = 1"})
        self.assert_build_fails("`dynamic` must be a list")
        self.write({"faasm.toml": 'build.include = ["\\u0000"]'})
        self.assert_build_fails("`include` must not contain")

    def test_a_file_that_cannot_fit_is_not_read(self) -> None:
        for name in ("main.py", "helper.py", "requirements.txt", "pyproject.toml"):
            self.write({"main.py": "import helper, flask", "helper.py": "", name: ""})
            os.truncate(self.root / name, 3 << 30)
            for path in (".", "main.py"):
                self.assert_build_fails(name, "exceeds the limit", path=path)
            (self.root / name).unlink()

    def test_deeply_nested_code_is_an_error_that_names_the_file(self) -> None:
        for source in ("(" * 100_000, "-" * 100_000 + "1", "a" + ".a" * 100_000):
            self.write({"main.py": source})
            self.assert_build_fails("main.py")

    def test_deeply_nested_directories_are_an_error(self) -> None:
        self.write({"main.py": ""})
        for depth in range(1, 1100):
            directory = f"{self.root}{'/d' * depth}"
            os.mkdir(directory)
            self.addCleanup(os.rmdir, directory)
        self.assert_build_fails("nested too deeply")


@needs_runtime
class Interpreter(ProjectTest):
    def assert_interpreter(self, name: str, source: str, **environment: str) -> None:
        self.write({"main.py": source})
        self.assertTrue(self.build(**environment).module == (RUNTIME / name).read_bytes(), source)

    def test_code_that_starts_threads_gets_them(self) -> None:
        for source in (
            "import threading as t\nclass Worker(t.Thread): pass",
            "from concurrent import futures\nfutures.ThreadPoolExecutor()",
            "from threading import *\nTimer(1, print)",
        ):
            self.assert_interpreter("python-threads.wasm", source)
        self.assert_interpreter("python.wasm", "import threading, timeit\nthreading.Lock(), timeit.Timer() # Thread")

    def test_the_manifest_and_the_environment_override_that(self) -> None:
        self.write({"faasm.toml": "[build]\nthreads = true"})
        self.assert_interpreter("python-threads.wasm", "")
        self.assert_interpreter("python.wasm", "", FAASM_PYTHON_THREADS="no")

    @needs_numpy
    def test_an_import_of_numpy_selects_its_interpreter(self) -> None:
        self.assert_interpreter("numpy/python.wasm", "def f():\n    import numpy.linalg")

    @needs_numpy
    def test_an_mpi_program_has_no_snapshot(self) -> None:
        self.write({"main.py": "from mpi4py import MPI"})
        self.assertEqual(self.build().defaults, {})

    def test_numpy_that_is_not_built_is_an_error_that_names_the_option(self) -> None:
        cache = self.parent / "cache"
        (cache / "python").mkdir(parents=True)
        for name in ("native", "stdlib.tar", "python.wasm"):
            (cache / "python" / name).symlink_to(RUNTIME / name)
        self.write({"main.py": "\nimport numpy as np"})
        self.assert_build_fails("main.py:2", "--with numpy", FAASM_CACHE=str(cache))


if __name__ == "__main__":
    unittest.main()
