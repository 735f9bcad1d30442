"""Finds the project from which the user built an extension module, so that a deployment can build it again."""

from __future__ import annotations

import hashlib
import json
from pathlib import Path

_PROJECT_FILES = ("pyproject.toml", "setup.py")


def requirement_for(extension: Path) -> str | None:
    """Returns a requirement for the project, which changes whenever the module does."""
    for parent in extension.parents:
        if parent.name in ("site-packages", "dist-packages"):
            url = _installed_from(parent, extension.relative_to(parent).as_posix())
        elif any((parent / name).is_file() for name in _PROJECT_FILES):
            url = parent.absolute().as_uri()
        else:
            continue
        return url and f"{url}  # {hashlib.sha256(extension.read_bytes()).hexdigest()}"
    return None


def _installed_from(site: Path, file: str) -> str | None:
    """The URL of the directory from which pip installed a file (PEP 610)."""
    for origin in site.glob("*.dist-info/direct_url.json"):
        record = origin.with_name("RECORD")
        if record.is_file() and f"\n{file}," in "\n" + record.read_text("utf-8", "replace"):
            description = json.loads(origin.read_bytes())
            return str(description["url"]) if "dir_info" in description else None
    return None
