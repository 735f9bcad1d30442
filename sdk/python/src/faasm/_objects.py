"""What both backends know about objects."""

from __future__ import annotations

import io

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

# The most references in one release.
MAX_RELEASED = 4096
REFERENCE_BYTES = 40


def object_size(reference: bytes) -> int:
    """Returns the size of an object, which is part of its reference."""
    return int.from_bytes(reference[16:24], "little")


def object_origin(reference: bytes) -> str:
    """Returns the id of the node that created an object, and that has it unless it has restarted."""
    return f"n{int.from_bytes(reference[24:32], 'little')}"


class ObjectReader(io.RawIOBase):
    """Reads an object straight into the caller's buffers."""

    def __init__(self, reference: bytes) -> None:
        self.reference = reference
        self.offset = 0

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def tell(self) -> int:
        return self.offset

    def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        position = offset + (0, self.offset, object_size(self.reference))[whence]
        if position < 0:
            raise ValueError(f"negative seek position {position}")
        self.offset = position
        return position

    def readinto(self, buffer: Any) -> int:
        if self.offset >= object_size(self.reference):
            return 0
        count = self.fetch(buffer)
        self.offset += count
        return count

    def fetch(self, buffer: memoryview) -> int:
        """Copies at least one byte from `offset`, and returns their number."""
        raise NotImplementedError
