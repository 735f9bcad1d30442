"""The interface between the public API and its two implementations.

`faasm._guest.GuestBackend` uses the host calls of a function, and `faasm._http.backend.HttpBackend`
uses the HTTP API. Import this module only for type checking: `typing` is slow to import.

Methods raise subclasses of `FaasmError`. An operation or option that an implementation lacks raises
`NotSupportedError`, with the alternative. Data arguments are flat, contiguous bytes.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from ._call import Bytes, CallOptions, OnDone, OnLog
    from ._objects import ObjectReader


class RunningCall(Protocol):
    """A call that was started."""

    def cancel(self) -> None:
        """Cancels the call and its descendants, unless it has completed. Its `on_done` is then not called."""


class InterruptibleCall(RunningCall, Protocol):
    """A call that was started with `CallOptions.is_interruptible`."""

    def interrupt(self, is_recursive: bool) -> None:
        """Asks the call to stop by itself. The cluster aborts it if it does not. Its `on_done` is still called.

        This requires `has_supervision`. With `is_recursive`, its descendants are cancelled afterwards.
        """


class MappedValue(Protocol):
    """A range of a value in local memory. Offsets are relative to the start of the range."""

    @property
    def view(self) -> memoryview:
        """The writable bytes."""

    def push(self) -> None:
        """Sends the changed chunks."""

    def push_range(self, offset: int, length: int) -> None:
        """Sends exactly these bytes."""

    def pull(self) -> None:
        """Fetches the range, discarding changes that were not pushed."""

    def release(self) -> None:
        """Gives up `view`. The memory must stay valid while other views or arrays refer to it."""


class Backend(Protocol):
    """Calls, actors, objects and state of one user."""

    def read_input(self) -> bytes:
        """Returns the input of the current call."""

    def write_output(self, data: Bytes) -> None:
        """Replaces the output of the current call."""

    def start(
        self, function: str, data: Bytes, options: CallOptions, on_done: OnDone, on_log: OnLog | None = None
    ) -> RunningCall:
        """Starts a call of `NAME` or `USER/NAME`, and returns without waiting for it.

        `on_done` receives a `CallResult`, whatever the function's result, or the error. It is called
        once, possibly before `start` returns, on a thread that is in `wait` or on a background
        thread. It may call `start` and `wait`. `on_log` receives the call's log in pieces, before
        `on_done`, also if the call fails; inside a function it may never be called.

        `data` must not change until the call completes. While the cluster is at capacity, the call
        is queued, or `start` blocks. Messages to one actor arrive in the order of their start.
        """

    def wait(self, is_done: Callable[[], bool], timeout: float | None = None) -> bool:
        """Delivers completions until `is_done()` or the timeout, and returns `is_done()`.

        `is_done` must be cheap, and may become true only in an `on_done` or before a `notify`.
        Inside a function, completions are delivered only here.
        """

    def poll(self, is_done: Callable[[], bool]) -> bool:
        """Returns `is_done()`, after delivering the completions that no background thread would."""

    def notify(self) -> None:
        """Makes the threads in `wait` evaluate their conditions again."""

    def defer(self, job: Callable[[], object]) -> None:
        """Runs a job soon: on a background thread, or inside a function in `wait`. A finalizer may call this."""

    def has_scheduling(self) -> bool:
        """Tells whether the cluster has scheduling options and objects, which need a finalized release 0.4."""

    def has_actors(self) -> bool:
        """Tells whether the cluster has actors, which need a finalized release 0.4."""

    def has_supervision(self) -> bool:
        """Tells whether calls can be interrupted, which needs a finalized release 0.5."""

    def actor_post(self, function: str, key: str, data: Bytes) -> None:
        """Sends a one-way message."""

    def actor_exists(self, function: str, key: str) -> bool:
        """Looks an actor up, without creating or waking it."""

    def actor_delete(self, function: str, key: str) -> bool:
        """Deletes an actor at once, and returns whether it existed."""

    def object_put(self, parts: Sequence[Bytes], session: bytes | None) -> bytes:
        """Stores the concatenated parts, and returns their reference. Without a session, the call tree owns them."""

    def object_open(self, reference: bytes) -> ObjectReader:
        """Returns a reader of an object."""

    def object_release(self, references: Sequence[bytes]) -> None:
        """Frees up to `MAX_RELEASED` objects. It ignores those that do not exist."""

    def state_get(self, key: str, offset: int, length: int | None) -> bytes:
        """Reads the current value from its primary. The range is clipped to the value, as a slice is."""

    def state_set(self, key: str, data: Bytes) -> None:
        """Creates or replaces a value, durably."""

    def state_write(self, key: str, offset: int, data: Bytes) -> None:
        """Durably overwrites a range of an existing value."""

    def state_create(self, key: str, size: int) -> None:
        """Creates a value of zeros, or raises `AlreadyExistsError`."""

    def state_append(self, key: str, data: Bytes) -> None:
        """Appends atomically, creating the value if necessary."""

    def state_update(self, key: str, change: Callable[[bytes | None], Bytes]) -> bytes:
        """Atomically replaces a value (None if absent) with `change(value)`, and returns the new value."""

    def state_size(self, key: str) -> int:
        """Returns the size of a value."""

    def state_delete(self, key: str) -> None:
        """Deletes a value, or raises `NotFoundError`."""

    def state_keys(self, prefix: str) -> Iterator[str]:
        """Yields the keys that start with `prefix`."""

    def state_map(self, key: str, offset: int, length: int | None, pull: bool) -> MappedValue:
        """Maps a range of an existing value; a length of None extends to its end.

        With `pull`, an existing local replica is refreshed first.
        """

    def lock(self, key: str, shared: bool, local: bool, timeout: float | None) -> None:
        """Takes the read (`shared`) or write lock of a key, on this node (`local`) or globally."""

    def unlock(self, key: str, shared: bool, local: bool) -> None:
        """Releases a lock."""
