"""State over HTTP."""

from __future__ import annotations

import random
import time
from collections.abc import Callable, Iterator
from http.client import IncompleteRead
from typing import TYPE_CHECKING
from urllib.parse import quote

from ..errors import (
    AlreadyExistsError,
    FaasmError,
    InvalidArgumentError,
    NodeLostError,
    NotSupportedError,
    StaleValueError,
    StorageError,
    TimedOutError,
)
from .blocking import BlockingClient, Request
from .response import Response

if TYPE_CHECKING:
    from .._call import Bytes

# The unit in which nodes detect and merge changes.
CHUNK = 4096
# How long an optimistic update is repeated while others change or lock the value.
UPDATE_PATIENCE = 120.0
MAX_UPDATE_BACKOFF = 0.2
# Precondition failed, and locked by a function.
CONFLICT = (412, 423)
# A range of this size is read before its response begins. Together, the probes cover what a node may have sent, but
# not delivered, before it closed the connection.
PROBE_BYTES = 512 << 10
MAX_PROBES = 16


class HttpState:
    """The state operations of `Backend`."""

    def __init__(self, client: BlockingClient, user: str) -> None:
        self._client = client
        self.user = user

    def state_get(self, key: str, offset: int, length: int | None) -> bytes:
        if length == 0:
            self.state_size(key)
            return b""
        try:
            return _read_range(self._client, self._path(key), offset, length).body
        except NodeLostError as error:
            if isinstance(error.__context__, IncompleteRead):
                _raise_if_damaged(self._client, self._path(key), offset + len(error.__context__.partial))
            raise

    def state_set(self, key: str, data: Bytes) -> None:
        self._client.request(_change("PUT", self._path(key), data))

    def state_write(self, key: str, offset: int, data: Bytes) -> None:
        # A node would extend the value, which a function cannot.
        _check_range(key, offset + len(data), self.state_size(key))
        self._client.request(_change("PUT", f"{self._path(key)}?offset={offset}", data))

    def state_create(self, key: str, size: int) -> None:
        request = _change("PUT", self._path(key), bytes(size), {"if-none-match": "*"}, accept=(412,))
        if self._client.request(request).status == 412:
            raise AlreadyExistsError(f"value {key!r} already exists")

    def state_append(self, key: str, data: Bytes) -> None:
        self._client.request(_change("PUT", f"{self._path(key)}?append", data))

    def state_update(self, key: str, change: Callable[[bytes | None], Bytes]) -> bytes:
        path = self._path(key)
        for _ in _attempts(key):
            old = self._client.request(Request("GET", path, accept=(404,)))
            exists = old.status != 404
            new = bytes(change(old.body if exists else None))
            condition = {"if-match": old.headers["etag"]} if exists else {"if-none-match": "*"}
            if self._client.request(_change("PUT", path, new, condition, CONFLICT)).status not in CONFLICT:
                break
        return new

    def state_size(self, key: str) -> int:
        # The response to HEAD would lack the details of an error.
        return _size(_read_range(self._client, self._path(key), 0, 1))

    def state_delete(self, key: str) -> None:
        self._client.request(_change("DELETE", self._path(key)))

    def state_delete_if(self, key: str, condition: Callable[[bytes], bool]) -> bool:
        """Deletes a value that meets a condition, unless it changes meanwhile. Returns whether it is gone."""
        path = self._path(key)
        old = self._client.request(Request("GET", path, accept=(404,)))
        if old.status == 404 or not condition(old.body):
            return old.status == 404
        deletion = _change("DELETE", path, b"", {"if-match": old.headers["etag"]}, (404, *CONFLICT))
        return self._client.request(deletion).status not in CONFLICT

    def state_keys(self, prefix: str) -> Iterator[str]:
        after: str | None = ""
        while after is not None:
            path = f"/v1/state/{self.user}?prefix={quote(prefix, safe='')}&after={quote(after, safe='')}"
            page = self._client.request(Request("GET", path)).json()
            yield from (value["key"] for value in page["values"])
            after = page.get("next")

    def state_map(self, key: str, offset: int, length: int | None, pull: bool) -> CopiedValue:
        return CopiedValue(self._client, key, self._path(key), offset, length)

    def lock(self, key: str, shared: bool, local: bool, timeout: float | None) -> None:
        raise NotSupportedError(
            "only a call can hold a lock, so that it is released if its holder fails; take the lock in a "
            "function, or use faasm.state.update(key, change) for an atomic update"
        )

    def unlock(self, key: str, shared: bool, local: bool) -> None:
        raise NotSupportedError("only a call can hold a lock")

    def _path(self, key: str) -> str:
        return f"/v1/state/{self.user}/{quote(key, safe='')}"


