"""Reads the MPI functions from the tables that the node links them from."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from source import Source

TABLES = ["sdk/c/mpi/functions.tsv", "sdk/c/mpi/extensions.tsv"]
# As in `parse_type` of src/mpi/abi.rs. Every other type, and every pointer or array, is an i32.
WIDE_TYPES = {"MPI_Count": "i64", "MPI_Offset": "i64", "double": "f64"}
ROW = re.compile(r"(MPIX?_\w+)\t(\w+)\t([^\t]*)")


@dataclass(frozen=True)
class MpiFunction:
    name: str
    parameters: tuple[str, ...]
    result: str


def read(root: Path) -> Iterator[MpiFunction]:
    for table in TABLES:
        source = Source.read(root, table)
        _header, *lines = re.finditer(r"^[^#\n].*", source.text, re.MULTILINE)
        for line in lines:
            row = ROW.fullmatch(line[0])
            if not row:
                raise source.error(line.start(), "cannot parse this MPI function")
            parameters = [text.strip() for text in row[3].split(";") if text.strip() not in ("", "void")]
            yield MpiFunction(row[1], tuple(map(parameter_type, parameters)), WIDE_TYPES.get(row[2], "i32"))


def parameter_type(declaration: str) -> str:
    by_value = re.fullmatch(r"(?:const )?(\w+) \w+", declaration)
    return WIDE_TYPES.get(by_value[1], "i32") if by_value else "i32"
