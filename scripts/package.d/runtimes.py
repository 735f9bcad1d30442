"""Packs built runtimes into the archives that src/embedded/prebuilt.rs unpacks, and collects their licences."""

import argparse
import hashlib
import io
import lzma
import re
import shutil
import struct
import tarfile
import zipfile
import zlib
from collections.abc import Iterable, Iterator
from pathlib import Path, PurePosixPath

# The interpreters and the libraries that they were linked from are adjacent, because they have much in common.
PYTHON_PARTS = ("pip-[0-9]*", "stdlib.tar", "numpy", "python*.wasm", "prefix")
# 64 MiB reach from one of them to the next. Unpacking needs as much memory.
DICTIONARY_BITS = 26
LICENSE_PATH = re.compile(r"^share/|(^|/)(licen[sc]e|copying|copyright|notice)", re.IGNORECASE)

# The content of each file, by its relative path. The path of an empty directory ends with a slash.
Files = dict[str, bytes]


def read_files(root: Path, patterns: Iterable[str] = ("*",)) -> Files:
    """Reads the matching files and directories, without bytecode and without links to this machine's tools."""
    files = {}
    for pattern in patterns:
        matches = sorted(root.glob(pattern))
        if not matches:
            raise SystemExit(f"{root / pattern} is missing; run `faasm setup --lang c,python --with numpy`")
        for path in (path for match in matches for path in [match, *sorted(match.rglob("*"))]):
            if path.is_file() and path.resolve().is_relative_to(root.resolve()) and "__pycache__" not in path.parts:
                files[str(path.relative_to(root))] = path.read_bytes()
            elif path.is_dir() and not any(path.iterdir()):
                # CPython locates its installation by the directory lib-dynload.
                files[f"{path.relative_to(root)}/"] = b""
    return files


def without_compression(wheel: Path) -> bytes:
    """Returns a wheel with stored members, which the archive then compresses much better."""
    result = io.BytesIO()
    with zipfile.ZipFile(wheel) as source, zipfile.ZipFile(result, "w") as target:
        for name in source.namelist():
            target.writestr(zipfile.ZipInfo(name), source.read(name))
    return result.getvalue()


def tar(files: Files) -> bytes:
    """Returns an archive that depends only on the names and the contents."""
    result = io.BytesIO()
    with tarfile.open(fileobj=result, mode="w") as archive:
        for directory in sorted({parent for name in files for parent in PurePosixPath(name).parents}):
            member = tarfile.TarInfo(str(directory))
            member.type, member.mode = tarfile.DIRTYPE, 0o755
            archive.addfile(member)
        for name, data in files.items():
            member = tarfile.TarInfo(name)
            member.type = tarfile.DIRTYPE if name.endswith("/") else tarfile.REGTYPE
            is_executable = member.isdir() or data.startswith((b"\x7fELF", b"#!"))
            member.size, member.mode = len(data), 0o755 if is_executable else 0o644
            archive.addfile(member, io.BytesIO(data))
    return result.getvalue()


def lzip(data: bytes) -> bytes:
    """Compresses data into lzip's format: an LZMA stream between a header and a trailer with a checksum."""
    filters = [{"id": lzma.FILTER_LZMA1, "dict_size": 1 << DICTIONARY_BITS}]
    member = b"LZIP\x01" + bytes([DICTIONARY_BITS]) + lzma.compress(data, lzma.FORMAT_RAW, filters=filters)
    trailer = struct.Struct("<IQQ")
    return member + trailer.pack(zlib.crc32(data), len(data), len(member) + trailer.size)


def licenses(files: Files) -> Iterator[tuple[str, bytes]]:
    """Yields the licence texts among the files, including those inside layers and wheels."""
    for name, data in files.items():
        if name.endswith(".whl"):
            with zipfile.ZipFile(io.BytesIO(data)) as wheel:
                yield from licenses({path: wheel.read(path) for path in wheel.namelist()})
        elif name in ("stdlib.tar", "numpy/packages.tar"):
            with tarfile.open(fileobj=io.BytesIO(data)) as layer:
                yield from licenses({it.name: file.read() for it in layer if (file := layer.extractfile(it))})
        elif data and LICENSE_PATH.search(name) and not name.endswith((".py", ".pyc")):
            yield re.sub(r"\.dist-info|\b(share|prefix|licenses)/", "", name), data


def write(path: Path, data: bytes) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    partial = path.with_name(f"{path.name}.part")
    partial.write_bytes(data)
    partial.replace(path)


def pack(kind: str, version: str | None, files: Files, out: Path, cache: Path) -> None:
    """Writes one archive and its licences. Without a version, the hash of the content is used."""
    archive = tar(files)
    key = hashlib.sha256(archive).hexdigest()[:16]
    compressed = cache / kind / key
    if not compressed.exists():
        print(f"Compressing {kind} ({len(archive) / 1e6:.0f} MB)", flush=True)
        shutil.rmtree(compressed.parent, ignore_errors=True)
        write(compressed, lzip(archive))
    write(out / "runtimes" / kind / f"{version or key}.tar.lz", compressed.read_bytes())
    for name, text in licenses(files):
        write(out / "licenses" / kind / name, text)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--python", type=Path, required=True, help="the Python runtime")
    parser.add_argument("--native", type=Path, required=True, help="has the directory native, with the host's Python")
    parser.add_argument("--wheels", type=Path, required=True, help="a directory of cross-built wheels")
    parser.add_argument("--cache", type=Path, required=True, help="keeps the latest archives, to save compressing them")
    parser.add_argument("--out", type=Path, required=True, help="receives the directories runtimes and licenses")
    parser.add_argument("libraries", type=Path, nargs="*", help="directories KIND/VERSION of faasm's cache")
    options = parser.parse_args()
    for directory in options.libraries:
        pack(directory.parent.name, directory.name, read_files(directory), options.out, options.cache)
    files = read_files(options.native, ["native"]) | read_files(options.python, PYTHON_PARTS)
    files |= {f"wheels/{wheel.name}": without_compression(wheel) for wheel in sorted(options.wheels.glob("*.whl"))}
    pack("python-prebuilt", None, files, options.out, options.cache)


if __name__ == "__main__":
    main()
