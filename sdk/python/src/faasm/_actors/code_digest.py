"""Notices that a named actor runs other code than the driver's class."""

from __future__ import annotations

import hashlib
import warnings
import weakref
from typing import Any

from .._fingerprint import ATOMS
from .._imports import source_of
from .._session import INSIDE
from .._tasks.current import runner
from .._tasks.errors import SerializationError
from .._tasks.serialization.dependencies import COMMON_MODULES
from .protocol import ActorInfo

# The latest actor class of each name in this process.
declared_classes: weakref.WeakValueDictionary[str, type] = weakref.WeakValueDictionary()
_digests: weakref.WeakKeyDictionary[type, str] = weakref.WeakKeyDictionary()


def digest_of(cls: type) -> str:
    """Identifies the source of a class, of what it uses, and of the user's modules that it imports.

    It also covers the constants with names in upper case. It is empty in a task, which has no deployment to inspect.
    """
    if INSIDE:
        return ""
    if cls not in _digests:
        _digests[cls] = hashlib.sha256(ascii(_code_of(cls)).encode()).hexdigest()[:32]
    return _digests[cls]


def _code_of(cls: type) -> list[Any]:
    from .._tasks.deployment.modules import Modules

    encoder = runner().encoder()
    encoder.pending = []
    encoder.encode(cls)
    texts = {text for entry in encoder.entries for text in entry.source_texts}
    variables = [variable for entry in encoder.entries for variable in entry.captures.variables]
    constants = {(name, repr(value)) for _, name, value in variables if name.isupper() and type(value) in ATOMS}
    names = {name for name in encoder.dependencies if isinstance(name, str) and not name.startswith("<")}
    files = Modules.resolve(names - COMMON_MODULES).files
    modules = {(name, source_of(str(path))) for name, path in files.items() if path.suffix == ".py"}
    return [sorted(texts), sorted(constants), sorted(modules)]


def warn_if_edited(info: ActorInfo, cls: type | None) -> None:
    """Is called when a driver gets the handle of an existing actor. By default, it compares the class of that name."""
    cls = cls or declared_classes.get(info.class_name)
    if cls is None or INSIDE or not info.code_digest:
        return
    try:
        is_edited = digest_of(cls) != info.code_digest
    except SerializationError:
        return  # This process only calls the actor, so its class need not be one that can be sent.
    if is_edited:
        warnings.warn(
            f"the actor {info.name!r} runs other code than this program's class {cls.__name__}; "
            f"to move its attributes to that class, call faasm.actor.upgrade(handle, {cls.__name__})",
            RuntimeWarning,
            stacklevel=3,
        )
