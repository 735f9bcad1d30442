"""The declarations of MPI's constants, special variables and predefined callbacks in Fortran."""

from __future__ import annotations

import os
import re
from pathlib import Path

from model import HANDLES, read_table

# Addresses have 8 bytes, as on the machines for which programs are written. See docs/guides/fortran.md.
FORTRAN_CONSTANTS = {
    "MPI_ADDRESS_KIND": 8,
    "MPI_COUNT_KIND": 8,
    "MPI_INTEGER_KIND": 4,
    "MPI_OFFSET_KIND": 8,
    "MPI_STATUS_SIZE": 8,
    "MPI_SOURCE": 1,
    "MPI_TAG": 2,
    "MPI_ERROR": 3,
}

# The special variables, with their types and shapes. runtime/sentinels.c defines their storage.
SENTINELS = {
    "MPI_BOTTOM": ("integer(kind=4)", ""),
    "MPI_IN_PLACE": ("integer(kind=4)", ""),
    "MPI_BUFFER_AUTOMATIC": ("integer(kind=4), target", ""),
    "MPI_ERRCODES_IGNORE": ("integer(kind=4)", "(1)"),
    "MPI_UNWEIGHTED": ("integer(kind=4)", "(1)"),
    "MPI_WEIGHTS_EMPTY": ("integer(kind=4)", "(1)"),
    "MPI_ARGV_NULL": ("character(len=1)", "(1)"),
    "MPI_ARGVS_NULL": ("character(len=1)", "(1, 1)"),
    "MPI_STATUS_IGNORE": ("integer(kind=4)", "(8)"),
    "MPI_STATUSES_IGNORE": ("integer(kind=4)", "(8, 1)"),
}
F08_SENTINELS = {
    "MPI_STATUS_IGNORE": ("type(MPI_Status)", ""),
    "MPI_STATUSES_IGNORE": ("type(MPI_Status)", "(1)"),
}
# mpi_f08 has no interfaces for these callbacks, and the other interfaces have no large counts.
LEGACY_CALLBACKS = ("MPI_Copy_function", "MPI_Delete_function")
F08_CALLBACKS = ("MPI_Datarep_conversion_function_c",)


def read_constants(sdk: Path) -> dict[str, tuple[str, int]]:
    """Returns the C type and the Fortran value of each constant that Fortran has."""
    constants = {name: ("int", value) for name, value in FORTRAN_CONSTANTS.items()}
    wide = {name: value for name, _, value in read_table(sdk / "mpi/constants-lp64.tsv")}
    if os.environ["FAASM_ABI"] != "lp64":
        # Fortran's addresses have 8 bytes with both ABIs.
        wide = {"MPI_AINT": wide["MPI_AINT"]}
    for name, c_type, value in read_table(sdk / "mpi/constants.tsv"):
        if name.startswith(("MPI_T_", "MPI_F_")) or c_type.endswith("*"):
            continue
        if c_type == "alias":
            constants[name] = constants[value]
        elif name in wide:
            constants[name] = (c_type, int(wide[name], 0))
        else:
            # The maximum lengths of strings include a terminator only in C.
            constants[name] = (c_type, int(value, 0) - name.startswith("MPI_MAX_"))
    extensions = (sdk / "include/mpi-ext.h").read_text(encoding="utf-8")
    for name, value in re.findall(r"#define (MPIX_\w+) (\d+)", extensions):
        constants[name] = ("int", int(value))
    return constants


def declare_constants(sdk: Path, is_f08: bool) -> list[str]:
    """Returns the declarations of the named constants and the special variables."""
    lines = []
    for name, (c_type, value) in read_constants(sdk).items():
        if is_f08 and c_type in HANDLES:
            lines.append(f"type({c_type}), parameter :: {name} = {c_type}({value})")
        else:
            kind = "(kind=8)" if c_type == "MPI_Offset" else ""
            lines.append(f"integer{kind}, parameter :: {name} = {value}")
    for name in ("MPI_SUBARRAYS_SUPPORTED", "MPI_ASYNC_PROTECTS_NONBLOCKING"):
        lines.append(f"logical, parameter :: {name} = .{str(is_f08).lower()}.")
    for name, (declaration, shape) in {**SENTINELS, **(F08_SENTINELS if is_f08 else {})}.items():
        lines += [f"{declaration} :: {name}{shape}", f"common /faasm_{name.lower()}/ {name}"]
    return lines


def declare_callbacks(sdk: Path, is_f08: bool) -> list[str]:
    """Returns the declarations of the predefined callbacks, such as MPI_COMM_DUP_FN."""
    lines = []
    for name, c_type, _ in read_table(sdk / "mpi/constants.tsv"):
        callback = c_type.rstrip("*")
        if "_function" in callback and callback not in (
            LEGACY_CALLBACKS if is_f08 else F08_CALLBACKS
        ):
            lines.append(f"procedure({callback}) :: {name}" if is_f08 else f"external {name}")
    return lines
