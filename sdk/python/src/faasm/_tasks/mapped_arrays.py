"""Notices that a task has written to its copy of a `numpy.memmap`, where a process would have changed the file."""

from __future__ import annotations

import mmap
import sys
import zlib
from typing import Any

from .._session import INSIDE
from .._snapshot import is_taking_snapshot
from .functions import Call

# In a task: each copy, with the name of its file and its checksum.
_copies: list[tuple[Any, str, int]] = []


def shared_file_of(array: Any) -> str | None:
    """Returns the name of the file that a write to an array would change."""
    if array.base is None or not array.flags.writeable:
        return None
    base = array
    while type(base.base) is not mmap.mmap:
        base = base.base
        if getattr(base, "base", None) is None:
            return None
    return str(base.filename) if getattr(base, "mode", None) in ("r+", "w+") else None


def reduce(array: Any, filename: str) -> tuple[Any, ...]:
    """Returns the pickle reduction of such an array."""
    ordinary = Call(bool)
    ordinary.reduction = array.__reduce_ex__(5)
    return watched, (ordinary, filename)


def watched(array: Any, filename: str) -> Any:
    """Returns the array, and remembers its contents."""
    if INSIDE:
        _copies.append((array, filename, _checksum(array)))
    return array


def _checksum(array: Any) -> int:
    return zlib.crc32(sys.modules["numpy"].asarray(array).ravel("K").view("u1"))


def take_change() -> str | None:
    """Describes a copy that has changed, if there is one. It then stops watching all."""
    if not _copies or is_taking_snapshot():
        return None  # The tasks may use the copies that the snapshot has loaded.
    changed = [filename for array, filename, checksum in _copies if _checksum(array) != checksum]
    _copies.clear()
    if not changed:
        return None
    return f"wrote to its copy of the memmap {changed[0]!r}, which does not change the file; return the values instead"
