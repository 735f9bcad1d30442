"""Reads and writes the wheels of this platform."""

import base64
import csv
import hashlib
import io
import os
import zipfile
from pathlib import Path

# Increment the number when existing wheels can no longer be linked, or must be rebuilt.
PLATFORM = "faasm_1_wasm32"
TAG = f"cp313-cp313-{PLATFORM}"
EXTENSION_SUFFIX = ".cpython-313-wasm32-wasi.so"


def read(path: Path) -> dict[str, bytes]:
    """Returns the files of a wheel."""
    with zipfile.ZipFile(path) as wheel:
        return {name: wheel.read(name) for name in wheel.namelist() if not name.endswith("/")}


def metadata_directory(files: dict[str, bytes]) -> str:
    """The name of a wheel's .dist-info directory."""
    for name in files:
        if name.endswith(".dist-info/METADATA") and name.count("/") == 1:
            return name.partition("/")[0]
    raise ValueError("the wheel has no metadata")


def write(directory: Path, files: dict[str, bytes]) -> Path:
    """Writes a wheel atomically and reproducibly, with this platform's tag and a new RECORD."""
    metadata = metadata_directory(files)
    description = f"Wheel-Version: 1.0\nGenerator: faasm\nRoot-Is-Purelib: false\nTag: {TAG}\n"
    files = dict(sorted((files | {f"{metadata}/WHEEL": description.encode()}).items()))
    files.pop(f"{metadata}/RECORD", None)
    record = io.StringIO()
    rows = [(name, _checksum(data), len(data)) for name, data in files.items()]
    csv.writer(record, lineterminator="\n").writerows([*rows, (f"{metadata}/RECORD", "", "")])
    files[f"{metadata}/RECORD"] = record.getvalue().encode()
    path = directory / f"{metadata.removesuffix('.dist-info')}-{TAG}.whl"
    partial = path.with_suffix(f".{os.urandom(8).hex()}")
    directory.mkdir(parents=True, exist_ok=True)
    with zipfile.ZipFile(partial, "w") as wheel:
        for name, data in files.items():
            wheel.writestr(zipfile.ZipInfo(name), data, zipfile.ZIP_DEFLATED)
    return partial.replace(path)


def _checksum(data: bytes) -> str:
    return "sha256=" + base64.urlsafe_b64encode(hashlib.sha256(data).digest()).decode().rstrip("=")
