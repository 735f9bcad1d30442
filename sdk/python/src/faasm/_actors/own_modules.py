"""The variables of the user's own modules inside an actor, which a pickle of the instance does not reach."""

from __future__ import annotations

import hashlib
import pickle
import sys
import types
from collections.abc import Iterator
from typing import Any

_names: list[str] = []
# The digest of each variable after the import, by its module, its class and its name.
_imported: dict[tuple[str, str, str], bytes] = {}


def track(names: list[str]) -> None:
    """Records the variables of these modules, before the snapshot is taken."""
    _names[:] = names
    _imported.update((key, digest) for key, _, digest in _variables())


def changed() -> list[tuple[Any, str, Any]]:
    """Returns the arguments of `setattr` for the variables that have changed, and that can be pickled."""
    return [(owner, key[2], vars(owner)[key[2]]) for key, owner, digest in _variables() if _imported.get(key) != digest]


def unload() -> None:
    """Has the modules imported again, as a new process would."""
    for name in _names:
        sys.modules.pop(name, None)


def _variables() -> Iterator[tuple[tuple[str, str, str], Any, bytes]]:
    for module in filter(None, map(sys.modules.get, _names)):
        # Classes with a metaclass, such as enumerations, manage their attributes themselves.
        own = {name: it for name, it in vars(module).items() if type(it) is type and it.__module__ == module.__name__}
        for label, owner in {"": module, **own}.items():
            for name, value in list(vars(owner).items()):
                if not name.startswith("__") and (digest := _digest(value)):
                    yield (module.__name__, label, name), owner, digest


class _Hasher(pickle.Pickler):
    def reducer_override(self, value: Any) -> Any:
        # Those of the driver's script cannot be pickled by name.
        is_code = isinstance(value, type | types.FunctionType) and value is not str
        return (str, (value.__qualname__,)) if is_code else NotImplemented


def _digest(value: object) -> bytes | None:
    digest = hashlib.sha256()
    try:
        _Hasher(types.SimpleNamespace(write=digest.update), 4).dump(value)
    except Exception:  # noqa: BLE001 - A lock or a connection is created again by the import.
        return None
    return digest.digest()
