"""Fails if a program or library needs a newer version of glibc. It also looks into wheels and archives of runtimes."""

import argparse
import io
import lzma
import re
import struct
import sys
import tarfile
import zipfile
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

# The magic number, followed by the marks for 64 bits and little-endian. Both supported processors have that format.
ELF_PREFIX = b"\x7fELF\x02\x01"
SHT_GNU_VERNEED = 0x6FFFFFFE
LZIP_HEADER_BYTES = 6


class Section(NamedTuple):
    """The first members of Elf64_Shdr; see elf(5)."""

    name: int
    type: int
    flags: int
    address: int
    offset: int
    size: int
    link: int
    info: int


def sections(elf: bytes) -> list[Section]:
    (start,) = struct.unpack_from("<Q", elf, 0x28)
    size, count = struct.unpack_from("<HH", elf, 0x3A)
    return [Section(*struct.unpack_from("<IIQQQQII", elf, start + index * size)) for index in range(count)]


def required_versions(elf: bytes, table: list[Section]) -> Iterator[str]:
    """Yields the symbol versions that the dynamic loader must find, such as GLIBC_2.17."""
    for section in (it for it in table if it.type == SHT_GNU_VERNEED):
        library = section.offset
        for _ in range(section.info):
            # Elf64_Verneed, and then each Elf64_Vernaux.
            count, to_first_version, to_next_library = struct.unpack_from("<2xH4xII", elf, library)
            version = library + to_first_version
            for _ in range(count):
                name, to_next_version = struct.unpack_from("<8xII", elf, version)
                start = table[section.link].offset + name
                yield elf[start : elf.index(0, start)].decode()
                version += to_next_version
            library += to_next_library


def parse_version(text: str) -> tuple[int, ...]:
    """Pads with zeros, so that 2.28 equals 2.28.0."""
    return (*map(int, text.split(".")), 0)[:3]


def is_newer(symbol_version: str, limit: str) -> bool:
    if number := re.fullmatch(r"GLIBC_(\d+(\.\d+)+)", symbol_version):
        return parse_version(number[1]) > parse_version(limit)
    # The others, such as GLIBC_ABI_DT_RELR, name recent features of the loader.
    return symbol_version.startswith("GLIBC_") and symbol_version != "GLIBC_PRIVATE"


def decompress_lzip(data: bytes) -> bytes:
    filters = [{"id": lzma.FILTER_LZMA1, "dict_size": 1 << (data[LZIP_HEADER_BYTES - 1] & 0x1F)}]
    return lzma.LZMADecompressor(lzma.FORMAT_RAW, filters=filters).decompress(data[LZIP_HEADER_BYTES:])


def elf_files(name: str, data: bytes) -> Iterator[tuple[str, bytes]]:
    """Yields the name and content of the file if it has native code, or those of such files inside it."""
    if data.startswith(ELF_PREFIX):
        yield name, data
    elif name.endswith(".whl"):
        with zipfile.ZipFile(io.BytesIO(data)) as wheel:
            for path in wheel.namelist():
                yield from elf_files(f"{name}/{path}", wheel.read(path))
    elif name.endswith(".tar.lz"):
        with tarfile.open(fileobj=io.BytesIO(decompress_lzip(data))) as archive:
            for member in archive:
                if file := archive.extractfile(member):
                    yield from elf_files(f"{name}/{member.name}", file.read())


def files_in(path: Path) -> list[Path]:
    if not path.is_dir():
        return [path]
    return sorted(it for it in path.rglob("*") if it.is_file() and not it.is_symlink())


def problems(path: Path, limit: str) -> Iterator[str]:
    for file in files_in(path):
        for name, elf in elf_files(str(file), file.read_bytes()):
            table = sections(elf)
            if not table:
                yield f"{name} has no section headers, so its symbol versions cannot be checked"
            elif newer := sorted({it for it in required_versions(elf, table) if is_newer(it, limit)}):
                yield f"{name} needs {', '.join(newer)}, but must run on glibc {limit}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("limit", help="the version of glibc on which everything must run, such as 2.28")
    parser.add_argument("paths", type=Path, nargs="+", help="files and directories")
    options = parser.parse_args()
    if found := [problem for path in options.paths for problem in problems(path, options.limit)]:
        sys.exit("\n".join(found))


if __name__ == "__main__":
    main()
