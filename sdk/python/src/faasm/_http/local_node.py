"""A temporary node that lives as long as this process."""

from __future__ import annotations

import json
import os
import selectors
import subprocess
import sys
import tempfile
from pathlib import Path

from ..errors import UnavailableError
from .binary import find_binary
from .config import Target

# Generous: the node only has to elect itself.
START_TIMEOUT = 60
STOP_TIMEOUT = 5
MAX_QUOTED_OUTPUT = 4096


class LocalNode:
    """A node that exits, and deletes its data, when its standard input closes.

    The kernel closes that pipe however this process ends. The node has its own session, so that
    Ctrl-C does not reach it.
    """

    def __init__(self, cores: int | None) -> None:
        binary = find_binary("no cluster is configured or running, and starting a local node")
        self._log = tempfile.TemporaryFile()  # noqa: SIM115 - it stays open until the node has exited
        try:
            # The node is not pinned to cores, so that the nodes of several drivers use the whole machine.
            self._process = subprocess.Popen(
                [binary, "node", "--temporary"],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=self._log,
                env={**os.environ, "FAASM_TEMPORARY_WORKERS": str(cores)} if cores else None,
                start_new_session=True,
            )
        except BaseException:
            self._log.close()
            raise
        try:
            self.target = self._read_target()
        except BaseException as error:
            output = self._terminate()
            if not isinstance(error, (ValueError, KeyError, TypeError)):
                raise
            reason = output or "it did not become ready"
            raise UnavailableError(f"failed to start a local node with {binary}: {reason}") from None

    def _read_target(self) -> Target:
        assert self._process.stdout is not None
        with selectors.DefaultSelector() as selector:
            selector.register(self._process.stdout, selectors.EVENT_READ)
            ready = json.loads(self._process.stdout.readline() if selector.select(START_TIMEOUT) else b"")
        return Target((ready["url"],), ready["token"], Path(ready["ca"]))

    def close_pipes(self) -> None:
        """Closes this process's ends of the pipes. A forked child does so, not to keep the node alive."""
        for pipe in (self._process.stdin, self._process.stdout, self._log):
            assert pipe is not None
            pipe.close()

    def stop(self) -> None:
        """Stops the node and waits for its exit. If it has failed earlier, this prints why."""
        status = self._process.poll()
        output = self._terminate()
        if status:
            print(output or f"faasm: the temporary node ended early with status {status}", file=sys.stderr)

    def _terminate(self) -> str:
        """Ends the node, and returns the start of what it has written to stderr."""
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
            output = os.pread(self._log.fileno(), MAX_QUOTED_OUTPUT, 0)
            self.close_pipes()
        return output.decode(errors="replace").strip()
