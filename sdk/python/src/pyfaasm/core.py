"""The functions that Faasm offers to Python. They work only inside a function; new code should use `faasm`.

As in Faasm, reads and writes of state use the node's replica, which only a push or a pull synchronises.
"""

from __future__ import annotations

from faasm import _session
from faasm.errors import AlreadyExistsError, NotFoundError

if not _session.INSIDE:
    raise ImportError("pyfaasm.core works only inside a function; run the program with `faasm run`")

import _faasm
from faasm._runtime import chained

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

    from faasm._call import Bytes


def _encode(data: Bytes | str) -> Bytes:
    return data.encode() if isinstance(data, str) else data


def get_input_len() -> int:
    """Returns the size of the call's input."""
    return len(_session.backend().read_input())


def read_input(input_len: int | None = None) -> bytes:
    """Returns the call's input, or its first `input_len` bytes."""
    return _session.backend().read_input()[:input_len]


def write_output(output: Bytes | str) -> None:
    """Sets the call's output."""
    _session.backend().write_output(_encode(output))


def chain(func: Callable[..., object] | str, input_data: Bytes | str = b"") -> int:
    """Starts a call, and returns a number for `await_call`.

    `func` is a top-level function of this program, which receives the input if it has a parameter,
    or the name of another uploaded function.
    """
    if isinstance(func, str):
        return _faasm.chain(func, _encode(input_data))
    return chained.start(func, _encode(input_data))


def await_call(call_id: int) -> int:
    """Waits for a call. Returns its result, or a negative `FAASM_E*` code if it has none."""
    return _faasm.await_call(call_id)


def read_state_size(key: str) -> int:
    """Returns the size of a value, which is 0 if it does not exist."""
    try:
        return _faasm.state_size(key)
    except NotFoundError:
        return 0


def _ensure_exists(key: str, size: int) -> None:
    try:
        _faasm.state_size(key)
    except NotFoundError:
        try:
            _faasm.create_state(key, size)
        except AlreadyExistsError:
            pass


def read_state(key: str, state_len: int) -> bytes:
    """Returns the first `state_len` bytes of a value, padded with zeros."""
    count = min(state_len, read_state_size(key))
    return (bytes(_faasm.get_state(key, False, 0, count)) if count else b"").ljust(state_len, b"\0")


def read_state_offset(key: str, total_len: int, offset: int, offset_len: int) -> bytes:
    """Returns a range of a value, which is created with `total_len` zeros if necessary."""
    _ensure_exists(key, total_len)
    return bytes(_faasm.get_state(key, False, offset, offset_len))


def write_state(key: str, value: Bytes | str) -> None:
    """Replaces a value on this node."""
    _faasm.set_state(key, _encode(value))


def write_state_offset(key: str, total_len: int, offset: int, value: Bytes | str) -> None:
    """Overwrites a range of a value on this node. The value is created with `total_len` zeros if necessary."""
    _ensure_exists(key, total_len)
    _faasm.set_state(key, _encode(value), offset)


def push_state(key: str) -> None:
    """Sends this node's changes of a value to its primary."""
    _faasm.push_state(key)


def push_state_partial(key: str) -> None:
    """Sends only the ranges that `write_state_offset` has written."""
    _faasm.push_state_flagged(key)


def pull_state(key: str, state_len: int = 0) -> None:
    """Fetches a value from its primary, after creating it with `state_len` zeros if necessary."""
    if state_len:
        _ensure_exists(key, state_len)
    _faasm.pull_state(key)
