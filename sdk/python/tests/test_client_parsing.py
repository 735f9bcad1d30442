"""The client's parsers, without a cluster."""

from __future__ import annotations

import io
import unittest

import support

from faasm import errors
from faasm._http.call import FRAMES_TYPE
from faasm._http.connection import ResponseParser
from faasm._http.dispatcher import _outcome
from faasm._http.response import Response
from faasm._terminal import printable


def parse(data: bytes, step: int) -> tuple[Response | None, ResponseParser]:
    """Delivers the bytes in pieces, as a connection does. The response must not complete early."""
    parser, response = ResponseParser(), None
    for at in range(0, len(data), step):
        assert response is None
        piece = data[at : at + step]
        if parser.unfilled is None:
            response = parser.feed(piece)
        else:
            parser.unfilled[: len(piece)] = piece
            response = parser.filled(len(piece))
    return response, parser


def chunked(*chunks: bytes) -> bytes:
    return b"".join(b"%x\r\n%b\r\n" % (len(chunk), chunk) for chunk in (*chunks, b""))


class Responses(unittest.TestCase):
    def test_an_error_identifies_the_exceeded_limit(self) -> None:
        body = b'{"error": {"code": "FAASM_ELIMIT", "detail": ""%b}}'
        self.assertEqual(Response(422, {}, body % b', "limit": "run-time"').error().limit, "run-time")
        self.assertIsNone(Response(422, {}, body % b"").error().limit)

    def test_a_body_may_be_split_anywhere(self) -> None:
        body = b"\r\n\r\n0\r\n\r\n"
        for framing in (
            b"Content-Length:%d\r\n\r\n%b" % (len(body), body),
            b"Transfer-Encoding: chunked\r\n\r\n" + chunked(body[:2], body[2:]),
        ):
            data = b"HTTP/1.1 200 OK\r\n" + framing
            for step in range(1, len(data) + 1):
                self.assertEqual(parse(data, step)[0].body, body)

    def test_frames_may_be_split_anywhere(self) -> None:
        payloads = [(b"L", b"one"), (b"L", b"\r\n"), (b"O", b""), (b"R", b'{"result":3,"node":"n2"}')]
        frames = b"".join(kind + len(payload).to_bytes(4, "big") + payload for kind, payload in payloads)
        head = f"HTTP/1.1 200 OK\r\ncontent-type: {FRAMES_TYPE}\r\ntransfer-encoding: chunked\r\n\r\n"
        data = head.encode() + chunked(frames[:3], frames[3:])
        for step in range(1, len(data) + 1):
            response, parser = parse(data, step)
            outcome = parser.frames.outcome
            self.assertEqual((response.status, parser.frames.logs), (200, [b"one", b"\r\n"]))
            self.assertEqual((outcome.output, outcome.result, outcome.node), (b"", 3, "n2"))

    def test_an_announcement_has_the_call_id_and_no_log(self) -> None:
        fields = f"content-type: {FRAMES_TYPE}\r\nfaasm-call-id: 1a\r\ntransfer-encoding: chunked"
        response, parser = parse(f"HTTP/1.1 200 OK\r\n{fields}\r\n\r\n5\r\nL\0\0\0\0\r\n".encode(), 4096)
        self.assertIsNone(response)
        self.assertEqual((parser.frames.call_id, parser.frames.logs), ("1a", []))

    def test_the_call_id_may_have_any_position_and_spelling(self) -> None:
        for fields, call_id in [
            (b"faasm-call-id: 1a\r\ncontent-length: 1", "1a"),
            (b"faasm-call-id: 2b\r\ncontent-length: 1", "2b"),
            (b"content-length: 1\r\nfaasm-call-id: 3c", "3c"),
            (b"Faasm-Call-Id:4d\r\nContent-Length: 1", "4d"),
            (b"faasm-call-id:  5E \r\ncontent-length: 1", "5e"),
            (b"content-length: 1", None),
        ]:
            response, parser = parse(b"HTTP/1.1 200 OK\r\n%b\r\n\r\nx" % fields, 4096)
            self.assertEqual((response.body, parser.call_id), (b"x", call_id))

    def test_a_result_without_a_call_id_is_rejected(self) -> None:
        head = b"HTTP/1.1 200 OK\r\nfaasm-result: 0\r\nfaasm-node: n1\r\ncontent-length: 0\r\n"
        self.assertEqual(_outcome(*parse(head + b"faasm-call-id: 1a\r\n\r\n", 4096)).call_id, "1a")
        with self.assertRaisesRegex(ValueError, "no call id"):
            _outcome(*parse(head + b"\r\n", 4096))

    def test_malformed_responses_are_rejected(self) -> None:
        for rest in (
            b"content-length: -1\r\n\r\n",
            b"content-length: 99999999999\r\n\r\n",
            b"content-length: 1\r\n\r\nab",
            b"transfer-encoding: chunked\r\n\r\n-5\r\n",
            b"x" * 70_000,
        ):
            self.assertRaises(ValueError, parse, b"HTTP/1.1 200 OK\r\n" + rest, 4096)

    def test_only_a_rejection_without_a_call_is_repeated(self) -> None:
        for status, body, delay in [
            (503, b'{"error":{"code":"FAASM_EFULL","detail":""}}', 2),
            (503, b'{"error":{"code":"FAASM_EFULL","detail":"","call":"1a"}}', None),
            (403, b'{"error":{"code":"FAASM_EQUOTA","detail":""}}', None),
            (503, b"from a proxy", None),
        ]:
            response = Response(status, {"retry-after": "2"}, body)
            self.assertEqual(response.retry_after(response.error()), delay)

    def test_every_code_of_the_c_header_has_a_class(self) -> None:
        lines = (support.REPOSITORY / "sdk/c/include/faasm.h").read_text().splitlines()
        for _, name, value in (line.split() for line in lines if line.startswith("#define FAASM_E")):
            error = errors.from_code(int(value.strip("()")), "detail")
            self.assertEqual((error.code, type(error)), (name, type(errors.from_code(name, ""))))


class Printing(unittest.TestCase):
    def test_only_styles_reach_a_terminal(self) -> None:
        class Terminal(io.StringIO):
            def isatty(self) -> bool:
                return True

        text = "\x1b[1;38;5;8mé\x1b[0m\t\x1b[2J\x1b[8m\x1b\x1b[K[2J\x9b\x07\n"
        self.assertEqual(printable(text, Terminal()), "\x1b[1;38;5;8mé\x1b[0m\t[2J\n")
        self.assertEqual(printable(text, io.StringIO()), text)
        self.assertEqual(printable("é", io.TextIOWrapper(io.BytesIO(), "ascii")), "\\xe9")


if __name__ == "__main__":
    unittest.main()
