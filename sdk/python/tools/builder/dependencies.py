"""Builds the `packages` layer from a project's requirements, and caches it, so that an edit needs no network."""

import csv
import hashlib
import json
import os
import posixpath
import sys
import tempfile
from pathlib import Path
from typing import Any, NamedTuple

from . import layers, native
from .cache import BuildCache, digest
from .messages import BuildError, format_size, note
from .requirements import Requirements, decode, normalize
from .runtime import NUMPY_PACKAGES, NUMPY_SETUP, Runtime
from .selection import OMITTED_DIRECTORIES, OUTPUT_DIRECTORIES
from .settings import BuildSettings, environment_switch

# With other values, the same requirements may resolve to other packages.
INDEX_VARIABLES = (
    *("PIP_INDEX_URL", "PIP_EXTRA_INDEX_URL", "PIP_FIND_LINKS", "PIP_CONSTRAINT"),
    *("UV_DEFAULT_INDEX", "UV_INDEX_URL", "UV_EXTRA_INDEX_URL"),
)
# The files that determine the dependencies of a project that requires itself.
PROJECT_FILES = ("pyproject.toml", "setup.py", "setup.cfg")
# These describe the installation on this machine.
LOCAL_METADATA = ("RECORD", "INSTALLER", "REQUESTED", "direct_url.json")
# A larger installation is rejected without being read. The margin allows for the files that the layer omits.
MAX_INSTALLED_BYTES = 2 * layers.MAX_PACKAGE_BYTES


class Dependencies(NamedTuple):
    """The installed requirements of a project."""

    # The archive of the layer; empty if the runtime provides everything.
    layer: bytes = b""
    # The top-level modules in it.
    modules: frozenset[str] = frozenset()
    needs_numpy: bool = False


def resolve(
    requirements: Requirements, settings: BuildSettings, runtime: Runtime, cache: BuildCache, inputs: set[Path]
) -> Dependencies:
    """Installs the requirements unless they are cached, and adds the files that they refer to to `inputs`."""
    versions = {"python": ".".join(map(str, sys.version_info[:3])), **runtime.package_versions()}
    variables = (os.environ.get(name, "") for name in INDEX_VARIABLES)
    key = cache.key("packages", requirements.text, json.dumps([versions, settings.ignore_native]), *variables)
    cached = None if environment_switch("FAASM_PYTHON_REFRESH") else cache.get(key)
    header, _, layer = (cached or b"").partition(b"\n")
    summary = json.loads(header) if header else None
    if not summary or any(_fingerprint(settings.root / path) != seen for path, seen in summary["inputs"].items()):
        summary, layer = _install(requirements, settings, runtime, versions)
        cache.put(key, json.dumps(summary).encode() + b"\n" + layer)
    for path in summary["inputs"]:
        inputs.update(_files_in(settings.root / path))
    return Dependencies(layer, frozenset(summary["modules"]), summary["needs_numpy"])


def _install(
    requirements: Requirements, settings: BuildSettings, runtime: Runtime, versions: dict[str, str]
) -> tuple[dict[str, Any], bytes]:
    # Imported here, because most builds find their packages in the cache.
    from .run_pip import Pip, describe_origin

    root, origin = settings.root, requirements.origin
    note(f"installing the requirements in {origin}")
    with tempfile.TemporaryDirectory() as scratch:
        # pip resolves `-r other.txt` relative to the file that contains it.
        file = root / origin
        if origin != "requirements.txt":
            file = Path(scratch, "requirements.txt")
            file.write_text(requirements.text, encoding="utf-8")
        target, report = Pip(runtime.directory, Path(scratch)).install(file, origin, root, versions)
        provided = [it for it in report["provided"] if it["name"] in NUMPY_PACKAGES]
        for requirement in provided:
            _check_provided(requirement, describe_origin(requirement["chain"], origin), versions)
        files, rejected = _read_distributions(target, report["packages"], settings)
    if rejected:
        chains = {name: describe_origin(report["packages"][name]["chain"], origin) for name in rejected}
        lines = "".join(f"\n  {name} ({chains[name]}) needs {part}" for name, part in sorted(rejected.items()))
        raise BuildError(
            f"functions cannot load the native code in {', '.join(sorted(rejected))}:{lines}\n"
            "Use a pure-Python alternative. If the function does not use that code, list the package in "
            "`ignore-native` under [build] in faasm.toml."
        )
    paths = [Path(path) for path in report["files"] if Path(path) != file]
    for path in (Path(package["path"]) for package in report["packages"].values() if package["path"]):
        paths += [root / name for name in PROJECT_FILES] if path.resolve() == root.resolve() else [path]
    summary = {
        # Relative, because another project with the same text refers to its own files.
        "inputs": {os.path.relpath(path, root): _fingerprint(path) for path in paths if _is_input(path, requirements)},
        "modules": sorted({name.split("/")[0].removesuffix(".py") for name in files}),
        "needs_numpy": bool(provided),
    }
    return summary, layers.pack("packages", files) if files else b""


