"""Decides which packages a deployment installs."""

from __future__ import annotations

import codecs
import functools
import re
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from .errors import DeploymentError

_SITE_DIRECTORIES = ("site-packages", "dist-packages")
_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]*")


class Distribution(NamedTuple):
    """A package that the driver installed from an index."""

    name: str
    version: str
    is_pure: bool

    def requirement(self) -> str:
        """Pins this version. For native code, the comment lets the builder choose the version that it supports."""
        return f"{self.name}=={self.version}" + ("" if self.is_pure else "  # preferred")


def name_of(requirement: str) -> str:
    """Returns the normalized name of the distribution in a requirement."""
    match = _NAME.match(requirement.strip())
    return re.sub(r"[-_.]+", "-", match[0]).lower() if match else ""


def _text(path: Path) -> str:
    return path.read_text("utf-8", "replace") if path.is_file() else ""


@functools.lru_cache(maxsize=1024)
def find_distribution(file: Path) -> Distribution | None:
    """Returns the distribution that a file belongs to. None means that the file has to be sent itself."""
    site = next((parent for parent in file.parents if parent.name in _SITE_DIRECTORIES), None)
    if site is None:
        return None
    relative = file.relative_to(site)
    top = relative.parts[0].partition(".")[0]
    records = [*site.glob("*.dist-info"), *site.glob("*.egg-info")]
    for record in sorted(records, key=lambda record: not record.name.lower().startswith(top.lower())):
        listing = _text(record / "RECORD")
        has_file = f"\n{relative.as_posix()}," in f"\n{listing}"
        if not has_file and (listing or top not in _text(record / "top_level.txt").split()):
            continue
        if (record / "direct_url.json").exists() and "conda" not in _text(record / "INSTALLER"):
            return None  # It came from a directory or a repository, so no index has this version.
        metadata = _text(record / "METADATA") or _text(record / "PKG-INFO")
        name, version = (re.search(rf"^{field}: *(\S+)", metadata, re.MULTILINE) for field in ("Name", "Version"))
        if name and version:
            return Distribution(name_of(name[1]), version[1], not re.search(r"\.(so|pyd),", listing))
    return None


def read_requirements(path: Path, depth: int = 0) -> Iterator[str]:
    """Yields the requirements in a requirements.txt, without pip's options."""
    try:
        data = path.read_bytes()
        text = data.decode("utf-16" if data[:2] in (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE) else "utf-8-sig")
    except (OSError, UnicodeError) as error:
        raise DeploymentError(f"cannot read the requirements in {path}: {error}") from None
    for line in re.sub(r"\\\r?\n", " ", text).splitlines():
        line = re.sub(r"(^|\s)#.*", "", line).strip()
        included = re.match(r"(?:-r|--requirement)[ =]*(.+)", line)
        if included and depth < 8:
            yield from read_requirements(path.parent / included[1], depth + 1)
        elif line and not line.startswith("-"):
            yield line.partition(" --")[0].strip()


def _read_pyproject(path: Path) -> list[str]:
    if sys.version_info >= (3, 11):
        import tomllib
    else:
        import tomli as tomllib
    try:
        return list(tomllib.loads(path.read_text("utf-8-sig")).get("project", {}).get("dependencies", []))
    except (OSError, ValueError) as error:
        raise DeploymentError(f"cannot read the dependencies in {path}: {error}") from None


def project_requirements(directory: Path) -> list[str]:
    """Returns the requirements of the nearest project that contains the directory."""
    for parent in [directory, *directory.parents]:
        if (parent / "requirements.txt").is_file():
            return list(read_requirements(parent / "requirements.txt"))
        if (parent / "pyproject.toml").is_file():
            return _read_pyproject(parent / "pyproject.toml")
        if (parent / ".git").exists() or parent == Path.home():
            break
    return []


def choose_requirements(
    installed: Iterable[Distribution], missing: Iterable[str], explicit: list[str], directory: Path
) -> list[str]:
    """Returns the requirements for the imported packages.

    An explicit requirement takes precedence over the project's, and that over the driver's version.
    The project's other requirements serve only the driver, and often have native code.
    """
    installed, unknown = list(installed), {name_of(module) for module in missing}
    chosen = {name_of(requirement) for requirement in explicit}
    project = project_requirements(directory) if installed or unknown - chosen else []
    project = [line for line in project if name_of(line) not in chosen | {"faasm", "ray", "modal", "lithops"}]
    listed = {name_of(line) for line in project}
    # Nothing tells which distribution has a module that is not installed, unless their names are the same.
    wanted = listed if unknown - chosen - listed and not explicit else unknown | {item.name for item in installed}
    pins = [item.requirement() for item in installed if item.name not in chosen | listed]
    return sorted({*explicit, *pins, *(line for line in project if name_of(line) in wanted)})
