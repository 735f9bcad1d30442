"""The messages between a task and its driver's file server. After a line with the token, each is a line of JSON."""

from __future__ import annotations

import dataclasses
import json
from typing import Any

HOST = "127.0.0.1"
# The server sends this after it has verified the token, and before it reads a request. JSON ignores it.
AUTHENTICATED = b" "
# A path with this prefix always means the node's file.
NODE_ROOT = "/."
PROJECT = "/opt/app"
# Stands for the task while the modules are imported, which precedes its request.
IMPORTS = 0
# The numbers of these flags differ between WASI and the driver's system, so they are sent by name.
OPEN_FLAGS = ("O_CREAT", "O_EXCL", "O_TRUNC", "O_APPEND", "O_DIRECTORY", "O_NOFOLLOW")


@dataclasses.dataclass
class Request:
    """An operation on one path, or on two for `rename` and `link`."""

    operation: str
    paths: list[str]  # Absolute paths on the driver.
    node_paths: list[str]  # What the same paths mean among the files that the user has uploaded.
    arguments: dict[str, Any]
    task: int  # The driver's task that this one descends from, or `IMPORTS`.
    module: str = ""  # The user's module whose import makes the request.
    replay: str = ""  # Tells that import from others of the same module.


@dataclasses.dataclass
class Response:
    """The outcome of a request."""

    value: Any = None
    error: str | None = None  # The name of an error number.
    message: str = ""
    is_on_node: bool = False  # The paths belong to the node, so the task performs the operation itself.
    is_skipped: bool = False  # The request is a change by a repeated import.


def is_query(operation: str, arguments: dict[str, Any]) -> bool:
    """Tells whether an operation changes nothing."""
    if operation == "open":
        return "O_RDONLY" in arguments["flags"] and {"O_CREAT", "O_TRUNC"}.isdisjoint(arguments["flags"])
    return operation in ("stat", "list", "access", "readlink", "is_open")


def encode(message: Request | Response) -> bytes:
    """Returns the line for a message."""
    return json.dumps(vars(message)).encode() + b"\n"
