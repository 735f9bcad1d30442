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
