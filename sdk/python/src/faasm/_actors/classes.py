"""Creates, finds and kills actors."""

from __future__ import annotations

import dataclasses
import functools
import inspect
import os
import warnings
from collections.abc import Mapping
from typing import Any, Generic, TypeVar

from .._future import Future
from .._retry import retrying
from .._session import INSIDE
from .._tasks import actors as emulation
from .._tasks.current import runner
from .._tasks.options import Variant, variant_id
from .._tasks.serialization.dependencies import packages_of
from .._tasks.session.actor_cleanup import actor_function, new_key, spec_key
from .._tasks.submission.channel import delete_value
from .._tasks.submission.task import Task
from ..errors import InvalidArgumentError, NodeLostError, NotSupportedError, TryAgainError, UnavailableError
from . import names
from .code_digest import declared_classes, digest_of, warn_if_edited
from .context import current_namespace
from .early_calls import may_wait
from .errors import ActorAlreadyExistsError
from .handles import ActorHandle, connected
from .method_call import MethodCall
from .options import NATIVE_OPTIONS, ActorOptions, methods_of
from .protocol import CREATE, VERSION, ActorInfo, Message, Spec
from .staleness import SentVariables

T = TypeVar("T")

# Code that uses this package and one of these names may define tasks while it runs.
_TASK_NAMES = frozenset({"remote", "function", "Executor"})
_TASK_MODULES = frozenset({"faasm", "faasm._tasks.remote_function", "faasm._tasks.executor"})
_REQUIREMENTS = "a driver and release 0.4 (run `faasm upgrade finalize` and `faasm setup --lang python`)"


class ActorClass(Generic[T]):
    """A class whose instances live in the cluster."""

    def __init__(self, cls: type[T], options: Mapping[str, Any]) -> None:
        self._class = cls
        self._given = dict(options)
        declared_classes[cls.__name__] = cls

    @functools.cached_property
    def _options(self) -> ActorOptions:
        # This is lazy, because a class that refers to itself is still empty while it is unpickled.
        return ActorOptions(self._class, self._given)

    @property
    def _faasm_variant(self) -> Variant:
        return self._options.task.variant

    def __reduce__(self) -> tuple[Any, ...]:
        return ActorClass, (self._class, self._given)

    def __call__(self, *args: Any, **kwargs: Any) -> None:
        raise TypeError(f"create this actor with {self._class.__name__}.remote()")

    def __mro_entries__(self, bases: object) -> tuple[type, ...]:
        raise TypeError(f"cannot inherit from the actor class {self._class.__name__}; decorate only the subclass")

    def __getattr__(self, name: str) -> Any:
        if name.startswith("__") and name not in ("__name__", "__qualname__"):
            raise AttributeError(name)
        return getattr(self._class, name)

    def options(self, **options: Any) -> ActorClass[T]:
        """Returns the same class with some options changed."""
        changed = ActorClass(self._class, {**self._given, **options})
        changed._options = ActorOptions(changed._class, changed._given)
        return changed

    def remote(self, /, *args: Any, **kwargs: Any) -> Any:
        """Starts to create an instance, and returns its `ActorHandle`."""
        current, options = runner(), self._options
        if options.get_if_exists and options.name is None:
            raise InvalidArgumentError("get_if_exists=True needs a name=")
        if options.get_if_exists and options.name and current.target.has_actors():
            found = names.find(current.target.store(), options.namespace or current_namespace(), options.name)
            if found is not None:
                warn_if_edited(found, self._class)
                return ActorHandle(found)
        task = current.create((self._class, options.task.retry_exceptions), args, kwargs, options.task)
        task.future._call = None  # Only its request is used.
        if not current.target.has_actors():
            return self._emulated().remote(*args, **kwargs)
        spec = self._spec(task)
        handle: ActorHandle[T] = ActorHandle(spec.info)
        mailbox = connected(handle)
        call = MethodCall(mailbox, Message(CREATE, [spec], session=mailbox.session), task.encoder)
        call.future._can_be_promised, call.future.dependencies = False, frozenset()
        mailbox.created = handle._faasm_created = mailbox.submit(call)
        if options.name is not None:
            mailbox.created.result()
            if (holder := self._claim_name(spec.info)).key != spec.info.key:
                warn_if_edited(holder, self._class)
                return ActorHandle(holder)
        handle._faasm_is_only = not (INSIDE or options.name or options.is_detached)
        if spec.info.is_durable and not INSIDE:
            mailbox.variables = SentVariables(current, task, spec.info.class_name)
        mailbox.construct()
        return handle

    def _emulated(self) -> emulation.ActorClass:
        name = self._class.__name__
        if self._options.concurrency or any(self._given.get(option) for option in NATIVE_OPTIONS):
            raise NotSupportedError(f"{name}: named, detached, async and threaded actors need {_REQUIREMENTS}")
        text = f"only the attributes of the actor {name} last between its calls; resident actors need {_REQUIREMENTS}"
        warnings.warn(text, RuntimeWarning, stacklevel=3)
        return emulation.ActorClass(self._class, self._options.task.given)

    def _spec(self, task: Task) -> Spec:
        cls, options, request, encoder = self._class, self._options, task.request, task.encoder
        target, variant = runner().target, options.task.variant
        may_define_tasks = _TASK_NAMES & encoder.names and _TASK_MODULES & encoder.dependencies
        if may_define_tasks or runner().module_variables() is not None:
            encoder.dependencies.add(options.task_variant)
        deployment = target.retain(variant, encoder.dependencies)
        request.deployment = dataclasses.replace(deployment, variant=variant_id(options.task_variant))
        request.context = dataclasses.replace(
            request.context,
            # Objects would expire with the driver's session.
            has_objects=request.context.has_objects and not options.is_detached,
            has_actors=True,
            task_number=int.from_bytes(os.urandom(6), "big"),
        )
        by_name = methods_of(cls)
        methods = by_name.items()
        generators = (name for name, it in methods if inspect.isgeneratorfunction(it) or inspect.isasyncgenfunction(it))
        info = ActorInfo(
            function=actor_function(deployment.key_prefix, variant),
            key=new_key(deployment.key_prefix, cls.__name__, options.is_detached),
            class_name=cls.__name__,
            variant=variant,
            methods=options.method_defaults(cls),
            generators=frozenset(generators),
            waiting_methods=frozenset(
                name for name, it in methods if not options.concurrency and may_wait(it, by_name)
            ),
            concurrency=options.concurrency,
            max_restarts=options.max_restarts,
            max_pending_calls=options.max_pending_calls,
            packages=target.packages() | packages_of(encoder.dependencies),
            name=options.name,
            namespace=options.namespace or current_namespace(),
            version=VERSION,
            code_digest=digest_of(cls) if options.name else "",
            project=deployment.project,
        )
        return Spec(info, request, options.must_be_saved)

    def _claim_name(self, info: ActorInfo) -> ActorInfo:
        store = runner().target.store()
        holder = names.claim(store, info)
        if holder.key != info.key:
            _delete(info)
            if not self._options.get_if_exists:
                raise ActorAlreadyExistsError(
                    f"the name {info.name!r} is already taken in the namespace {info.namespace!r}; "
                    "use faasm.get_actor, or get_if_exists=True"
                )
        elif self._options.is_detached and info.namespace == store.prefix.split("/")[1]:
            text = f"other drivers find the actor {info.name!r} only with namespace={info.namespace!r}"
            warnings.warn(f"{text}; choose one with faasm.init(namespace=...)", RuntimeWarning, stacklevel=3)
        return holder


