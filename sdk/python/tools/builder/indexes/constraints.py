"""Rejects the files of constraints and overrides that would change where `uv pip` takes a package from."""

import os
import re
from pathlib import Path

from ..inputs import read_file
from ..messages import BuildError
from ..requirements import decode
from .sources import PYPI
from .uv_settings import UvSettings

VARIABLES = ("UV_CONSTRAINT", "UV_OVERRIDE")
# An option that names an index, or a requirement with a URL.
LOCATION = re.compile(r"(?m)^[ \t]*(?:(?:-[if]|--(?:extra-)?index-url|--find-links)[ =]*|\w[^;#@\n]*@ *)(\S+)")


def check(settings: UvSettings, inputs: set[Path]) -> None:
    """Fails if a local file in one of `VARIABLES` names a location that the settings lack."""
    known = {PYPI, *(it.url.rstrip("/") for it in [*settings.indexes, *settings.find_links] if not it.is_explicit)}
    for variable in VARIABLES:
        for name in filter(os.path.isfile, os.environ.get(variable, "").split()):
            path = Path(name).absolute()
            inputs.add(path)
            if any(url.rstrip("/") not in known for url in LOCATION.findall(decode(name, read_file(path)))):
                raise BuildError(
                    f"{path} (from {variable}) names an index or a package's URL, but the builder does not apply that "
                    "file; move the line to the requirements"
                )
