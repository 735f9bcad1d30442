"""Brings the exception of a call to the driver if the task that made the call has completed without it.

Neither side knows what happens to the other, so both append to a log in the state. A call with a token records its
exception, and a task records the tokens of the calls that it leaves behind. The driver prints those that are in both.
The log also carries the warnings of calls that are stuck.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

from ..._retry import retrying
from ...errors import FaasmError, NotFoundError
from .appended_value import MAX_BYTES, AppendedValueReader

if TYPE_CHECKING:
    from ..._backend import Backend
    from .unread_errors import UnreadErrors

_KEY = "abandoned-calls"
# Most recorded exceptions are handled by their callers, so only the end of a long traceback is kept.
_MAX_TEXT = 4096
_TOKENS_PER_RECORD = 10_000
# The entries that the driver keeps while it waits for their counterparts.
_MAX_FAILURES, _MAX_TOKENS = 4096, 1 << 18


def record_failure(backend: Backend, prefix: str, token: str, source: str, error: BaseException, text: str) -> None:
    """Records the exception of the current call. `prefix` is that of the driver's session."""
    record = {"failed": token, "source": source, "kind": type(error).__name__, "text": text[-_MAX_TEXT:].strip()}
    _append(backend, prefix, record)


def record_abandoned(backend: Backend, prefix: str, tokens: Sequence[str]) -> None:
    """Records the incomplete calls of a task that is about to complete."""
    for start in range(0, len(tokens), _TOKENS_PER_RECORD):
        _append(backend, prefix, {"abandoned": tokens[start : start + _TOKENS_PER_RECORD]})


def record_warning(backend: Backend, prefix: str, text: str) -> None:
    """Has the driver show a warning once, although the current call may never complete."""
    _append(backend, prefix, {"warning": text})


def _append(backend: Backend, prefix: str, record: dict[str, Any]) -> None:
    line = json.dumps(record).encode() + b"\n"
    try:
        if _size(backend, prefix + _KEY) < MAX_BYTES:
            retrying(lambda: backend.state_append(prefix + _KEY, line))
    except FaasmError as error:
        print(f"faasm: warning: the driver may miss an exception or a warning: {error}", file=sys.stderr)


def _size(backend: Backend, key: str) -> int:
    try:
        return retrying(lambda: backend.state_size(key))
    except NotFoundError:
        return 0


class AbandonedCalls:
    """A driver's end."""

    def __init__(self, backend: Any, prefix: str, errors: UnreadErrors, warn: Callable[[str], None]) -> None:
        self._errors = errors
        self._warn = warn
        self._reader = AppendedValueReader(backend, prefix + _KEY, self._consume, delete_at=1)
        # By token, oldest first.
        self._failures: dict[str, dict[str, str]] = {}
        self._abandoned: dict[str, None] = {}

    def report_new(self) -> None:
        """Prints the exceptions that have become known. After a failure, the next call does."""
        self._reader.read_new()

    def _consume(self, data: bytes) -> None:
        # An append is atomic, so the data has only whole records.
        for record in map(json.loads, data.splitlines()):
            if "warning" in record:
                self._warn(record["warning"])
                continue
            tokens = record.get("abandoned") or [record["failed"]]
            if "failed" in record:
                self._failures[record["failed"]] = record
            else:
                self._abandoned.update(dict.fromkeys(tokens))
            for token in tokens:
                if token in self._failures and token in self._abandoned:
                    failure = self._failures.pop(token)
                    del self._abandoned[token]
                    self._errors.print(failure["source"], failure["kind"], failure["text"])
        _drop_oldest(self._failures, _MAX_FAILURES)
        _drop_oldest(self._abandoned, _MAX_TOKENS)


def _drop_oldest(entries: dict[str, Any], limit: int) -> None:
    if len(entries) > limit:
        for token in list(entries)[: len(entries) - limit // 2]:
            del entries[token]
