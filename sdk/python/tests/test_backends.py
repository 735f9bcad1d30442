"""Packages that maturin and meson-python build: FastAPI's pydantic-core, and the project in `extensions/meson`.

All functions have the same extensions, so that the node compiles only one interpreter.
"""

import importlib.util
import json
import shutil
import subprocess
import unittest
from pathlib import Path

from functions.project import Project, cluster
from functions.servers import endpoint, needs_reference_servers, reference, same_version
from support import COMMAND_TIMEOUT, RUNTIME, SDK, needs_numpy, needs_runtime

setUpModule, tearDownModule = cluster.start, cluster.stop

SHARED_REQUIREMENTS = f"{SDK}/tests/extensions/meson\n{'numpy' if (RUNTIME / 'numpy/python.wasm').exists() else ''}"
JSON = {"Content-Type": "application/json"}


def has_rust_target() -> bool:
    if not shutil.which("rustc"):
        return False
    root = subprocess.check_output(["rustc", "--print=sysroot"], text=True, timeout=COMMAND_TIMEOUT)
    return Path(root.strip(), "lib/rustlib/wasm32-wasip1-threads").is_dir()


@needs_runtime
@needs_reference_servers
@unittest.skipUnless(importlib.util.find_spec("fastapi"), "FastAPI is not installed: run `./scripts/setup --ci`")
@unittest.skipUnless(has_rust_target(), "Rust lacks the target wasm32-wasip1-threads")
class Backends(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        cls.files = {"requirements.txt": f"{same_version('fastapi')}\n{SHARED_REQUIREMENTS}"}
        source = (SDK / "tests/applications/fastapi_app.py").read_text()
        project = Project("orders", source, "--http", "--public", files=cls.files)
        cls.servers = endpoint(project.name), reference(cls, "uvicorn", project.directory, "main:app", {})

    def assert_like_uvicorn(self, status: int, path: str, body: object = None) -> None:
        data = None if body is None else json.dumps(body).encode()
        actual, expected = (it.request(path, data, JSON) for it in self.servers)
        self.assertEqual((actual.status, actual.text), (status, expected.text))

    def test_fastapi_validates_a_body(self) -> None:
        order = {"code": "Éclair", "quantity": 2**40, "due": 2**33}
        self.assert_like_uvicorn(201, "/orders", order | {"parts": [order | {"due": "2100-02-28T12:00+01:00"}]})
        self.assert_like_uvicorn(422, "/orders", {"code": "éclair", "quantity": 2**40 + 1, "due": "2100-02-29"})
        self.assert_like_uvicorn(422, "/orders", order | {"code": "None"})

    def test_fastapi_rejects_a_deeply_nested_body(self) -> None:
        order = {"code": "Box", "quantity": 1, "due": 0}
        for _ in range(300):
            order = order | {"parts": [order]}
        for server in self.servers:
            self.assertEqual(server.request("/orders", json.dumps(order).encode(), JSON).status, 422, server.name)

    def test_fastapi_runs_a_synchronous_route_and_its_dependency(self) -> None:
        self.assert_like_uvicorn(200, f"/orders/{2**70}?limit=3")
        self.assert_like_uvicorn(422, "/orders/first?limit=0")

    def test_fastapi_describes_the_application(self) -> None:
        self.assert_like_uvicorn(200, "/openapi.json")

    def test_the_fastapi_template_keeps_an_item(self) -> None:
        cluster.run("new", "shop", "--template", "fastapi")
        with (cluster.directory / "shop/requirements.txt").open("a") as requirements:
            requirements.write(SHARED_REQUIREMENTS)
        cluster.run("upload", "admin/shop", "shop", "--public")
        shop, item = endpoint("admin/shop"), '{"name":"tea","price":2.5}'
        self.assertEqual(shop.request("/items/1").status, 404)
        self.assertEqual(shop.request("/items/1", item.encode(), JSON, "PUT").status, 200)
        self.assertEqual(shop.request("/items/1").text, item)

    def test_a_long_has_64_bits_in_cython(self) -> None:
        script = 'import array, loops; print(loops.total(array.array("l", range(100_000))))'
        self.assertEqual(Project("sum", script, files=self.files).output(), f"{2 * sum(range(100_000))}\n")

    @needs_numpy
    def test_cython_accepts_arrays_of_the_default_integer(self) -> None:
        script = """
            import indices, loops, numpy
            print(indices.last_index(numpy.argsort([5, 9, 7])), loops.total(numpy.arange(3)))
        """
        self.assertEqual(Project("arrays", script, files=self.files).output(), "1 6\n")


if __name__ == "__main__":
    unittest.main()
