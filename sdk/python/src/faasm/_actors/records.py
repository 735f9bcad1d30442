"""What an actor stores. A later release must be able to load all of it.

A record is pickled as a dictionary with its fields and the number of its `format`. Release 0.4 stored tuples without a
number, which are format 1.
"""

from __future__ import annotations

import dataclasses
import pickle
from typing import TYPE_CHECKING, Any

from .._tasks.errors import SerializationError
from .saving import freeze

if TYPE_CHECKING:
    from .._tasks.values import Definition
    from .protocol import Spec

FORMAT = 2


def _numbered(record: object) -> dict[str, Any]:
    return {"format": FORMAT, **vars(record)}


def _fields_of(numbered: dict[str, Any]) -> dict[str, Any]:
    if (number := numbered.pop("format")) != FORMAT:
        raise SerializationError(f"the actor was stored in format {number}, which needs a later release of faasm")
    return numbered


@dataclasses.dataclass
class SavedInstance:
    """What the user's code has in memory. It is one pickle, so that shared objects stay shared."""

    instance: Any
    death: BaseException | None
    retry_exceptions: tuple[type[BaseException], ...]
    random_state: Any
    numpy_random_state: Any
    # The arguments of `setattr` for the variables of the user's modules.
    variables: list[tuple[Any, str, Any]]
    thread_count: int

    def to_stored(self) -> dict[str, Any]:
        """Returns what is pickled."""
        return _numbered(self)

    @classmethod
    def from_stored(cls, stored: Any) -> SavedInstance:
        """Is the inverse of `to_stored`."""
        if type(stored) is dict:
            return cls(**_fields_of(stored))
        instance, death, retry_exceptions, ((random_state, numpy_random_state), variables, thread_count) = stored
        return cls(instance, death, retry_exceptions, random_state, numpy_random_state, variables, thread_count)


@dataclasses.dataclass
class SavedActor:
    """The output of the save hook."""

    spec: Spec
    alarms: Any
    # The frozen spec from which it restarts, or nothing if it may not.
    original: bytes
    restarts: int
    has_other_handles: bool
    # A `SavedInstance`, unless the `obstacle` has prevented that.
    instance: Definition | None
    obstacle: str
    # Identifies the version of the function that has saved it.
    snapshot_id: bytes
    # The name of an entry that it had in /tmp.
    temporary_file: str = ""

    def encode(self) -> bytes:
        """Returns the record, with the bytes of its stored objects."""
        return freeze(_numbered(self))

    @classmethod
    def decode(cls, data: bytes) -> SavedActor | None:
        """Is the inverse of `encode`, and returns None for `EMPTY_ACTOR`."""
        stored = pickle.loads(data)
        if stored is None:
            return None
        if type(stored) is dict:
            return cls(**_fields_of(stored))
        spec, attributes, instance, snapshot_id, obstacle = stored
        return cls(spec=spec, instance=instance, obstacle=obstacle, snapshot_id=snapshot_id, **attributes)


# What is saved of an actor that has not received its spec.
EMPTY_ACTOR = pickle.dumps(None)


@dataclasses.dataclass
class RestartRecord:
    """The value from which a volatile actor restarts."""

    # The host's generation of the actor in its first life.
    first_generation: int
    # The frozen spec.
    original: bytes

    def encode(self) -> bytes:
        """Returns the value."""
        return pickle.dumps(_numbered(self), 5)

    @classmethod
    def decode(cls, data: bytes) -> RestartRecord:
        """Is the inverse of `encode`."""
        stored = pickle.loads(data)
        return cls(**_fields_of(stored)) if type(stored) is dict else cls(*stored)
