"""Sends the requests that interrupt calls. They must not queue behind invocations, so they have their own thread."""

from __future__ import annotations

import queue
import threading
from collections.abc import Callable

from ..errors import FaasmError
from .blocking import BlockingClient, Request
from .call import Call


class Interrupter:
    """Its queue is bounded by the calls in flight. The thread starts at once, because none can start at exit."""

    def __init__(self, client: BlockingClient, abort: Callable[[Call], None]) -> None:
        self._client = client
        self._abort = abort
        # Each call with the id of its node. None stops the thread.
        self._calls: queue.SimpleQueue[tuple[Call, str | None] | None] = queue.SimpleQueue()
        threading.Thread(target=self._run, name="faasm-interrupter", daemon=True).start()

    def add(self, call: Call, node: str | None) -> None:
        """Interrupts a call whose id is known."""
        self._calls.put((call, node))

    def close(self) -> None:
        """Stops the thread."""
        self._calls.put(None)

    def _run(self) -> None:
        while (entry := self._calls.get()) is not None:
            self._interrupt(*entry)
            del entry  # It may keep objects alive.

    def _interrupt(self, call: Call, node: str | None) -> None:
        if call.is_complete or call.cancelled:
            return
        path = f"/v1/calls/{call.call_id}?{call.interruption}"
        try:
            self._client.request(Request("DELETE", path, is_idempotent=True, node=node))
        except FaasmError:
            self._abort(call)
