"""Lets an actor serve other calls while the futures inside a method's result are incomplete.

A serial actor has to reply within the turn, so it replies with a ticket. The caller then keeps one `COLLECT` message
in flight until it has the replies for all of its tickets, and so also learns of the actor's death.
"""

from __future__ import annotations

import itertools
import os
import threading
import time
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

from .._call import CallResult
from .._future import Future

if TYPE_CHECKING:
    from .._call import OnDone
    from .._tasks.serialization.encoder import Encoder
    from .._tasks.values import Serialized

# Beyond this many tickets, a method waits for its futures.
_MAX_TICKETS = 4096
# A caller that has not asked for this long has probably exited, so its tickets may make room for others.
_ABANDONED_SECONDS = 600
# Each may have a megabyte.
_REPLIES_PER_MESSAGE = 32


class PartialResult:
    """A serialized result that lacks the outcomes of some futures."""

    def __init__(self, encoder: Encoder, outcome: Serialized) -> None:
        self.encoder, self.outcome = encoder, outcome
        self.incomplete = [value.future for value in encoder.pending or ()]
        self.asked_at = time.time()
        for future in self.incomplete:
            encoder.expect(future)

    def is_ready(self) -> bool:
        """Tells whether all of them have completed."""
        while self.incomplete and Future.done(self.incomplete[-1]):
            self.incomplete.pop()
        return not self.incomplete


class Tickets:
    """The actor's end."""

    def __init__(self) -> None:
        self._results: dict[bytes, PartialResult] = {}

    def add(self, result: PartialResult) -> bytes | None:
        """Returns a new ticket, unless there are too many."""
        if len(self._results) >= _MAX_TICKETS:
            oldest = time.time() - _ABANDONED_SECONDS
            self._results = {ticket: it for ticket, it in self._results.items() if it.asked_at > oldest}
        if len(self._results) >= _MAX_TICKETS:
            return None
        self._results[ticket := os.urandom(8)] = result
        return ticket

    def is_ready(self, ticket: bytes) -> bool:
        """Tells whether `take` returns this ticket."""
        return ticket not in self._results or self._results[ticket].is_ready()

    def take(self, tickets: Sequence[bytes]) -> dict[bytes, PartialResult | None]:
        """Removes some results that are ready. Those that the actor has lost are None."""
        now = time.time()
        for result in filter(None, map(self._results.get, tickets)):
            result.asked_at = now
        ready = itertools.islice(filter(self.is_ready, tickets), _REPLIES_PER_MESSAGE)
        return {ticket: self._results.pop(ticket, None) for ticket in ready}


class Collector:
    """The caller's end."""

    def __init__(self) -> None:
        self._callbacks: dict[bytes, OnDone] = {}
        self._lock = threading.Lock()

    def add(self, ticket: bytes, on_done: OnDone, ask: Callable[[list[bytes]], Future[Any]]) -> None:
        """Passes the reply for a ticket to `on_done`. `ask` sends a `COLLECT` message."""
        with self._lock:
            is_first, self._callbacks[ticket] = not self._callbacks, on_done
        if is_first:
            self._ask(ask)

    def _ask(self, ask: Callable[[list[bytes]], Future[Any]]) -> None:
        tickets = list(self._callbacks)

        def on_answer(answer: Any) -> None:
            outcomes: dict[bytes, CallResult | Exception]
            try:
                outcomes = {ticket: CallResult(reply, 0) for ticket, reply in answer.result().items()}
            except Exception as error:  # noqa: BLE001 - The futures report it.
                outcomes = dict.fromkeys(tickets, error)
            with self._lock:
                callbacks = [self._callbacks.pop(ticket) for ticket in outcomes]
                has_more = bool(self._callbacks)
            if has_more:
                self._ask(ask)
            for on_done, outcome in zip(callbacks, outcomes.values(), strict=True):
                on_done(outcome)

        ask(tickets).add_done_callback(on_answer)
