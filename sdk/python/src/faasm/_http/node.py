"""One node of the cluster, as this client sees it."""

from __future__ import annotations

import socket
from typing import Any
from urllib.parse import quote, urlsplit

from ..errors import InvalidArgumentError
from .config import is_loopback


class Node:
    """A node's address and health.

    A node is `up` from a successful probe, which verifies that it belongs to the cluster, until a
    connection to it fails. Only a node that is up receives the token.
    """

    def __init__(self, url: str, token: str | None) -> None:
        try:
            parts = urlsplit(url)
            self.tls = parts.scheme == "https"
            self.port = parts.port or (443 if self.tls else 80)
            self.host = (parts.hostname or "").encode("idna").decode()
            if parts.scheme not in ("http", "https") or not self.host or url.split() != [url]:
                raise ValueError(url)
        except ValueError:
            raise InvalidArgumentError(
                f"invalid cluster address `{url}`: expected http://HOST:PORT or https://HOST:PORT of one of its nodes"
            ) from None
        if token and not self.tls and not is_loopback(self.host):
            raise InvalidArgumentError(f"cannot send a token to {url} over an unencrypted connection; use https://")
        self.authority = f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"
        self.prefix = quote(parts.path, safe="/%")
        self.url = f"{parts.scheme}://{self.authority}{self.prefix}"
        self.credentials = {"authorization": f"Bearer {token}"} if token else {}
        # The node's id, once it is known.
        self.name: str | None = None
        self.up = False
        # Why it is not up.
        self.problem = "not contacted yet"
        # The resolved address, so that invocations never block on DNS.
        self.family = socket.AF_INET
        self.address: Any = None
        # Whether the other nodes consider it alive, and whether it is being drained.
        self.has_session = True
        self.draining = False
        # Times are those of `time.monotonic()`.
        self.avoid_until = 0.0
        self.heard_at = 0.0
        self.probe_at = 0.0
        self.failed_probes = 0

    def is_preferred(self, now: float) -> bool:
        """Whether the node is expected to accept requests."""
        return self.has_session and not self.draining and now >= self.avoid_until


def configure_socket(sock: socket.socket) -> None:
    """Sends small requests at once, and keeps firewalls from dropping the connection of a long call."""
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    if hasattr(socket, "TCP_KEEPIDLE"):
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 60)
