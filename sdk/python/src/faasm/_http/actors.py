"""Actors, over the HTTP API."""

from __future__ import annotations

import math
import threading
from typing import TYPE_CHECKING
from urllib.parse import quote

from ..errors import NotSupportedError
from .blocking import BlockingClient, Request
from .call import qualified_name
from .messages import Message, Sender

if TYPE_CHECKING:
    from .._call import ActorTarget
    from .loop import EventLoop

# An idle sender is worth keeping, because its next batch acknowledges the replies that the actor retains.
_IDLE_SENDERS = 4096


def messages_path(user: str, function: str, target: ActorTarget, timeout: float | None) -> bytes:
    """Returns the path and query of a batch of messages, without its numbers."""
    query = f"actor={quote(target.key, safe='')}" + ("&must_exist" if target.must_exist else "")
    query += "" if timeout is None else f"&timeout={math.ceil(timeout * 1000)}ms"
    return f"/v1/functions/{qualified_name(user, function)}/messages?{query}".encode()


class HttpActors:
    """The part of the backend for actors."""

    client: BlockingClient
    user: str
    _loop: EventLoop

    def __init__(self) -> None:
        self._senders: dict[bytes, Sender] = {}
        self._senders_lock = threading.RLock()
        self._prune_at = _IDLE_SENDERS

    def send_message(self, message: Message) -> None:
        """Passes a message to the sender for its actor."""
        address = message.path.partition(b"&")[0]
        with self._senders_lock:
            if address not in self._senders:
                if len(self._senders) >= self._prune_at:
                    self._senders = {other: sender for other, sender in self._senders.items() if not sender.is_idle()}
                    self._prune_at = 2 * len(self._senders) + _IDLE_SENDERS
                self._senders[address] = Sender(self._loop)
            self._senders[address].send(message)

    def actor_post(self, function: str, key: str, data: object) -> None:
        raise NotSupportedError("only a function can post a message; use faasm.invoke_async(..., actor=KEY)")

    def actor_exists(self, function: str, key: str) -> bool:
        return self._request_actor("GET", function, key)

    def actor_delete(self, function: str, key: str) -> bool:
        return self._request_actor("DELETE", function, key)

    def _request_actor(self, method: str, function: str, key: str) -> bool:
        path = f"/v1/actors/{qualified_name(self.user, function)}?actor={quote(key, safe='')}"
        return self.client.request(Request(method, path, accept=(404,))).status != 404

    def actor_keys(self, function: str) -> list[str]:
        """Lists the actors of one of the user's functions."""
        keys: list[str] = []
        path = first = f"/v1/actors?function={qualified_name(self.user, function)}&limit=1000"
        while True:
            page = self.client.request(Request("GET", path)).json()
            keys += [actor["key"] for actor in page["actors"]]
            if not page.get("next"):
                return keys
            path = f"{first}&after={quote(page['next'], safe='')}"
