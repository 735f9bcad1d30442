"""The request and the response of an endpoint, which the node exchanges by the rules of CGI."""

from __future__ import annotations

import os
import select

from .restore import snapshot_variables

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable

# The variable in which the node lists the names of the request's variables.
_INDEX = b"FAASM_REQUEST"
# Precedes the name of a request's variable if the function has one of the same name.
_SHADOWED_PREFIX = b"FAASM_REQUEST_"
# These describe the endpoint rather than the request, and are also set during the upload.
_KEPT = (b"GATEWAY_INTERFACE", b"SCRIPT_NAME")
# With variables of these names, a function states its public URL.
_OVERRIDES = (b"SCRIPT_NAME", b"REQUEST_SCHEME", b"HTTPS")
_VARIABLES = frozenset(
    "AUTH_TYPE CONTENT_LENGTH CONTENT_TYPE GATEWAY_INTERFACE HTTPS PATH_INFO QUERY_STRING REMOTE_ADDR REMOTE_HOST "  # noqa: SIM905
    "REMOTE_PORT REMOTE_USER REQUEST_METHOD REQUEST_SCHEME REQUEST_URI SCRIPT_NAME SERVER_NAME SERVER_PORT "
    "SERVER_PROTOCOL SERVER_SOFTWARE".split()
)
_TOKEN_CHARACTERS = "!#$%&'*+-.^_`|~0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"


def take_request() -> dict[str, str] | None:
    """Moves the request's variables out of `os.environ`, and returns them as Latin-1 text. None without a request."""
    environment: dict[bytes, bytes] = os.environ._data  # type: ignore[attr-defined]
    variables = {}
    if (index := environment.pop(_INDEX, None)) is not None:
        for name in index.split():
            value = environment.pop(name, b"")
            if name in _KEPT:
                environment[name] = value
            elif name in snapshot_variables:
                # The import set this variable, and the request has replaced it.
                environment[name] = snapshot_variables[name]
            variables[name.removeprefix(_SHADOWED_PREFIX).decode()] = value.decode("latin-1")
        for name in _OVERRIDES:
            if name in environment:
                variables[name.decode()] = environment[name].decode("latin-1")
    elif b"REQUEST_METHOD" in environment:
        # A node of version 0.3 provides no index.
        for name, value in environment.items():
            text = name.decode("latin-1")
            if text in _VARIABLES or (text[:5] == "HTTP_" and snapshot_variables.get(name) != value):
                variables[text] = value.decode("latin-1")
    else:
        return None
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


def is_disconnected() -> bool:
    """Returns whether the client has left, so that the node discards the rest of the response."""
    poller = select.poll()
    poller.register(1, select.POLLOUT)
    return any(events & (select.POLLHUP | select.POLLERR) for _, events in poller.poll(0))


def complete() -> None:
    """Completes the response, so that the client does not wait for the rest of the call."""
    os.dup2(2, 1)


def send_error(status: int, text: str) -> None:
    """Sends a whole response on behalf of the application."""
    headers = [("Content-Type", "text/plain; charset=utf-8"), ("Content-Length", str(len(text)))]
    write(format_head(str(status), headers) + text.encode("ascii"))
    complete()
