"""Projects that `django-admin startproject` has created."""

from __future__ import annotations

import re
import subprocess
import sys
import unittest
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlencode

from support import COMMAND_TIMEOUT, eventually, needs_runtime

from .oracles import is_idle
from .project import cluster
from .servers import Server, endpoint, needs_reference_servers, reference

__all__ = ["Django"]

WARM_UP = """
from django.test import Client
assert Client(headers={"host": "localhost"}).get("/admin/", follow=True).status_code == 200
"""
WRITABLE_DATABASE = """
DATABASES["default"]["NAME"] = "site.sqlite3"
PASSWORD_HASHERS = ["django.contrib.auth.hashers.MD5PasswordHasher"]
"""
CREATE_USER = "from django.contrib.auth.models import User; User.objects.create_superuser('ada', password='secret')"


def start_project(name: str, additions: dict[str, str]) -> Path:
    command = [sys.executable, "-m", "django", "startproject", name]
    subprocess.run(command, cwd=cluster.directory, check=True, timeout=COMMAND_TIMEOUT)
    for file, text in additions.items():
        path = cluster.directory / name / name / file
        path.write_text(path.read_text() + text)
    return cluster.directory / name


def deploy(directory: Path, *flags: str) -> Server:
    name = f"{cluster.user}/{directory.name}"
    cluster.run("upload", name, directory, "--http", "--public", *flags)
    return endpoint(name)


def links(page: str) -> list[str]:
    return re.findall(r'(?:href|src|action)="(/[^"]*)"', page)


@needs_runtime
@needs_reference_servers
class Django(unittest.TestCase):
    def test_an_unchanged_project_responds_as_under_gunicorn(self) -> None:
        directory = start_project("fresh", {})
        servers = deploy(directory), reference(type(self), "gunicorn", directory, "fresh.wsgi", {})
        for path, status in (("/", 200), ("/admin", 301), ("/admin/", 302), ("/admin/login/", 200), ("/missing", 404)):
            actual, expected = (server.request(path) for server in servers)
            self.assertEqual((actual.status, expected.status), (status, status), path)
            self.assertEqual(actual.headers["Location"], expected.headers["Location"])
            self.assertEqual(links(actual.text), links(expected.text))

    def test_links_have_the_prefix_of_the_request_after_a_warm_up(self) -> None:
        by_path = deploy(start_project("warm", {"wsgi.py": WARM_UP}))
        self.assertIn("/admin/warm/static/admin/css/base.css", links(by_path.request("/admin/login/").text))
        cluster.run("config", by_path.name, "--domain", "warm.localhost")
        for server, host in ((by_path, "localhost"), (by_path._replace(prefix=""), "warm.localhost")):
            page = server.request("/admin/login/", None, {"Host": host}).text
            self.assertIn(f"{server.prefix}/static/admin/css/base.css", links(page))

    def test_a_user_that_manage_py_created_logs_in_with_a_slow_chunked_form(self) -> None:
        directory = start_project("stored", {"settings.py": WRITABLE_DATABASE})
        manage = f"{cluster.user}/manage"
        cluster.run("upload", manage, directory)
        cluster.run("invoke", manage, "--", "migrate")
        cluster.run("invoke", manage, "--", "shell", "--command", CREATE_USER)
        server, token = deploy(directory), "a" * 32

        def form() -> Iterator[bytes]:
            yield b"username=ada&"
            eventually(lambda: not is_idle(), "the call starts without the whole body")
            yield urlencode({"password": "secret", "csrfmiddlewaretoken": token}).encode()

        headers = {"Content-Type": "application/x-www-form-urlencoded", "Cookie": f"csrftoken={token}"}
        reply = server.request("/admin/login/", form(), headers)
        self.assertEqual(reply.status, 302, reply.text)
        cookies = "; ".join(cookie.partition(";")[0] for cookie in reply.headers.get_all("Set-Cookie"))
        self.assertIn("Site administration", server.request("/admin/", None, {"Cookie": cookies}).text)
