"""Actor classes that have threads, move to new code or another node, or have no cluster of their own."""

import json
import unittest

from support import Cluster, needs_runtime
from test_actors import COUNTER, compare_with_ray


@needs_runtime
class OneNode(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = Cluster()
        cls.cluster.start()
        cls.addClassCleanup(cls.cluster.stop)

    def test_threads(self):
        compare_with_ray("WithThreads")

    def test_an_argument_from_a_new_module_moves_the_actor_with_its_globals_and_its_seed(self):
        self.cluster.write("first.py", "class Item: size = 1")
        self.cluster.write("second.py", "class Item: size = 2")
        done = self.cluster.python(f"""{COUNTER}
            import first, second
            counter, add = Counter.remote(), lambda self, item: self.add(item.size)
            counter.apply.remote(lambda self: random.seed(self.add(7)))
            print(counter.apply.remote(add, first.Item()).result())
            print(faasm.remote(lambda: counter.apply.remote(add, second.Item()).result()).remote().result())
            print(counter.apply.remote(lambda _: random.random()).result() == random.Random(7).random())
        """)
        self.assertEqual(done.stdout.split(), ["8", "10", "True"])
        self.assertIn("an argument needs first", done.stderr)

    def test_on_a_temporary_node_an_actor_writes_the_files_of_its_driver(self):
        done = self.cluster.python(f"""{COUNTER}
            faasm.init(temporary=True)
            def run(function):
                counter.apply.remote(function).result()
                print(open("notes").read())
            counter = Counter.remote()
            run(lambda self: setattr(self, "file", open("notes", "wb", 0)) or self.file.write(b"a"))
            run(lambda self: self.file.write(b"b") and self.file.close())
            open("notes", "w").write("c")
            run(lambda self: open("notes", "a").write("d"))
        """)
        self.assertEqual(done.stdout.split(), ["a", "ab", "cd"])

    def test_a_function_without_a_driver_emulates_actors_and_says_so(self):
        script = self.cluster.write(
            "alone/main.py", f"{COUNTER}\n            print(Counter.remote().add.remote(42).result())"
        )
        done = self.cluster.run("run", script)
        self.assertRegex(done.stderr + done.stdout, "(?s)only the attributes of the actor.*42")


@needs_runtime
class ThreeNodes(unittest.TestCase):
    def test_a_durable_actor_survives_its_node_and_a_volatile_one_restarts(self):
        with Cluster(nodes=3) as cluster:
            done = cluster.python(f"""{COUNTER}
            def on_first_node(**options):
                while True:
                    actor = Counter.options(**options).remote()
                    actor.add.remote(0).result()
                    listed = faasm._session.backend().request("GET", "/v1/actors").json()["actors"]
                    if any(it["key"] == actor._actor_id and it["node"] == "n1" for it in listed):
                        return actor
            durable, lost = on_first_node(), on_first_node(durable=False)
            restarted = on_first_node(durable=False, max_restarts=1, max_task_retries=1)
            restarted.add.remote(5).result()
            futures = [durable.apply.remote(lambda self: time.sleep(0.002) or self.add(1)) for _ in range(500)]
            futures[10].result()
            os.kill({cluster.nodes[0]["pid"]}, 9)
            print(faasm.get(futures))
            print(restarted.add.remote(1).result(), type(lost.add.remote(1).exception()).__name__)
            """)
        self.assertEqual(done.stdout.splitlines(), [json.dumps(list(range(1, 501))), "1 ActorDiedError"])
