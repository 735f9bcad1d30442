"""Handlers: what their calls share through the snapshot and what they do not, state, and chaining."""

from __future__ import annotations

import json
import random
import subprocess
import sys
import textwrap
import time
import unittest

from support import needs_runtime

from .project import Project, cluster

__all__ = ["Api", "Handlers", "Restoring"]


@needs_runtime
class Handlers(unittest.TestCase):
    def test_the_return_value_is_the_exit_code_or_the_output(self) -> None:
        source = """
            import asyncio, sys
            async def faasm_main():
                await asyncio.sleep(0)
                return eval(sys.argv[1])
            if __name__ == "__main__":
                raise AssertionError
        """
        project = Project("returns", source)
        for value, expected in {"None": (0, ""), "4": (4, ""), "256": (1, ""), "'é'": (0, "é"), "{}": (1, "")}.items():
            done = project.call(value)
            self.assertEqual((done.returncode, done.stdout), expected, done.stderr)

    def test_a_traceback_has_only_the_programs_frames(self) -> None:
        done = Project("raises", "def faasm_main():\n    raise KeyError(1)").call()
        expected = """Traceback (most recent call last):
  File "/opt/app/main.py", line 2, in faasm_main
    raise KeyError(1)
KeyError: 1
"""
        self.assertEqual((done.returncode, done.stderr), (1, expected))

    def test_an_entry_can_name_a_function_in_a_package(self) -> None:
        files = {
            "faasm.toml": '[build]\nentry = "shop.api:Orders.list"',
            "src/shop/__init__.py": "NAME = 'shop'",
            "src/shop/api.py": "from . import NAME\nclass Orders:\n    list = staticmethod(lambda: NAME)",
        }
        self.assertEqual(Project("named", "", files=files).output(), "shop")

    def test_a_failed_import_fails_the_upload(self) -> None:
        upload = Project("early", "import faasm\nfaasm.read_input()\nfaasm_main = print", check=False).upload
        self.assertNotEqual(upload.returncode, 0)
        self.assertIn("move it into the handler", upload.stderr)


@needs_runtime
class Restoring(unittest.TestCase):
    def test_generators_are_fresh_unless_the_program_seeded_them(self) -> None:
        source = """
            import copy, json, random, sqlite3, ssl, tempfile, uuid
            from random import random as bound
            own, seeded, restored = random.Random(), random.Random(7), random.Random()
            copied, state = copy.deepcopy(own), restored.getstate()
            restored.seed(1)
            restored.setstate(state)
            database = sqlite3.connect(":memory:")
            def draw():
                return {
                    "gauss": random.gauss(), "bound": bound(), "own": own.random(), "copied": copied.random(),
                    "restored": restored.random(), "uuid": uuid.uuid4().hex, "tempfile": tempfile.mktemp(),
                    "openssl": ssl.RAND_bytes(16).hex(), "sqlite": database.execute("select random()").fetchone(),
                    "seeded": seeded.random(),
                }
            draw()
            def faasm_main():
                return json.dumps(draw())
        """
        project = Project("random", source, "--snapshot")
        first, second = json.loads(project.output()), json.loads(project.output())
        self.assertEqual([name for name in first if first[name] == second[name]], ["seeded"])
        oracle = random.Random(7)
        self.assertEqual(first["seeded"], [oracle.random(), oracle.random()][1])

    def test_a_call_has_its_own_surroundings_and_sees_no_other_call(self) -> None:
        source = """
            import json, os, sys, time, faasm
            os.environ["SET_ON_IMPORT"] = "yes"
            events = ["import"]
            @faasm.after_restore
            def hook():
                events.append(f"hook {os.environ.get('A')} {faasm.is_taking_snapshot()}")
            def faasm_main():
                events.append(os.environ["SET_ON_IMPORT"] + os.environ.get("LEAKED", ""))
                os.environ["LEAKED"] = "!"
                return json.dumps([events, sys.argv[1:], sys.stdin.read(), time.tzname[0], time.localtime(0).tm_hour])
        """
        for flag in ("--snapshot", "--snapshot=false"):
            project = Project("surroundings", source, flag, "--env", "A=upload")
            for _ in range(2):
                output = project.output("x", input="in", env=("A=call", "TZ=Asia/Tokyo"))
                self.assertEqual(json.loads(output), [["import", "hook call False", "yes"], ["x"], "in", "JST", 9])
                self.assertEqual(
                    json.loads(project.output()), [["import", "hook upload False", "yes"], [], "", "UTC", 0]
                )

    def test_a_call_is_like_a_forked_child(self) -> None:
        source = """
            import json, os, random
            random.seed(7)
            parent, events = os.getpid(), []
            for name in "ab":
                os.register_at_fork(
                    before=lambda name=name: events.append(f"before {name}"),
                    after_in_parent=lambda: events.append("parent"),
                    after_in_child=lambda name=name: events.append(f"child {name} {os.getpid() != parent}"),
                )
                os.register_at_fork(after_in_child=lambda: 1 / 0)
            def faasm_main():
                return json.dumps([events, os.getpid(), random.random()])
        """
        script = textwrap.dedent(source) + "\nos.wait() if os.fork() else print(faasm_main())"
        forked = subprocess.run([sys.executable, "-c", script], capture_output=True, check=True, timeout=60)
        project = Project("forked", source, "--snapshot")
        events, ids, numbers = zip(*(json.loads(project.output()) for _ in range(3)))
        self.assertEqual(list(events), [json.loads(forked.stdout)[0]] * 3)
        self.assertEqual(len(set(ids)), 3)
        self.assertEqual(set(numbers), {random.Random(7).random()})

    def test_the_logging_clock_starts_with_the_call(self) -> None:
        source = "import logging\nfaasm_main = lambda: str(logging.makeLogRecord({}).relativeCreated)"
        project = Project("clock", source)
        project.output()
        started = time.time()
        milliseconds = float(project.output())
        self.assertLess(milliseconds, (time.time() - started) * 1000)

    def test_only_the_definitions_of_the_runtime_are_immortal(self) -> None:
        project = Project("immortal", """
            import gc, json, sys, weakref
            class Resource:
                pass
            def own():
                pass
            json.patched, json.resource, json.resources = (lambda: None), Resource(), [Resource()]
            references = [weakref.ref(it) for it in (own, json.patched, json.resource, *json.resources)]
            def faasm_main():
                global own
                del own, json.patched, json.resource, json.resources
                freed = [reference() is None for reference in references]
                gc.unfreeze()
                gc.collect()
                immortal = [sys.getrefcount(it) > 1 << 20 for it in (json, json.loads, json.JSONDecoder)]
                return json.dumps([freed, immortal])
        """)
        self.assertEqual(project.output(), "[[true, true, true, true], [true, true, true]]")

    def test_the_module_is_imported_only_at_upload(self) -> None:
        project = Project("once", "import os\ntoken = os.urandom(8).hex()\nfaasm_main = lambda: token")
        self.assertEqual(project.output(), project.output())


