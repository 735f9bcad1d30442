"""A plain script behaves as it does under native Python."""

from __future__ import annotations

import gzip
import unittest
import zipfile

from support import needs_runtime

from .project import Project, cluster, select_by_argument

__all__ = ["Preloading", "Scripts", "Threads", "UnclosedFiles"]

CASES = {
    "globals": """
        print(__name__, __file__, __spec__, __package__, __doc__, type(__builtins__), sys.path[0], sys.argv)
        print(sys.modules["__main__"].__dict__ is globals(), sys._getframe().f_back, sys.exc_info())
    """,
    "frozen_modules": """
        import os, runpy
        print([os.path.isfile(module.__file__) for module in (os, os.path, runpy)])
    """,
    "stdin": "print(input('name? '), [line for line in sys.stdin], sys.stdin.read())",
    "exit_code": "exit(259)",
    "exit_message": "sys.exit('no such thing')",
    "hard_exit": "import os; print('kept', flush=True); os._exit(7)",
    "traceback": """
        def fail():
            try:
                {}["key"]
            except KeyError as error:
                raise ValueError("bad") from error
        print("before", end="")
        fail()
    """,
    "excepthook": "sys.excepthook = lambda *info: print(info[0], info[2].tb_frame.f_code.co_name); 1 / 0",
    "broken_excepthook": "sys.excepthook = lambda *info: int('x'); 1 / 0",
    "atexit": """
        import atexit
        atexit.register(print, "first registered")
        atexit.register(print, "last registered")
        sys.exit(3)
    """,
    "finalizers": """
        class Noisy:
            def __init__(self, name):
                self.name = name
            def __del__(self):
                print("deleted", self.name, sys.is_finalizing())
        def suspended():
            try:
                yield
            finally:
                print("generator closed")
        a, b, c = Noisy("a"), Noisy("b"), suspended()
        next(c)
    """,
    "recursion": """
        import functools, json
        depth = 0
        def plain():
            global depth
            depth += 1
            plain()
        @functools.cache
        def cached(n):
            return cached(n + 1)
        for function in (plain, lambda: cached(0), lambda: json.loads("[" * 1_000_000)):
            try:
                function()
            except RecursionError:
                print("RecursionError", depth)
    """,
    "rewrapped_stdout": """
        import io
        sys.stdout = io.TextIOWrapper(sys.stdout.buffer, encoding="utf-8")
        print("é", end="")
    """,
    "closed_stdout": "print('last'); sys.stdout.close()",
    "pickle": """
        import pickle
        class Point:
            pass
        print(type(pickle.loads(pickle.dumps(Point()))))
    """,
    "asyncio": """
        import asyncio, socket
        async def main():
            print(await asyncio.to_thread(sum, [1, 2]), await asyncio.get_running_loop().run_in_executor(None, abs, -4))
            print((await asyncio.get_running_loop().getaddrinfo("127.0.0.1", 80, type=socket.SOCK_STREAM))[0][4])
            near, far = socket.socketpair()
            reader, writer = await asyncio.open_connection(sock=near)
            try:
                await asyncio.wait_for(reader.readline(), 0.01)
            except TimeoutError:
                print("timeout")
            far.sendall(b"line\\n")
            print(await reader.readline())
            writer.close()
        asyncio.run(main())
    """,
    "logging": "import logging; logging.basicConfig(level='INFO'); logging.info('%s', 1); print(2)",
    "resources": """
        import importlib.resources, tempfile
        print(importlib.resources.files("package").joinpath("data.txt").read_text())
        with tempfile.TemporaryDirectory() as directory, tempfile.NamedTemporaryFile(dir=directory) as file:
            print(file.write(b"abc"))
    """,
}

THREAD_CASES = {
    "joined": """
        import atexit, threading, time
        atexit.register(print, "atexit")
        threading.Thread(target=lambda: (time.sleep(0.05), print("thread"))).start()
    """,
    "ids": """
        import threading
        main = threading.get_native_id()
        thread = threading.Thread(target=lambda: print(main != threading.get_native_id() == thread.native_id))
        thread.start()
    """,
    "daemons": """
        import socket, threading, time
        near, far = socket.socketpair()
        def spin():
            while True:
                pass
        threading.Thread(target=near.makefile().readline, daemon=True).start()
        threading.Thread(target=spin, daemon=True).start()
        time.sleep(0.05)
        print("done")
    """,
    "pool": """
        from concurrent.futures import ThreadPoolExecutor, as_completed
        pool = ThreadPoolExecutor(3)
        print(sorted(future.result() for future in as_completed(pool.submit(pow, n, 2) for n in range(9))))
    """,
    "asyncio": CASES["asyncio"],
}


class ComparesWithNative(unittest.TestCase):
    def compare(self, project: Project, *args: str) -> None:
        expected = project.run_natively(*args, input="Ada\nb\nc")
        actual = project.call(*args, input="Ada\nb\nc")
        self.assertEqual((actual.returncode, actual.stdout), (expected.returncode, expected.stdout), actual.stderr)
        self.assertEqual(actual.stderr, expected.stderr)


