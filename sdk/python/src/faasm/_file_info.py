"""The metadata of a file."""

from __future__ import annotations


class FileInfo:
    """An entry of a directory.

    Attributes:
        name: The last component of its path.
        kind: `"file"`, `"directory"` or `"link"`.
        size: The size of a file in bytes.
        modified: The modification time, in seconds since 1970.
    """

    __slots__ = ("kind", "modified", "name", "size")

    def __init__(self, name: str, kind: str, size: int, modified: float) -> None:
        self.name = name
        self.kind = kind
        self.size = size
        self.modified = modified

    def __repr__(self) -> str:
        return f"FileInfo(name={self.name!r}, kind={self.kind!r}, size={self.size})"
