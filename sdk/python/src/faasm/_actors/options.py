"""Parses the options of an actor class and of its methods."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable, Mapping
from typing import Any, TypeVar

from .._tasks.options import Options, parse_count
from ..errors import InvalidArgumentError, NotSupportedError
from .protocol import CALL, READY, TERMINATE

F = TypeVar("F", bound=Callable[..., Any])

# These need the cluster's actors.
NATIVE_OPTIONS = ("name", "namespace", "lifetime", "get_if_exists", "max_concurrency", "concurrency_groups", "durable")
_OWN_OPTIONS = (*NATIVE_OPTIONS, "max_restarts", "max_pending_calls", "allow_out_of_order_execution", "num_cpus")
# Ray's default.
_ASYNC_CONCURRENCY = 1000
_ATTRIBUTE = "_faasm_method_options"


def _task_options(given: Mapping[str, Any]) -> Options:
    for name in ("cpus", "reserve_memory"):
        if given.get(name) is not None:
            raise NotSupportedError(f"actors do not support {name}=; they take a core only while they compute")
    return Options({"retries" if name == "max_task_retries" else name: value for name, value in given.items()})


def _limit(given: Mapping[str, Any], name: str, default: int) -> int:
    value = default if given.get(name) is None else parse_count(name, given[name], -1)
    return sys.maxsize if value == -1 else value


def methods_of(cls: type) -> dict[str, Any]:
    """Returns the methods that a handle can call."""
    names = {name for base in cls.__mro__[:-1] for name in vars(base)} - {"__init__", "__new__"}
    return {name: member for name in sorted(names) if callable(member := getattr(cls, name, None))}


def is_async(cls: type) -> bool:
    """Tells whether the methods of a class run in an event loop."""
    methods = [inspect.getattr_static(cls, "__init__"), *methods_of(cls).values()]
    return any(inspect.iscoroutinefunction(it) or inspect.isasyncgenfunction(it) for it in methods)


def declared_options(function: object) -> dict[str, Any]:
    """Returns what `method` has set."""
    return getattr(function, _ATTRIBUTE, {})


def method(function: F | None = None, /, **options: Any) -> Any:
    """Sets a method's defaults for `num_returns`, `concurrency_group`, `max_task_retries` and `retry_exceptions`."""
    MethodOptions(options)

    def decorate(function: F) -> F:
        setattr(getattr(function, "__func__", function), _ATTRIBUTE, options)
        return function

    return decorate if function is None else decorate(function)


class MethodOptions:
    """The validated options of a call."""

    def __init__(self, given: Mapping[str, Any]) -> None:
        self.given = dict(given)
        self.group: str = given.get("concurrency_group") or ""
        self.task = _task_options({name: value for name, value in given.items() if name != "concurrency_group"})


class ActorOptions:
    """The validated options of an actor class."""

    def __init__(self, cls: type, given: Mapping[str, Any]) -> None:
        self.name, self.namespace = given.get("name"), given.get("namespace")
        for option, text in (("name", self.name), ("namespace", self.namespace)):
            if text is not None and not (isinstance(text, str) and text):
                raise InvalidArgumentError(f"{option}= must be a string that is not empty, not {text!r}")
        if given.get("lifetime") not in (None, "detached", "non_detached"):
            raise InvalidArgumentError(f'lifetime= must be "detached" or "non_detached", not {given["lifetime"]!r}')
        self.is_detached = given.get("lifetime") == "detached"
        self.get_if_exists = bool(given.get("get_if_exists"))
        self.max_restarts = _limit(given, "max_restarts", 0)
        self.max_pending_calls = _limit(given, "max_pending_calls", -1)
        self.concurrency = _concurrency(cls, given)
        self.must_be_saved = bool(given.get("durable"))
        if self.must_be_saved and self.concurrency:
            raise NotSupportedError(f"{cls.__name__} runs several calls at once, so it cannot be durable")

        self.task = _task_options({name: value for name, value in given.items() if name not in _OWN_OPTIONS})
        # It runs the nested tasks that have no function of their own.
        self.task_variant = plain = self.task.variant
        self.task.variant = plain._replace(
            actor="volatile" if self.concurrency or given.get("durable") is False else "durable",
            threads=plain.threads or (bool(self.concurrency) and not is_async(cls)),
        )

    def method_defaults(self, cls: type) -> dict[str, dict[str, Any]]:
        """Returns what callers need of each method's options. Only the actor needs the types of exceptions."""
        shared = {name: value for name, value in self.task.given.items() if name in ("num_returns", "max_ahead")}
        shared.update({"retries": self.task.retries} if self.task.retries else {})
        defaults: dict[str, dict[str, Any]] = {READY: {}, CALL: {}, TERMINATE: {}}
        for name, function in methods_of(cls).items():
            defaults[name] = {**shared, **declared_options(function)}
            defaults[name].pop("retry_exceptions", None)
        return defaults


def _concurrency(cls: type, given: Mapping[str, Any]) -> dict[str, int]:
    most = given.get("max_concurrency")
    if most is None:
        most = _ASYNC_CONCURRENCY if is_async(cls) else 1
    limits = {"": most, **(given.get("concurrency_groups") or {})}
    for group, limit in limits.items():
        parse_count(f"concurrency_groups[{group!r}]" if group else "max_concurrency", limit, 1)
    return limits if is_async(cls) or limits != {"": 1} else {}
