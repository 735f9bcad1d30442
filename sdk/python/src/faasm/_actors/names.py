"""The names of actors. Each is a value in the state, which counts only while the actor in it exists."""

from __future__ import annotations

import hashlib
import pickle
from typing import TYPE_CHECKING

from .._retry import retrying
from .._tasks.session.actor_cleanup import NAME_MARKER, NAMES, actor_of_name, is_detached, session_of
from .._tasks.submission.channel import read_value

if TYPE_CHECKING:
    from .._backend import Backend
    from .._tasks.store import Store
    from .protocol import ActorInfo


def _digest(namespace: str, name: str | None) -> str:
    return hashlib.sha256(ascii((namespace, name)).encode()).hexdigest()[:32]


def _record(info: ActorInfo) -> bytes:
    return f"{info.function} {info.key}\n".encode() + pickle.dumps(info, 5)


def _holder(backend: Backend, record: bytes | None) -> ActorInfo | None:
    if record and retrying(lambda: backend.actor_exists(*actor_of_name(record))):
        return pickle.loads(record.partition(b"\n")[2])
    return None


def find(store: Store, namespace: str, name: str) -> ActorInfo | None:
    """Returns the actor that has a name."""
    backend = store.backend
    record = read_value(backend, NAMES + _digest(namespace, name))
    if record and store.collect is not None:
        _, key = actor_of_name(record)
        if session_of(key) != store.prefix and not is_detached(key):
            store.collect()  # Its driver may have been killed.
    return _holder(backend, record)


def find_all(backend: Backend) -> list[ActorInfo]:
    """Returns the actors that have a name, in any namespace."""
    return [info for key in list(backend.state_keys(NAMES)) if (info := _holder(backend, read_value(backend, key)))]


def claim(store: Store, info: ActorInfo) -> ActorInfo:
    """Gives an existing actor its name, unless another has it. Returns the one that has it now."""
    backend, digest = store.backend, _digest(info.namespace, info.name)
    own = _record(info)

    def change(record: bytes | None) -> bytes:
        return record if record and _holder(backend, record) else own

    retrying(lambda: backend.state_set(store.prefix + NAME_MARKER + digest, b"1"))
    return pickle.loads(retrying(lambda: backend.state_update(NAMES + digest, change)).partition(b"\n")[2])


def update(backend: Backend, info: ActorInfo) -> None:
    """Has the name of an actor describe its new class."""

    def change(record: bytes | None) -> bytes:
        return _record(info) if record and actor_of_name(record) == (info.function, info.key) else record or b""

    if info.name is not None:
        retrying(lambda: backend.state_update(NAMES + _digest(info.namespace, info.name), change))


def release(backend: Backend, info: ActorInfo) -> None:
    """Frees the name of an actor that has died, but may still exist."""

    def change(record: bytes | None) -> bytes:
        return record if record and actor_of_name(record) != (info.function, info.key) else b""

    if info.name is not None:
        retrying(lambda: backend.state_update(NAMES + _digest(info.namespace, info.name), change))
