"""Objects, through the host calls."""

from __future__ import annotations

import _faasm

from .._objects import ObjectReader
from .._retry import retrying
from ..errors import UnavailableError

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence

    from .._call import Bytes


class _Reader(ObjectReader):
    def fetch(self, buffer: memoryview) -> int:
        return retrying(lambda: _faasm.object_get(self.reference, self.offset, buffer), (UnavailableError,))


class Objects:
    """The part of the backend for objects."""

    def object_put(self, parts: Sequence[Bytes], session: bytes | None) -> bytes:
        return _faasm.object_put(tuple(parts), session)

    def object_open(self, reference: bytes) -> ObjectReader:
        return _Reader(reference)

    def object_release(self, references: Sequence[bytes]) -> None:
        _faasm.object_release(b"".join(references))