def _delete(info: ActorInfo) -> None:
    backend = runner().backend
    if info.max_restarts and not info.is_durable:
        delete_value(backend, spec_key(info.key))
    # The key is random and never used again, so a repetition cannot delete another actor.
    retrying(lambda: backend.actor_delete(info.function, info.key), (NodeLostError, TryAgainError, UnavailableError))


def get_actor(name: str, namespace: str | None = None) -> ActorHandle[Any]:
    """Returns the handle of a named actor, or raises `ValueError`."""
    namespace = namespace or current_namespace()
    info = names.find(runner().target.store(), namespace, name)
    if info is None:
        raise ValueError(f"Failed to look up actor with name {name!r} in the namespace {namespace!r}")
    warn_if_edited(info, None)
    return ActorHandle(info)


def list_named_actors(all_namespaces: bool = False) -> list[Any]:
    """On a driver, returns the names in its namespace, or a dictionary with `name` and `namespace` for each actor."""
    found = names.find_all(runner().backend)
    if all_namespaces:
        return [{"name": info.name, "namespace": info.namespace} for info in found]
    return [info.name for info in found if info.namespace == current_namespace()]


def kill(actor: Any, *, no_restart: bool = True) -> None:
    """Deletes an actor at once. Its incomplete and later calls raise `ActorDiedError`.

    With `no_restart=False`, an actor that has restarts left is constructed again instead.
    """
    if isinstance(actor, emulation.ActorHandle):
        emulation.kill(actor)
        return
    if not isinstance(actor, ActorHandle):
        raise InvalidArgumentError(f"faasm.kill expects an actor's handle, not {type(actor).__name__}")
    mailbox = connected(actor)
    if not no_restart and mailbox.info.max_restarts:
        mailbox.restart()
        return
    actor._faasm_is_only, mailbox.is_killed = False, True
    # A creation that is in flight would arrive after the deletion.
    if (created := mailbox.created) is not None and (created._is_started or not created.cancel()):
        Future.exception(created)
    _delete(mailbox.info)
