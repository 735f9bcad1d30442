"""Names what belongs to the actors of a session, and deletes it when the session has ended."""

from __future__ import annotations

import contextlib
import functools
import os
from collections.abc import Iterable
from typing import Any
from urllib.parse import quote

from ..._retry import retrying
from ...errors import AlreadyExistsError, NotFoundError
from ..options import Variant, variant_id
from ..store import PREFIX, session_id

# The names of all sessions' actors. Below its own prefix, a session has a marker for each that it has claimed.
NAMES, NAME_MARKER = "faasm.actors/", "actor-name-"
_DETACHED = "/detached"
# A key has at most 256 bytes, and a character at most 4.
_CLASS_CHARACTERS = 40


def actor_function(prefix: str, variant: Variant) -> str:
    """Returns a session's function for a variant. Further modules make a new version of it, so handles stay valid."""
    return _function_prefix(prefix) + variant_id(variant)


def _function_prefix(prefix: str) -> str:
    return f"faasm-actor-{session_id(prefix).hex()[:20]}-"


def hold_query(prefix: str) -> str:
    """Returns the query with which a node deletes a session's actors if its driver dies."""
    return f"?delete_actors={_function_prefix(prefix)}&keep_actors={quote(_DETACHED, safe='')}"


def new_key(prefix: str, class_name: str, is_detached: bool) -> str:
    """Returns the key of a new actor."""
    label = class_name[:_CLASS_CHARACTERS] if class_name.isidentifier() else "Actor"
    return f"{prefix.removeprefix(PREFIX)}{label}-{os.urandom(8).hex()}{_DETACHED if is_detached else ''}"


def is_detached(key: str) -> bool:
    """Tells whether an actor outlives its session."""
    return key.endswith(_DETACHED)


def session_of(key: str) -> str:
    """Returns the key prefix of an actor's session."""
    return f"{PREFIX}{key.partition('/')[0]}/"


def spec_key(key: str) -> str:
    """Returns the value from which a volatile actor restarts."""
    return f"{session_of(key)}actor-spec-{key.partition('/')[2]}"


def actor_of_name(record: bytes) -> tuple[str, str]:
    """Returns the function and the key in the value of a name."""
    function, _, key = record.partition(b"\n")[0].decode().partition(" ")
    return function, key


def delete_actors(backend: Any, functions: Iterable[str]) -> bool:
    """Deletes the actors that are not detached, and the functions that have no others. Returns whether all are gone."""
    is_complete = True
    for function in functions:
        with contextlib.suppress(NotFoundError):
            keys = backend.actor_keys(function)
            for key in keys:
                if not is_detached(key):
                    retrying(functools.partial(backend.actor_delete, function, key))
            try:
                if not any(map(is_detached, keys)):
                    backend.request("DELETE", f"/v1/functions/{backend.user}/{function}")
                    continue
            except AlreadyExistsError:
                pass  # An actor was created meanwhile, which the next driver deletes.
            is_complete = False
    return is_complete


def delete_names(backend: Any, prefix: str, keys: Iterable[str]) -> None:
    """Deletes the names that a session has claimed, unless an actor has them now."""
    for key in keys:
        if key.startswith(prefix + NAME_MARKER):
            name = NAMES + key.removeprefix(prefix + NAME_MARKER)
            backend.state_delete_if(name, lambda record: not (record and backend.actor_exists(*actor_of_name(record))))
