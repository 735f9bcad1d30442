"""Serves one request with an ASGI 3 application. Its lifespan is the call."""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator
from typing import Any

from . import cgi

Message = dict[str, Any]

_READ_BYTES = 256 << 10


def _scope(variables: dict[str, str], state: dict[str, Any]) -> Message:
    headers = {name[5:]: value for name, value in variables.items() if name.startswith("HTTP_")}
    headers.update((name, variables[name]) for name in ("CONTENT_TYPE", "CONTENT_LENGTH") if name in variables)
    if "TRANSFER_ENCODING" in headers:
        # It is only an upper bound.
        headers.pop("CONTENT_LENGTH", None)
    root, path = (variables[name].encode("latin-1").decode(errors="replace") for name in ("SCRIPT_NAME", "PATH_INFO"))
    return {
        "type": "http",
        "asgi": {"version": "3.0", "spec_version": "2.4"},
        "http_version": variables["SERVER_PROTOCOL"].removeprefix("HTTP/").replace("2.0", "2"),
        "method": variables["REQUEST_METHOD"],
        "scheme": variables["REQUEST_SCHEME"],
        "root_path": root,
        "path": root + path,
        "raw_path": variables["REQUEST_URI"].partition("?")[0].encode("latin-1"),
        "query_string": variables["QUERY_STRING"].encode("latin-1"),
        "headers": [
            (name.lower().replace("_", "-").encode(), text.encode("latin-1")) for name, text in headers.items()
        ],
        "client": (variables["REMOTE_ADDR"], int(variables["REMOTE_PORT"])),
        "server": (variables["SERVER_NAME"], int(variables["SERVER_PORT"])),
        "state": state,
    }


class _Exchange:
    """The `receive` and `send` functions of a request."""

    def __init__(self) -> None:
        self.has_more_body = True
        self.is_started = False
        self.completed = asyncio.Event()

    async def receive(self) -> Message:
        if not self.has_more_body or self.completed.is_set():
            await self.completed.wait()
            return {"type": "http.disconnect"}
        body = os.read(0, _READ_BYTES)
        self.has_more_body = bool(body)
        return {"type": "http.request", "body": body, "more_body": self.has_more_body}

    async def send(self, message: Message) -> None:
        expected = "http.response.body" if self.is_started else "http.response.start"
        if message["type"] != expected or self.completed.is_set():
            raise RuntimeError(f"unexpected ASGI message {message['type']!r}")
        if not self.is_started:
            headers = [(name.decode("latin-1"), value.decode("latin-1")) for name, value in message.get("headers", ())]
            cgi.write(cgi.format_head(str(int(message["status"])), headers))
            self.is_started = True
            return
        if body := message.get("body"):
            cgi.write(body)
        if not message.get("more_body"):
            # Replacing the descriptor completes the response, so that the client does not wait for background tasks.
            os.dup2(2, 1)
            self.completed.set()


@contextlib.asynccontextmanager
async def _lifespan(application: Any) -> AsyncIterator[dict[str, Any]]:
    state: dict[str, Any] = {}
    events: asyncio.Queue[Message] = asyncio.Queue()
    replies: asyncio.Queue[Message | None] = asyncio.Queue()

    async def run() -> None:
        # An application without a lifespan raises. One whose lifespan fails sends the traceback in its reply.
        with contextlib.suppress(Exception):
            await application({"type": "lifespan", "asgi": {"version": "3.0"}, "state": state}, events.get, replies.put)
        replies.put_nowait(None)

    async def signal(event: str) -> bool:
        events.put_nowait({"type": f"lifespan.{event}"})
        reply = await replies.get()
        if reply is not None and reply["type"] == f"lifespan.{event}.failed":
            raise RuntimeError(f"the application's {event} failed: {reply.get('message', '')}")
        return reply is not None and reply["type"] == f"lifespan.{event}.complete"

    task = asyncio.create_task(run())
    is_supported = await signal("startup")
    try:
        yield state
    finally:
        if is_supported:
            await signal("shutdown")
        task.cancel()


async def _serve(application: Any) -> None:
    async with _lifespan(application) as state:
        exchange = _Exchange()
        await application(_scope(cgi.request_variables(), state), exchange.receive, exchange.send)
        if not exchange.completed.is_set():
            raise RuntimeError("the application returned without completing its response")


def serve(application: Any) -> None:
    """Serves the call's request. If this raises, the node sends a 500 or aborts the response."""
    asyncio.run(_serve(application))
