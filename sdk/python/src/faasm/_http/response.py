"""HTTP responses and the errors in them."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, NamedTuple

from ..errors import FaasmError, LimitExceededError, NodeLostError, UnavailableError, from_code

# Nodes never ask for a longer wait.
MAX_RETRY_AFTER = 30.0


class Response(NamedTuple):
    """A complete response. Header names are in lower case."""

    status: int
    headers: Mapping[str, str]
    body: bytes

    def json(self) -> Any:
        """Parses the body."""
        try:
            return json.loads(self.body)
        except ValueError:
            raise UnavailableError("the response is not JSON; check that the address is a faasm node's") from None

    def error(self) -> FaasmError:
        """Converts an error response to an exception."""
        try:
            fields = json.loads(self.body)["error"]
            error = from_code(fields["code"], fields["detail"], fields.get("call"))
            if isinstance(error, LimitExceededError):
                error.limit = fields.get("limit")
            if cause := fields.get("cause") or _cause_in_release_0_4(error):
                error.cause_name, error.applied = cause["name"], cause["applied"]
            return error
        except (ValueError, KeyError, TypeError):
            # A proxy wrote this, and may have forwarded the request.
            kind = NodeLostError if self.status >= 500 else FaasmError
            return kind(f"unexpected response with HTTP status {self.status}: {self.body[:200]!r}")

    def had_no_effect(self) -> bool:
        """Tells whether an error response states that the request changed nothing."""
        try:
            return json.loads(self.body)["error"]["applied"] is False
        except (ValueError, KeyError, TypeError):
            return False

    def retry_after(self, error: FaasmError) -> float | None:
        """Returns the seconds to wait if the node rejected the request for now and created no call, else None."""
        if self.status not in (429, 503) or error.call_id or isinstance(error, NodeLostError):
            return None
        seconds = self.headers.get("retry-after", "")
        return min(float(seconds), MAX_RETRY_AFTER) if seconds.isdecimal() else 1.0


def _cause_in_release_0_4(error: FaasmError) -> dict[str, str] | None:
    """Recognizes the causes on which this client depends in the error of a node that sends none."""
    if "failed to store the actor: " in error.detail:
        return {"name": "actor-not-stored", "applied": "not-this-attempt"}
    if "failed to start the actor: " in error.detail:
        return {"name": "actor-not-started", "applied": "not-this-attempt"}
    if error.code == "FAASM_ENOMEM" and "reserve_memory" in error.detail:
        return {"name": "reservation-too-large", "applied": "no"}
    return None
