"""Actor classes whose node is lost."""

import json
import unittest

from support import Cluster, needs_runtime
from test_actors import COUNTER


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
            sender = on_first_node()
            def wait_for_gate(_):
                while faasm.state.get("gate") != b"open":
                    time.sleep(0.1)
                return "repeated"
            faasm.state.set("gate", b"closed")
            repeatable = sender.apply.options(max_task_retries=1)
            sender.apply.remote(lambda self: setattr(self, "late", repeatable.remote(wait_for_gate))).result()
            # More than one batch. Only the calls around the kill need to be slow.
            add_slowly = lambda self: time.sleep(0.02) or self.add(1)
            futures = [durable.apply.remote(add_slowly) if 10 < n < 40 else durable.add.remote(1) for n in range(300)]
            futures[10].result()
            os.kill({cluster.nodes[0]["pid"]}, 9)
            print(faasm.get(futures))
            print(restarted.add.remote(1).result(), type(lost.add.remote(1).exception()).__name__)
            faasm.state.set("gate", b"open")
            print(sender.apply.remote(lambda self: self.late).result().result())
            """)
        self.assertEqual(done.stdout.splitlines(), [json.dumps(list(range(1, 301))), "1 ActorDiedError", "repeated"])

    def test_a_method_that_runs_again_does_not_repeat_its_call_to_another_actor(self):
        with Cluster(nodes=3) as cluster:
            done = cluster.python(f"""{COUNTER}
            @faasm.remote
            class Payer:
                def pay(self, payee):
                    first = payee.add.remote(30).result()
                    faasm.state.set("paid", b"yes")
                    while faasm.state.get("gate") != b"open":
                        time.sleep(0.1)
                    return first
                def ready(self):
                    pass
            def node_of(actor):
                listed = faasm._session.backend().request("GET", "/v1/actors").json()["actors"]
                return next(it["node"] for it in listed if it["key"] == actor._actor_id)
            payee, payer = Counter.remote(), None
            while payer is None or node_of(payer) != "n2":
                payer = Payer.remote()
                payer.ready.remote().result()
            faasm.state.set("gate", b"closed")
            faasm.state.set("paid", b"no")
            paying = payer.pay.remote(payee)
            while faasm.state.get("paid") != b"yes":
                time.sleep(0.1)
            os.kill({cluster.nodes[1]["pid"]}, 9)
            time.sleep(1)
            faasm.state.set("gate", b"open")
            print(paying.result(), payee.add.remote(0).result())
            """)
        self.assertEqual(done.stdout.split(), ["30", "30"])

    def test_a_drain_reopens_files_runs_the_wake_hook_and_names_what_is_lost(self):
        with Cluster(nodes=3) as cluster:
            done = cluster.python("""
            import asyncio, os, sqlite3, time, faasm
            backend = faasm._session.backend()
            def node_of(actor):
                listed = backend.request("GET", "/v1/actors").json()["actors"]
                return next(it["node"] for it in listed if it["key"] == actor._actor_id)
            @faasm.remote
            class Store:
                def __init__(self, name):
                    self.database = sqlite3.connect(f"/{name}.db")
                    self.database.execute("create table rows (value)")
                    self.journal = open(f"/{name}.log", "w", buffering=1)
                    open("/tmp/cache", "w").close()
                def add(self, value):
                    with self.database:
                        self.database.execute("insert into rows values (?)", [value])
                    print(value, file=self.journal)
                    return self.database.execute("select sum(value) from rows").fetchone()[0], open(self.journal.name).read()
            @faasm.remote
            class Cache:
                wakes = 0
                def __init__(self, name):
                    open("/tmp/cache", "w").close()
                async def __faasm_wake__(self):
                    await asyncio.sleep(0.05)
                    self.wakes += 1
                    open("/tmp/cache", "w").close()
                async def add(self, value):
                    return self.wakes, os.listdir("/tmp")
            def on_first_node(actor_class):
                while True:
                    actor = actor_class.remote(os.urandom(8).hex())
                    actor.add.remote(1).result()
                    if node_of(actor) == "n1":
                        return actor
                    faasm.kill(actor)
            store, cache = on_first_node(Store), on_first_node(Cache)
            backend.request("PUT", "/v1/nodes/n1/drain")
            while "n1" in (node_of(store), node_of(cache)):
                time.sleep(0.1)
            print(faasm.get([store.add.remote(2), cache.add.remote(2), cache.add.remote(3)]))
            """)
        self.assertEqual(done.stdout, "[(3, '1\\n2\\n'), (1, ['cache']), (1, ['cache'])]\n")
        self.assertRegex(done.stderr, r'^faasm: warning: the actor Store .*"/tmp/cache".*__faasm_wake__\n$')
