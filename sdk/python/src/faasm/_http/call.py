"""One invocation: its request line, its progress, and the decoding of its outcome."""

from __future__ import annotations

import functools
import json
import math
from typing import TYPE_CHECKING, Protocol
from urllib.parse import quote

from .._call import CallOptions, CallResult
from ..errors import FaasmError, InvalidArgumentError
from .config import NAME
from .response import Response

if TYPE_CHECKING:
    from .._call import Bytes, OnDone, OnLog
    from .._scheduling import Scheduling
    from .node import Node

FRAMES_TYPE = "application/vnd.faasm.frames"
FRAME_HEADER_BYTES = 5


class CallOwner(Protocol):
    """The event loop, as its calls see it."""

    def cancel(self, call: Call) -> None: ...
    def interrupt(self, call: Call) -> None: ...


class Call:
    """An invocation that is queued or in flight."""

    __slots__ = (
        "_loop",
        "call_id",
        "cancelled",
        "data",
        "give_up_at",
        "interruption",
        "is_batch",
        "is_complete",
        "node",
        "not_before",
        "on_done",
        "on_log",
        "path",
        "retries",
    )

    def __init__(self, path: bytes, data: Bytes, on_done: OnDone, loop: CallOwner) -> None:
        self.path = path
        self.data = data
        self.on_done = on_done
        self.on_log: OnLog | None = None
        self.retries = 0
        self.cancelled = False
        self.is_complete = False
        # The query of the request that interrupts it, once that is wanted.
        self.interruption = ""
        # Known once the response has begun.
        self.call_id: str | None = None
        # Set when the cluster is first found unavailable.
        self.give_up_at = math.inf
        # For a batch of messages, `on_log` receives the whole response. It prefers `node`, and sets it when it is sent.
        self.is_batch = False
        self.node: Node | None = None
        self.not_before = 0.0
        self._loop = loop

    def cancel(self) -> None:
        """Cancels the call. This takes no lock, so a finalizer may call it."""
        if not self.cancelled:
            self.cancelled = True
            self._loop.cancel(self)

    def interrupt(self, is_recursive: bool) -> None:
        """Asks the call to stop by itself. This takes no lock either."""
        if not self.interruption:
            self.interruption = "graceful" if is_recursive else "graceful&recursive=false"
            self._loop.interrupt(self)


def qualified_name(user: str, function: str) -> str:
    """Validates `NAME` or `USER/NAME`, and returns the latter."""
    owner, slash, name = function.rpartition("/")
    owner = owner if slash else user
    if not NAME.fullmatch(owner) or not NAME.fullmatch(name):
        raise InvalidArgumentError(f"invalid function name {function!r}: expected NAME or USER/NAME")
    return f"{owner}/{name}"


def invocation_path(user: str, function: str, options: CallOptions) -> bytes:
    """Returns the path and query that invoke a function."""
    query = [("arg", argument) for argument in options.args]
    query += [("env", f"{name}={value}") for name, value in (options.env or {}).items()]
    timeout = None if options.timeout is None else f"{math.ceil(options.timeout * 1000)}ms"
    others = {"timeout": timeout, "mpi": options.ranks, "policy": options.policy, "node": options.node}
    query += [(key, str(value)) for key, value in others.items() if value is not None]
    parameters = "".join(f"&{key}={quote(value, safe='')}" for key, value in query)
    return f"/v1/functions/{qualified_name(user, function)}/invoke?logs{parameters}".encode()


def scheduling_query(wanted: Scheduling) -> bytes:
    """Returns the parameters that follow `invocation_path`."""
    query = {
        "cpus": None if wanted.cpus_millis is None else f"{wanted.cpus_millis / 1000:.3f}",
        "reserve_memory": wanted.reserve_memory,
        "memory_estimate": wanted.memory_estimate,
        "near": wanted.near if isinstance(wanted.near, str) else None,
        "near_object": wanted.near.hex() if isinstance(wanted.near, bytes) else None,
        "batch": wanted.batch,
    }
    return "".join(f"&{key}={quote(str(value), safe='')}" for key, value in query.items() if value is not None).encode()


@functools.lru_cache(maxsize=64)  # The successful calls of one node all have the same summary.
def _parse_summary(payload: bytes) -> tuple[int, str]:
    summary = json.loads(payload)
    return summary["result"], summary["node"]


class FrameDecoder:
    """Decodes the response of a call that has a log."""

    def __init__(self, call_id: str | None) -> None:
        self.call_id = call_id
        self._buffer = bytearray()
        self._output = b""
        self.logs: list[bytes] = []
        self.outcome: CallResult | FaasmError | None = None

    def feed(self, data: Bytes) -> None:
        """Consumes the next bytes of the body, and updates `logs` and `outcome`."""
        buffer = self._buffer
        buffer += data
        while len(buffer) >= FRAME_HEADER_BYTES:
            end = FRAME_HEADER_BYTES + int.from_bytes(buffer[1:FRAME_HEADER_BYTES], "big")
            if len(buffer) < end:
                return
            kind, payload = buffer[:1], bytes(memoryview(buffer)[FRAME_HEADER_BYTES:end])
            del buffer[:end]
            if kind == b"L":
                if payload:  # An empty frame only announces the call.
                    self.logs.append(payload)
            elif kind == b"O":
                self._output = payload
            elif kind == b"R":
                result, node = _parse_summary(payload)
                self.outcome = CallResult(self._output, result, self.call_id, node)
            elif kind == b"E":
                self.outcome = Response(500, {}, payload).error()


class BatchDecoder(FrameDecoder):
    """Passes the response to a batch of messages on as it is."""

    def feed(self, data: Bytes) -> None:
        self.outcome = self.outcome or CallResult(b"", 0)
        if data:
            self.logs.append(bytes(data))
