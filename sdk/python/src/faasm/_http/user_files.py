"""Reads the files that users write by hand, as `src/config/text.rs` and `src/cli/connection/token.rs` do."""

from __future__ import annotations

import re
import sys
from pathlib import Path
from typing import Any

from ..errors import InvalidArgumentError

# Configuration, token and certificate files are far smaller.
MAX_FILE_BYTES = 1 << 20

# Without a byte order mark, the zero bytes of the first character identify the encoding.
_ENCODINGS = (
    (rb"\xff\xfe\0\0|[\x01-\x7f]\0\0\0", "utf-32-le"),
    (rb"\0\0\xfe\xff|\0\0\0[\x01-\x7f]", "utf-32-be"),
    (rb"\xff\xfe|[\x01-\x7f]\0", "utf-16-le"),
    (rb"\xfe\xff|\0[\x01-\x7f]", "utf-16-be"),
)


def read_text(path: Path) -> str:
    """Reads UTF-8, UTF-16 or UTF-32, and normalises the line endings."""
    try:
        with path.open("rb") as file:
            data = file.read(MAX_FILE_BYTES + 1)
    except OSError as error:
        raise InvalidArgumentError(f"failed to read {path}: {error.strerror}") from None
    if len(data) > MAX_FILE_BYTES:
        raise InvalidArgumentError(f"{path} exceeds the size limit of {MAX_FILE_BYTES} bytes")
    encoding = next((name for start, name in _ENCODINGS if re.match(start, data)), "utf-8")
    text = data.decode(encoding, "replace").rstrip("\x1a").replace("\ufeff", "")
    text = text.replace("\r\n", "\n").replace("\r", "\n")
    if re.search("[\0\ufffd]", _without_comments(text)):
        raise InvalidArgumentError(f"{path} is not valid text; save it as UTF-8")
    return text


def read_toml(path: Path) -> dict[str, Any]:
    """Parses a TOML file, tolerating no-break spaces outside of strings."""
    if sys.version_info >= (3, 11):
        import tomllib
    else:
        import tomli as tomllib

    text = read_text(path)
    try:
        return tomllib.loads(re.sub(r"""(?m)^[^"'\n]+""", lambda key: key[0].replace("\xa0", " "), text))
    except tomllib.TOMLDecodeError as error:
        raise InvalidArgumentError(f"{path}: {error}") from None


def resolve_token(given: str) -> str:
    """Resolves a token or the path of a token file. Errors never quote a token."""
    try:
        is_file = Path(given).is_file()
    except OSError:
        is_file = False
    if is_file or given.startswith(("/", "./", "../")) or given.endswith(".token"):
        return read_token(Path(given))
    return _find_token(given, "invalid token")


def read_token(path: Path) -> str:
    """Reads a token file."""
    return _find_token(read_text(path), str(path))


def _find_token(text: str, source: str) -> str:
    """Finds a token, ignoring quotes, comments, `Bearer` and `FAASM_TOKEN=`."""
    text = _without_comments(text).strip()
    tokens = set(re.findall(r"\bfaasm_(?:join_)?[0-9a-f_]{32,}\b", text.lower(), re.ASCII))
    if len(tokens) > 1:
        raise InvalidArgumentError(f"{source}: found more than one token")
    if tokens:
        return tokens.pop()
    if not re.fullmatch("[!-~]+", text):
        raise InvalidArgumentError(f"{source}: expected a single word that starts with faasm_")
    return text


def _without_comments(text: str) -> str:
    return re.sub(r"(?<!\S)#.*", "", text)
