"""The request and the response of an endpoint, which the node exchanges by the rules of CGI."""

from __future__ import annotations

import os

import _faasm

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable

_VARIABLES = frozenset(
    "AUTH_TYPE CONTENT_LENGTH CONTENT_TYPE GATEWAY_INTERFACE HTTPS PATH_INFO QUERY_STRING REMOTE_ADDR REMOTE_HOST "  # noqa: SIM905
    "REMOTE_PORT REMOTE_USER REQUEST_METHOD REQUEST_SCHEME REQUEST_URI SCRIPT_NAME SERVER_NAME SERVER_PORT "
    "SERVER_PROTOCOL SERVER_SOFTWARE".split()
)
_TOKEN_CHARACTERS = "!#$%&'*+-.^_`|~0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"


def request_variables() -> dict[str, str]:
    """Returns the request's variables as Latin-1 text. Other variables are left out, because they may be secrets."""
    variables = {}
    for entry in _faasm.environment().decode("latin-1").split("\0"):
        name, _, value = entry.partition("=")
        if name in _VARIABLES or name[:5] == "HTTP_":
            variables[name] = value
    # Frameworks answer an empty path with a redirect, which the senders of webhooks do not follow.
    variables["PATH_INFO"] = variables.get("PATH_INFO") or "/"
    return variables


def format_head(status: str, headers: Iterable[tuple[str, str]]) -> bytes:
    """Returns the head of a response. Rejects text that would change its structure."""
    lines = [f"Status: {status}"]
    for name, value in headers:
        if not isinstance(name, str) or not isinstance(value, str):
            raise TypeError(f"the name and the value of a response header must be str: {(name, value)!r}")
        if not name or name.strip(_TOKEN_CHARACTERS) or name.lower() == "status":
            raise ValueError(f"invalid name of a response header: {name!r}")
        lines.append(f"{name}: {value}")
    for line in lines:
        if "\n" in line or "\r" in line or "\0" in line:
            raise ValueError(f"a response header must not contain a line break or NUL: {line!r}")
    lines.append("\r\n")
    return "\r\n".join(lines).encode("latin-1")


def write(data: bytes) -> None:
    """Appends to the response, and blocks while the client is not reading."""
    written = os.write(1, data)
    while written < len(data):
        written += os.write(1, memoryview(data)[written:])
