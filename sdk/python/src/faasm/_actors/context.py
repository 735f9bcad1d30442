"""What code can know about the actor in which it runs."""

from __future__ import annotations

import contextvars
from typing import TYPE_CHECKING, Any, NoReturn

from .._session import INSIDE
from .._tasks import current
from ..errors import NotSupportedError
from .errors import ActorExit
from .handles import ActorHandle

if TYPE_CHECKING:
    from .resident import Resident

resident: Resident | None = None
# In a concurrent actor: the host's number for the message of the running method.
message: contextvars.ContextVar[int] = contextvars.ContextVar("message")


def current_namespace() -> str:
    """Returns the namespace from `faasm.init`, or else one that belongs to the driver's session."""
    runner = current.runner()
    given = (current.context and current.context.namespace) if INSIDE else getattr(runner.backend, "namespace", "")
    return given or RuntimeContext().get_job_id()


def exit_actor() -> NoReturn:
    """Ends the current actor, which is not restarted. This call and later ones raise `ActorDiedError`."""
    if resident is None:
        raise TypeError("exit_actor() works only inside an instance of an actor class")
    resident.is_exiting = True
    raise ActorExit


def _resident() -> Resident:
    if resident is None:
        raise RuntimeError("this part of the runtime context is only available in an actor")
    return resident


class RuntimeContext:
    """The part of Ray's runtime context that concerns actors."""

    @property
    def namespace(self) -> str:
        """The default namespace of named actors."""
        return current_namespace()

    @property
    def current_actor(self) -> ActorHandle[Any]:
        """The handle of this actor."""
        _resident().has_other_handles = True
        return ActorHandle(_resident().info)

    @property
    def was_current_actor_reconstructed(self) -> bool:
        """Whether this actor's constructor has run more than once."""
        return _resident().restarts > 0

    def get_job_id(self) -> str:
        """Returns the id of the driver's session."""
        return current.runner().target.store().prefix.split("/")[1]

    def get_node_id(self) -> NoReturn:
        """Raises `NotSupportedError`."""
        reason = "a function is not told its node" if INSIDE else "a driver does not run on a node"
        raise NotSupportedError(f"get_node_id(): {reason}; see `faasm ps`, `faasm actors ls` or faasm.nodes()")

    def get_task_id(self) -> None:
        """Returns None on a driver, as in Ray, and raises `NotSupportedError` elsewhere."""
        if INSIDE:
            raise NotSupportedError("get_task_id(): a function is not told the id of its call; pass an id to it")

    def get_worker_id(self) -> str:
        """Returns a driver's session, or an actor's key and number of restarts. A task has no worker."""
        if resident is not None:
            return f"{resident.info.key}-{resident.restarts}"
        if INSIDE:
            raise NotSupportedError("get_worker_id(): a task has no worker, because each runs in a new instance")
        return self.get_job_id()

    def get_actor_id(self) -> str | None:
        """Returns this actor's key, or None outside an actor."""
        return resident.info.key if resident else None

    def get_actor_name(self) -> str | None:
        """Returns this actor's name, which is empty if it has none, or None outside an actor."""
        return (resident.info.name or "") if resident else None

    def is_canceled(self) -> bool:
        """Tells whether the caller has cancelled the running method."""
        return resident is not None and resident.is_cancelled()


def get_runtime_context() -> RuntimeContext:
    """Describes the current actor and its driver."""
    return RuntimeContext()
