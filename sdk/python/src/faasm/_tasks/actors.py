"""Emulates actors, as an object in the state and a task for each method call.

This serves the client of release 0.3, clusters whose upgrade from it is not finalized, and functions without a driver,
which cannot deploy an actor's function.

A call takes the object's global lock, loads it, runs the method and stores it again. The calls
through one handle are chained, so they run in the order of their submission.
"""

from __future__ import annotations

import contextlib
import inspect
import pickle
import threading
from collections.abc import Iterator, Mapping
from typing import Any

from ..errors import NotFoundError, NotSupportedError
from . import classes, values
from .current import runner
from .options import Options, Variant
from .refs import ObjectRef, split
from .serialization.encoder import Encoder

# An object in the state survives the loss of a node, so it never needs a restart.
_IGNORED_OPTIONS = ("max_restarts", "max_pending_calls")
_UNSUPPORTED_OPTIONS = ("name", "lifetime", "get_if_exists", "namespace", "max_concurrency", "concurrency_groups")
_ALTERNATIVE = "keep what tasks share in faasm.state instead"


def _options(given: Mapping[str, Any], label: str = "") -> Options:
    # In Ray, an actor holds its cores for life, so its calls never wait for them.
    options = Options({name: value for name, value in given.items() if name != "num_cpus"})
    for name in ("cpus", "reserve_memory"):
        if given.get(name) is not None:
            raise NotSupportedError(f"actors do not support {name}=, since their calls would hold it while they queue")
    options.label = label
    options.may_start_early = False  # A call would hold the lock while it waits.
    return options


def _save(key: str, instance: object, previous: values.Serialized = None) -> None:
    current = runner()
    encoder = Encoder(current.definitions)
    encoder.origin = classes.token_of(type(instance))  # Every call brings this class with its handle.
    serialized = encoder.encode(instance)
    # The actor has its own copies of the values of its futures, which are as durable as the rest of it.
    store, kept = current.target.store(), set(values.stored_in(previous))
    current.backend.state_set(key, store.export(serialized, kept, in_state=True))
    for dropped in kept.difference(values.stored_in(serialized)):
        dropped.owner = store


def _construct(key: str, cls: type, /, *args: Any, **kwargs: Any) -> None:
    _save(key, cls(*args, **kwargs))


def _call(handle: ActorHandle, name: str, /, *args: Any, **kwargs: Any) -> Any:
    with _instance(handle) as instance:
        result = getattr(instance, name)(*args, **kwargs)
        return list(result) if inspect.isgenerator(result) else result


def _stream(handle: ActorHandle, name: str, /, *args: Any, **kwargs: Any) -> Iterator[Any]:
    with _instance(handle) as instance:
        yield from getattr(instance, name)(*args, **kwargs)


@contextlib.contextmanager
def _instance(handle: ActorHandle) -> Iterator[Any]:
    handle._created.result()
    backend, key = runner().backend, handle._key
    backend.lock(key, False, False, None)
    try:
        try:
            serialized = pickle.loads(backend.state_get(key, 0, None))
            instance = values.load(serialized)
        except NotFoundError:
            raise NotFoundError(f"the actor {handle._class.__name__} was killed, or its driver has exited") from None
        for stored in values.stored_in(serialized):
            stored.is_kept_by_actor = True
        try:
            yield instance
        finally:
            _save(key, instance, serialized)
    finally:
        backend.unlock(key, False, False)


def _delete(handle: ActorHandle) -> None:
    backend, key = runner().backend, handle._key
    backend.lock(key, False, False, None)
    try:
        backend.state_delete(key)
    except NotFoundError:
        pass
    finally:
        backend.unlock(key, False, False)