@needs_runtime
class Scripts(ComparesWithNative):
    def test_scripts_behave_as_under_python(self) -> None:
        files = {"package/__init__.py": "", "package/data.txt": "data"}
        for flag in ("--snapshot", "--snapshot=false"):
            project = Project("cases", select_by_argument(CASES), flag, "--output", "stdout", files=files)
            for name in CASES:
                with self.subTest(name, flag=flag):
                    self.compare(project, name, "two words", "é")

    def test_a_thread_is_rejected_with_the_remedy(self) -> None:
        source = "import threading; threading.Thread().start()"
        project = Project("unthreaded", source, files={"faasm.toml": "[build]\nthreads = false"})
        self.assertIn("`threads = true`", project.call().stderr)

    def test_a_script_with_an_app_is_not_a_web_application(self) -> None:
        project = Project("typer", "app = print\napp(__name__)", "--output", "stdout")
        self.assertEqual(project.output(), "__main__\n")

    def test_sqlite_works_on_the_users_files(self) -> None:
        source = """
            import sqlite3
            with sqlite3.connect("/calls.db") as database:
                database.execute("create table if not exists calls (n)")
                database.execute("insert into calls values (1)")
            print(*database.execute("select count(*) from calls").fetchone())
        """
        project = Project("sqlite", source, "--output", "stdout")
        self.assertEqual([project.output(), project.output()], ["1\n", "2\n"])


@needs_runtime
class Threads(ComparesWithNative):
    def test_threads_behave_as_under_python(self) -> None:
        project = Project("threads", select_by_argument(THREAD_CASES), "--output", "stdout")
        for name in THREAD_CASES:
            with self.subTest(name):
                self.compare(project, name)


@needs_runtime
class Preloading(ComparesWithNative):
    def test_only_the_libraries_of_leading_imports_are_in_the_snapshot(self) -> None:
        main = """
            "A docstring."
            import sys
            preloaded = {*sys.modules} & {"colorsys", "shlex", "fractions", "package"}
            from package import helper
            try:
                import missing
            except ImportError:
                import shlex
            print(sorted(preloaded))
            import fractions
        """
        files = {
            "package/__init__.py": "",
            "package/helper.py": "from . import other",
            "package/other.py": "import colorsys",
        }
        project = Project("preload", main, "--output", "stdout", files=files)
        self.assertEqual(project.output(), "['colorsys', 'shlex']\n")

    def test_what_a_library_prints_on_import_appears_in_every_call(self) -> None:
        self.compare(Project("zen", "import this\nprint('end')", "--output", "stdout"))

    def test_a_project_module_that_hides_a_standard_one_runs_in_the_call(self) -> None:
        files = {"bisect.py": "import sys\nprint(sys.argv[1:])\nbisect = None"}
        self.compare(Project("hiding", "import random", "--output", "stdout", files=files), "argument")


@needs_runtime
class UnclosedFiles(unittest.TestCase):
    def read(self, name: str) -> bytes:
        cluster.run("files", "get", f"{cluster.user}/{name}", name)
        return (cluster.directory / name).read_bytes()

    def test_everything_that_a_script_leaves_open_is_flushed(self) -> None:
        source = """
            import gc, gzip, io, logging, sys, zipfile
            class Batch:
                def __del__(self):
                    text.write(" and batch")
            raw = open("/inner.gz", "wb")
            text = open("/plain.txt", "w")
            text.write("plain")
            batch = Batch()
            packed = gzip.open("/packed.gz", "wt")
            packed.write("packed")
            inner = io.TextIOWrapper(gzip.GzipFile(fileobj=raw))
            inner.write("inner")
            archive = zipfile.ZipFile("/archive.zip", "w")
            member = archive.open("member", "w")
            member.write(b"member")
            logging.basicConfig(filename="/log.txt", filemode="w")
            logging.warning("logged")
            gc.collect()
            if sys.argv[1] == "freeze":
                gc.freeze()
            raise RuntimeError
        """
        project = Project("unclosed", source)
        for case in ("plain", "freeze"):
            with self.subTest(case):
                done = project.call(case)
                self.assertEqual(done.returncode, 1)
                self.assertNotIn("ignored", done.stderr)
                self.assertEqual(self.read("plain.txt"), b"plain and batch")
                self.assertEqual(gzip.decompress(self.read("packed.gz")), b"packed")
                self.assertEqual(gzip.decompress(self.read("inner.gz")), b"inner")
                self.assertEqual(self.read("log.txt"), b"WARNING:root:logged\n")
                self.read("archive.zip")
                with zipfile.ZipFile(cluster.directory / "archive.zip") as archive:
                    self.assertEqual(archive.read("member"), b"member")

    def test_a_stream_from_the_snapshot_is_flushed_in_every_call(self) -> None:
        source = """
            import io, sys
            out = io.TextIOWrapper(sys.stdout.buffer)
            def faasm_main():
                out.write("buffered")
        """
        project = Project("frozen", source, "--snapshot", "--output", "stdout")
        self.assertEqual([project.output(), project.output()], ["buffered"] * 2)

    def test_a_failed_flush_fails_the_call(self) -> None:
        cases = {
            "kept": "file = open('/dev/full', 'w'); file.write('x')",
            "dropped": "open('/dev/full', 'w').write('x')",
        }
        project = Project("full", select_by_argument(cases))
        for name in cases:
            done = project.call(name)
            self.assertEqual(done.returncode, 120, name)
            self.assertIn("No space left", done.stderr)
