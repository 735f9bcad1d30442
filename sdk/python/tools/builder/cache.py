"""The builder's cache: files that are named after the hash of whatever determines their content.

Builds run concurrently, so every file is renamed into place. Any file may be deleted between builds.
"""

import contextlib
import hashlib
import os
import sys
import time
import zlib
from pathlib import Path

# Holds the dependencies of dozens of large projects.
MAX_BYTES = 2 << 30
# Eviction lists the whole cache, which is too slow for every build.
EVICTION_INTERVAL_SECONDS = 3600


def digest(*parts: bytes | str) -> str:
    """Hashes a sequence of values."""
    hasher = hashlib.blake2b(digest_size=20)
    for part in parts:
        data = part.encode(errors="surrogatepass") if isinstance(part, str) else part
        hasher.update(len(data).to_bytes(8))
        hasher.update(data)
    return hasher.hexdigest()


class BuildCache:
    """A directory of cached files, from which the least recently used ones are evicted."""

    def __init__(self, directory: Path) -> None:
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._directory = directory
        # Another interpreter or another version of this code may produce other results.
        sources = sorted(Path(__file__).parent.rglob("*.py"))
        self._version = digest(sys.version, *(path.read_bytes() for path in sources))

    def key(self, *parts: bytes | str) -> str:
        """The name of the entry that the given values determine."""
        return digest(self._version, *parts)

    def get(self, key: str) -> bytes | None:
        """Returns an entry, or None if it is missing or was damaged, for example by a power failure."""
        path = self._directory / key
        try:
            with path.open("rb") as file:
                checksum, data = file.readline(), file.read()
            os.utime(path)
        except FileNotFoundError:
            return None
        return data if checksum == _checksum(data) else None

    def put(self, key: str, data: bytes) -> None:
        """Adds or replaces an entry."""
        partial = self._directory / f"{key}.{os.urandom(8).hex()}"
        with partial.open("wb") as file:
            file.writelines([_checksum(data), data])
        partial.replace(self._directory / key)

    def evict(self) -> None:
        """Removes the least recently used entries above the size limit, unless that was done recently."""
        stamp = self._directory / "evicted"
        with contextlib.suppress(FileNotFoundError):
            if time.time() - stamp.stat().st_mtime < EVICTION_INTERVAL_SECONDS:
                return
        stamp.touch()
        entries = []
        for path in self._directory.iterdir():
            with contextlib.suppress(FileNotFoundError):
                status = path.stat()
                entries.append((status.st_mtime, status.st_blocks * 512, path))
        total = 0
        for _, size, path in sorted(entries, reverse=True):
            total += size
            if total > MAX_BYTES:
                path.unlink(missing_ok=True)


def _checksum(data: bytes) -> bytes:
    return b"%08x\n" % zlib.crc32(data)
