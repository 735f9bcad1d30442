"""The messages of an actor class: a call's input is a `Message`, and the output is a `Reply`.

Each is pickled as the tuple of its fields, which loads faster. `records` has what an actor stores.
"""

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
# Callers send each actor the version in its `ActorInfo`, and an actor accepts all earlier ones.
VERSION = 2
# That of release 0.4, which has no `token` in a message, and no `UPGRADE`.
FIRST_VERSION = 1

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
# Brings the `Spec` of an edited class, which takes over the attributes of the instance.
UPGRADE = "<upgrade>"
ALARM, WAKE = "__faasm_alarm__", "__faasm_wake__"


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
    # A pickle of release 0.4 lacks the remaining fields, and so gets their defaults.
    version: int = FIRST_VERSION
    # Identifies the class's code. It is empty if the actor has no name, or if a task has created it.
    code_digest: str = ""
    # The name of the project that has its modules.
    project: str = ""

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
    token: str = ""  # Identifies a call whose caller may complete first, as in `Request.token`.
    version: int = VERSION  # Stays the last field.

    def fields(self, version: int = VERSION) -> tuple[Any, ...]:
        """Returns what is pickled for an actor with this version of the protocol."""
        return (*self[:-2], FIRST_VERSION) if version == FIRST_VERSION else self[:]

    def encode(self, version: int = VERSION) -> bytes:
        """Returns the input of the call."""
        return pickle.dumps(self.fields(version), 5)

    @classmethod
    def decode(cls, data: bytes) -> Message:
        """Is the inverse of `encode`."""
        fields = pickle.loads(data)
        if fields[-1] == VERSION:
            return tuple.__new__(cls, fields)
        if fields[-1] == FIRST_VERSION:
            return cls(*fields[:-1])
        raise DeploymentError("the actor was created by another release of the faasm package")


class Late(NamedTuple):
    """Stands for a result that contains incomplete futures."""

    ticket: bytes


class Reply(NamedTuple):
    """The outcome of a call. The caller owns all stored objects in it."""

    outcome: Serialized | Late
    has_printed: bool = False
    # The code tables that the actor had to compile, by their sources.
    bytecode: Mapping[bytes, bytes] = {}

    def fields(self) -> tuple[Any, ...]:
        """Returns what is pickled. It is the same in all versions."""
        return self[:]

    def encode(self) -> bytes:
        """Returns the output of the call."""
        return pickle.dumps(self.fields(), 5)

    @classmethod
    def decode(cls, output: bytes) -> Reply:
        """Is the inverse of `encode`."""
        return tuple.__new__(cls, pickle.loads(output))
