"""Lists, hashes and copies source trees."""

import hashlib
import os
import shutil
from collections.abc import Iterable
from pathlib import Path

from ..cache import digest
from ..selection import DIRECTORY_MARKERS, OMITTED_DIRECTORIES, OUTPUT_DIRECTORIES

# The results of a build for this machine.
OBJECT_SUFFIXES = (".so", ".o")
# What `faasm build` and a shell write to the top of a project.
OUTPUT_SUFFIXES = (".wasm", ".log", "nohup.out")


def files_in(path: Path) -> list[Path]:
    """A file itself, or the sources in the directory of a local package."""
    if not path.is_dir():
        return [path]
    found = []
    for directory, children, names in path.walk(follow_symlinks=True):
        ancestors = {it.resolve() for it in (directory, *directory.parents)}
        children[:] = [
            it for it in children if not _is_generated(directory / it) and (directory / it).resolve() not in ancestors
        ]
        omitted = OBJECT_SUFFIXES + OUTPUT_SUFFIXES if directory == path else OBJECT_SUFFIXES
        found += [directory / name for name in names if not name.endswith(omitted)]
    return sorted(found)


def _is_generated(directory: Path) -> bool:
    if directory.name in OUTPUT_DIRECTORIES:
        return not (directory / "__init__.py").exists()
    is_omitted = directory.name != ".cargo" and OMITTED_DIRECTORIES.match(directory.name) is not None
    return is_omitted or any((directory / marker).exists() for marker in DIRECTORY_MARKERS)


def fingerprint(path: Path) -> str:
    """A hash of the names and contents of `files_in(path)`."""
    files = [file for file in files_in(path) if file.is_file()]
    return digest(*(part for file in files for part in (str(file.relative_to(path)), _file_digest(file))))


def _file_digest(path: Path) -> bytes:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "blake2b").digest()


def update_file(path: Path, data: bytes, mode: int = 0o644) -> None:
    """Writes a file unless it is unchanged, so that build tools do not rebuild what depends on it."""
    if not path.is_file() or path.read_bytes() != data:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(data)
        path.chmod(mode)


def mirror(source: Path, files: Iterable[Path], destination: Path) -> None:
    """Makes `destination` contain exactly these files of `source`."""
    wanted = {destination / file.relative_to(source): file for file in files if file.is_file()}
    for directory, _, names in destination.walk(top_down=False):
        for path in {directory / name for name in names} - wanted.keys():
            path.unlink()
        if not os.listdir(directory):
            directory.rmdir()
    for path, file in wanted.items():
        update_file(path, file.read_bytes(), file.stat().st_mode | 0o600)


def empty_directory(path: Path) -> Path:
    """Creates a directory, or deletes its content."""
    if path.exists():
        shutil.rmtree(path)
    path.mkdir(parents=True)
    return path
