"""Prints the exceptions that nothing reads, as Ray does.

A future that has failed gets an `UnreadError`, which reading the exception dismisses. Otherwise it is printed when the
future is dropped, when its process ends, or after a minute. `abandoned_calls` covers the calls that outlive a task.
"""

from __future__ import annotations

import collections
import functools
import os
import sys
import threading
import time
import traceback
import weakref
from typing import TYPE_CHECKING, Any

from ...errors import CallCancelledError
from ..errors import RemoteTraceback
from .output import print_text

if TYPE_CHECKING:
    from ..._backend import Backend
    from ..refs import ObjectRef

IGNORE_VARIABLE = "RAY_IGNORE_UNHANDLED_ERRORS"
# A program that runs for days may hold a future for as long.
_HELD_SECONDS = 60.0
# Further errors of the same function and type are only counted.
_MAX_PRINTED = 10
_MAX_COUNTERS = 1024


def are_ignored_by_environment() -> bool:
    """Tells whether the user has turned the reports off."""
    return os.environ.get(IGNORE_VARIABLE, "").strip().lower() in ("1", "true", "yes")


def describe(error: BaseException) -> str:
    """Returns an exception's traceback in the task, or only its summary if it was not raised there."""
    if isinstance(error.__cause__, RemoteTraceback) and (text := str(error.__cause__).strip()):
        return text
    return "".join(traceback.format_exception_only(error)).strip()


class UnreadError:
    """The exception of a future."""

    def __init__(self, owner: UnreadErrors, future: ObjectRef[Any], source: str, error: BaseException) -> None:
        self.source = source
        self.error = error
        self.failed_at = time.monotonic()
        self.future = weakref.ref(future, functools.partial(owner.on_dropped, weakref.ref(self)))
        self._owner = owner

    def dismiss(self) -> None:
        """Notes that the exception has been read."""
        self._owner.take(self)


class UnreadErrors:
    """The unread exceptions of one process."""

    def __init__(self, backend: Backend) -> None:
        self.are_ignored = False
        self._backend = backend
        # Oldest first.
        self._pending: dict[UnreadError, bool] = {}
        self._counts: collections.Counter[tuple[str, str]] = collections.Counter()
        self._lock = threading.RLock()

    def watch(self, future: ObjectRef[Any], source: str, error: BaseException) -> None:
        """Starts watching a future that is about to fail. `source` names its task or method."""
        if future._is_observed or isinstance(error, CallCancelledError):
            return
        unread = future._unread = UnreadError(self, future, source, error)
        self._pending[unread] = True
        if future._is_observed:  # Another thread has just set this.
            unread.dismiss()

    def take(self, unread: UnreadError) -> bool:
        """Forgets an error. If threads compete for it, this returns True in only one."""
        return self._pending.pop(unread, False)

    def on_dropped(self, reference: weakref.ref[UnreadError], _future: object) -> None:
        """Runs like a finalizer, when the future is gone."""
        if (unread := reference()) in self._pending:
            self._backend.defer(functools.partial(self._report, unread))

    def report_held(self) -> None:
        """Prints the errors that have been unread for long, unless something is waiting to read them."""
        if not self._pending:
            return
        oldest = time.monotonic() - _HELD_SECONDS
        for unread in list(self._pending):
            if unread.failed_at > oldest:
                return
            if not getattr(unread.future(), "_is_expected", False):
                self._report(unread)

    def report_all(self) -> None:
        """Prints the remaining errors, when the process ends."""
        for unread in list(self._pending):
            self._report(unread)
        with self._lock:
            for (source, kind), count in self._counts.items():
                if count > _MAX_PRINTED:
                    self._print_count(source, kind, count)
            self._counts.clear()

    def _report(self, unread: UnreadError) -> None:
        with self._lock:  # The process must not end between these steps.
            if self.take(unread):
                self.print(unread.source, type(unread.error).__name__, describe(unread.error))

    def print(self, source: str, kind: str, text: str) -> None:
        """Reports an exception of the type `kind`."""
        if self.are_ignored or are_ignored_by_environment():
            return
        with self._lock:
            if len(self._counts) >= _MAX_COUNTERS:
                self._counts.clear()
            count = self._counts[source, kind] = self._counts[source, kind] + 1
            if count <= _MAX_PRINTED:
                print_text(sys.stderr, f"Unhandled error in {source} (suppress with {IGNORE_VARIABLE}=1):\n{text}\n")
            elif str(count).rstrip("0") == "1":
                self._print_count(source, kind, count)

    def _print_count(self, source: str, kind: str, count: int) -> None:
        print_text(sys.stderr, f"Unhandled error in {source}: {count} calls have failed with {kind}\n")
