"""Writes mpif.h and the sources of the modules mpi and mpi_f08."""

from __future__ import annotations

from pathlib import Path

from constants import declare_callbacks, declare_constants
from model import HANDLES, Argument, Interface, Procedure, Type

TYPE_NAMES = {
    Type.INTEGER: "integer",
    Type.LOGICAL: "logical",
    Type.ADDRESS: "integer(kind=8)",
    Type.COUNT: "integer(kind=8)",
    Type.OFFSET: "integer(kind=8)",
    Type.DOUBLE: "real(kind=8)",
    Type.F08_STATUS: "type(MPI_Status)",
    Type.STRING: "character(len=*)",
    Type.C_POINTER: "type(c_ptr)",
}
# A profiling name adds a P to the standard name.
PREFIXES = ("", "P")
# The standard requires the handle types, their operators and MPI_Status in both modules.
MODULE_HEAD = [
    "use, intrinsic :: iso_c_binding, only: c_ptr",
    "use mpi_f08_types",
    "implicit none",
    "private :: c_ptr",
]


def declare_legacy(procedure: Procedure, argument: Argument) -> list[str]:
    """Declares an argument for the mpi module.

    Programs were written against implicit interfaces, so they pass scalars for arrays of one
    element, and an argument has no intent. They also pass an element of an assumed-shape or
    pointer array as the start of an array. Flang allows both for a scalar whose rank is ignored,
    and copies a section that is not contiguous. With the `c` of `ignore_tkr`, it would not.
    """
    name, shape = argument.name, argument.shape
    if argument.type is Type.PROCEDURE:
        return [f"external :: {name}"]
    if argument.type is Type.BUFFER:
        return [f"integer :: {name}", f"!dir$ ignore_tkr (tkr) {name}"]
    lines = [f"{TYPE_NAMES.get(argument.type, 'integer')} :: {name}"]
    if argument.type is Type.STRING:
        lines[0] += shape
    elif shape or argument.type is Type.STATUS:
        lines.append(f"!dir$ ignore_tkr (r) {name}")
    if name == "count" and procedure.has("partitions"):
        # MPI 4 declares it as an MPI_Count. Its low half comes first in memory.
        lines.append(f"!dir$ ignore_tkr (k) {name}")
    return lines


def declare_f08(argument: Argument) -> list[str]:
    """Declares an argument for the mpi_f08 module."""
    name = argument.name
    intent = ", intent(in)" if argument.is_input else ""
    if argument.type is Type.PROCEDURE:
        return [f"procedure({argument.c_type}) :: {name}"]
    if argument.type is Type.BUFFER:
        return [f"type(*), asynchronous{intent} :: {name}(..)"]
    if not argument.is_input and not argument.shape and argument.type is not Type.STATUS:
        intent = ", intent(inout)"
    type_name = TYPE_NAMES.get(argument.type, f"type({argument.c_type})")
    return [f"{type_name}{intent} :: {name}{argument.shape}"]


def interface_body(procedure: Procedure, name: str) -> list[str]:
    """Returns the interface of a procedure under the given name."""
    is_f08 = procedure.interface is Interface.F08
    names = [argument.name for argument in procedure.arguments]
    declarations = []
    for argument in procedure.arguments:
        declarations += declare_f08(argument) if is_f08 else declare_legacy(procedure, argument)
    if procedure.has_ierror:
        names.append("ierror")
        declarations.append(f"integer{', optional, intent(out)' if is_f08 else ''} :: ierror")
    kind = "subroutine" if procedure.result is None else f"{TYPE_NAMES[procedure.result]} function"
    return [f"{kind} {name}(" + ", &\n".join(names) + ")", "import", *declarations, "end"]


def declare_procedures(procedures: list[Procedure]) -> list[str]:
    """Declares specific procedures, and generic ones where the names differ or are overloaded.

    The compiler parses a module for every source that uses it, so procedures with the same
    arguments share an interface body.
    """
    lines = []
    known: dict[tuple[str, ...], str] = {}
    generics: dict[str, list[Procedure]] = {}
    for procedure in procedures:
        generics.setdefault(procedure.generic, []).append(procedure)
        for prefix in PREFIXES:
            name = prefix + procedure.specific
            model = known.setdefault(tuple(interface_body(procedure, "")), name)
            if model != name and not procedure.has("baseptr"):
                lines.append(f"procedure({model}) :: {name}")
            else:
                lines += ["interface", *interface_body(procedure, name), "end interface"]
    for generic, overloads in generics.items():
        specifics = [procedure.specific for procedure in overloads]
        for prefix in PREFIXES if specifics != [generic] else ():
            listed = ", ".join(prefix + specific for specific in specifics)
            lines += [f"interface {prefix}{generic}", f"procedure {listed}", "end interface"]
    return lines


