"""Calls a hook of a build backend (PEP 517). This is a script for the build environment, which runs in the source tree.

usage: backend.py requires|wheel REQUEST OUTPUT

REQUEST is a JSON object with the backend's `name`, `path` and `settings`. `requires` writes the backend's further
requirements to the file OUTPUT, one per line, and `wheel` builds a wheel in the directory OUTPUT.
"""

import json
import os
import pkgutil
import sys
from pathlib import Path


def main() -> None:
    """Calls the hook."""
    hook, text, output = sys.argv[1:]
    request = json.loads(text)
    sys.path[:1] = map(os.path.abspath, request["path"])
    backend = pkgutil.resolve_name(request["name"])
    if hook == "wheel":
        backend.build_wheel(output, request["settings"])
    else:
        requires: list[str] = getattr(backend, "get_requires_for_build_wheel", lambda _: [])(request["settings"])
        Path(output).write_text("\n".join(requires), encoding="utf-8")


if __name__ == "__main__":
    main()
