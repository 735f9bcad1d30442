"""Reads the MPI functions from the tables that the node links them from."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from source import Source

TABLES = ["sdk/c/mpi/functions.tsv", "sdk/c/mpi/extensions.tsv"]
# As in `parse_type` of src/mpi/abi.rs. Every other type, and every pointer or array, is an i32.
WIDE_TYPES = {"MPI_Count": "i64", "MPI_Offset": "i64", "double": "f64"}
# As in `AbiFunction::has_lp64_form`: the parameters whose layout depends on the size of a pointer.
POINTER_SIZED = re.compile(r"MPI_Aint|char \*\w+\[|void \*(attribute_val|extra_state|baseptr|buffer_addr)$")
ABI_QUERIES = ("MPI_Abi_get_info", "MPI_Abi_get_version")
ROW = re.compile(r"(MPIX?_\w+)\t(\w+)\t([^\t]*)")


@dataclass(frozen=True)
class MpiFunction:
    name: str
    parameters: tuple[str, ...]
    result: str
    # The parameters of the import with the suffix `_lp64`, if there is one.
    lp64_parameters: tuple[str, ...] | None


def read(root: Path) -> Iterator[MpiFunction]:
    for table in TABLES:
        source = Source.read(root, table)
        _header, *lines = re.finditer(r"^[^#\n].*", source.text, re.MULTILINE)
        for line in lines:
            row = ROW.fullmatch(line[0])
            if not row:
                raise source.error(line.start(), "cannot parse this MPI function")
            parameters = [text.strip() for text in row[3].split(";") if text.strip() not in ("", "void")]
            name, result = row[1], row[2]
            depends_on_abi = name in ABI_QUERIES or any(POINTER_SIZED.search(text) for text in parameters)
            lp64_parameters = tuple(lp64_parameter_type(name, text) for text in parameters)
            yield MpiFunction(
                name, tuple(map(parameter_type, parameters)), WIDE_TYPES.get(result, "i32"),
                lp64_parameters if depends_on_abi and result != "MPI_Aint" else None,
            )


def parameter_type(declaration: str) -> str:
    by_value = re.fullmatch(r"(?:const )?(\w+) \w+", declaration)
    return WIDE_TYPES.get(by_value[1], "i32") if by_value else "i32"


def lp64_parameter_type(function: str, declaration: str) -> str:
    stores_attribute = function.endswith(("_set_attr", "Attr_put")) and declaration == "void *attribute_val"
    is_wide = stores_attribute or declaration == "void *extra_state" or re.fullmatch(r"MPI_Aint \w+", declaration)
    return "i64" if is_wide else parameter_type(declaration)