class ActorClass:
    """A class whose instances live in the cluster."""

    def __init__(self, cls: type, options: Mapping[str, Any]) -> None:
        for name in _UNSUPPORTED_OPTIONS:
            if options.get(name):
                raise NotSupportedError(f"actors do not support {name}=; {_ALTERNATIVE}")
        if any(inspect.iscoroutinefunction(value) for base in cls.__mro__ for value in vars(base).values()):
            raise NotSupportedError(
                f"{cls.__name__} has async methods, but an actor runs one call at a time; {_ALTERNATIVE}"
            )
        given = {name: value for name, value in options.items() if name not in _IGNORED_OPTIONS + _UNSUPPORTED_OPTIONS}
        if "max_task_retries" in given:
            given["retries"] = given.pop("max_task_retries")
        self._class = cls
        self._options = _options(given)

    @property
    def _faasm_variant(self) -> Variant:
        return self._options.variant

    def __reduce__(self) -> tuple[Any, ...]:
        return ActorClass, (self._class, self._options.given)

    def __call__(self, *args: Any, **kwargs: Any) -> None:
        raise TypeError(f"create this actor with {self._class.__name__}.remote()")

    def __getattr__(self, name: str) -> Any:
        if name.startswith("__") and name not in ("__name__", "__qualname__"):
            raise AttributeError(name)
        return getattr(self._class, name)

    def options(self, **options: Any) -> ActorClass:
        """Returns the same class with some options changed."""
        return ActorClass(self._class, {**self._options.given, **options})

    def remote(self, *args: Any, **kwargs: Any) -> ActorHandle:
        """Starts to create an instance, and returns its handle."""
        current = runner()
        key = current.target.store().new_key("actor-")
        created = current.submit(_construct, (key, self._class, *args), kwargs, self._options)
        created._can_be_promised = False
        return ActorHandle(key, self._class, self._options.given, created)


class ActorHandle:
    """Refers to an actor. `handle.method.remote(...)` returns a future. A handle can be passed to tasks."""

    def __init__(self, key: str, cls: type, options: Mapping[str, Any], created: ObjectRef[None]) -> None:
        self._key = key
        self._class = cls
        self._options = _options(options, key[-24:])
        self._created = created
        self._previous: ObjectRef[Any] = created
        self._lock = threading.RLock()

    @property
    def _faasm_variant(self) -> Variant:
        return self._options.variant

    def __reduce__(self) -> tuple[Any, ...]:
        return ActorHandle, (self._key, self._class, self._options.given, self._created)

    def __repr__(self) -> str:
        return f"<faasm actor {self._class.__name__} {self._key[-8:]}>"

    def __eq__(self, other: object) -> bool:
        return isinstance(other, ActorHandle) and other._key == self._key

    def __hash__(self) -> int:
        return hash(self._key)

    def __getattr__(self, name: str) -> ActorMethod:
        if (name.startswith("__") and name != "__call__") or not callable(getattr(self._class, name, None)):
            raise AttributeError(f"the actor has no method {name!r}")
        return ActorMethod(self, name, self._options)

    def _submit(self, name: str, args: tuple[Any, ...], kwargs: dict[str, Any], options: Options) -> ObjectRef[Any]:
        with self._lock:
            if options.streams(getattr(self._class, name)):
                items = runner().submit_generator(_stream, (self, name, *args), kwargs, options, self._previous)
                self._previous = items.completed()
                return items
            self._previous = runner().submit(_call, (self, name, *args), kwargs, options, self._previous)
            return self._previous


class ActorMethod:
    """A method of an actor."""

    def __init__(self, handle: ActorHandle, name: str, options: Options) -> None:
        self._handle = handle
        self._name = name
        self._options = options

    def __call__(self, *args: Any, **kwargs: Any) -> None:
        raise TypeError(f"call this method of an actor with .{self._name}.remote()")

    def options(self, **options: Any) -> ActorMethod:
        """Returns the same method with some options changed."""
        return ActorMethod(self._handle, self._name, _options({**self._options.given, **options}, self._options.label))

    def remote(self, *args: Any, **kwargs: Any) -> Any:
        """Calls the method after the earlier calls through this handle, and returns its future."""
        future = self._handle._submit(self._name, args, kwargs, self._options)
        count = self._options.num_returns
        return future if count == 1 else split(future, count)


def kill(actor: ActorHandle, *, no_restart: bool = True) -> None:
    """Deletes an actor, once its current call has completed. Later calls fail."""
    runner().submit(_delete, (actor,), {}, actor._options).result()
