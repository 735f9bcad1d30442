"""Reads the user's files, which may be of any size and kind."""

import stat
from pathlib import Path

from .layers import MAX_PACKAGE_BYTES
from .messages import BuildError, format_size


def read_file(path: Path, used: int = 0) -> bytes:
    """Returns a file's content, unless it cannot fit in a package that already has `used` bytes."""
    status = path.stat()
    if not stat.S_ISREG(status.st_mode):
        raise BuildError(f"{path} is not a regular file")
    if used + status.st_size > MAX_PACKAGE_BYTES:
        raise BuildError(
            f"{path} takes {format_size(status.st_size)}, so the function exceeds the limit of "
            f"{format_size(MAX_PACKAGE_BYTES)}; keep data in separate files, and upload them with `faasm files put`"
        )
    return path.read_bytes()
