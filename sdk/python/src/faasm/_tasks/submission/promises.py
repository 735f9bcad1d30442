"""Lets a task start before the futures inside its arguments have completed.

The request has a `values.Promise` in the place of each. The caller's `Outbox` sends their outcomes through a channel,
and the task's `Inbox` completes its futures with them.
"""

from __future__ import annotations

import collections
import functools
import pickle
import threading
import time
import weakref
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any

from ..._future import Future, poll_interval, weak_callback
from ...errors import FaasmError, NotFoundError
from .. import values
from ..refs import ObjectRef
from .channel import ChannelReader, ChannelWriter

if TYPE_CHECKING:
    from ..._backend import Backend
    from ..serialization.encoder import Encoder, PendingValue
    from ..store import Stored


class Outbox:
    """Sends outcomes to one attempt of a task. Those that complete together share a message."""

    def __init__(
        self, backend: Backend, key: str, new_encoder: Callable[[], Encoder], on_error: Callable[[Exception], None]
    ) -> None:
        # The task may read these until it completes.
        self.stored: list[Stored] = []
        self._backend = backend
        self._writer = ChannelWriter(backend, key)
        self._new_encoder = new_encoder
        self._on_error = weakref.WeakMethod(on_error)
        self._unsent: dict[Future[Any], int] = {}
        self._completed: collections.deque[Future[Any]] = collections.deque()
        self._is_closed = False
        self._lock = threading.Lock()

    def promise(self, pending: Iterable[PendingValue]) -> None:
        """Puts promises into the request."""
        for value in pending:
            value.container[value.key] = values.Promise(self._unsent.setdefault(value.future, len(self._unsent)))
        callback = weak_callback(self._on_done)
        for future in list(self._unsent):
            future.add_done_callback(callback)

    def has_unsent(self) -> bool:
        """Tells whether the task still depends on this process."""
        return bool(self._unsent)

    def close(self) -> None:
        """Deletes the channel, after the attempt has ended."""
        self._is_closed = True
        self._backend.defer(self._delete)

    def _on_done(self, future: Any) -> None:
        self._completed.append(future)
        self._backend.defer(self._send)

    def _send(self) -> None:
        with self._lock:
            futures = [self._completed.popleft() for _ in range(len(self._completed))]
            if self._is_closed or not futures:
                return
            try:
                encoder = self._new_encoder()
                outcomes = {self._unsent.pop(future): encoder.outcome(future) for future in futures}
                self.stored += values.stored_in(*outcomes.values())
                self._writer.send(pickle.dumps(outcomes, 5))
                return
            except Exception as error:  # noqa: BLE001 - The task's future reports it.
                failure = error
        if not self._is_closed and (on_error := self._on_error()):
            on_error(failure)

    def _delete(self) -> None:
        with self._lock:
            self._writer.delete()


class _PromisedRef(ObjectRef[Any]):
    """A future of the task's caller."""

    _is_started = True

    def done(self) -> bool:
        """Tells whether the outcome has arrived. A loop of these calls makes progress."""
        return super().done() or self._backend.poll(super().done)

    def cancel(self) -> bool:
        """Returns False, because only the submitter can cancel a task."""
        return False


class Inbox:
    """The futures that this task was promised. It polls for their outcomes whenever the task waits."""

    def __init__(self, backend: Any, key: str, may_repeat: bool = False) -> None:
        self._backend = backend
        self._reader = ChannelReader(backend, key, may_repeat)
        self._futures: dict[int, ObjectRef[Any]] = collections.defaultdict(lambda: _PromisedRef(backend))
        self._received = 0
        self._idle_since = time.monotonic()
        self._lock = threading.Lock()

    def future(self, index: int) -> ObjectRef[Any]:
        """Returns the future of a promise."""
        self._backend.defer(self._poll)
        return self._futures[index]

    def close(self) -> None:
        """Receives the rest of a complete channel, and fails the futures that it has no outcome for."""
        received = -1
        while received < self._received < len(self._futures):
            received = self._received
            self._poll()
        self._backend.run_jobs()
        if self._received < len(self._futures):
            self._fail(NotFoundError("the driver could not send the outcome of this future"))
        self._futures.clear()

    def _fail(self, error: Exception) -> None:
        for future in list(self._futures.values()):
            if not Future.done(future):
                future._reject(error)

    def _poll(self) -> None:
        try:
            with self._lock:
                outcomes = [pair for message in self._reader.receive() for pair in pickle.loads(message).items()]
                self._received += len(outcomes)
        except FaasmError as error:
            self._fail(error)
            return
        for index, outcome in outcomes:
            self._idle_since = time.monotonic()
            # As separate jobs, because the callback of one future may wait for another.
            self._backend.defer(functools.partial(_complete, self._futures[index], outcome))
        if self._received < len(self._futures):
            self._backend.defer(self._poll, poll_interval(self._idle_since))


def _complete(future: ObjectRef[Any], outcome: values.Serialized) -> None:
    if type(outcome) is values.Failure:
        future._reject(outcome.exception())
    else:
        future._resolve(values.result_of(outcome))