def _is_input(path: Path, requirements: Requirements) -> bool:
    """An archive from a local index is as immutable as a download, unless the requirements name the file."""
    return not path.name.endswith((".whl", ".tar.gz", ".zip")) or path.name in requirements.text


def _check_provided(requirement: dict[str, Any], reason: str, versions: dict[str, str]) -> None:
    name = requirement["name"]
    if name not in versions:
        raise BuildError(f"{name} ({reason}) is not built; {NUMPY_SETUP}")
    if requirement["conflicts"]:
        raise BuildError(
            f"{name}{requirement['specifier']} ({reason}) conflicts with {name} {versions[name]}, the only version that "
            "`faasm setup --lang python --with numpy` builds; change the requirement so that it allows that version"
        )


def _read_distributions(
    target: Path, packages: dict[str, Any], settings: BuildSettings
) -> tuple[dict[str, bytes], dict[str, str]]:
    """Returns the installed files without native code, and the native part of each package that needs one."""
    files: dict[str, bytes] = {}
    rejected: dict[str, str] = {}
    ignored = set(map(normalize, settings.ignore_native))
    sizes = (path.stat().st_size for path in target.rglob("*") if path.is_file() and not native.is_native(path.name))
    if (total := sum(sizes)) > MAX_INSTALLED_BYTES:
        raise BuildError(
            f"the requirements take {format_size(total)}, which exceeds the limit of "
            f"{format_size(layers.MAX_PACKAGE_BYTES)} for a function"
        )
    for metadata in sorted(target.glob("*.dist-info")):
        name = normalize(metadata.name.partition("-")[0])
        record = decode("RECORD", (metadata / "RECORD").read_bytes())
        listed = sorted(row[0] for row in csv.reader(record.splitlines()) if row)
        # Scripts and data files, which are outside the directory of packages, cannot be used.
        own = {it: (target / it).read_bytes() for it in listed if not it.startswith("..") and (target / it).is_file()}
        is_pure = "-none-any" in (metadata / "WHEEL").read_text(encoding="utf-8")
        if not is_pure and name not in ignored:
            if extension := native.find_required_extension(own):
                rejected[name] = f"the extension module {extension}"
            elif program := _native_program(target, listed):
                rejected[name] = f"the program {program}"
        path = packages[name]["path"]
        # The project's own code is in the app layer, where it is always up to date.
        if path and Path(path).resolve() == settings.root.resolve():
            own = {it: data for it, data in own.items() if it.startswith(f"{metadata.name}/")}
        omitted = {f"{metadata.name}/{it}" for it in LOCAL_METADATA}
        own = {it: data for it, data in own.items() if not (native.is_native(it) or it in omitted)}
        quoted = ('"{}",,\n'.format(it.replace('"', '""')) for it in own)
        files |= own | {f"{metadata.name}/RECORD": "".join(quoted).encode()}
    return files, rejected


def _native_program(target: Path, listed: list[str]) -> str | None:
    for name in (posixpath.basename(it) for it in listed if it.startswith("..") and "/bin/" in it):
        if (target / "bin" / name).is_file():
            with (target / "bin" / name).open("rb") as file:
                if file.read(4) == b"\x7fELF":
                    return name
    return None


def _files_in(path: Path) -> list[Path]:
    """A file itself, or the sources in the directory of a local package."""
    if not path.is_dir():
        return [path]
    found = []
    for directory, children, names in path.walk():
        children[:] = [it for it in children if not OMITTED_DIRECTORIES.match(it) and it not in OUTPUT_DIRECTORIES]
        children[:] = [it for it in children if not (directory / it / "pyvenv.cfg").exists()]
        found += [directory / name for name in names]
    return sorted(found)


def _fingerprint(path: Path) -> str:
    files = [file for file in _files_in(path) if file.is_file()]
    return digest(*(part for file in files for part in (str(file.relative_to(path)), _file_digest(file))))


def _file_digest(path: Path) -> bytes:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "blake2b").digest()
