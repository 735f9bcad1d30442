"""Objects and their sessions over HTTP."""

from __future__ import annotations

import io
import json
import time
from collections.abc import Sequence
from typing import IO, TYPE_CHECKING

from .._objects import ObjectReader, object_origin
from ..errors import NodeLostError
from .blocking import RECONNECT_INTERVAL, BlockingClient, Download, Request
from .cluster import UNAVAILABLE_PATIENCE

if TYPE_CHECKING:
    from .._call import Bytes


class _Reader(ObjectReader):
    """Streams an object, and resumes through another node if the download is interrupted."""

    def __init__(self, client: BlockingClient, user: str, reference: bytes) -> None:
        super().__init__(reference)
        self._client = client
        self._path = f"/v1/objects/{user}/{reference.hex()}"
        self._download: Download | None = None

    def fetch(self, buffer: memoryview) -> int:
        deadline = None
        while True:
            if self._download is None:
                request = Request("GET", f"{self._path}?offset={self.offset}", node=object_origin(self.reference))
                self._download = self._client.stream(request)
            try:
                return self._download.read_into(buffer)
            except NodeLostError:
                self._end_download()
                deadline = deadline or time.monotonic() + UNAVAILABLE_PATIENCE
                if time.monotonic() > deadline:
                    raise
            time.sleep(RECONNECT_INTERVAL)

    def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        self._end_download()
        return super().seek(offset, whence)

    def close(self) -> None:
        self._end_download()
        super().close()

    def _end_download(self) -> None:
        download, self._download = self._download, None
        if download is not None:
            download.close()


class HttpObjects:
    """The object operations of `Backend`, and the sessions that own a driver's objects."""

    client: BlockingClient
    user: str
    _hold: Download | None = None

    def object_put(self, parts: Sequence[Bytes] | IO[bytes], session: bytes | None) -> bytes:
        assert session is not None, "only a function has a call tree"
        body = list(parts) if isinstance(parts, Sequence) else parts
        # A second object changes no other, and is freed with the session.
        request = Request("POST", f"{self._session_path(session)}/objects", body, repeat_if_unavailable=True)
        response = self.client.request(request)
        return bytes.fromhex(response.json()["object"])

    def object_open(self, reference: bytes) -> ObjectReader:
        return _Reader(self.client, self.user, reference)

    def object_release(self, references: Sequence[bytes]) -> None:
        body = json.dumps({"objects": [reference.hex() for reference in references]}).encode()
        headers = {"content-type": "application/json"}
        self.client.request(Request("POST", f"/v1/object-releases/{self.user}", body, headers, is_idempotent=True))

    def renew_session(self, session: bytes, hold_query: str = "") -> float:
        """Extends the lease of a session's objects, and returns its duration in seconds.

        A node goes on renewing it while a connection stays open, so that it survives a suspension of this process.
        `hold_query` tells that node what else to delete if this process dies.
        """
        response = self.client.request(Request("PUT", self._session_path(session), is_idempotent=True))
        hold = self.client.stream(Request("PUT", f"{self._session_path(session)}/hold{hold_query}", is_idempotent=True))
        hold.reset_at_exit(True)  # Only a reset tells the node that this process has died.
        self.replace_hold(hold)
        if self.client.is_closed:
            self.replace_hold(None)
        return float(response.json()["lease_ms"]) / 1000

    def replace_hold(self, hold: Download | None) -> None:
        """Closes the connection through which a node renews the lease, in an orderly way."""
        previous, self._hold = self._hold, hold
        if previous is not None:
            previous.reset_at_exit(False)
            previous.shut_down()
            previous.close()

    def abandon_hold(self) -> None:
        """Closes a forked child's descriptor, without changing the connection that it shares with its parent."""
        hold, self._hold = self._hold, None
        if hold is not None:
            hold.close()

    def close_session(self, session: bytes) -> None:
        """Frees a session's objects."""
        self.client.request(Request("DELETE", self._session_path(session), is_idempotent=True))

    def _session_path(self, session: bytes) -> str:
        return f"/v1/object-sessions/{self.user}/{session.hex()}"
