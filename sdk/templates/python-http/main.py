"""A web endpoint. `app` can be any WSGI application, such as one made with Flask or bottle."""

import sys
from urllib.parse import parse_qs
from wsgiref.types import StartResponse, WSGIEnvironment

PLAIN_TEXT = ("Content-Type", "text/plain; charset=utf-8")


def app(environ: WSGIEnvironment, start_response: StartResponse) -> list[bytes]:
    """Responds to one request."""
    path = environ["PATH_INFO"] or "/"
    # Standard error goes to the call's log.
    print(environ["REQUEST_METHOD"], path, file=sys.stderr)

    if path != "/":
        start_response("404 Not Found", [PLAIN_TEXT])
        return [b"Not found\n"]
    name = parse_qs(environ.get("QUERY_STRING", "")).get("name", ["world"])[0]
    start_response("200 OK", [PLAIN_TEXT])
    return [f"Hello, {name}!\n".encode()]
