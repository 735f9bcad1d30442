"""Actors, through the host calls."""

from __future__ import annotations

import os

import _faasm

from ..errors import NotSupportedError, from_code
from .failures import ENOENT

TYPE_CHECKING = False
if TYPE_CHECKING:
    from .._call import ActorTarget, Bytes

_MUST_EXIST, _UPGRADE = 1, 2


def has_actors() -> bool:
    """Tells whether the host calls for actors work. The interpreter or a node may be older than this package."""
    return hasattr(_faasm, "actor_call") and not _faasm.is_taking_snapshot() and _faasm.has_scheduling()


def own_function(function: str) -> str:
    """Returns a function's name without its user."""
    user, _, name = function.rpartition("/")
    if user and user != os.environ.get("USER"):
        raise NotSupportedError(f"cannot call {function!r}: a function can only call those of its own user")
    return name


def _target(function: str, key: str, flags: int = 0) -> tuple[str, str, int]:
    if not has_actors():
        raise NotSupportedError(
            "actors cannot be used during an upload, and need release 0.4: "
            "run `faasm setup --lang python` and `faasm upgrade finalize`"
        )
    return own_function(function), key, flags


def _checked(code: int) -> int:
    if code < 0:
        raise from_code(code, _faasm.call_error(-1))
    return code


def send(function: str, actor: ActorTarget, data: Bytes) -> int:
    """Sends a message, and returns the number of its call."""
    target = _target(function, actor.key, actor.must_exist * _MUST_EXIST | actor.is_upgrade * _UPGRADE)
    return _checked(_faasm.actor_call(target, data))


class Actors:
    """The part of the backend for actors."""

    def has_actors(self) -> bool:
        return has_actors()

    def actor_post(self, function: str, key: str, data: Bytes) -> None:
        target = _target(function, key)
        _checked(_faasm.actor_post(target, data))

    def actor_exists(self, function: str, key: str) -> bool:
        target = _target(function, key)
        generation = _faasm.actor_generation(target)
        return generation != ENOENT and _checked(generation) >= 0

    def actor_delete(self, function: str, key: str) -> bool:
        target = _target(function, key)
        code = _faasm.actor_delete(target)
        return code != ENOENT and bool(_checked(code))
