"""Serves one request with a WSGI application, as PEP 3333 specifies. Both bodies are streamed."""

from __future__ import annotations

import errno
import sys

from . import cgi, wsgi_input

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any


class _Disconnected(BrokenPipeError):
    """The client has left."""


class _Response:
    """Holds back the head until the body starts, so that an error can still replace it."""

    def __init__(self) -> None:
        self.head: bytes | None = None
        self.is_started = False
        self.is_broken = False

    def start(self, status: str, headers: list[tuple[str, str]], exc_info: Any = None) -> Callable[[bytes], None]:
        if exc_info and self.is_started:
            raise exc_info[1].with_traceback(exc_info[2])
        if not exc_info and self.head is not None:
            raise RuntimeError("start_response was called twice without exc_info")
        if not isinstance(status, str) or not status[:3].isdigit() or status[3:4] not in ("", " "):
            raise ValueError(f"the status must be a str such as '200 OK', not {status!r}")
        self.head = cgi.format_head(status, headers)
        return self.write

    def write(self, data: bytes) -> None:
        if not isinstance(data, (bytes, bytearray, memoryview)):
            raise TypeError(f"a response body must be an iterable of bytes, but it has a {type(data).__name__}")
        if self.head is None:
            raise RuntimeError("the application did not call start_response")
        if not self.is_started:
            self.is_started = True
            cgi.write(self.head)
        elif self.is_broken:
            raise _Disconnected(errno.EPIPE, "the client has disconnected")
        else:
            # As on a socket, the first write after a disconnect still succeeds.
            self.is_broken = cgi.is_disconnected()
        if data:
            cgi.write(data)


def _add_wsgi_variables(environ: dict[str, Any]) -> None:
    body = wsgi_input.open_unsized(environ) if "HTTP_TRANSFER_ENCODING" in environ else sys.stdin.buffer
    environ["wsgi.version"] = (1, 0)
    environ["wsgi.url_scheme"] = environ.get("REQUEST_SCHEME", "http")
    environ["wsgi.input"] = body
    environ["wsgi.input_terminated"] = True
    environ["wsgi.errors"] = sys.stderr
    environ["wsgi.multithread"] = False
    environ["wsgi.multiprocess"] = True
    environ["wsgi.run_once"] = True


def serve(application: Any, environ: dict[str, Any]) -> int:
    """Serves the call's request, and returns the exit code. If this raises, the node sends a 500 or aborts."""
    try:
        _add_wsgi_variables(environ)
    except wsgi_input.BodyTooLarge as error:
        cgi.send_error(413, str(error))
        return 0
    response = _Response()
    body: Any = None
    try:
        body = application(environ, response.start)
        for data in body:
            if data:
                response.write(data)
        if not response.is_started:
            response.write(b"")
    except _Disconnected:
        print("faasm: the client disconnected before the end of the response", file=sys.stderr)
    finally:
        if hasattr(body, "close"):
            body.close()
    return 0
