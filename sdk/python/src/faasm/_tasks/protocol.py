"""The messages of a task: its call's input is a `Request`, and the output is a `Reply`.

Each is pickled as the list of its fields, because looking up classes would take longer than the rest of a small task.
"""

from __future__ import annotations

import dataclasses
import pickle
from collections.abc import Collection, Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple, cast

from .errors import DeploymentError
from .values import Definition, Serialized, find_preloaded, load, stored_in

if TYPE_CHECKING:
    from .store import Stored
    from .streams import StreamSpec

# Increment this with any change to the messages, or to a function that their pickles name.
VERSION = 5
# That of release 0.4's client. Its messages lack the fields that follow a comment with "Version 5". So do the requests
# that its actors have stored, which get the defaults of the class. Those fields therefore cannot have a factory.
_VERSION_0_4, _REPLY_FIELDS_0_4 = 4, 7
WORKER = "faasm._tasks.worker:main"


def _fields(message: object) -> list[Any]:
    return [*vars(message).values()]


@dataclasses.dataclass(frozen=True)
class Deployment:
    """The uploaded function that runs a task."""

    key_prefix: str  # Of the state keys of the driver's session.
    project: str = ""  # Empty for a function that the user uploaded, which runs its tasks itself.
    variant: str = ""  # The `variant_id` of its upload options.

    @property
    def function(self) -> str:
        """The function's name."""
        return f"{self.project}-{self.variant}"


class DeclaredResource(NamedTuple):
    """A named resource. Amounts are in thousandths."""

    holders_key: str  # The value in the state that lists its holders.
    capacity: int


class ResourceClaim(NamedTuple):
    """The amount of a resource that a task or an actor holds."""

    name: str
    amount: int
    resource: DeclaredResource


class WrittenFile(NamedTuple):
    """What a task has written to one of the driver's files."""

    path: str
    mode: str
    content: Serialized


@dataclasses.dataclass
class Context:
    """The state of the driver's process at the submission, which a task and its nested tasks inherit."""

    environment: dict[str, str] = dataclasses.field(default_factory=dict)
    withheld_names: str = ""  # Of the other environment variables, separated by "=".
    overrides: Serialized = None  # A list of `Override`.
    # If tasks see the driver's files: its working directory, and its file server's number for the task.
    directory: str | None = None
    task_number: int = 0
    has_objects: bool = False  # The driver renews the lease of its session's objects.
    # The cores of the largest node, and the memory of all.
    node_cores: int = 0
    cluster_memory: int = 0
    tmp_links: Sequence[str] = ()  # Only for `protocol_v1`.
    has_actors: bool = False  # The driver deploys functions for actor classes.
    namespace: str = ""
    # Version 5.
    ignores_unread_errors: bool = False
    reads_abandoned_calls: bool = False  # The driver reads the log of `printing.abandoned_calls`.
    # The variables of the environment whose effect on the user's modules is in the overrides.
    overridden_variables: Collection[str] = ()
    resources: Mapping[str, DeclaredResource] | None = None


@dataclasses.dataclass
class Request:
    """A function to call, and its arguments."""

    function: Serialized
    args: list[Serialized]
    kwargs: dict[str, Serialized]
    context: Context
    deployment: Deployment = Deployment("")
    num_returns: int = 1
    origin: str = ""  # The caller's `classes.origin`.
    is_nested: bool = False
    stores_result: bool = False  # A large result may stay in the cluster.
    promises_key: str = ""  # The channel for the outcomes of the promises in the arguments.
    stream: StreamSpec | None = None
    # If set, `function` is the pickle of the definition with this digest, so that a snapshot that has it can skip it.
    digest: bytes | None = None
    # Version 5. The token identifies a task that may be retried, or whose caller may complete first.
    token: str = ""
    attempt: int = 0
    claims: tuple[ResourceClaim, ...] = ()
    version: int = VERSION  # Stays the last field.

    def encode(self) -> bytes:
        """Returns the input of the call."""
        fields = vars(self).copy()
        fields["context"] = _fields(self.context)
        fields["deployment"] = _fields(self.deployment)
        if type(self.function) is Definition:
            fields["digest"] = self.function.digest
            fields["function"] = self.function.dumps()
        return pickle.dumps([*fields.values()], 5)

    @classmethod
    def from_fields(cls, fields: list[Any]) -> Request:
        """Converts the unpickled input of a call."""
        function, args, kwargs, context, deployment, *others, version = fields
        if version not in (VERSION, _VERSION_0_4):
            raise DeploymentError(
                "the faasm package and the faasm command are from different releases; update the older"
            )
        request = cls(function, args, kwargs, Context(*context), Deployment(*deployment), *others)
        request.version = version
        return request

    @property
    def attempt_token(self) -> str:
        """Identifies this attempt, unless there is no token."""
        return self.token and f"{self.token}.{self.attempt}"

    def stored(self) -> list[Stored]:
        """Returns the stored objects that it refers to."""
        return list(stored_in(self.function, self.context.overrides, *self.args, *self.kwargs.values()))

    def load_function(self) -> Any:
        """Returns the function to call."""
        if self.digest is None:
            return load(self.function)
        function = find_preloaded(self.digest)
        return load(pickle.loads(cast(bytes, self.function))) if function is None else function


@dataclasses.dataclass
class Reply:
    """The outcome of a task."""

    outcome: Serialized  # The result, a list of `num_returns` results, or a `Failure`.
    has_exited: bool = False  # The task raised `SystemExit`.
    log: bytes = b""  # What a nested task printed.
    scratch_files: Sequence[str] = ()  # What the task left in its private /tmp, on a temporary node.
    owned_keys: Sequence[str | bytes] = ()  # The stored objects that the caller now owns.
    retained_keys: Sequence[str | bytes] = ()  # Those that nested tasks, which are still running, may read.
    # The code tables that the task had to compile, by their sources.
    bytecode: dict[bytes, bytes] = dataclasses.field(default_factory=dict)
    # The seconds that slow definitions took to load, by their digests.
    load_times: dict[bytes, float] = dataclasses.field(default_factory=dict)
    # Version 5.
    warnings: list[str] = dataclasses.field(default_factory=list)  # The driver shows each only once.
    written_files: Sequence[WrittenFile] = ()

    def encode(self, version: int) -> bytes:
        """Returns the output of the call, for a request of this version."""
        fields = _fields(self)
        return pickle.dumps(fields[:_REPLY_FIELDS_0_4] if version == _VERSION_0_4 else fields, 5)

    @classmethod
    def decode(cls, output: bytes) -> Reply:
        """Is the inverse of `encode`."""
        return cls(*pickle.loads(output))
