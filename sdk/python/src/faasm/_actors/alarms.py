"""Shares an actor's one alarm between its class and the collection of its own calls.

The host starts no turn when such a call completes, and forgets its outcome when the actor hibernates. While a serial
actor has outcomes to collect, it therefore wakes itself, and holds a descriptor that keeps it from hibernating.
"""

from __future__ import annotations

import math
import os
import time

import _faasm

from .protocol import ALARM, READY, Message

# The delay doubles while calls remain.
_FIRST_DELAY, _MAX_DELAY = 0.25, 8.0


class Alarms:
    """The times are those of the wall clock, which an upgrade does not reset."""

    def __init__(self) -> None:
        # The time and the input of the class's alarm.
        self._requested = math.inf, b""
        self._collect_at = math.inf
        self._delay = _FIRST_DELAY
        self._descriptor: int | None = None

    def __getstate__(self) -> dict[str, object]:
        return {**vars(self), "_descriptor": None}

    def request(self, ms: int, data: bytes) -> None:
        """Replaces the class's alarm. A negative delay clears it."""
        self._requested = (math.inf, b"") if ms < 0 else (time.time() + ms / 1000, bytes(data))
        self._arm()

    def end_turn(self, has_running_calls: bool) -> None:
        """Schedules a collection if one is necessary."""
        if has_running_calls:
            if self._descriptor is None:
                self._descriptor = os.open(os.devnull, os.O_RDONLY)
            # The host drops an alarm whose turn traps.
            if abs(time.time() - self._collect_at) > _MAX_DELAY:
                self._collect_at = time.time() + self._delay
                self._delay = min(2 * self._delay, _MAX_DELAY)
                self._arm()
        elif self._descriptor is not None:
            os.close(self._descriptor)
            self._descriptor, self._delay = None, _FIRST_DELAY

    def fire(self) -> Message:
        """Returns the call for which the alarm was set. Any turn collects outcomes."""
        at, data = self._requested
        if at < self._collect_at:
            self._requested, message = (math.inf, b""), Message(ALARM, [data], is_one_way=True)
        else:
            self._collect_at, message = math.inf, Message(READY)
        self._arm()
        return message

    def _arm(self) -> None:
        at = min(self._requested[0], self._collect_at)
        _faasm.actor_alarm(-1 if at == math.inf else max(0, math.ceil(1000 * (at - time.time()))), b"")
