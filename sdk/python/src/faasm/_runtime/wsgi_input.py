"""The input of a WSGI application when the request's body is still arriving and its length is unknown.

gunicorn streams such a body and omits `CONTENT_LENGTH`, and so does this module. An application that relies on that
variable would then read nothing, so its body is buffered first, as it is by nginx in front of gunicorn.
"""

from __future__ import annotations

import io
import os
import sys

from .preload import project_sources

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

_READ_BYTES = 1 << 20
# The buffer takes memory of the node. This is also the limit for the input of a call.
_MAX_BUFFERED_BYTES = 256 << 20
_BUFFER_FILE = "/tmp/.faasm-request-body"
# These frameworks ignore `wsgi.input_terminated`.
_NEED_A_LENGTH = ("django.core.handlers.wsgi", "bottle", "falcon", "cherrypy", "web.application")


class BodyTooLarge(Exception):
    """A body that must be buffered exceeds the limit."""


class _Body(io.BufferedReader):
    """Its `read` does not allocate what it is asked for, which is often the application's limit."""

    def read(self, size: int | None = -1, /) -> bytes:
        if size is None or size <= _READ_BYTES:
            return super().read(size)
        parts = []
        while size > 0 and (part := super().read(min(size, _READ_BYTES))):
            parts.append(part)
            size -= len(part)
        return b"".join(parts)


def open_unsized(environ: dict[str, Any]) -> io.BufferedReader:
    """Returns the body, and corrects `CONTENT_LENGTH`, which the node has set to an upper bound."""
    environ.pop("CONTENT_LENGTH", None)
    if not _needs_length():
        return _Body(io.FileIO(0, closefd=False))
    file = io.FileIO(_BUFFER_FILE, "x+")
    os.unlink(_BUFFER_FILE)
    while part := os.read(0, _READ_BYTES):
        if file.tell() + len(part) > _MAX_BUFFERED_BYTES:
            file.close()
            raise BodyTooLarge(f"A request body of more than {_MAX_BUFFERED_BYTES >> 20} MiB needs a Content-Length")
        while part:
            part = part[file.write(part) :]
    environ["CONTENT_LENGTH"] = str(file.tell())
    del environ["HTTP_TRANSFER_ENCODING"]
    file.seek(0)
    return _Body(file)


def _needs_length() -> bool:
    if any(name in sys.modules for name in _NEED_A_LENGTH):
        return True
    if "werkzeug" in sys.modules:
        return False
    sources = project_sources().replace(b"'", b'"')
    return b'"CONTENT_LENGTH"' in sources and b'"wsgi.input_terminated"' not in sources
