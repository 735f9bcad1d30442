"""Makes a module's `logging.FileHandler(mode="w")` truncate its file once, although each task has its own handler."""

from __future__ import annotations

import functools
import hashlib
import logging
import os
import sys
import traceback
from typing import TYPE_CHECKING, Any

from ... import state
from ..._snapshot import is_taking_snapshot
from .. import current

if TYPE_CHECKING:
    from ..._driver_files.client import FileClient


def _open(files: FileClient | None, path: str, flags: int) -> int:
    def truncate_once(marker: bytes | None) -> bytes:
        if marker is None and not (files and files.is_open_on_driver(path)):
            os.close(os.open(path, flags | os.O_APPEND, 0o666))
        return b"truncated"

    if current.deployment is not None:
        key = f"{current.deployment.key_prefix}log-{hashlib.sha256(os.fsencode(path)).hexdigest()}"
        if not state.exists(key):
            state.update(key, truncate_once)
    elif is_taking_snapshot():
        truncate_once(None)
    return os.open(path, flags & ~os.O_TRUNC | os.O_APPEND, 0o666)


def install(files: FileClient | None) -> None:
    """Affects the handlers that imports create from now on."""
    original = logging.FileHandler.__init__

    def init(
        self: Any, filename: Any, mode: str = "a", encoding: Any = None, delay: bool = False, errors: Any = None
    ) -> None:
        is_import = any(frame.f_code.co_name == "<module>" for frame, _ in traceback.walk_stack(sys._getframe()))
        if "w" not in mode or not is_import:
            return original(self, filename, mode, encoding, delay, errors)
        original(self, filename, mode, encoding, True, errors)
        self._builtin_open, self.delay = functools.partial(open, opener=functools.partial(_open, files)), delay
        # A deployment cannot tell whether earlier tasks have written a log in the cluster, so it leaves that to a task.
        if not delay and (files or current.deployment):
            self.stream = self._open()

    logging.FileHandler.__init__ = init  # type: ignore[method-assign]
