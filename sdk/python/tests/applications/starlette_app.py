"""An ASGI application that runs both as a function and under uvicorn. Files in the working directory are its flags."""

import asyncio
import contextlib
import contextvars
import os
from collections.abc import AsyncIterator
from pathlib import Path

from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import JSONResponse, RedirectResponse, Response, StreamingResponse
from starlette.routing import Route
from starlette.types import Receive, Scope, Send

os.environ["HTTP_IMPORTED"] = "by the import"


def path_of(request: Request, suffix: str = "") -> Path:
    return Path(request.path_params["name"] + suffix)


async def describe(request: Request) -> Response:
    variables = {name: os.environ.get(name) for name in request.query_params.getlist("variable")}
    body = (await request.body()).decode()
    return JSONResponse(
        {"url": str(request.url), "headers": dict(request.headers), "body": body, "variables": variables}
    )


async def origin(request: Request) -> Response:
    return RedirectResponse(request.url_for("client"))


async def client(request: Request) -> Response:
    return Response(request.client.host)


async def flag(request: Request) -> Response:
    if request.method == "POST":
        path_of(request).touch()
    return Response(str(path_of(request).exists()))


async def upload(request: Request) -> Response:
    # The timer fires only if waiting for the body does not block the event loop.
    asyncio.get_running_loop().call_later(0.05, path_of(request, "-started").touch)
    return JSONResponse([request.headers.get("content-length"), (await request.body()).decode()])


async def work(request: Request) -> Response:
    path_of(request, "-started").touch()
    while not path_of(request, "-continue").exists():
        await asyncio.sleep(0.02)
    assert not request.state.worker.cancelling(), "the lifespan has ended"
    path_of(request, "-finished").touch()
    return Response("done")


async def spawn(request: Request) -> Response:
    async def spawn_another() -> None:
        await asyncio.sleep(0.02)
        asyncio.create_task(work(request), context=contextvars.Context())

    asyncio.create_task(spawn_another())
    if "raise" in request.query_params:
        raise ValueError("the handler failed")
    return StreamingResponse(iter(["accepted"]), 202)


async def stream(request: Request) -> Response:
    async def ticks() -> AsyncIterator[str]:
        path_of(request, "-started").touch()
        try:
            while True:
                yield "tick\n"
                await asyncio.sleep(0.02)
        finally:
            path_of(request, "-finished").touch()

    return StreamingResponse(ticks())


async def watch(request: Request) -> Response:
    path_of(request, "-started").touch()
    while not await request.is_disconnected():
        await asyncio.sleep(0.02)
    path_of(request, "-finished").touch()
    return Response()


async def listen(request: Request) -> Response:
    path_of(request, "-started").touch()
    while (await request.receive())["type"] != "http.disconnect":
        pass
    path_of(request, "-finished").touch()
    return Response()


@contextlib.asynccontextmanager
async def lifespan(_: Starlette) -> AsyncIterator[dict[str, object]]:
    worker = asyncio.create_task(asyncio.sleep(3600), context=contextvars.Context())
    yield {"worker": worker}
    worker.cancel()


NAMED = (describe, flag, upload, work, spawn, stream, watch, listen)
routes = [Route(f"/{it.__name__}/{{name:path}}", it, methods=["GET", "POST"]) for it in NAMED]
framework = Starlette(routes=[*routes, Route("/origin", origin), Route("/client", client)], lifespan=lifespan)


async def app(scope: Scope, receive: Receive, send: Send) -> None:
    # Without the middleware, the server itself must answer an exception.
    is_bare = b"bare" in scope.get("query_string", b"")
    await (framework.router if is_bare else framework)(scope, receive, send)
