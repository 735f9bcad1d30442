"""Chained calls. No thread waits for them in the background: whoever calls `wait` collects them."""

from __future__ import annotations

import _thread
import time

import _faasm

from .._call import CallOptions, CallResult
from ..errors import (
    CapacityError,
    FaasmError,
    InvalidArgumentError,
    LimitExceededError,
    NodeLostError,
    NotSupportedError,
    QuotaExceededError,
    from_code,
)
from . import actors
from .failures import ELIMIT, ETIMEDOUT

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

    from .._call import Bytes, OnDone, OnLog
    from .._scheduling import Scheduling

# A host call cannot be woken by another thread, so with threads a wait checks its condition this often, in seconds.
_THREAD_POLL = 0.005
# At capacity, `start` retries at this interval. It gives up if none of our own calls has been running for this long.
_CAPACITY_POLL, _CAPACITY_PATIENCE = 0.005, 60.0
# Completed calls are searched for in groups of this size, which keeps the cost of collecting many of them linear.
_GROUP = 64
# A caller that only polls still blocks briefly at this interval, so that others can start on its reserved cores.
_YIELD_INTERVAL, _YIELD_SECONDS = 0.05, 0.001
_RUN_TIME_LIMIT = 1


def has_scheduling() -> bool:
    """Tells whether the newer host calls work. The interpreter or a node may be older than this package."""
    return hasattr(_faasm, "has_scheduling") and not _faasm.is_taking_snapshot() and _faasm.has_scheduling()


def has_supervision() -> bool:
    """The same for those of release 0.5."""
    return hasattr(_faasm, "has_supervision") and not _faasm.is_taking_snapshot() and _faasm.has_supervision()


