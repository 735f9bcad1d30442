"""Gives Dask's disk-based shuffle a store that all tasks share.

One task creates a `partd.File` in a temporary directory and returns it. Others append to it, and the last ones read it.
Each task has its own `/tmp`, so a `partd.File` that leaves its task becomes a `SharedPartd`.

Every append is one value in the state, and a record in an index that says where each key's bytes are in that value.
A task that is retried appends its data again, so readers skip the records of all but its last attempt.
"""

from __future__ import annotations

import functools
import json
import os
import shutil
import threading
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, NoReturn

import partd.file  # type: ignore[import-not-found]
from partd.core import Interface  # type: ignore[import-not-found]

from .. import _session
from .._retry import retrying
from ..errors import NotSupportedError
from . import current
from .errors import SerializationError
from .values import ValueRef

# A record must fit in one append.
_KEYS_PER_RECORD = 2000


class SharedPartd(Interface):
    """An append-only store. Its data lasts as long as the future `index`, or else until the session ends."""

    def __init__(self, index_key: str, index: ValueRef[bytes] | None = None) -> None:
        super().__init__()
        self.index_key = index_key
        self.index = index
        self.lock = threading.RLock()

    def __reduce__(self) -> tuple[Any, ...]:
        # This is for another library's pickler, which cannot pass the ownership on.
        if current.existing is not None:
            current.existing.target.store().retained.add(self.index_key)
        return SharedPartd, (self.index_key,)

    def append(self, data: Mapping[Any, bytes], **_options: Any) -> None:
        """Appends bytes to each of the keys."""
        items = [(_name_of(key), value) for key, value in data.items() if value]
        for start in range(0, len(items), _KEYS_PER_RECORD):
            self._append(items[start : start + _KEYS_PER_RECORD])

    def _append(self, items: list[tuple[str, bytes]]) -> None:
        backend, data_key = _session.backend(), f"{self.index_key}-{os.urandom(8).hex()}"
        ranges, offset = [], 0
        for name, value in items:
            ranges.append((name, offset, len(value)))
            offset += len(value)
        record = {"key": data_key, "task": current.token, "attempt": current.attempt, "ranges": ranges}
        retrying(lambda: backend.state_set(data_key, b"".join(value for _, value in items)))
        retrying(lambda: backend.state_append(self.index_key, json.dumps(record).encode() + b"\n"))

    def _get(self, keys: Iterable[Any], **_options: Any) -> list[bytes]:
        records = self._records()
        return [b"".join(_read(records, _name_of(key))) for key in keys]

    def _records(self) -> list[dict[str, Any]]:
        index = retrying(lambda: _session.backend().state_get(self.index_key, 0, None))
        # An append that was repeated has the same key.
        records = {record["key"]: record for record in map(json.loads, index.splitlines())}.values()
        last_attempts: dict[str, int] = {}
        for record in records:
            last_attempts[record["task"]] = max(record["attempt"], last_attempts.get(record["task"], 0))
        return [record for record in records if record["attempt"] == last_attempts[record["task"]]]

    def _reject(self, *_arguments: Any, **_options: Any) -> NoReturn:
        raise NotSupportedError("a partd store that tasks share supports only append and get")

    _iset = _delete = drop = _reject


def _name_of(key: Any) -> str:
    return str(partd.file.escape_filename(partd.file.token(key)))


def _read(records: list[dict[str, Any]], name: str) -> list[bytes]:
    get = _session.backend().state_get
    return [
        retrying(functools.partial(get, record["key"], offset, length))
        for record in records
        for other, offset, length in record["ranges"]
        if other == name
    ]


def share(file: Any) -> None:
    """Turns a temporary `partd.File` of this task into a `SharedPartd`, in place, since the task may go on using it."""
    root = Path(file.path)
    paths = [path for path in root.rglob("*") if path.is_file() and path != root / ".lock"]
    contents = {str(path.relative_to(root)): path.read_bytes() for path in paths}
    index = current.runner().target.store().add_index()
    vars(file).clear()
    file.__class__ = SharedPartd
    file.__init__(index.key, ValueRef(index))
    file.append(contents)
    shutil.rmtree(root)


def is_temporary(file: Any) -> bool:
    """Tells whether a store is in a directory that its process has created, and will delete."""
    return type(file) is partd.file.File and file.path in partd.file.cleanup_files


def reduce(store: Any, has_driver_files: bool) -> Any:
    """Returns the pickle reduction of a `partd.File` or a `SharedPartd`."""
    if is_temporary(store) and _session.INSIDE:
        share(store)
    elif is_temporary(store) and not has_driver_files:
        raise SerializationError("tasks cannot use the driver's temporary partd.File; create it in a task")
    return (SharedPartd, (store.index_key, store.index)) if type(store) is SharedPartd else NotImplemented
