"""The handle of an actor, and its methods."""

from __future__ import annotations

import functools
import time
import warnings
from typing import Any, Generic, TypeVar

from .. import _session
from .._future import Future
from .._tasks import classes, current
from .._tasks.generator import ObjectRefGenerator
from .._tasks.options import Variant
from .._tasks.refs import ObjectRef, split
from .._tasks.serialization.encoder import SCALARS
from .._tasks.session.actor_cleanup import session_of
from .._tasks.streams import StreamReader
from ..errors import InvalidArgumentError
from .delegation import delegate_for
from .mailbox import Mailbox, mailbox_of
from .method_call import MethodCall
from .options import MethodOptions
from .protocol import RELEASE, TERMINATE, ActorInfo, Message
from .saving import freeze_message

T = TypeVar("T")

_DEFAULT_OPTIONS = MethodOptions({})


class ActorId(str):
    """The key of an actor, with the method of Ray's ids."""

    __slots__ = ()

    def hex(self) -> str:
        """Returns the key as text."""
        return str(self)


class ActorHandle(Generic[T]):
    """Refers to an actor. `handle.method.remote(...)` returns a future. A handle can be passed to tasks and actors."""

    # The names of these attributes must not hide the actor's methods.
    _faasm_mailbox: Mailbox | None = None
    # No other handle exists, so the actor ends with this one.
    _faasm_is_only = False

    def __init__(self, info: ActorInfo, created: ObjectRef[None] | None = None) -> None:
        self._faasm_info = info
        self._faasm_created = created

    @property
    def _faasm_variant(self) -> Variant | None:
        """A task that gets the handle may have to move the actor to a function with the task's own modules."""
        runner, info = current.existing, self._faasm_info
        return info.variant if runner and runner.target.store().prefix == session_of(info.key) else None

    @property
    def _actor_id(self) -> ActorId:
        return ActorId(self._faasm_info.key)

    def _faasm_reduce(self) -> tuple[Any, ...]:
        """For an argument. The future holds the receiver back until the actor exists."""
        self._faasm_is_only = False
        if (mailbox := self._faasm_mailbox) is not None:
            mailbox.is_shared = True
            mailbox.flush()
        created = self._faasm_created
        return ActorHandle, (self._faasm_info, None if created is None or created.done() else created)

    def __reduce__(self) -> tuple[Any, ...]:
        if self._faasm_created is not None:
            Future.exception(self._faasm_created)
        return self._faasm_reduce()

    def __del__(self) -> None:
        mailbox = self._faasm_mailbox
        if self._faasm_is_only and mailbox is not None:
            mailbox.runner.backend.defer(lambda: _release(mailbox))

    def __repr__(self) -> str:
        return f"<faasm actor {self._faasm_info.key.partition('/')[2]}>"

    def __eq__(self, other: object) -> bool:
        return isinstance(other, ActorHandle) and other._faasm_info.key == self._faasm_info.key

    def __hash__(self) -> int:
        return hash(self._faasm_info.key)

    def __dir__(self) -> list[str]:
        return list(self._faasm_info.methods)

    def __getattr__(self, name: str) -> ActorMethod:
        defaults = self._faasm_info.methods.get(name)
        if defaults is None or name in ("__deepcopy__", "__array__"):
            raise AttributeError(f"the actor has no method {name!r}")
        try:
            return ActorMethod(self, name, _parsed(*defaults.items()) if defaults else _DEFAULT_OPTIONS)
        except TypeError:  # An option such as `env` is not hashable.
            return _method(self, name, defaults)


@functools.lru_cache(maxsize=256)
def _parsed(*defaults: tuple[str, Any]) -> MethodOptions:
    return MethodOptions(dict(defaults))


def _release(mailbox: Mailbox) -> None:
    """Ends an actor once its calls have completed."""
    if calls := list(mailbox.calls):
        calls[-1].future.add_done_callback(lambda _: mailbox.runner.backend.defer(lambda: _release(mailbox)))
    else:
        mailbox.send(RELEASE)


def connected(handle: ActorHandle[Any]) -> Mailbox:
    """Returns a handle's mailbox in the current connection."""
    mailbox = handle._faasm_mailbox
    if mailbox is None or mailbox.runner.backend is not _session.current:
        mailbox = handle._faasm_mailbox = mailbox_of(current.runner(), handle._faasm_info)
    return mailbox


def _method(handle: ActorHandle[Any], name: str, options: dict[str, Any]) -> ActorMethod:
    return ActorMethod(handle, name, MethodOptions(options))


