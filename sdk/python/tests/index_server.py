"""Package indexes on loopback, whose packages say which index they come from."""

from __future__ import annotations

import base64
import contextlib
import hashlib
import io
import tarfile
import threading
import zipfile
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

# It builds the wheel of `source`, whose origin is that of the build dependency.
BACKEND = """
import zipfile, tool
def build_wheel(directory, *_, **__):
    name = "source-1-py3-none-any.whl"
    with zipfile.ZipFile(f"{directory}/{name}", "w") as wheel:
        wheel.writestr("source.py", f"ORIGIN = {tool.ORIGIN!r}")
        wheel.writestr("source-1.dist-info/METADATA", "Metadata-Version: 2.1\\nName: source\\nVersion: 1\\n")
        wheel.writestr("source-1.dist-info/WHEEL", "Wheel-Version: 1.0\\nRoot-Is-Purelib: true\\nTag: py3-none-any\\n")
        wheel.writestr("source-1.dist-info/RECORD", "source.py,,\\n")
    return name
"""
BUILD_SYSTEM = '[build-system]\nrequires = ["tool"]\nbuild-backend = "backend"\nbackend-path = ["."]\n'


def wheel(name: str, version: str, origin: str, requires: str = "", tag: str = "py3-none-any") -> tuple[str, bytes]:
    """The name and content of a wheel with one module, whose ORIGIN is the origin followed by the version."""
    info = f"{name}-{version}.dist-info"
    metadata = f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n"
    files = {
        f"{name}.py": f"ORIGIN = '{origin} {version}'",
        f"{info}/METADATA": metadata + (f"Requires-Dist: {requires}\n" if requires else ""),
        f"{info}/WHEEL": f"Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: {tag}\n",
    }
    record = ""
    for path, text in files.items():
        digest = base64.urlsafe_b64encode(hashlib.sha256(text.encode()).digest()).decode().rstrip("=")
        record += f"{path},sha256={digest},{len(text)}\n"
    files[f"{info}/RECORD"] = f"{record}{info}/RECORD,,\n"
    data = io.BytesIO()
    with zipfile.ZipFile(data, "w") as archive:
        for path, text in files.items():
            archive.writestr(zipfile.ZipInfo(path), text)
    return f"{name}-{version}-{tag}.whl", data.getvalue()


def source_distribution() -> tuple[str, bytes]:
    """The name and content of the package `source`, which needs the package `tool` to build."""
    data = io.BytesIO()
    with tarfile.open(fileobj=data, mode="w:gz") as archive:
        for name, text in {"pyproject.toml": BUILD_SYSTEM, "backend.py": BACKEND}.items():
            member = tarfile.TarInfo(f"source-1/{name}")
            member.size = len(text)
            archive.addfile(member, io.BytesIO(text.encode()))
    return "source-1.tar.gz", data.getvalue()


class Index(ThreadingHTTPServer):
    """Serves the simple repository API at `url`, and a page with all files at `flat_url`."""

    def __init__(self, name: str) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.name = name
        self.address = f"http://127.0.0.1:{self.server_port}"
        self.url = f"{self.address}/simple"
        self.flat_url = f"{self.address}/flat"
        self.files: dict[str, bytes] = {}
        # The Requires-Python of some files, escaped for HTML.
        self.requires_python: dict[str, str] = {}
        self.requests: list[str] = []
        # If set, the status of every response.
        self.status: int | None = None
        # If set, the `USER:PASSWORD` that requests need.
        self.credentials: str | None = None
        # The status of a request without them.
        self.denied_status = 401
        threading.Thread(target=self.serve_forever, args=(0.01,), daemon=True).start()

    def publish(self, name: str, version: str, requires: str = "", tag: str = "py3-none-any") -> None:
        """Adds a wheel."""
        self.files.update([wheel(name, version, self.name, requires, tag)])

    def stop(self) -> None:
        """Closes the port."""
        self.shutdown()
        self.server_close()


class _Handler(BaseHTTPRequestHandler):
    server: Index

    def do_GET(self) -> None:
        status, body = self._response()
        self.send_response(status)
        self.send_header("Content-Type", "text/html")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        if self.command == "GET":
            # uv closes the connection once it has read a wheel's metadata.
            with contextlib.suppress(ConnectionError):
                self.wfile.write(body)

    do_HEAD = do_GET

    def _response(self) -> tuple[int, bytes]:
        index = self.server
        index.requests.append(self.path)
        if index.status:
            return index.status, b""
        given = base64.b64decode(self.headers.get("Authorization", "").removeprefix("Basic ")).decode()
        if index.credentials not in (None, given):
            return index.denied_status, b""
        kind, _, name = self.path.strip("/").partition("/")
        if kind == "files" and name in index.files:
            return 200, index.files[name]
        links = [
            f'<a href="/files/{file}#sha256={hashlib.sha256(data).hexdigest()}" '
            + (f'data-requires-python="{index.requires_python[file]}"' if file in index.requires_python else "")
            + f">{file}</a>"
            for file, data in index.files.items()
            if kind == "flat" or file.startswith(f"{name}-")
        ]
        return 200 if links else 404, "\n".join(links).encode()

    def log_message(self, format: str, *args: object) -> None:
        pass
