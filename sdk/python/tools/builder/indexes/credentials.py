"""Reads the credentials that `uv auth login` has stored.

Some indexes answer 404 to an anonymous user, so without them a public package would replace a private one.
"""

import os
from pathlib import Path

from .project import read_document


def stored(inputs: set[Path]) -> list[dict[str, str]]:
    """Each has a `service`, which is a prefix of the URLs that it applies to, a `username` and a `password`."""
    data = os.environ.get("XDG_DATA_HOME") or os.path.expanduser("~/.local/share")
    directory = Path(os.environ.get("UV_CREDENTIALS_DIR") or Path(data, "uv/credentials"))
    store = read_document(directory.absolute() / "credentials.toml", inputs)
    entries = store.tables("credential") if store else []
    basic = [entry for entry in entries if entry.get("scheme", str, "basic") == "basic"]
    return [{key: entry.get(key, str, "") for key in ("service", "username", "password")} for entry in basic]