class ActorMethod:
    """A method of an actor."""

    def __init__(self, handle: ActorHandle[Any], name: str, options: MethodOptions) -> None:
        self._handle = handle
        self._name = name
        self._options = options

    def __reduce__(self) -> tuple[Any, ...]:
        return _method, (self._handle, self._name, self._options.given)

    def __call__(self, *args: Any, **kwargs: Any) -> None:
        raise TypeError(f"call this method of an actor with .{self._name}.remote()")

    def options(self, **options: Any) -> ActorMethod:
        """Returns the same method with some options changed."""
        return _method(self._handle, self._name, {**self._options.given, **options})

    def remote(self, /, *args: Any, **kwargs: Any) -> Any:
        """Calls the method after this process's earlier calls to the actor, and returns its future."""
        call, task = self._call(args, kwargs), self._options.task
        mailbox = call.mailbox
        call.is_reported = self._name != TERMINATE
        if mailbox.runner.may_abandon_calls:
            call.message = call.message._replace(token=mailbox.runner.new_token())
        if mailbox.runner.last_mailbox is not mailbox:
            mailbox.runner.turn_to(mailbox)
        if mailbox.calls:
            mailbox.check_capacity()
        if mailbox.variables is not None and mailbox.variables.check_at < time.monotonic():
            mailbox.variables.check()
        if self._name in mailbox.info.generators and task.given.get("num_returns", "streaming") == "streaming":
            call.stream = StreamReader(mailbox.runner.target.store(), task.max_ahead)
            mailbox.runner.streams.add(call.stream)
            return ObjectRefGenerator(mailbox.submit(call), call.stream)
        if task.given.get("num_returns") == "streaming":
            raise InvalidArgumentError('num_returns="streaming" needs a generator function')
        future = mailbox.submit(call)
        return future if task.num_returns == 1 else split(future, task.num_returns)

    def post(self, /, *args: Any, **kwargs: Any) -> None:
        """Calls the method without a result. A durable actor sends this call exactly once, when its own call commits."""
        call = self._call(args, kwargs)
        call.message = call.message._replace(is_one_way=True)
        if not _session.INSIDE:
            call.is_reported = True
            call.mailbox.submit(call)
            return
        if self._handle._faasm_created is not None:
            self._handle._faasm_created.result()
        call.encode()  # Waits for the futures among the arguments.
        info = call.mailbox.info
        # If the actor is dead, this creates an empty one, which deletes itself.
        _session.backend().actor_post(info.function, info.key, freeze_message(call.message, info.version))

    def _call(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> MethodCall:
        mailbox, task, group = connected(self._handle), self._options.task, self._options.group
        if group and group not in mailbox.info.concurrency:
            raise InvalidArgumentError(f"the actor {mailbox.info.class_name} has no concurrency group {group!r}")
        if self._options is _DEFAULT_OPTIONS and not kwargs and SCALARS.issuperset(map(type, args)):
            return MethodCall(mailbox, Message(self._name, args, kwargs, classes.origin, mailbox.session))
        encoder = mailbox.runner.encoder()
        encoder.is_for_actor = True
        positional, named = encoder.encode_arguments(args, kwargs)
        exceptions = encoder.encode(task.retry_exceptions) if "retry_exceptions" in task.given else None
        delegate = None if self._options is _DEFAULT_OPTIONS else encoder.encode(self._delegate())
        for value in encoder.pending or ():
            encoder.expect(value.future)
        message = Message(
            method=self._name,
            args=positional,
            kwargs=named,
            origin=classes.origin,
            session=mailbox.session,
            num_returns=task.num_returns,
            retries=task.retries,
            retry_exceptions=exceptions,
            group=group,
            env=task.variant.env,
            delegate=delegate,
        )
        call = MethodCall(mailbox, message, encoder)
        call.timeout = task.variant.timeout
        return call

    def _delegate(self) -> Any:
        info, task = self._handle._faasm_info, self._options.task
        delegate = delegate_for(info.variant, task)
        if info.concurrency and (delegate is not None or task.variant.env):
            raise InvalidArgumentError("concurrent calls share options such as env= and net=; set them on the class")
        if delegate is not None:
            text = f"{info.class_name}.{self._name} has its own upload options, so it runs as a task"
            warnings.warn(f"{text}, and only its changes to attributes last", RuntimeWarning, stacklevel=4)
        return delegate
