"""Copies the local files that tasks name to a temporary node, so that a script works as it would under local Ray.

This applies only to a node that `init` started, where no file of the user's can be overwritten.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import sys
import threading
import time
from collections.abc import Iterable, Iterator
from pathlib import Path, PurePath
from typing import Any

from .. import files
from ..errors import FaasmError
from .modules import directory_files
from .protocol import MIRRORED_TMP

# A larger directory was probably not meant as an input, since any word may happen to name one.
_MAX_FILES = 10_000
_MAX_DIRECTORY_BYTES = 1 << 30
_MAX_PATH = 1024
# A container is searched beyond this many members only while they are paths.
_MAX_MISSES = 8
_MAX_DEPTH = 3
# A directory is checked for changes at most this often, in multiples of the time that the check takes.
_RESCAN_FACTOR = 20
_MAX_LISTED = 10
_SYSTEM_DIRECTORIES = ("/dev/", "/proc/", "/sys/", "/opt/python/", "/opt/faasm/", "/opt/app/")


def _is_local_path(value: object) -> bool:
    if not isinstance(value, (str, PurePath)):
        return False
    text = os.fspath(value)
    # Separators such as "." and "/" are common strings, and name directories.
    is_plausible = len(text) < _MAX_PATH and (text.strip("./") or not isinstance(value, str))
    return bool(is_plausible) and os.path.exists(text)


def local_paths(values: Iterable[Any], depth: int = 0) -> list[str]:
    """Returns the existing local paths among the values and in their containers."""
    found: list[str] = []
    misses = 0
    for value in values:
        count = len(found)
        if type(value) in (list, tuple, set, frozenset, dict):
            if depth < _MAX_DEPTH:
                found += local_paths(value.values() if type(value) is dict else value, depth + 1)
        elif _is_local_path(value):
            found.append(os.fspath(value))
        misses = misses + 1 if len(found) == count else 0
        if depth and misses >= _MAX_MISSES:
            break
    return found


class Mirror:
    """The local files that were copied to one node."""

    def __init__(self, backend: Any) -> None:
        # The entries of /tmp that were copied. A task has a private /tmp, so it gets links to the copies.
        self.links: tuple[str, ...] = ()
        self._lock = threading.RLock()
        # By remote path: the size and time of the local file, and those of its copy.
        self._copies: dict[str, tuple[tuple[int, int], tuple[int, float]]] = {}
        self._next_scan: dict[str, float] = {}
        backend.on_close(self._report_losses)

    def prepare(self, arguments: list[Any], entries: list[Any]) -> tuple[str, ...]:
        """Copies what a task's arguments, variables and constants name, unless it is unchanged. Returns the links."""
        for entry in entries:
            if entry.paths is None:
                entry.paths = set(local_paths([*entry.constants, *(value for _, _, value in entry.captures.variables)]))
            if entry.paths:
                self._update(entry.paths)
        if arguments:
            self._update(local_paths(arguments))
        return self.links

    def _update(self, paths: Iterable[str]) -> None:
        for path in paths:
            target = os.path.normpath("/" + path.lstrip("/"))
            if f"{target}/".startswith(_SYSTEM_DIRECTORIES) or target == "/tmp" or path == "/":
                continue
            with self._lock:
                if target.startswith("/tmp/"):
                    self.links = tuple({*self.links, target.split("/")[2]})
                    target = MIRRORED_TMP + target.removeprefix("/tmp")
                if os.path.isdir(path):
                    self._copy_directory(Path(path), target)
                elif os.path.isfile(path):
                    self._copy(Path(path), target)

    def _copy_directory(self, directory: Path, target: str) -> None:
        start = time.monotonic()
        if start < self._next_scan.get(target, 0):
            return
        members = list(itertools.islice(directory_files(directory), _MAX_FILES + 1))
        is_small = len(members) <= _MAX_FILES and sum(file.stat().st_size for file in members) <= _MAX_DIRECTORY_BYTES
        duration = time.monotonic() - start
        if is_small:
            if target != "/" and target not in self._next_scan:
                with contextlib.suppress(FileExistsError, NotADirectoryError):
                    files.mkdir(target)
            for file in members:
                self._copy(file, f"{target.rstrip('/')}/{file.relative_to(directory).as_posix()}")
        # Small directories are checked every time, so that they are never stale.
        self._next_scan[target] = time.monotonic() + (duration * _RESCAN_FACTOR if len(members) > 100 else 0)

    def _copy(self, file: Path, target: str) -> None:
        # A file that cannot be copied is reported by the task that opens it, if any does.
        with contextlib.suppress(OSError, UnicodeError):
            status = file.stat()
            version = (status.st_size, status.st_mtime_ns)
            known = self._copies.get(target)
            if known[0] != version if known else not files.exists(target):
                files.upload(file, target)
                copy = files.stat(target)
                self._copies[target] = version, (copy.size, copy.modified)

    def _written_files(self, directory: str) -> Iterator[str]:
        for entry in files.list(directory or "/"):
            path = f"{directory}/{entry.name}"
            if entry.kind == "directory":
                yield from self._written_files(path)
            elif path not in self._copies or self._copies[path][1] != (entry.size, entry.modified):
                yield path.replace(MIRRORED_TMP, "/tmp", 1)

    def _report_losses(self) -> None:
        try:
            paths = list(itertools.islice(self._written_files(""), _MAX_LISTED + 1))
        except (OSError, FaasmError):
            return  # The node is already gone, which the tasks have reported.
        if paths:
            names = ", ".join(map(repr, paths[:_MAX_LISTED])) + (" and more" if len(paths) > _MAX_LISTED else "")
            print(
                f"faasm: warning: these files exist only on the temporary node, and are deleted with it: {names}. "
                "Keep them with faasm.files.download, or start a cluster with `faasm cluster up`",
                file=sys.stderr,
            )
