"""Converts the messages of release 0.3's client, which are tuples, so that workers can still serve it."""

from __future__ import annotations

import functools
import os
import pickle
import sys
import types
from collections.abc import Iterable
from typing import Any

from . import classes, values
from .functions import Call
from .protocol import Context, Deployment, Reply, Request
from .values import Pickled, Serialized

VERSION = 1


def Definition(digest: bytes, code: Any, data: Any, refs: list[Any]) -> values.Definition:
    """Stands for that client's class."""
    return values.Definition(digest, code, data, list(map(_upgrade, refs)))


def Failure(error: Any, summary: str, traceback: str) -> values.Failure:
    """Stands for that client's class."""
    return values.Failure(_upgrade(error), summary, traceback)


# Pickles in both directions name the module in which that client has these classes.
Definition.__module__ = Failure.__module__ = "faasm._tasks.parcels"
sys.modules[Definition.__module__] = sys.modules[__name__]


def _upgrade(old: Any) -> Serialized:
    if type(old) is not tuple:
        return old
    data, definitions, refs = old
    return definitions[0] if data is None else Pickled(data, definitions, list(map(_upgrade, refs)))


def _downgrade_definition(definition: values.Definition | values.KnownClass) -> Call:
    if isinstance(definition, values.KnownClass):
        load = functools.partial(classes.known_class, definition.token)
        return Call(functools.partial(types.SimpleNamespace, load=load))
    code = definition.code.sources, definition.code.bytecode
    return Call(Definition, definition.digest, code, definition.data, list(map(_downgrade, definition.refs)))


def _downgrade(value: Serialized) -> object:
    match value:
        case Pickled(data, definitions, refs):
            return data, list(map(_downgrade_definition, definitions)), list(map(_downgrade, refs))
        case values.Definition():
            return None, [_downgrade_definition(value)], []
        case values.Failure(error, summary, traceback):
            return Call(Failure, _downgrade(error), summary, traceback)
        case list():
            parts = [Call(values.part_at, index) for index in range(len(value))]
            return pickle.dumps(parts, 5), [], list(map(_downgrade, value))
    return value


def upgrade_request(message: tuple[Any, ...]) -> Request:
    """Converts an unpickled request."""
    _, (key_prefix, project, variant, origin, is_nested, *links), num_returns, digest, function, args, kwargs = message
    if digest is not None and digest not in values.preloaded:
        digest, function = None, pickle.loads(function)
    return Request(
        function=_upgrade(function),
        args=list(map(_upgrade, args)),
        kwargs={name: _upgrade(value) for name, value in kwargs.items()},
        context=Context(tmp_links=links[0] if links else ()),
        deployment=Deployment(key_prefix, project, variant),
        num_returns=num_returns,
        origin=origin,
        is_nested=is_nested,
        digest=digest,
        version=VERSION,
    )


def encode_reply(reply: Reply) -> bytes:
    """Returns the output of the call."""
    load_times = list(reply.load_times.items())
    extras = {"log": reply.log, "objects": reply.owned_keys, "bytecode": reply.bytecode, "load_times": load_times}
    return pickle.dumps((_downgrade(reply.outcome), {key: value for key, value in extras.items() if value} or None), 5)


def link_tmp(names: Iterable[str]) -> None:
    """Links entries of /tmp to the copies that the client has made of its own."""
    for name in names:
        os.symlink(f"/.driver-tmp/{name}", f"/tmp/{name}")
