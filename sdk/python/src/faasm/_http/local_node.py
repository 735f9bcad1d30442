"""A temporary node that lives as long as this process."""

from __future__ import annotations

import contextlib
import json
import os
import selectors
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

from ..errors import UnavailableError
from .binary import find_binary
from .config import Target

# Generous: the node only has to elect itself.
START_TIMEOUT = 60
STOP_TIMEOUT = 5


class LocalNode:
    """A node that exits, and deletes its data, when its standard input closes.

    The kernel closes that pipe however this process ends. The node has its own session, so that
    Ctrl-C does not reach it.
    """

    def __init__(self, cores: int | None) -> None:
        binary = find_binary("no cluster is configured or running, and starting a local node")
        with tempfile.TemporaryFile() as log:
            with _affinity(cores):
                self._process = subprocess.Popen(
                    [binary, "node", "--temporary"],
                    stdin=subprocess.PIPE,
                    stdout=subprocess.PIPE,
                    stderr=log,
                    env={**os.environ, "FAASM_TEMPORARY_WORKERS": str(cores)} if cores else None,
                    start_new_session=True,
                )
            try:
                self.target = self._read_target()
            except BaseException as error:
                self.stop()
                if not isinstance(error, (ValueError, KeyError, TypeError)):
                    raise
                log.seek(0)
                reason = log.read(4096).decode(errors="replace").strip() or "it did not become ready"
                raise UnavailableError(f"failed to start a local node with {binary}: {reason}") from None

    def _read_target(self) -> Target:
        assert self._process.stdout is not None
        with selectors.DefaultSelector() as selector:
            selector.register(self._process.stdout, selectors.EVENT_READ)
            ready = json.loads(self._process.stdout.readline() if selector.select(START_TIMEOUT) else b"")
        return Target((ready["url"],), ready["token"], Path(ready["ca"]))

    def close_pipes(self) -> None:
        """Closes this process's ends of the pipes. A forked child does so, not to keep the node alive."""
        for pipe in (self._process.stdin, self._process.stdout):
            assert pipe is not None
            pipe.close()

    def stop(self) -> None:
        """Stops the node and waits for its exit."""
        # A process that was forked by native code may still hold the pipe.
        self._process.terminate()
        try:
            # This wakes when the node's stdout closes, whereas `wait` alone polls every 50 ms.
            if self._process.poll() is None:
                self._process.communicate(timeout=STOP_TIMEOUT)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait(STOP_TIMEOUT)
        finally:
            self.close_pipes()


@contextlib.contextmanager
def _affinity(cores: int | None) -> Iterator[None]:
    """Restricts this thread, and so the processes that it starts, to some of its cores."""
    if not cores:
        yield
        return
    allowed = os.sched_getaffinity(0)
    os.sched_setaffinity(0, sorted(allowed)[:cores])
    try:
        yield
    finally:
        os.sched_setaffinity(0, allowed)
