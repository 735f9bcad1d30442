"""Tells the builder where the packages of tasks come from, since it builds them outside the driver's project."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Iterable
from pathlib import Path

from ..errors import DeploymentError
from .distributions import Distribution, name_of, project_file, read_lines

_INDEX_OPTION = re.compile(r"-[if]|--(index-url|pypi-url|extra-index-url|no-index|find-links|trusted-host)")
_FIND_LINKS = re.compile(r"(?:-f|--find-links)[ =]*(.+)")
_INDEX_VARIABLE = re.compile(
    r"(UV|PIP)_(\w*INDEX\w*|FIND_LINKS|CONFIG_FILE|NO_\w*CONFIG|NO_SOURCES\w*|CONSTRAINT|OVERRIDE|PROJECT)"
)
# Only a pyproject.toml or a script that mentions one of these tools can have settings for it.
_TOOL = re.compile(r"\btool\.(uv|poetry|pdm)\b|\[tool\]")
_SCRIPT_METADATA = re.compile(r"^# /// script\s*$(\n#.*)*", re.MULTILINE)
_URL_CREDENTIALS = re.compile(r"(?<=://)[^/\s]*@")
_STORED_SERVICE = re.compile(r"^service *=.*", re.MULTILINE)


def pip_options(directory: Path, listings: list[Path]) -> list[str]:
    """Returns the options that name indexes, in the project's requirements.txt and in these others."""
    project = project_file(directory)
    options = []
    for listing in [project, *listings] if project and project.suffix == ".txt" else listings:
        for path, line in read_lines(listing):
            links = _FIND_LINKS.fullmatch(line)
            if links and os.path.exists(local := path.parent / links[1].strip("'\"")):
                options.append(f"--find-links {local.resolve().as_uri()}")
            elif _INDEX_OPTION.match(line):
                options.append(line)
    return options


def describe_installed(installed: Iterable[Distribution], explicit: list[str]) -> list[str]:
    """Returns comments with which the builder detects that an index has another package of the same name."""
    chosen = {name_of(requirement) for requirement in explicit}
    checked = [item for item in installed if item.fingerprint and item.name not in chosen]
    return sorted(f"# installed: {item.name}=={item.version} {item.fingerprint}" for item in checked)


def describe_driver(driver: Path) -> str:
    """Returns the comment that makes the builder use the settings of the driver's script or directory."""
    return f"# driver: {json.dumps(str(driver))}"


def identify(requirements: list[str], driver: Path) -> list[str]:
    """Returns what decides the packages of a deployment, without credentials.

    Only the builder interprets the settings, so this covers every file and variable that may have some.
    """
    if not requirements:
        return []
    parts = list(requirements)
    for name, value in sorted(os.environ.items()):
        if _INDEX_VARIABLE.fullmatch(name):
            parts.append(name if name.endswith(("_USERNAME", "_PASSWORD")) else f"{name}={value}")
    for path in _settings_files(driver):
        text = _read(path)
        if path == driver:
            metadata = _SCRIPT_METADATA.search(text)
            text = metadata[0] if metadata else ""
        if _TOOL.search(text) or not (path == driver or path.name == "pyproject.toml"):
            parts += [str(path), text]
    # An index may hide its packages until the user has run `uv auth login`.
    parts += _STORED_SERVICE.findall(_read(store)) if os.access(store := _credentials_file(), os.R_OK) else []
    return [_URL_CREDENTIALS.sub("@", part) for part in parts]


def _credentials_file() -> Path:
    data = os.environ.get("XDG_DATA_HOME") or os.path.expanduser("~/.local/share")
    return Path(os.environ.get("UV_CREDENTIALS_DIR") or Path(data, "uv/credentials"), "credentials.toml")


def _settings_files(driver: Path) -> list[Path]:
    home = Path(os.path.expanduser("~"))
    paths = [driver, Path(f"{driver}.lock"), Path("/etc/pip.conf"), home / ".pip/pip.conf"]
    project = Path(os.path.abspath(os.environ.get("UV_PROJECT") or driver))
    for directory in dict.fromkeys([driver, *driver.parents, project, *project.parents]):
        paths += [directory / name for name in ("pyproject.toml", "uv.toml", "uv.lock", "pdm.toml")]
    system = (os.environ.get("XDG_CONFIG_DIRS") or "/etc/xdg").split(":")
    for base in (os.environ.get("XDG_CONFIG_HOME") or home / ".config", *system, "/etc"):
        paths += [Path(base, "uv/uv.toml"), Path(base, "pip/pip.conf")]
    paths += [Path(it) for it in map(os.environ.get, ("UV_CONFIG_FILE", "PIP_CONFIG_FILE")) if it]
    paths += [Path(it, "pip.conf") for it in map(os.environ.get, ("VIRTUAL_ENV", "CONDA_PREFIX")) if it]
    # If the builder needs a file that is not readable, it reports that.
    return [path for path in paths if os.path.isfile(path) and os.access(path, os.R_OK)]


def _read(path: Path) -> str:
    try:
        return path.read_text("utf-8-sig", "replace")
    except OSError as error:
        raise DeploymentError(f"cannot read the settings of package indexes: {error}") from None
