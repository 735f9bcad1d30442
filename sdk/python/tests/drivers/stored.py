"""Finds out what a cluster of one node stores for tasks."""

import gc
import re
import time

import faasm
from faasm import _session
from faasm._tasks import store

PATIENCE = 60
# Objects cannot be listed, so this has the references that this process has seen.
_seen = set()


def replicas():
    metrics = _session.backend().request("GET", "/metrics").body.decode()
    return int(re.search(r"^faasm_object_replicas\S* (\d+)", metrics, re.MULTILINE)[1])


def _update_seen():
    gc.collect()
    _seen.update(key for key in store._handles.copy() if isinstance(key, bytes))
    for reference in list(_seen):
        try:
            with _session.backend().object_open(reference) as reader:
                reader.read(1)
        except faasm.errors.NotFoundError:
            _seen.remove(reference)
    return len(_seen)


def stored_objects():
    """Returns the keys and references of all values, channels and objects."""
    deadline = time.monotonic() + PATIENCE
    # The gauge is updated periodically.
    while _update_seen() != replicas():
        assert time.monotonic() < deadline, "the cluster has objects that this driver does not know"
        time.sleep(0.1)
    keys = {key for key in faasm.state.keys("faasm.tasks/") if not key.endswith("/lease") and "/actor-" not in key}
    return keys | _seen
