"""Lets a driver's futures outlive the cluster's objects, which a restart or `faasm.shutdown()` deletes.

The driver copies the results that it goes on holding to its `spool`, as a write-behind cache does. Intermediate results
are usually released before that. It uploads a copy when a task asks for it through `recovery`.
"""

from __future__ import annotations

import contextlib
import functools
import threading
import time
import warnings
from typing import TYPE_CHECKING, Any, cast

from ..._objects import REFERENCE_BYTES, object_size
from ...errors import FaasmError, NodeLostError, NotFoundError
from ..store import Stored, handle
from ..submission.channel import read_value
from . import recovery
from .spool import Spool

if TYPE_CHECKING:
    from ..submission.runner import Runner

# A result is copied when the driver has had no task for the first time, or has held the result for the second.
IDLE_SECONDS, HELD_SECONDS = 2.0, 60.0
_CHECK_SECONDS = 0.5
_BLOCK_BYTES = 256 << 10


class Copies:
    """The copies of one driver."""

    def __init__(self, runner: Runner, can_restart: bool) -> None:
        self._runner = runner
        self._backend = cast(Any, runner.backend)
        self._store = runner.target.store()
        self._spool = Spool()
        self._answered_bytes = 0
        self._closed = threading.Event()
        if self._backend.keeps_copies:
            self._backend.before_shutdown = self._copy_all
            self._store.spool = self._spool if can_restart else None

    def start(self) -> None:
        """Starts a thread that runs until the backend closes."""
        self._backend.on_close(self._closed.set)
        threading.Thread(target=self._run, name="faasm-copies", daemon=True).start()

    def _run(self) -> None:
        while not self._closed.wait(_CHECK_SECONDS):
            # The next round tries again. Whoever reads an object that has been lost gets an error.
            with contextlib.suppress(FaasmError, OSError):
                if self._runner.outstanding() and self._store.has_objects():
                    self._answer_requests()
                if self._store.spool is not None:
                    self._copy_held()

    def _copy_held(self) -> None:
        start = time.monotonic()
        for stored in self._store.uncopied_results():
            now = time.monotonic()
            is_idle = now - self._runner.active_at > IDLE_SECONDS and not self._runner.outstanding()
            if not is_idle and (now - stored.received_at < HELD_SECONDS or now - start > _CHECK_SECONDS):
                return
            self._copy(stored)

    def _copy_all(self) -> None:
        try:
            self._runner.receive_streams()
            for stored in self._store.uncopied_results():
                self._copy(stored)
        except (FaasmError, OSError) as error:
            message = f"some large results cannot be read after faasm.shutdown(): {error}"
            warnings.warn(message, RuntimeWarning, stacklevel=1)

    def _copy(self, stored: Stored) -> None:
        try:
            with stored.open() as file:
                if isinstance(stored.key, str):
                    data = file.read()
                    stored.copy = self._spool.write(len(data), [data])
                else:
                    blocks = iter(functools.partial(file.read, _BLOCK_BYTES), b"")
                    stored.copy = self._spool.write(object_size(stored.key), blocks)
        except (NodeLostError, NotFoundError):
            stored.received_at = 0  # It is gone, which its future reports.

    def _answer_requests(self) -> None:
        requests = read_value(self._backend, recovery.requests_key(self._store.prefix), self._answered_bytes)
        for start in range(0, len(requests), REFERENCE_BYTES):
            reference = requests[start : start + REFERENCE_BYTES]
            key = recovery.answer_key(self._store.prefix, reference)
            self._backend.state_set(key, self._restore(handle(reference)))
            self._answered_bytes += REFERENCE_BYTES

    def _restore(self, lost: Stored) -> str | bytes:
        if lost.copy is None:
            return recovery.NO_COPY
        # A future may come from an earlier session, as may its replacement.
        if lost.replacement is None or lost.replacement.owner is not self._store:
            with lost.copy.open() as file:
                lost.replacement = Stored(self._backend.object_put(file, self._store.session), self._store)
            lost.replacement.copy = lost.copy
        return lost.replacement.key
