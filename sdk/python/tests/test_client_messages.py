"""The order and the repetition of a driver's messages, without a cluster."""

import json
import struct
import unittest

import support  # noqa: F401

from faasm._call import ActorTarget, CallResult
from faasm._http.messages import Message, Sender
from faasm.errors import NodeLostError, TooLargeError, UnavailableError


class Senders(unittest.TestCase):
    def setUp(self):
        self.requests, self.outcomes = [], []
        self.sender = Sender(self)
        self.messages = [Message(b"", ActorTarget("key"), data, self.outcomes.append) for data in (b"a", b"b", b"c")]
        for message in self.messages:
            self.sender.send(message)

    def submit(self, call):
        self.requests.append(call)

    def cancel(self, call):
        pass

    def call_soon(self, callback, argument):
        callback(argument)

    def respond(self, request, kind, number, payload=b""):
        for byte in struct.pack(">cIQ", kind, 8 + len(payload), number) + payload:
            self.requests[request].on_log(bytes([byte]))

    def assert_last(self, first, ack, frames):
        call = self.requests[-1]
        self.assertRegex(call.path.decode(), f"&first={first}&ack={ack}$")
        self.assertEqual(call.data.translate(None, b"\0\1"), frames)

    def test_a_batch_waits_until_the_previous_one_is_admitted(self):
        self.assert_last(first=1, ack=0, frames=b"Ma")
        self.respond(0, b"A", 1)
        self.assert_last(first=2, ack=0, frames=b"MbMc")
        self.respond(1, b"A", 2)
        self.assert_last(first=3, ack=0, frames=b"Mc")

    def test_after_a_failure_only_messages_without_an_outcome_are_repeated(self):
        self.respond(0, b"A", 1)
        self.respond(1, b"A", 3)
        self.respond(1, b"O", 2, bytes(9) + b"reply")
        self.requests[0].on_done(NodeLostError("reset"))
        self.assert_last(first=1, ack=0, frames=b"MaCMc")
        self.respond(2, b"A", 3)
        self.respond(2, b"E", 1, json.dumps({"error": {"code": "FAASM_EAGAIN", "detail": ""}}).encode())
        self.requests[3].on_done(CallResult(b"", 0))
        self.assertEqual((len(self.requests), [outcome.output for outcome in self.outcomes]), (5, [b"reply"]))

    def test_a_full_disk_leaves_the_outcome_of_a_repeated_message_indeterminate(self):
        cause = {"name": "actor-not-stored", "applied": "not-this-attempt"}
        full = json.dumps({"error": {"code": "FAASM_EIO", "detail": "any text", "cause": cause}}).encode()
        self.requests[0].on_done(NodeLostError("reset"))
        self.respond(1, b"A", 3)
        self.respond(1, b"E", 3, full)
        self.respond(1, b"E", 1, full)
        self.assertEqual([isinstance(outcome, UnavailableError) for outcome in self.outcomes], [False, True])

    def test_a_failed_start_or_a_rejected_batch_does_not_deny_an_earlier_delivery(self):
        error = json.dumps({"error": {"code": "FAASM_EIO", "detail": "failed to start the actor: damaged"}}).encode()
        self.respond(0, b"A", 1)
        self.requests[0].on_done(NodeLostError("reset"))
        self.respond(2, b"E", 1, error)
        self.requests[2].on_done(TooLargeError("input"))
        self.assertEqual(list(map(type, self.outcomes)), [UnavailableError] * 3)

    def test_a_rejected_or_cancelled_message_leaves_no_gap(self):
        self.messages[1].cancel()
        self.requests[0].on_done(TooLargeError("input"))
        self.assert_last(first=3, ack=2, frames=b"Mc")
        self.messages[2].cancel()
        self.assert_last(first=3, ack=2, frames=b"C")
        self.assertEqual(list(map(type, self.outcomes)), [TooLargeError])