def milliseconds(timeout: float | None) -> int:
    """Converts a timeout for a host call, rounding up."""
    return -1 if timeout is None or timeout > 1e12 else max(0, -int(-timeout * 1000 // 1))


class Call:
    """A chained call and what is needed to run it again."""

    def __init__(self, owner: Calls, function: str | None, data: Bytes, options: CallOptions, on_done: OnDone) -> None:
        self.owner = owner
        self.function = function
        self.data = data
        self.actor = options.actor
        self.ranks = options.ranks
        self.scheduling = options.scheduling
        self.retries = options.retries
        self.timeout = options.timeout
        self.started_at = time.monotonic()
        self.deadline = None if options.timeout is None else self.started_at + options.timeout
        self.on_done = on_done
        # Receives the log if the call fails or has no output. This needs `Calls.keep_logs`.
        self.on_failure_log: OnLog | None = None
        self.number = -1

    def chain(self) -> int:
        """Starts an attempt, and returns its number."""
        if self.actor is not None:
            return actors.send(self.function or "", self.actor, self.data)
        wanted = self.scheduling
        if wanted is None or not has_scheduling():
            if wanted is not None:
                wanted.check_optional()
            return _faasm.chain(self.function, self.data, *(() if self.ranks is None else (self.ranks,)))
        owner = self.owner
        cpus = -1 if wanted.cpus_millis is None else wanted.cpus_millis
        number = self._chain_with(wanted, owner.node_cores * 1000 if wanted.exceeds(owner.node_cores) else cpus)
        if number == ELIMIT and wanted.may_lower_cpus:
            # A function learns the size of the largest node only by trying.
            for cores in range(min((cpus - 1) // 1000, owner.cores()), 0, -1):
                if (number := self._chain_with(wanted, cores * 1000)) != ELIMIT:
                    owner.node_cores = cores
                    wanted.warn_about_lowering(cores)
                    break
        if number < 0:
            raise from_code(number, _faasm.call_error(-1))
        return number

    def _chain_with(self, wanted: Scheduling, cpus: int) -> int:
        memory = -1 if wanted.reserve_memory is None else wanted.reserve_memory
        estimate = wanted.memory_estimate or 0
        return _faasm.chain_with(self.function, self.data, cpus, memory, estimate, wanted.near, wanted.batch)

    def wait_reason(self) -> str:
        """Returns what the call is waiting for, or nothing if it is not queued."""
        return _faasm.call_wait_reason(self.number) if self.number >= 0 and has_scheduling() else ""

    def cancel(self) -> None:
        self.withdraw()

    def interrupt(self, is_recursive: bool) -> None:
        self.retries = 0
        if self.owner.is_running(self.number):
            _faasm.interrupt_call(self.number, is_recursive)

    def deliver_log(self) -> None:
        """Passes on what the host has kept of the log."""
        if self.on_failure_log is not None:
            try:
                log = _faasm.call_log(self.number)
            except FaasmError as error:
                log = f"faasm: the output of a failed task is not available: {error}\n".encode()
            self.on_failure_log(log)

    def withdraw(self) -> bool:
        """Cancels the call, and returns whether its outcome had not been delivered."""
        self.retries = 0
        if self.owner.take(self.number) is None:
            return False
        _faasm.cancel_call(self.number)
        self.release()
        return True

    def release(self) -> None:
        """Frees the host's record of the call, if there could be too many to keep until the caller completes."""
        if self.actor is not None or self.owner.releases_calls:
            _faasm.call_release(self.number)
            self.number = -1


class Calls:
    """The part of the backend that starts calls and waits for them."""

    def __init__(self) -> None:
        # The cores of the largest node, once a task has asked for more.
        self.node_cores = 0
        self.releases_calls = False
        self._running: dict[int, Call] = {}
        self._deadlines: dict[int, float] = {}
        # When each deferred job is due.
        self._jobs: dict[Callable[[], object], float] = {}
        self._polling_since: float | None = None

    def has_scheduling(self) -> bool:
        return has_scheduling()

    def has_supervision(self) -> bool:
        return has_supervision()

    def keep_logs(self) -> bool:
        """Has the host keep the logs of failed calls, and returns whether it can."""
        if not has_supervision():
            return False
        _faasm.keep_call_logs()
        return True

    def is_running(self, number: int) -> bool:
        """Tells whether a call's outcome has yet to be delivered."""
        return number in self._running

    def cores(self) -> int:
        """Returns the number of cores in the cluster, or 1 if it is unknown."""
        return max(1, _faasm.cluster_cores()) if has_scheduling() else 1

    def defer(self, job: Callable[[], object], delay: float = 0) -> None:
        self._jobs.setdefault(job, time.monotonic() + delay)

    def has_running_calls(self) -> bool:
        """Tells whether an outcome has yet to be delivered."""
        return bool(self._running)

    def next_due(self) -> float | None:
        """Returns when `wait` next has a job to run or a deadline to enforce."""
        return min([*self._jobs.values(), *self._deadlines.values()]) if self._jobs or self._deadlines else None

    def run_jobs(self) -> bool:
        """Runs the deferred jobs that are due, and returns whether there were any."""
        now = time.monotonic()
        due = [job for job, at in self._jobs.copy().items() if at <= now]
        for job in due:
            if self._jobs.pop(job, None) is not None:
                job()
        return bool(due)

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
        call = Call(self, actors.own_function(function), data, options, on_done)
        self._submit(call)
        return call

    def start_entry(self, target: str, data: Bytes, options: CallOptions, on_done: OnDone) -> Call:
        """Starts a call of this function that runs `MODULE:NAME` instead of its program."""
        call = Call(self, None, b"".join((target.encode(), b"\n", data)), options, on_done)
        self._submit(call)
        return call

    def _submit(self, call: Call) -> None:
        give_up = None
        while True:
            try:
                call.number = call.chain()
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
        _pause(_CAPACITY_POLL)
        return any(_await_any([number], 0) is None for number in reversed(list(self._running)))

    def wait(self, is_done: Callable[[], bool], timeout: float | None = None) -> bool:
        end = None if timeout is None else time.monotonic() + timeout
        while not is_done():
            now = time.monotonic()
            limits = [] if (due := self.next_due()) is None else [due]
            if end is not None:
                limits.append(end)
            if _thread._count():
                limits.append(now + _THREAD_POLL)
            self._collect(max(0.0, min(limits) - now) if limits else None)
            if self._jobs and self.run_jobs():
                self.run_jobs()  # What they have deferred in turn.
            if end is not None and time.monotonic() >= end:
                return is_done()
        return True

    def poll(self, is_done: Callable[[], bool]) -> bool:
        return self.wait(is_done, 0)

    def notify(self) -> None:
        """Does nothing, because other threads poll."""

    def _collect(self, timeout: float | None) -> None:
        """Waits for a call to complete, and then delivers all that have."""
        if timeout == 0:
            now = time.monotonic()
            self._polling_since = self._polling_since or now
            if now - self._polling_since > _YIELD_INTERVAL:
                timeout = _YIELD_SECONDS
        if timeout != 0:
            self._polling_since = None
        numbers = list(self._running)
        if not numbers:
            if timeout is None:
                raise from_code("FAASM_EDEADLK", "waiting would never end, because no call is running")
            _pause(timeout)
            return
        first = _await_any(numbers, milliseconds(timeout))
        if first is not None:
            self._deliver(first)
            numbers.remove(first)
            for start in range(0, len(numbers), _GROUP):
                group = numbers[start : start + _GROUP]
                while group and (number := _await_any(group, 0)) is not None:
                    group.remove(number)
                    self._deliver(number)
        if self._deadlines:
            self._expire()

    def _deliver(self, number: int) -> None:
        call = self.take(number)
        if call is None:
            return
        outcome = outcome_of(number)
        if isinstance(outcome, Exception) or outcome.result or not outcome.output:
            call.deliver_log()
        call.release()
        if isinstance(outcome, NodeLostError) and call.retries > 0:
            call.retries -= 1
            self._submit(call)
        else:
            call.on_done(outcome)

    def _expire(self) -> None:
        now = time.monotonic()
        for number in [number for number, deadline in list(self._deadlines.items()) if deadline <= now]:
            if _await_any([number], 0) is not None:
                self._deliver(number)
            elif call := self.take(number):
                _faasm.cancel_call(number)
                call.release()
                call.on_done(from_code(ETIMEDOUT, f"the call of {call.function!r} took more than {call.timeout} s"))


def _await_any(numbers: list[int], ms: int) -> int | None:
    try:
        return _faasm.await_any(numbers, ms)
    except InvalidArgumentError:
        # A callback or another thread has released one of them, which `_deliver` ignores.
        return next((number for number in numbers if _faasm.await_call(number, 0) != ETIMEDOUT), None)


def _pause(seconds: float) -> None:
    """Waits for other calls, which may need this one's reserved cores."""
    if seconds and has_scheduling():
        _faasm.await_external(milliseconds(seconds))
    else:
        time.sleep(seconds)


def outcome_of(number: int) -> CallResult | FaasmError:
    """Waits for a call, and returns its result or its error."""
    result = _faasm.await_call(number)
    if result < 0:
        failure = from_code(result, _faasm.call_error(number) or "the call did not complete")
        if isinstance(failure, LimitExceededError) and has_scheduling():
            failure.limit = "run-time" if _faasm.call_limit(number) == _RUN_TIME_LIMIT else None
        return failure
    try:
        return CallResult(_faasm.call_output(number), result)
    except FaasmError as error:
        return from_code(error.code, _faasm.call_error(number) or error.detail)
