"""The backend inside a function, which uses the host calls of the built-in module `_faasm`."""

from __future__ import annotations

import sys

import _faasm

from ..errors import InvalidArgumentError
from .actors import Actors
from .calls import Calls
from .objects import Objects
from .state import State

TYPE_CHECKING = False
if TYPE_CHECKING:
    from .._call import Bytes


class GuestBackend(Calls, Actors, Objects, State):
    """Implements `Backend`. It keeps nothing about completed operations, so a snapshot may contain it."""

    def __init__(self) -> None:
        Calls.__init__(self)
        State.__init__(self)

    def read_input(self) -> bytes:
        _require_call("read_input")
        chained = sys.modules.get("faasm._runtime.chained")
        return _faasm.read_input()[chained.input_offset if chained else 0 :]

    def write_output(self, data: Bytes) -> None:
        _require_call("write_output")
        _faasm.write_output(data)


def _require_call(operation: str) -> None:
    if _faasm.is_taking_snapshot():
        raise InvalidArgumentError(
            f"{operation}() was called while the module was imported for the snapshot, before any call; "
            "move it into the handler, or upload with --snapshot=false"
        )
