"""Chained calls. No thread waits for them in the background: whoever calls `wait` collects them."""

from __future__ import annotations

import _thread
import os
import time

import _faasm

from .._call import CallOptions, CallResult
from ..errors import CapacityError, FaasmError, NodeLostError, NotSupportedError, QuotaExceededError, from_code
from .failures import ETIMEDOUT

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

    from .._call import Bytes, OnDone, OnLog

# A host call cannot be woken by another thread, so with threads a wait checks its condition this often, in seconds.
_THREAD_POLL = 0.005
# At capacity, `start` retries at this interval. It gives up if none of our own calls has been running for this long.
_CAPACITY_POLL, _CAPACITY_PATIENCE = 0.005, 60.0
# Completed calls are searched for in groups of this size, which keeps the cost of collecting many of them linear.
_GROUP = 64


def milliseconds(timeout: float | None) -> int:
    """Converts a timeout for a host call, rounding up."""
    return -1 if timeout is None or timeout > 1e12 else max(0, -int(-timeout * 1000 // 1))


class Call:
    """A chained call and what is needed to run it again."""

    def __init__(self, owner: Calls, function: str | None, data: Bytes, options: CallOptions, on_done: OnDone) -> None:
        self.owner = owner
        self.function = function
        self.data = data
        self.ranks = options.ranks
        self.retries = options.retries
        self.timeout = options.timeout
        self.deadline = None if options.timeout is None else time.monotonic() + options.timeout
        self.on_done = on_done
        self.number = -1

    def cancel(self) -> None:
        self.retries = 0
        if self.owner.take(self.number) is not None:
            _faasm.cancel_call(self.number)


class Calls:
    """The part of the backend that starts calls and waits for them."""

    def __init__(self) -> None:
        self._running: dict[int, Call] = {}
        self._deadlines: dict[int, float] = {}

    def take(self, number: int) -> Call | None:
        """Removes a running call. If threads compete for it, only one gets it."""
        self._deadlines.pop(number, None)
        return self._running.pop(number, None)

    def start(
        self, function: str, data: Bytes, options: CallOptions, on_done: OnDone, on_log: OnLog | None = None
    ) -> Call:
        for name in ("args", "env", "policy", "node"):
            if getattr(options, name):
                raise NotSupportedError(
                    f"a call from inside a function cannot have `{name}`; use its input, or set it at upload"
                )
        user, _, name = function.rpartition("/")
        if user and user != os.environ.get("USER"):
            raise NotSupportedError(f"cannot call {function!r}: a function can only call those of its own user")
        call = Call(self, name, data, options, on_done)
        self._submit(call)
        return call

    def start_entry(self, target: str, data: Bytes, on_done: OnDone) -> Call:
        """Starts a call of this function that runs `MODULE:NAME` instead of its program."""
        call = Call(self, None, b"".join((target.encode(), b"\n", data)), CallOptions(), on_done)
        self._submit(call)
        return call

    def _submit(self, call: Call) -> None:
        ranks = () if call.ranks is None else (call.ranks,)
        give_up = None
        while True:
            try:
                call.number = _faasm.chain(call.function, call.data, *ranks)
                break
            except (CapacityError, QuotaExceededError) as error:
                now = time.monotonic()
                give_up = min(give_up or now + _CAPACITY_PATIENCE, call.deadline or float("inf"))
                if now >= give_up:
                    return call.on_done(error)
            except FaasmError as error:
                return call.on_done(error)
            # Callbacks must not run here: one that starts a call would recurse.
            if self._await_capacity():
                give_up = None
        if not call.retries:
            call.data = b""
        if call.deadline is not None:
            self._deadlines[call.number] = call.deadline
        self._running[call.number] = call

    def _await_capacity(self) -> bool:
        """Pauses, and returns whether one of our calls is still running, which will free capacity."""
        time.sleep(_CAPACITY_POLL)
        return any(_faasm.await_any([number], 0) is None for number in reversed(list(self._running)))

    def wait(self, is_done: Callable[[], bool], timeout: float | None = None) -> bool:
        end = None if timeout is None else time.monotonic() + timeout
        while not is_done():
            now = time.monotonic()
            limits = [min(self._deadlines.values())] if self._deadlines else []
            if end is not None:
                limits.append(end)
            if _thread._count():
                limits.append(now + _THREAD_POLL)
            self._collect(max(0.0, min(limits) - now) if limits else None)
            if end is not None and time.monotonic() >= end:
                return is_done()
        return True

    def notify(self) -> None:
        """Does nothing, because other threads poll."""

    def _collect(self, timeout: float | None) -> None:
        """Waits for a call to complete, and then delivers all that have."""
        numbers = list(self._running)
        if not numbers:
            if timeout is None:
                raise from_code("FAASM_EDEADLK", "waiting would never end, because no call is running")
            time.sleep(timeout)
            return
        first = _faasm.await_any(numbers, milliseconds(timeout))
        if first is not None:
            self._deliver(first)
            numbers.remove(first)
            for start in range(0, len(numbers), _GROUP):
                group = numbers[start : start + _GROUP]
                while group and (number := _faasm.await_any(group, 0)) is not None:
                    group.remove(number)
                    self._deliver(number)
        if self._deadlines:
            self._expire()

    def _deliver(self, number: int) -> None:
        call = self.take(number)
        if call is None:
            return
        outcome = outcome_of(number)
        if isinstance(outcome, NodeLostError) and call.retries > 0:
            call.retries -= 1
            self._submit(call)
        else:
            call.on_done(outcome)

    def _expire(self) -> None:
        now = time.monotonic()
        for number in [number for number, deadline in list(self._deadlines.items()) if deadline <= now]:
            if _faasm.await_any([number], 0) is not None:
                self._deliver(number)
            elif call := self.take(number):
                _faasm.cancel_call(number)
                call.on_done(from_code(ETIMEDOUT, f"the call of {call.function!r} took more than {call.timeout} s"))


def outcome_of(number: int) -> CallResult | FaasmError:
    """Waits for a call, and returns its result or its error."""
    result = _faasm.await_call(number)
    if result < 0:
        return from_code(result, _faasm.call_error(number) or "the call did not complete")
    try:
        return CallResult(_faasm.call_output(number), result)
    except FaasmError as error:
        return from_code(error.code, _faasm.call_error(number) or error.detail)
