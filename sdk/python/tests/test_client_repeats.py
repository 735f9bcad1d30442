"""Which requests the client repeats after an error. A scripted response replaces the node."""

from __future__ import annotations

import contextlib
import json
import unittest
from collections.abc import Callable
from unittest import mock

import support  # noqa: F401 - It makes `faasm` importable.

from faasm import errors
from faasm._http.actors import HttpActors
from faasm._http.blocking import BlockingClient
from faasm._http.files import HttpFiles
from faasm._http.response import Response
from faasm._http.state import HttpState

Operation = Callable[[BlockingClient], object]


def delete_actor(client: BlockingClient) -> bool:
    actors = HttpActors.__new__(HttpActors)
    actors.client, actors.user = client, "alice"
    return actors.actor_delete("function", "key")


CHANGES: dict[str, Operation] = {
    "write": lambda client: HttpFiles(client, "alice").write("/a", b"x"),
    "open": lambda client: HttpFiles(client, "alice").open("/a", True).close(),
    "upload": lambda client: HttpFiles(client, "alice").upload(__file__, "/a"),
    "mkdir": lambda client: HttpFiles(client, "alice").mkdir("/a"),
    "rename": lambda client: HttpFiles(client, "alice").rename("/a", "/b"),
    "remove": lambda client: HttpFiles(client, "alice").remove("/a", False),
    "delete an actor": delete_actor,
}
READS_AND_VALUES: dict[str, Operation] = {
    "read": lambda client: HttpFiles(client, "alice").read("/a"),
    "set": lambda client: HttpState(client, "alice").state_set("a", b"x"),
    "append": lambda client: HttpState(client, "alice").state_append("a", b"x"),
    "delete": lambda client: HttpState(client, "alice").state_delete("a"),
}


def count_requests(operation: Operation, **error: object) -> int:
    """Runs an operation whose first request gets status 503 with these fields."""
    body = json.dumps({"error": {"detail": "injected", **error}}).encode()
    responses = [Response(503, {"retry-after": "0"}, body), Response(200, {"etag": "1"}, b"{}")]
    exchanges = [(mock.Mock(), mock.Mock(status=it.status, finish=mock.Mock(return_value=it))) for it in responses]
    client = BlockingClient(mock.Mock())
    with mock.patch.object(client, "_exchange", side_effect=exchanges) as exchange:
        with contextlib.suppress(errors.UnavailableError):
            operation(client)
        return exchange.call_count


class Repetition(unittest.TestCase):
    def test_a_change_that_may_have_been_applied_is_not_repeated(self) -> None:
        for name, operation in CHANGES.items():
            with self.subTest(name):
                self.assertEqual(count_requests(operation, code="FAASM_EUNAVAILABLE"), 1)

    def test_a_change_without_effect_is_repeated(self) -> None:
        for name, operation in CHANGES.items():
            with self.subTest(name):
                self.assertEqual(count_requests(operation, code="FAASM_EUNAVAILABLE", applied=False), 2)
                self.assertEqual(count_requests(operation, code="FAASM_EFULL"), 2)

    def test_reads_and_changes_of_values_are_repeated(self) -> None:
        for name, operation in READS_AND_VALUES.items():
            with self.subTest(name):
                self.assertEqual(count_requests(operation, code="FAASM_EUNAVAILABLE"), 2)


if __name__ == "__main__":
    unittest.main()
