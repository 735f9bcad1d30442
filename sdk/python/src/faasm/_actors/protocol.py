"""The messages of an actor class. A `Message` and a `Reply` are pickled as plain tuples, which load faster."""

from __future__ import annotations

import dataclasses
import pickle
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from .._tasks.errors import DeploymentError

if TYPE_CHECKING:
    from .._tasks.options import Variant
    from .._tasks.protocol import Deployment, Request
    from .._tasks.streams import StreamSpec
    from .._tasks.values import Serialized

# A detached actor keeps the package that created it. Increment this with any change that it would not understand.
VERSION = 1

# The methods of every actor. `CREATE` only brings the `Spec`, and the next message runs the constructor.
CREATE = "<create>"
READY, CALL, TERMINATE = "__ray_ready__", "__ray_call__", "__ray_terminate__"
RESTART = "<restart>"
# The only handle was dropped.
RELEASE = "<release>"
# From the actor to itself, while it has work that no other message may come to continue.
RESUME = "<resume>"
# Asks for the replies that were `Late`.
COLLECT = "<collect>"
# The outcomes of all promises of a message have been sent.
SETTLE = "<settle>"
ALARM = "__faasm_alarm__"


@dataclasses.dataclass(frozen=True)
class ActorInfo:
    """What a handle knows about its actor. Loading it needs none of the user's code."""

    function: str
    key: str
    class_name: str
    variant: Variant
    # The default options of each method.
    methods: dict[str, dict[str, Any]]
    generators: frozenset[str]
    # The methods of a serial actor that may wait for the futures inside their arguments.
    waiting_methods: frozenset[str]
    # How many calls of each concurrency group run at once; "" is the default group. Empty for a serial actor.
    concurrency: dict[str, int]
    max_restarts: int
    max_pending_calls: int
    # The top-level modules that its first version has, besides the standard library.
    packages: frozenset[str]
    name: str | None
    namespace: str

    @property
    def is_durable(self) -> bool:
        """Whether its memory survives its node."""
        return self.variant.actor == "durable"


@dataclasses.dataclass
class Spec:
    """How to construct an actor. The request's function is the class, with its default for `retry_exceptions`."""

    info: ActorInfo
    request: Request
    # The user has asked for durability, so a turn that cannot be saved fails.
    must_be_saved: bool


class Message(NamedTuple):
    """A call of a method."""

    method: str
    args: Sequence[Any] = ()
    kwargs: Mapping[str, Serialized] = {}
    origin: str = ""  # The caller's `classes.origin`.
    session: str = ""  # The key prefix of the driver that shows what the method prints.
    num_returns: int = 1
    retries: int = 0
    retry_exceptions: Serialized = None  # Replaces the method's own.
    group: str = ""
    is_one_way: bool = False  # Nobody reads the reply, so the actor prints an exception.
    stream: StreamSpec | None = None
    deployments: Sequence[Deployment] = ()  # Those of the remote functions among the arguments.
    promises_key: str = ""  # The channel for the outcomes of the promises in the arguments.
    env: Sequence[tuple[str, str]] = ()  # Is set for the duration of the call.
    delegate: Serialized = None  # The remote function that runs the call in place of the actor.
    version: int = VERSION  # Stays the last field.

    def encode(self) -> bytes:
        """Returns the input of the call."""
        return pickle.dumps(self[:], 5)

    @classmethod
    def decode(cls, data: bytes) -> Message:
        """Is the inverse of `encode`."""
        fields = pickle.loads(data)
        if fields[-1] != VERSION:
            raise DeploymentError("the actor was created by another release of the faasm package")
        return tuple.__new__(cls, fields)


class Late(NamedTuple):
    """Stands for a result that contains incomplete futures."""

    ticket: bytes


class Reply(NamedTuple):
    """The outcome of a call. The caller owns all stored objects in it."""

    outcome: Serialized | Late
    has_printed: bool
    # The code tables that the actor had to compile, by their sources.
    bytecode: dict[bytes, bytes]
