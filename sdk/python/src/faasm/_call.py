"""The options and the outcome of a call."""

from __future__ import annotations

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from typing_extensions import Buffer

    from ._scheduling import Scheduling


class ActorTarget:
    """Makes a call a message to the actor with this key.

    With `must_exist`, it does not create the actor. With `is_upgrade`, it moves the actor to the function's current
    version. `is_serial` is a hint that the actor handles one message at a time.
    """

    __slots__ = ("is_serial", "is_upgrade", "key", "must_exist")

    def __init__(self, key: str, must_exist: bool = False, is_upgrade: bool = False, is_serial: bool = False) -> None:
        self.key = key
        self.must_exist = must_exist
        self.is_upgrade = is_upgrade
        self.is_serial = is_serial


class CallOptions:
    """How to run a call. An instance is immutable by convention, and may be shared by many calls.

    `timeout` is the deadline of the call tree in seconds. `retries` is how often the backend may
    run the call again after a node was lost; it does not cover other failures.
    """

    __slots__ = (
        "actor",
        "args",
        "env",
        "is_interruptible",
        "node",
        "policy",
        "ranks",
        "retries",
        "scheduling",
        "timeout",
    )

    def __init__(
        self,
        *,
        args: Sequence[str] = (),
        env: Mapping[str, str] | None = None,
        timeout: float | None = None,
        ranks: int | None = None,
        policy: str | None = None,
        node: str | None = None,
        retries: int = 0,
    ) -> None:
        self.args = args
        self.env = env
        self.timeout = timeout
        self.ranks = ranks
        self.policy = policy
        self.node = node
        self.retries = retries
        self.scheduling: Scheduling | None = None
        self.actor: ActorTarget | None = None
        self.is_interruptible = False


class CallResult:
    """The outcome of a function that returned.

    Attributes:
        output: What the function wrote as its output.
        result: The return value of `main`, 0 to 255.
        call_id: The id of the call, for `faasm status`. None inside a function.
        node: The id of the node that ran the call. None inside a function.
    """

    __slots__ = ("call_id", "node", "output", "result")

    def __init__(self, output: bytes, result: int, call_id: str | None = None, node: str | None = None) -> None:
        self.output = output
        self.result = result
        self.call_id = call_id
        self.node = node

    def __repr__(self) -> str:
        return f"CallResult(result={self.result}, output=<{len(self.output)} bytes>, call_id={self.call_id!r})"


def as_bytes(data: Data) -> Bytes:
    """Returns text as UTF-8, and any other buffer as flat bytes, without a copy if it is contiguous."""
    if isinstance(data, bytes):
        return data
    if isinstance(data, str):
        return data.encode()
    try:
        view = memoryview(data)
    except TypeError:
        raise TypeError(f"expected bytes, a buffer or a str, not {type(data).__name__}; serialise it first") from None
    try:
        return view.cast("B")
    except (TypeError, ValueError):
        return view.tobytes()


if TYPE_CHECKING:
    Data = Buffer | str
    Bytes = bytes | bytearray | memoryview
    OnDone = Callable[[CallResult | Exception], None]
    OnLog = Callable[[bytes], None]
