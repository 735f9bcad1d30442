"""Bounds the caches in which tests keep their compiled guests and the native code of those."""

from __future__ import annotations

import contextlib
import os
from pathlib import Path

# Each holds the results of a few runs. tests/kit/guest_cache.rs and src/instance/test_cache.rs fill them.
MAX_GUEST_BYTES = 512 << 20
MAX_CODE_BYTES = 4 << 30


def cache_directory() -> Path:
    caches = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
    return Path(os.environ.get("FAASM_CACHE") or caches / "faasm").absolute()


def prepare_caches() -> Path:
    """Returns the directory for native code, which only this user can write to."""
    code = cache_directory() / "test-code"
    code.mkdir(mode=0o700, parents=True, exist_ok=True)
    evict(code, MAX_CODE_BYTES)
    evict(cache_directory() / "test-guests", MAX_GUEST_BYTES)
    return code


def evict(directory: Path, limit: int) -> None:
    """Deletes the least recently used files, until the rest fit in `limit` bytes."""
    files = []
    for path in directory.glob("*"):
        # Another run may rename or evict the file.
        with contextlib.suppress(FileNotFoundError):
            status = path.stat()
            files.append((status.st_mtime, status.st_size, path))
    total = 0
    for _, size, path in sorted(files, reverse=True):
        total += size
        if total > limit:
            path.unlink(missing_ok=True)
