"""The built-in module of the interpreter in a function. sdk/python/runtime/ has its source.

Functions that are named as in faasm.h have the semantics described there. They raise `FaasmError`
for an error code, and release the GIL if they can block. A timeout of -1 ms means none.
"""

from collections.abc import Callable
from types import ModuleType
from typing import Any, final

from _typeshed import ReadableBuffer, WriteableBuffer

HAS_THREADS: bool
# For libraries: functions that run before the snapshot is saved, and at the start of each call from it.
snapshot_hooks: list[Callable[[], object]]
restore_hooks: list[Callable[[], object]]

def read_input() -> bytes: ...
def write_output(data: ReadableBuffer, /) -> None: ...
def chain(name: str | None, data: ReadableBuffer, ranks: int = ..., /) -> int:
    """Starts a call, or with `ranks` an MPI job. Without a name, it runs `faasm._runtime.chained` of this function."""

def await_call(call: int, ms: int = -1, /) -> int:
    """Returns the call's result or an error code, without raising."""

def await_any(calls: list[int], ms: int = -1, /) -> int | None:
    """Returns a call that has completed, or None after the timeout."""

def call_output(call: int, /) -> bytes: ...
def cancel_call(call: int, /) -> None: ...
def call_error(call: int, /) -> str: ...
def has_scheduling() -> bool:
    """Tells whether the functions from here to `actor_fd` may be called. On older nodes, they trap."""

def chain_with(
    name: str | None,
    data: ReadableBuffer,
    cpus_millis: int,
    reserve_memory: int,
    memory_estimate: int,
    near: str | bytes | None,
    batch: str | None,
    /,
) -> int:
    """Like `chain`, but returns an error code, whose message is `call_error(-1)`. A reservation of -1 is unset."""

def call_limit(call: int, /) -> int:
    """Returns 1 if the call failed at its run-time limit, and otherwise 0."""

def call_wait_reason(call: int, /) -> str:
    """Returns what a call is waiting for, or nothing if it is not queued."""

def await_external(ms: int, /) -> None:
    """Sleeps, and meanwhile gives up the reserved cores as a wait for a child does."""

def cluster_cores() -> int: ...
def object_put(parts: tuple[ReadableBuffer, ...], session: bytes | None, /) -> bytes: ...
def object_get(reference: bytes, offset: int, into: WriteableBuffer, /) -> int: ...
def object_release(references: bytes, /) -> None: ...
def actor_call(target: tuple[str, str, int], data: ReadableBuffer, /) -> int:
    """Takes a function, a key and flags. This and the next four return error codes, as `chain_with` does."""

def actor_post(target: tuple[str, str, int], data: ReadableBuffer, /) -> int: ...
def actor_delete(target: tuple[str, str, int] = ..., /) -> int: ...
def actor_generation(target: tuple[str, str, int] = ..., /) -> int: ...
def call_release(call: int, /) -> int: ...
def actor_key() -> str: ...
def actor_alarm(ms: int, data: ReadableBuffer, /) -> None: ...
def actor_message(message: int, /) -> bytes: ...
def actor_message_flags(message: int, /) -> int:
    """Returns 0 for a message that has been answered."""

def actor_reply(message: int, data: ReadableBuffer, /) -> None: ...
def actor_receive() -> int:
    """Returns another message or an error code, without waiting."""

def actor_fd() -> int: ...

@final
class Mapping:
    """The writable bytes of the node's replica of a value. They stay mapped while this object or a view exists."""

    def __buffer__(self, flags: int, /) -> memoryview: ...

def get_state(key: str, pull: bool = False, offset: int = ..., length: int = ..., /) -> Mapping:
    """Maps the whole value, or a range if one is given."""

def set_state(key: str, data: ReadableBuffer, offset: int = ..., /) -> None:
    """Replaces the local value, or overwrites a range if an offset is given."""

def append_state(key: str, data: ReadableBuffer, /) -> None: ...
def read_appended_state(key: str, elements: int, into: WriteableBuffer, /) -> int: ...
def clear_appended_state(key: str, /) -> None: ...
def create_state(key: str, size: int, /) -> None: ...
def delete_state(key: str, /) -> None: ...
def state_size(key: str, /) -> int: ...
def push_state(key: str, /) -> None: ...
def push_state_offset(key: str, offset: int, length: int, /) -> None: ...
def push_state_flagged(key: str, /) -> None: ...
def flag_state(key: str, offset: int, length: int, /) -> None: ...
def pull_state(key: str, /) -> None: ...
def pull_state_offset(key: str, offset: int, length: int, /) -> None: ...
def pull_state_unflagged(key: str, /) -> None: ...
def lock_state(key: str, shared: bool, local: bool, ms: int = -1, /) -> None: ...
def unlock_state(key: str, shared: bool, local: bool, /) -> None: ...
def is_taking_snapshot() -> bool: ...
def randomize_on_restore(address: int, size: int, /) -> None:
    """Has every call from the snapshot start with random bytes in this memory, which must never be freed."""

def reserve_heap(size: int, /) -> None:
    """Grows the memory until the heap has a free block of this size."""

def make_immortal(*modules: ModuleType) -> None:
    """Stops counting the references to modules, and to their classes, functions and constants."""

def environment() -> bytes:
    """Returns the C library's variables, separated by NUL."""

def call_detached(function: Any, /, *args: object) -> Any:
    """Calls a function so that the current Python frames neither appear above it nor count as recursion."""

def with_finalizers(objects: list[Any], /) -> list[Any]:
    """Returns those objects that have a finaliser which has not run."""

def finalize(item: object, /) -> None:
    """Runs an object's finaliser, unless it has run."""

def begin_finalization() -> bool:
    """Stops all other threads for good, and returns whether there are any."""

def has_supervision() -> bool:
    """Tells whether the cluster has the host calls for the functions below."""

def accept_interruption() -> None:
    """Has a graceful cancellation raise `KeyboardInterrupt` in this thread, instead of aborting the call."""

def reject_interruption() -> int:
    """Undoes that. Returns 0, or 1 if the call was interrupted, or 2 if its descendants are to stop too."""

def interrupt_call(call: int, is_recursive: bool, /) -> None: ...
def keep_call_logs() -> None:
    """Has the host keep the log of each child that fails, or that has no output."""

def call_log(call: int, /) -> bytes: ...
def actor_losses() -> str:
    """Names what the actor has lost since its last turn, a line for each, and forgets that."""
