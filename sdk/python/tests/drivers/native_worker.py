"""Runs tasks in a native Python instead of a cluster, to test serialization between versions quickly.

As a script, this is the worker: it forks for each request, as a cluster starts a fresh instance.
"""

import gc
import importlib
import os
import pickle
import subprocess
import sys
import types

from faasm import _session


def serve(preloaded):
    _session.INSIDE = True
    # The built-in module of the runtime, without any host calls.
    sys.modules["_faasm"] = types.ModuleType("_faasm")
    from faasm._tasks import worker

    for module in preloaded:
        importlib.import_module(module)
    gc.freeze()
    replies = os.fdopen(os.dup(1), "wb")
    os.dup2(2, 1)
    while sys.stdin.buffer.peek(1):
        request = pickle.load(sys.stdin.buffer)
        if os.fork() == 0:
            _session.current = types.SimpleNamespace(read_input=lambda request=request: request, wait=Backend().wait)
            pickle.dump(worker.main(), replies)
            replies.flush()
            os._exit(0)
        if os.wait()[1]:
            sys.exit("the task crashed")


class Backend:
    """Serves as both the backend and the target of a runner."""

    def connect(self, python, preloaded=()):
        """Starts the worker. Like a snapshot, it imports the modules in `preloaded` only once."""
        from faasm._tasks import current
        from faasm._tasks.submission import runner

        self.worker = subprocess.Popen([python, __file__, *preloaded], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        _session.current = self
        current.existing = runner.Runner(self, self)

    def wait(self, is_done, timeout=None):
        return is_done()

    def prepare(self, variant, dependencies):
        from faasm._tasks.protocol import Deployment

        return Deployment("")

    def start(self, deployment, data, options, events):
        pickle.dump(data, self.worker.stdin)
        self.worker.stdin.flush()
        events.on_done(types.SimpleNamespace(output=pickle.load(self.worker.stdout), result=0))

    def limits(self):
        from faasm._tasks.submission.admission import Limits

        return Limits(cores=1, early_tasks=0, early_bytes=0)

    def has_actors(self):
        return False

    def has_scheduling(self):
        return False

    def declared_resources(self):
        return {}

    def store(self):
        raise AssertionError("the values of these tests are small")

    def notify(self):
        pass

    def observe(self, definition, seconds, variant, may_block):
        pass


if __name__ == "__main__":
    serve(sys.argv[1:])
