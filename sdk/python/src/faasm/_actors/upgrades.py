"""Moves a live actor to an edited class. This is the driver's part, and `replacement` is the actor's."""

from __future__ import annotations

import dataclasses
from typing import TYPE_CHECKING, Any, cast

from .._call import CallResult
from .._session import INSIDE
from .._tasks.current import runner
from .._tasks.errors import DeploymentError
from .._tasks.options import Variant
from .._tasks.serialization.dependencies import Dependencies
from ..errors import AlreadyExistsError, InvalidArgumentError, NotFoundError, NotSupportedError
from . import names
from .classes import ActorClass
from .errors import ActorDiedError
from .handles import ActorHandle, connected
from .method_call import MethodCall
from .protocol import READY, UPGRADE, VERSION, ActorInfo, Message

if TYPE_CHECKING:
    from .._tasks.deployment.deployer import Deployer
    from .mailbox import Mailbox


def upgrade(actor: ActorHandle[Any], actor_class: ActorClass[Any]) -> None:
    """Gives an actor the code of an edited class, and keeps its attributes. It does not run the constructor.

    This waits for the process's earlier calls. If it fails, the actor continues with its old class.

    Args:
        actor: The actor's handle, which has the new methods afterwards.
        actor_class: The new class, with the upload options and the concurrency that the actor has.
    """
    if INSIDE:
        raise NotSupportedError("only a driver can upgrade an actor, because that deploys its modules")
    if not isinstance(actor, ActorHandle) or not isinstance(actor_class, ActorClass):
        raise InvalidArgumentError("upgrade() expects an actor's handle, and a class with @faasm.remote")
    mailbox = connected(actor)
    old = mailbox.info
    _check_options(old, actor_class)
    actor_class = actor_class.options(name=old.name, lifetime="detached" if mailbox.is_detached else None)
    options = actor_class._options
    task = runner().create((actor_class._class, options.task.retry_exceptions), (), {}, options.task)
    task.future._call = None  # Only its request is used.
    spec = actor_class._spec(task)
    kept = ("function", "key", "namespace", "concurrency", "max_restarts", "max_pending_calls")
    spec.info = dataclasses.replace(spec.info, **{name: getattr(old, name) for name in kept})

    deployer = cast("Deployer", runner().target)
    deployer.keep_deployments_for(old.function, old.key)
    if old.version != VERSION or old.project != spec.info.project:
        _move_to_modules(mailbox, deployer, task.encoder.dependencies)
    mailbox.packages = spec.info.packages
    message = Message(UPGRADE, [spec], session=mailbox.session)
    mailbox.submit(MethodCall(mailbox, message, task.encoder)).result()
    actor._faasm_info = mailbox.info = spec.info
    mailbox.variables = None
    names.update(runner().backend, spec.info)


def _check_options(info: ActorInfo, actor_class: ActorClass[Any]) -> None:
    options = actor_class._options
    different = [name for name in Variant._fields if getattr(options.task.variant, name) != getattr(info.variant, name)]
    different = ["durable" if name == "actor" else name for name in different]
    if bool(options.concurrency) != bool(info.concurrency):
        different = ["max_concurrency or async methods"]
    if different:
        raise InvalidArgumentError(
            f"an upgrade cannot change the options of the actor {info.class_name}, and the class differs in "
            f"{', '.join(different)}; pass {actor_class.__name__}.options(...) with those that the actor has"
        )


def _move_to_modules(mailbox: Mailbox, deployer: Deployer, dependencies: Dependencies) -> None:
    """Has the cluster pickle the actor, and load it in a version of its function that has this driver's modules."""
    info, backend = mailbox.info, mailbox.runner.backend
    # This waits for the calls that are held back. A wake hook that fails is no reason to keep the old class.
    if isinstance(error := mailbox.send(READY).exception(), ActorDiedError):
        raise error
    deployer.upload_as(info.function, info.variant, dependencies)
    outcomes: list[CallResult | Exception] = []
    mailbox.move_to_current_version(outcomes.append)
    backend.wait(lambda: bool(outcomes))
    if isinstance(outcome := outcomes[0], NotFoundError):
        raise ActorDiedError(f"the actor {info.class_name} was killed, or it or its driver has exited")
    if isinstance(outcome, Exception) and not isinstance(outcome, AlreadyExistsError):  # It has that version.
        detail = f"the actor {info.class_name} keeps its class, because it cannot move to the new modules: {outcome}"
        raise DeploymentError(detail) from outcome
