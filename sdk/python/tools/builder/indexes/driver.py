"""Compares an installed package with the driver's, since no installer records the index that a package came from.

The client describes the driver's package in a comment among the requirements; see `faasm/_tasks/deployment/distributions.py`.
"""

import base64
import hashlib
import re
from pathlib import Path
from typing import Any, NamedTuple

from ..messages import BuildError, warn

DESCRIPTION = re.compile(r"^# installed: (\S+)==(\S+) (\S+) (\S+)$", re.MULTILINE)
# pip normalizes other versions, so they cannot be compared as text.
NORMAL_VERSION = re.compile(r"(0|[1-9]\d*)(\.(0|[1-9]\d*))*((a|b|rc)\d+)?(\.post\d+)?(\.dev\d+)?(\+[a-z0-9.]+)?")
REMEDY = "add that index to the settings of uv or pip, or name the package in `requirements=` to accept this one"


class DriverPackage(NamedTuple):
    """A package in the driver's environment."""

    name: str
    version: str
    # A hash of the hashes of all modules.
    digest: str
    # The hashes of the largest modules.
    samples: list[str]

    def check(self, package: dict[str, Any], modules: list[Path], is_pure: bool) -> None:
        """Fails if a package that `installer.py` has reported only shares its name with the driver's."""
        if package["version"] == self.version:
            self._compare(modules, is_pure)
            return
        # The files of a native package's version may all be unusable, and a directory of wheels has few versions.
        lists_all_versions = is_pure and not package["path"] and not package["is_direct"]
        if (
            lists_all_versions
            and NORMAL_VERSION.fullmatch(self.version)
            and self.version not in package["offered_versions"]
        ):
            raise BuildError(
                f"the package index has {self.name} {package['version']}, but not the driver's version {self.version}, "
                f"which may come from a private index; {REMEDY}"
            )

    def _compare(self, modules: list[Path], is_pure: bool) -> None:
        """Fails if these modules of the same version are of another package, and warns if they are a variant of it."""
        hashes = sorted(_record_hash(path) for path in modules)
        if hashlib.sha256(" ".join(hashes).encode()).hexdigest() == self.digest:
            return
        subject = f"{self.name} {self.version} on the package index"
        if 2 * sum(sample not in hashes for sample in self.samples) > len(self.samples):
            raise BuildError(
                f"{subject} is not the package that the driver has installed, which may come from a private index; "
                f"{REMEDY}"
            )
        # The modules of a package with native code may depend on the platform.
        if is_pure:
            warn(f"some modules of {subject} differ from those that the driver has installed")


def described_in(requirements: str) -> dict[str, DriverPackage]:
    """The driver's packages, by name."""
    found = DESCRIPTION.findall(requirements)
    return {name: DriverPackage(name, version, digest, samples.split(",")) for name, version, digest, samples in found}


def _record_hash(path: Path) -> str:
    return base64.urlsafe_b64encode(hashlib.sha256(path.read_bytes()).digest()).decode().rstrip("=")
