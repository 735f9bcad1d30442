"""Makes what an actor keeps independent of its callers' objects, and of its function's version."""

from __future__ import annotations

import copyreg
import io
import os
import pickle
from typing import IO, Any

from .._tasks import current
from .._tasks.serialization.encoder import DefinitionPickler
from .._tasks.serialization.source import CodeTable
from .._tasks.store import Stored
from .._tasks.values import Definition
from ..errors import NodeLostError
from .protocol import Message


class _MemoryCopy:
    def __init__(self, data: bytes) -> None:
        self._data = data

    def open(self) -> IO[bytes]:
        return io.BytesIO(self._data)


def keep(stored: Stored, data: bytes) -> Stored:
    """Has a handle read from this process's memory from now on."""
    stored.copy, stored.is_kept_by_actor = _MemoryCopy(data), True  # type: ignore[assignment]
    return stored


def _thaw(data: bytes) -> Stored:
    return keep(Stored(os.urandom(16).hex(), None), data)


def freeze(value: object) -> bytes:
    """Pickles serialized values together with the bytes of their stored objects."""
    buffer = io.BytesIO()
    pickler = pickle.Pickler(buffer, 5)
    pickler.dispatch_table = {**copyreg.dispatch_table, Stored: lambda stored: (_thaw, (stored.read(),))}
    pickler.dump(value)
    return buffer.getvalue()


def freeze_message(message: Message, version: int) -> bytes:
    """Encodes a message that may outlive its sender."""
    return freeze(message.fields(version))


def by_value(value: Any) -> Definition:
    """Serializes an object in one pickle with its classes and their global variables, so that they stay shared."""
    encoder = current.runner().encoder()
    encoder.pending, encoder.shares, encoder.is_exported = [], False, True
    pickler = DefinitionPickler(encoder)
    pickler.dump(value)
    for pending in encoder.pending:
        pending.container[pending.key] = encoder.failure(NodeLostError("the actor moved before this call completed"))
    code = CodeTable.of(pickler.functions.codes)
    return Definition(b"", (code.sources, code.bytecode), b"".join(pickler.parts()), pickler.refs)
