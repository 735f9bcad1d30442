"""A WSGI application that runs both as a function and under gunicorn. Files in the working directory are its flags."""

import functools
import os
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from flask import Flask, redirect, request, url_for

app = Flask(__name__)
os.environ["HTTP_IMPORTED"] = "by the import"
TIMEOUT_AT_IMPORT = os.environ.get("HTTP_TIMEOUT")


@app.route("/describe/<path:rest>", methods=["GET", "POST"])
def describe(rest: str) -> dict[str, Any]:
    return {
        "url": request.url,
        "rest": rest,
        "headers": dict(request.headers),
        "body": request.get_data(as_text=True),
        "variables": {name: os.environ.get(name) for name in request.args.getlist("variable")},
        "at import": TIMEOUT_AT_IMPORT,
    }


@app.get("/origin")
def origin() -> Any:
    return redirect(url_for("link", _external=True))


@app.get("/client")
def client() -> str:
    return request.remote_addr


@app.get("/link")
@functools.cache
def link() -> str:
    return url_for("static", filename="site.css")


@app.route("/flag/<name>", methods=["GET", "POST"])
def flag(name: str) -> str:
    if request.method == "POST":
        Path(name).touch()
    return str(Path(name).exists())


@app.post("/upload/<name>")
def upload(name: str) -> list[Any]:
    Path(f"{name}-started").touch()
    return [request.environ.get("CONTENT_LENGTH"), request.get_data(as_text=True)]


@app.get("/work/<name>")
def work(name: str) -> str:
    Path(f"{name}-started").touch()
    while not Path(f"{name}-continue").exists():
        time.sleep(0.02)
    Path(f"{name}-finished").touch()
    return "done"


@app.get("/stream/<name>")
def stream(name: str) -> Iterator[str]:
    Path(f"{name}-started").touch()
    try:
        while True:
            yield "tick\n"
            time.sleep(0.02)
    finally:
        Path(f"{name}-finished").touch()


if "GATEWAY_INTERFACE" in os.environ:
    assert app.test_client().get("/origin", follow_redirects=True).status_code == 200
