"""Matches the failures in third-party test suites with the explanations in their TOML files."""

from __future__ import annotations

import fnmatch
import re
from typing import Any


def matches(name: str, patterns: list[str]) -> bool:
    """Tells whether any of the glob patterns matches."""
    return any(fnmatch.fnmatchcase(name, pattern) for pattern in patterns)


def explains(failure: dict[str, Any], test: str, message: str) -> bool:
    """Tells whether an entry covers a failure. `tests` has glob patterns, and `message` is a regular expression."""
    assert failure["reason"] and failure.keys() & {"tests", "message"}, f"incomplete explanation: {failure}"
    return matches(test, failure.get("tests", ["*"])) and re.search(failure.get("message", ""), message) is not None
