"""The same applications must behave alike as functions and under gunicorn or uvicorn."""

from __future__ import annotations

import json
import unittest
from collections.abc import Iterator

from support import SDK, eventually, needs_runtime

from .project import Project, cluster
from .servers import Server, endpoint, needs_reference_servers, reference, same_version

__all__ = ["LikeGunicorn", "LikeUvicorn"]

VARIABLES = {"HTTP_PASSWORD": "secret", "HTTP_BOTH": "variable", "CONTENT_TYPE": "own/type", "REMOTE_ADDR": "own"}
FORWARDED = {"X-Forwarded-Proto": "https", "X-Forwarded-For": "192.0.2.7"}


def is_idle() -> bool:
    return not json.loads(cluster.run("ps", "--json").stdout)["calls"]


class Comparison(unittest.TestCase):
    framework: str
    program: str

    @classmethod
    def upload(cls, name: str, *flags: str) -> Project:
        source = (SDK / f"tests/applications/{cls.framework}_app.py").read_text()
        settings = [f"--{'secret' if 'PASSWORD' in key else 'env'}={key}={value}" for key, value in VARIABLES.items()]
        files = {"requirements.txt": same_version(cls.framework)}
        return Project(name, source, "--http", "--public", *settings, *flags, files=files)

    @classmethod
    def setUpClass(cls) -> None:
        project = cls.upload(cls.framework)
        cls.messages = project.upload.stderr
        cls.function = endpoint(project.name)
        cls.oracle = reference(cls, cls.program, project.directory, "main:app", VARIABLES)
        cls.servers = (cls.oracle, cls.function)

    def describe_variables(self, server: Server, headers: dict[str, str]) -> dict[str, object]:
        names = [*VARIABLES, "HTTP_TIMEOUT", "HTTP_IMPORTED", "HTTP_HOST", "SERVER_NAME", "FAASM_REQUEST_HTTP_BOTH"]
        reply = server.request("/describe/x?" + "&".join(f"variable={name}" for name in names), None, headers)
        return json.loads(reply.text) | {"url": None}

    def assert_separation(self, function: Server) -> None:
        for headers in ({}, dict.fromkeys(["Timeout", "Both", "Imported", "Content-Type"], "header")):
            self.assertEqual(self.describe_variables(function, headers), self.describe_variables(self.oracle, headers))

    def assert_finishes_after_a_disconnect(self, route: str) -> None:
        name = f"{self.framework}-{route}"
        for server in self.servers:
            with server.send(f"/{route}/{name}"):
                server.wait_for_flag(f"{name}-started")
            server.set_flag(f"{name}-continue")
            server.wait_for_flag(f"{name}-finished")
        eventually(is_idle, "the call completes")

    def test_variables_are_not_headers_and_headers_are_not_variables(self) -> None:
        self.assert_separation(self.function)

    def test_the_url_the_headers_and_the_body_are_the_same(self) -> None:
        headers = {"Content-Type": "text/csv", "Cookie": "a=1; b=2", "X-Empty": "", "X-Name": "é=1"}
        expected, actual = (it.request("/describe/caf%C3%A9/a%20b?q=%2B", b"a,b", headers) for it in self.servers)
        self.assertEqual(json.loads(actual.text), json.loads(expected.text))

    def test_a_slow_chunked_body_streams_without_a_length(self) -> None:
        def parts(server: Server) -> Iterator[bytes]:
            yield b"first "
            server.wait_for_flag(f"{self.framework}-upload-started")
            yield b"second"

        for server in self.servers:
            reply = server.request(f"/upload/{self.framework}-upload", parts(server))
            self.assertEqual(json.loads(reply.text), [None, "first second"], server.name)

    def test_a_redirect_has_the_scheme_of_a_local_proxy(self) -> None:
        for headers, scheme in (({}, "http:"), (FORWARDED, "https:")):
            expected, actual = (it.request("/origin", None, headers).headers["Location"] for it in self.servers)
            self.assertEqual(actual, expected)
            self.assertTrue(actual.startswith(scheme), actual)

    def test_the_client_address_comes_from_a_local_proxy(self) -> None:
        # gunicorn leaves X-Forwarded-For to the application.
        for server in self.servers if self.program == "uvicorn" else [self.function]:
            self.assertEqual(server.request("/client").text, "127.0.0.1")
            self.assertEqual(server.request("/client", None, FORWARDED).text, "192.0.2.7")

    def test_a_handler_finishes_after_a_disconnect(self) -> None:
        self.assert_finishes_after_a_disconnect("work")

    def test_an_endless_stream_is_closed_after_a_disconnect(self) -> None:
        self.assert_finishes_after_a_disconnect("stream")


@needs_runtime
@needs_reference_servers
class LikeGunicorn(Comparison):
    framework, program = "flask", "gunicorn"

    def test_the_upload_warns_that_cgi_libraries_would_expose_a_secret(self) -> None:
        self.assertIn("HTTP_PASSWORD for a request header", self.messages)

    def test_an_import_without_a_snapshot_sees_no_headers(self) -> None:
        self.assert_separation(endpoint(self.upload("flask-cold", "--snapshot=false").name))

    def test_a_link_that_the_warm_up_cached_has_the_prefix(self) -> None:
        self.assertEqual(self.function.request("/link").text, self.oracle.request("/link").text)

    def test_adding_a_domain_repeats_the_warm_up_without_the_prefix(self) -> None:
        name = self.upload("flask-domain").name
        cluster.run("config", name, "--domain", "flask.localhost")
        reply = endpoint(name)._replace(prefix="").request("/link", None, {"Host": "flask.localhost"})
        self.assertEqual(reply.text, "/static/site.css")


@needs_runtime
@needs_reference_servers
class LikeUvicorn(Comparison):
    framework, program = "starlette", "uvicorn"

    def test_tasks_finish_after_the_response_and_within_the_lifespan(self) -> None:
        for server in self.servers:
            for name, query, status in (("task", "", 202), ("handled", "raise", 500), ("unhandled", "raise&bare", 500)):
                self.assertEqual(server.request(f"/spawn/{name}?{query}").status, status)
                server.set_flag(f"{name}-continue")
                server.wait_for_flag(f"{name}-finished")
        eventually(is_idle, "the calls complete despite the lifespan's own task")

    def test_a_handler_can_poll_for_a_disconnect(self) -> None:
        self.assert_finishes_after_a_disconnect("watch")

    def test_a_handler_can_wait_for_a_disconnect(self) -> None:
        self.assert_finishes_after_a_disconnect("listen")
