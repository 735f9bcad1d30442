"""Keeps what a function prints from controlling the driver's terminal, as `src/terminal/escapes.rs` does."""

from __future__ import annotations

import re
from typing import TextIO

# Colours and emphasis, but not concealed or blinking text.
_STYLE = r"(?:[34]8;5;\d{1,3}|[34]8;2(?:;\d{1,3}){3}|0?[0-479]|2[1-9]|[34][0-79]|9[0-7]|10[0-7])"
# An escape character that does not start a complete style is always removed, so text may be split anywhere.
_CONTROL = re.compile(
    rf"(\x1b\[(?:{_STYLE}(?:;{_STYLE})*)?m)|\x1b\[[0-?]*[ -/]*[@-~]|[\0-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f]", re.ASCII
)


def printable(text: str, stream: TextIO) -> str:
    """Returns text that the stream can encode, and for a terminal without control sequences other than styles."""
    if hasattr(stream, "isatty") and stream.isatty():
        text = _CONTROL.sub(r"\1", text)
    encoding = getattr(stream, "encoding", None) or "utf-8"
    return text.encode(encoding, "backslashreplace").decode(encoding)