API_PROGRAM = """
import concurrent.futures, os, sys, time
import faasm
from faasm import _session
from pyfaasm import core

def faasm_main():
    return globals()[sys.argv[1] if sys.argv[1:] else faasm.read_input().decode()]()

def echo():
    return "echo"

def sleep():
    time.sleep(60)

def increment():
    for _ in range(10):
        _session.backend().state_update("counter", lambda old: b"%d" % (int(old or 0) + 1))
        own = os.urandom(8).hex()
        _session.backend().state_set("contended", own.encode() * 1000)
        value = _session.backend().state_get("contended", 0, None)
        assert value == value[:16] * 1000

def fan_out():
    futures = [faasm.invoke_async("api", b"increment") for _ in range(8)]
    for future in concurrent.futures.as_completed(futures):
        future.result()
    return faasm.state.get("counter")

def failures():
    seen = []
    for name, data, options in [("missing", b"", {}), ("api", b"sleep", {"timeout": 0.05}), ("api", b"nothing", {})]:
        try:
            faasm.invoke(name, data, **options)
        except faasm.FaasmError as error:
            seen.append(type(error).__name__)
    return " ".join(seen)

def views():
    backend = _session.backend()
    backend.state_set("mapped", b"abcdef")
    first, second = backend.state_map("mapped", 0, None, True), backend.state_map("mapped", 0, None, True)
    tail = first.view[3:]
    first.release()
    second.release()
    tail[:] = b"XYZ"
    backend.state_map("mapped", 0, None, False).push()
    # More than a call may have mapped at once.
    for number in range(1100):
        core.write_state(f"many{number}", b"1")
        backend.state_map(f"many{number}", 0, None, False)
    return b" ".join(backend.state_get("mapped", *part) for part in [(0, None), (4, 9), (2, None), (9, 1)])

def ranges():
    return b"%d %s" % (faasm.state.size("resized"), faasm.state.get("resized", offset=2))

def double(data):
    core.write_state_offset("faasm", 4, int(data), data)
    core.push_state_partial("faasm")
    assert core.read_input(core.get_input_len()) == sys.stdin.buffer.read() == data
    return 2 * int(data)

def compatible():
    results = [core.await_call(call) for call in [core.chain(double, b"1"), core.chain(double, b"3")]]
    core.pull_state("faasm", 4)
    values = core.read_state("faasm", core.read_state_size("faasm")), core.read_state_offset("faasm", 4, 3, 1)
    core.write_output(repr((results, values, core.read_state_size("absent"))).encode())
    return 0
"""


@needs_runtime
class Api(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        cls.project = Project("api", API_PROGRAM)

    def test_concurrent_calls_update_a_value_atomically(self) -> None:
        self.assertEqual(self.project.output("fan_out"), "80")

    def test_the_failure_of_a_chained_call_is_raised(self) -> None:
        self.assertEqual(self.project.output("failures"), "NotFoundError TimedOutError NonzeroResultError")

    def test_a_value_stays_mapped_exactly_while_a_view_exists(self) -> None:
        self.assertEqual(self.project.output("views"), "abcXYZ YZ cXYZ ")
        self.assertEqual(cluster.run("state", "get", f"{cluster.user}/mapped").stdout, "abcXYZ")

    def test_a_range_follows_changes_of_the_size(self) -> None:
        for value in ("abcd", "abcdefgh", "xyz"):
            cluster.run("state", "put", f"{cluster.user}/resized", cluster.write("resized", value))
            self.assertEqual(self.project.output("ranges"), f"{len(value)} {value[2:]}")

    def test_the_names_of_pyfaasm_work(self) -> None:
        self.assertEqual(self.project.output("compatible"), repr(([2, 6], (b"\x001\x003", b"3"), 0)))

    def test_a_script_can_chain_its_own_functions(self) -> None:
        source = """
            from pyfaasm.core import await_call, chain
            def child():
                return 5
            if __name__ == "__main__":
                exit(await_call(chain(child, b"")))
        """
        self.assertEqual(Project("chaining", source).call().returncode, 5)