class CopiedValue:
    """A private copy of a range, with the push and pull semantics of a node's local replica."""

    def __init__(self, client: BlockingClient, key: str, path: str, offset: int, length: int | None) -> None:
        self._client, self._key, self._path, self._offset = client, key, path, offset
        response = _read_range(client, path, offset, None if length is None else max(length, 1))
        _check_range(key, offset + (length or 0), _size(response))
        self._data = bytearray(response.body[:length])
        # What the value held when each byte was last pulled or pushed.
        self._base = self._data.copy()
        self.view = memoryview(self._data)

    def push(self) -> None:
        data = bytes(self._data)
        starts = range(-(self._offset % CHUNK), len(data), CHUNK)
        chunks = (slice(max(start, 0), min(start + CHUNK, len(data))) for start in starts)
        changed = [chunk for chunk in chunks if data[chunk] != self._base[chunk]]
        if not changed:
            return
        first, end = changed[0].start, changed[-1].stop
        if sum(chunk.stop - chunk.start for chunk in changed) == end - first:
            self._client.request(self._write(first, memoryview(data)[first:end]))
        else:
            # One conditional write makes the chunks visible at once, and keeps what others wrote between them.
            for _ in _attempts(self._key):
                current = self._read(first, end - first)
                merged = bytearray(current.body)
                for chunk in changed:
                    merged[chunk.start - first : chunk.stop - first] = data[chunk]
                request = self._write(first, merged)
                request.headers, request.accept = {"if-match": current.headers["etag"]}, (412,)
                if self._client.request(request).status != 412:
                    break
        self._base[:] = data

    def push_range(self, offset: int, length: int) -> None:
        data = self._data[offset : offset + length]
        self._client.request(self._write(offset, data))
        self._base[offset : offset + length] = data

    def pull(self) -> None:
        if self._data:
            self._base[:] = self._data[:] = self._read(0, len(self._data)).body

    def release(self) -> None:
        self._base = bytearray()

    def _read(self, offset: int, length: int) -> Response:
        response = _read_range(self._client, self._path, self._offset + offset, length)
        if len(response.body) != length:
            raise StaleValueError(f"value {self._key!r} has become shorter than its buffer; create a new buffer")
        return response

    def _write(self, offset: int, data: Bytes) -> Request:
        return _change("PUT", f"{self._path}?offset={self._offset + offset}", data)


def _change(
    method: str, path: str, body: Bytes = b"", headers: dict[str, str] | None = None, accept: tuple[int, ...] = ()
) -> Request:
    """A node responds with 504 if the change of a value may have been applied, so a 503 is safe to repeat."""
    return Request(method, path, body, headers or {}, accept, repeat_if_unavailable=True)


def _read_range(client: BlockingClient, path: str, offset: int, length: int | None) -> Response:
    last = "" if length is None else offset + length - 1
    headers = {"range": f"bytes={offset}-{last}"} if offset or length else {}
    response = client.request(Request("GET", path, headers=headers, accept=(416,)))
    return response._replace(body=b"") if response.status == 416 else response


def _raise_if_damaged(client: BlockingClient, path: str, start: int) -> None:
    """Requests the ranges after an interruption, because a node cannot report an error once a body has begun."""
    try:
        for index in range(MAX_PROBES):
            if not _read_range(client, path, start + index * PROBE_BYTES, PROBE_BYTES).body:
                return
    except StorageError as error:
        raise error from None
    except FaasmError:
        return


def _size(response: Response) -> int:
    content_range = response.headers.get("content-range")
    return int(content_range.rpartition("/")[2]) if content_range else len(response.body)


def _check_range(key: str, end: int, size: int) -> None:
    if end > size:
        raise InvalidArgumentError(f"the range ends at {end}, but value {key!r} has only {size} bytes")


def _attempts(key: str) -> Iterator[None]:
    """Yields for each attempt of an optimistic update, with a randomised exponential backoff."""
    deadline = time.monotonic() + UPDATE_PATIENCE
    backoff = 0.002
    # The module's generator belongs to the program, which may have seeded it.
    jitter = random.SystemRandom()
    while time.monotonic() < deadline:
        yield
        time.sleep(jitter.uniform(0, backoff))
        backoff = min(2 * backoff, MAX_UPDATE_BACKOFF)
    raise TimedOutError(f"value {key!r} kept changing or stayed locked for {UPDATE_PATIENCE:.0f} s; it was not updated")
