"""Gives the unchanged files of a new checkout the modification times that they had in an earlier one.

Cargo decides by these times what to rebuild. It can therefore reuse the earlier checkout's results.

usage: source_times.py save|restore CHECKOUT TARGET_DIRECTORY
"""

from __future__ import annotations

import contextlib
import hashlib
import json
import os
import sys
import time
from collections.abc import Iterator
from pathlib import Path

RECORD = "source-times.json"


def sources(path: Path, excluded: set[Path], siblings: bytes = b"") -> Iterator[tuple[Path, str, int]]:
    """Yields each file, link and directory with a key for its content, and its modification time.

    The key of a file also covers the names beside it, for build scripts that list a directory but watch only its files.
    """
    if path.is_symlink():
        content = b"link " + os.fsencode(os.readlink(path))
    elif path.is_dir():
        children = sorted(set(path.iterdir()) - excluded - {path / "__pycache__"})
        content = b"directory " + b"/".join(os.fsencode(child.name) for child in children)
        siblings = b""
        for child in children:
            # A test that is running may remove a file that it has created.
            with contextlib.suppress(FileNotFoundError):
                yield from sources(child, excluded, content)
    else:
        content = b"file " + path.read_bytes()
    digest = hashlib.sha256(siblings + b"\0" + content).hexdigest()
    yield path, f"{digest} {path}", path.lstat().st_mtime_ns


def main() -> None:
    action, checkout, target = sys.argv[1], Path(sys.argv[2]), Path(sys.argv[3])
    found = sources(checkout, {checkout / ".git", target})
    if action == "save":
        times = {key: modified for _, key, modified in found}
        (target / RECORD).write_text(json.dumps(times), encoding="ascii")
    else:
        times = json.loads((target / RECORD).read_text(encoding="ascii"))
        # A changed file must be newer than the results, even if it was checked out before they were built.
        now = time.time_ns()
        for path, key, _ in found:
            os.utime(path, ns=(now, times.get(key, now)), follow_symlinks=False)


if __name__ == "__main__":
    main()