def declare_sizeof(is_f08: bool) -> list[str]:
    """Declares MPI_SIZEOF, which reads the size from the descriptor of its argument."""
    lines = []
    for prefix in PREFIXES:
        lines += [
            "interface",
            f"subroutine {prefix}MPI_Sizeof(x, size, ierror)",
            "type(*), intent(in) :: x(..)",
            "integer, intent(out) :: size",
            f"integer{', optional' if is_f08 else ''}, intent(out) :: ierror",
            "end subroutine",
            "end interface",
        ]
    return lines


def declare_pointer_overloads(procedure: Procedure) -> list[str]:
    """Declares for mpif.h a function that returns memory.

    A TYPE(C_PTR) is smaller than an address, so the binding must know which one it has. Arguments
    have short names, because no continuation line is valid in every source form.
    """
    names = ["p" if it.name == "baseptr" else f"a{n}" for n, it in enumerate(procedure.arguments)]
    others = ",".join(name for name in [*names, "e"] if name != "p")
    lines = []
    for prefix in PREFIXES:
        name = prefix + procedure.function
        lines.append(f"interface {name}")
        for suffix, type_name in (("", "integer(kind=8)"), ("_cptr", "type(c_ptr)")):
            lines += [
                f"subroutine {name}{suffix}({','.join(names)},e)",
                *(["use, intrinsic :: iso_c_binding, only: c_ptr"] if suffix else []),
                f"integer :: {others}",
                f"!dir$ ignore_tkr {others}",
                f"{type_name} :: p",
                "end subroutine",
            ]
        lines.append("end interface")
    return lines


def include_file(sdk: Path, procedures: list[Procedure]) -> str:
    """Returns mpif.h, which is valid in fixed and in free source form."""
    lines = ["! MPI 5.0 for Fortran, generated by sdk/fortran/mpi."]
    lines += declare_constants(sdk, False) + declare_callbacks(sdk, False) + declare_sizeof(False)
    for procedure in procedures:
        if procedure.interface is Interface.C_POINTER:
            lines += declare_pointer_overloads(procedure)
        elif procedure.interface is Interface.LEGACY and procedure.result is not None:
            names = ", ".join(prefix + procedure.function for prefix in PREFIXES)
            lines.append(f"{TYPE_NAMES[procedure.result]}, external :: {names}")
    lines = [line if line.startswith("!") else " " * 6 + line for line in lines]
    too_long = [line for line in lines if len(line) > 72]
    if too_long:
        raise ValueError(f"lines of mpif.h exceed the 72 columns of fixed form: {too_long}")
    return "\n".join([*lines, ""])


def module(name: str, lines: list[str]) -> str:
    """Returns the source of a module."""
    return "\n".join([f"module {name}", *lines, f"end module {name}", ""])


def types_module() -> str:
    """Returns the module with the handle types, their operators and MPI_Status."""
    lines = ["implicit none"]
    functions = []
    for handle in HANDLES:
        lines += [f"type, bind(c) :: {handle}", "integer :: MPI_VAL", "end type"]
        for operator, suffix in (("==", "equal"), ("/=", "unequal")):
            name = f"{handle}_{suffix}"
            lines += [f"interface operator({operator})", f"procedure {name}", "end interface"]
            lines.append(f"private :: {name}")
            functions += [
                f"elemental logical function {name}(a, b)",
                f"type({handle}), intent(in) :: a, b",
                f"{name} = a%MPI_VAL {operator} b%MPI_VAL",
                "end function",
            ]
    lines += ["type, bind(c) :: MPI_Status", "integer :: MPI_SOURCE, MPI_TAG, MPI_ERROR"]
    lines += ["integer, private :: internal(5)", "end type"]
    return module("mpi_f08_types", [*lines, "contains", *functions])


def mpi_module(sdk: Path, procedures: list[Procedure], is_f08: bool) -> str:
    """Returns the module mpi or mpi_f08."""
    own = [it for it in procedures if (it.interface is Interface.F08) == is_f08]
    lines = MODULE_HEAD + declare_constants(sdk, is_f08)
    if is_f08:
        lines.append(Path(__file__).with_name("callbacks.inc").read_text(encoding="utf-8"))
    lines += declare_callbacks(sdk, is_f08) + declare_sizeof(is_f08) + declare_procedures(own)
    return module("mpi_f08" if is_f08 else "mpi", lines)


def extension_modules() -> str:
    """Returns the modules in which Open MPI has its extensions. Here mpi and mpi_f08 have them."""
    return module("mpi_ext", []) + module("mpi_f08_ext", [])
