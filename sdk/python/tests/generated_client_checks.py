"""Uses the generated package `faasm_client`. `test_generated_client.py` runs this in the generator's environment."""

from __future__ import annotations

import importlib
import os
import pkgutil
import tarfile
import unittest
from io import BytesIO
from pathlib import Path
from typing import Any

import faasm_client
from faasm_client import AuthenticatedClient, models
from faasm_client.types import File

USER = "admin"
BINARY = bytes(range(256))
ECHO, TRAP = (Path(f"{name}.wasm").read_bytes() for name in ("echo", "trap"))

CLIENT = AuthenticatedClient(os.environ["URL"], token=os.environ["TOKEN"], raise_on_unexpected_status=True)
OPERATIONS = {
    module.name.rpartition(".")[2]: importlib.import_module(module.name)
    for module in pkgutil.walk_packages(faasm_client.__path__, "faasm_client.")
    if ".api." in module.name and not module.ispkg
}


def send(operation: str, *path: str, body: bytes | None = None, **options: Any) -> Any:
    """Returns the whole response of an operation."""
    if body is not None:
        options["body"] = File(BytesIO(body))
    return OPERATIONS[operation].sync_detailed(*path, **{"client": CLIENT, **options})


def ask(operation: str, *path: str, **options: Any) -> Any:
    """Returns the model or the bytes of a successful response."""
    response = send(operation, *path, **options)
    assert response.status_code < 300, response.content
    return response.parsed.payload.read() if isinstance(response.parsed, File) else response.parsed


class Checks(unittest.TestCase):
    def assert_error(self, response: Any, status: int, code: str) -> None:
        self.assertEqual((response.status_code, response.parsed.error.code), (status, code))

    def test_functions_and_calls(self) -> None:
        self.assertEqual(ask("upload_function", USER, "echo", body=ECHO, output=["1MiB"]).function, "admin/echo")
        self.assertIn("admin/echo", [view.function for view in ask("list_functions").functions])
        for operation in ("call_function", "invoke"):
            self.assertEqual(ask(operation, USER, "echo", body=BINARY, arg=["a b"], async_=False), BINARY)
        call = ask("call_function", USER, "echo", body=b"{}", async_=True).call
        self.assertEqual(ask("get_call", call, wait="60s").result, 0)
        self.assertEqual(ask("get_output", call), b"{}")
        self.assertIsInstance(ask("get_log", call), bytes)
        self.assertIn(call, [view.call for view in ask("list_calls", phase="all").calls])
        self.assertEqual(ask("get_tree", call).spans[0].call, call)
        ask("put_schedule", USER, "yearly", body=b"", function="echo", cron="@yearly")
        self.assertEqual(len(ask("list_schedules").schedules), 1)
        ask("delete_schedule", USER, "yearly")

    def test_values(self) -> None:
        for key, content in [("a/b ü?#%", BINARY), ("json", b'{"key": 1}'), ("empty", b"")]:
            etag = send("put_value", USER, key, body=content).headers["etag"]
            for operation in ("get_value_content", "get_value"):
                self.assertEqual(ask(operation, USER, key), content)
            self.assertIsInstance(ask("get_value_info", USER, key), models.InfoView)
            self.assertEqual(send("get_value_content", USER, key, if_none_match=etag).status_code, 304)
        self.assertEqual(ask("get_value_content", USER, "a/b ü?#%", range_="bytes=1-2"), b"\1\2")
        self.assertEqual([view.key for view in ask("list_values", USER, prefix="a/").values], ["a/b ü?#%"])
        self.assert_error(send("put_value", USER, "json", body=b"x", if_none_match="*"), 412, "FAASM_EEXIST")
        ask("delete_value", USER, "json")
        self.assert_error(send("get_value_content", USER, "json"), 404, "FAASM_ENOENT")

    def test_files(self) -> None:
        path = "data/a b/ü%.bin"
        self.assertEqual(ask("put_file", USER, path, body=BINARY, parents=True).size, 256)
        ask("move_file", USER, path, copy="data/a b/copy")
        for operation in ("get_file_content", "get_file"):
            self.assertEqual(ask(operation, USER, path), BINARY)
        self.assertEqual(ask("get_file_info", USER, path).size, 256)
        self.assertEqual(ask("get_file_usage", USER, "/").files, 2)
        self.assertEqual([view.name for view in ask("list_root_directory", USER).files], ["data"])
        first = ask("list_directory", USER, "data/a b", limit=1)
        second = ask("list_directory", USER, "data/a b", after=first.next_)
        self.assertEqual([view.name for view in first.files + second.files], ["copy", "ü%.bin"])
        archive = ask("get_file_archive", USER, "data")
        with tarfile.open(fileobj=BytesIO(archive)) as members:
            self.assertEqual(sum(member.size for member in members), 512)
        self.assertEqual(ask("put_file", USER, "again", body=archive, unpack=True, parents=True).files, 2)
        self.assert_error(send("get_file_content", USER, "data"), 409, "FAASM_EEXIST")
        self.assert_error(send("list_directory", USER, path), 409, "FAASM_EEXIST")
        ask("delete_file", USER, "data", recursive=True)
        self.assert_error(send("get_file_content", USER, path), 404, "FAASM_ENOENT")

    def test_errors(self) -> None:
        self.assert_error(send("upload_function", USER, "bad", body=b"no module"), 400, "FAASM_EINVAL")
        self.assert_error(send("call_function", USER, "missing", body=b""), 404, "FAASM_ENOENT")
        ask("upload_function", USER, "trap", body=TRAP)
        self.assert_error(send("call_function", USER, "trap", body=b""), 500, "FAASM_EFAILED")
        stranger = AuthenticatedClient(os.environ["URL"], token="faasm_00")
        self.assert_error(send("list_functions", client=stranger), 401, "FAASM_EPERM")

    def test_administration(self) -> None:
        self.assertEqual(ask("make_token", USER, invoke=["f", "g"]).about.scope.functions, ["admin/f", "admin/g"])
        self.assertEqual(ask("whoami").user, USER)
        self.assertIn(b"BEGIN CERTIFICATE", ask("get_authority"))
        self.assertIn("faasm_http_requests_total", ask("get_metrics"))
        for operation in ("list_users", "list_nodes", "get_usage", "list_shards", "list_locks", "list_jobs"):
            self.assertIsInstance(ask(operation).to_dict(), dict, operation)


if __name__ == "__main__":
    unittest.main()
