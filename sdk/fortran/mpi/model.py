"""The Fortran signatures of the MPI functions, derived from the C prototypes in sdk/c/mpi."""

from __future__ import annotations

import re
from dataclasses import dataclass, replace
from enum import Enum, auto
from pathlib import Path

HANDLES = [
    f"MPI_{name}"
    for name in [
        "Comm",
        "Datatype",
        "Errhandler",
        "File",
        "Group",
        "Info",
        "Message",
        "Op",
        "Request",
        "Session",
        "Win",
    ]
]


class Interface(Enum):
    """The set of bindings that a procedure belongs to."""

    LEGACY = auto()  # mpif.h and the mpi module
    C_POINTER = auto()  # their overloads that return memory as a TYPE(C_PTR)
    F08 = auto()


class Type(Enum):
    """The Fortran type of an argument."""

    INTEGER = auto()
    LOGICAL = auto()
    ADDRESS = auto()
    COUNT = auto()
    OFFSET = auto()
    DOUBLE = auto()
    HANDLE = auto()
    STATUS = auto()  # an array of integers, or TYPE(MPI_Status) in mpi_f08
    F08_STATUS = auto()  # TYPE(MPI_Status) in every interface
    STRING = auto()
    BUFFER = auto()
    C_POINTER = auto()
    PROCEDURE = auto()


@dataclass(frozen=True)
class Argument:
    """One argument. `c_type` has no qualifier or declarator, and `shape` is empty for a scalar."""

    name: str
    type: Type
    c_type: str
    is_input: bool
    by_value_in_c: bool
    shape: str


@dataclass(frozen=True)
class Procedure:
    """One specific procedure. `function` is the C function, whose name may end in `_c`."""

    function: str
    interface: Interface
    arguments: tuple[Argument, ...]
    result: Type | None

    @property
    def base(self) -> str:
        """The function's name without the suffix of the large-count form."""
        return re.sub("_c$", "", self.function)

    @property
    def generic(self) -> str:
        """The name that programs call. A callback's interface cannot select an overload."""
        return self.function if self.has_type(Type.PROCEDURE) else self.base

    @property
    def specific(self) -> str:
        """The name that the standard gives to the procedure, which profiling tools replace."""
        if self.interface is Interface.F08:
            return self.function + ("_f08ts" if self.has_type(Type.BUFFER) else "_f08")
        return self.function + ("_cptr" if self.interface is Interface.C_POINTER else "")

    @property
    def has_ierror(self) -> bool:
        """Whether the last argument is the error code."""
        return self.result is None and self.function not in ("MPI_Pcontrol", "MPI_F_sync_reg")

    def has(self, name: str) -> bool:
        """Whether there is an argument of this name."""
        return any(argument.name == name for argument in self.arguments)

    def has_type(self, wanted: Type) -> bool:
        """Whether there is an argument of this type."""
        return any(argument.type is wanted for argument in self.arguments)


# The functions that MPI 3.0 removed. Their addresses are default integers.
REMOVED = {
    "MPI_Address": "void *location; int *address",
    "MPI_Errhandler_create": "MPI_Handler_function *function; MPI_Errhandler *errhandler",
    "MPI_Errhandler_get": "MPI_Comm comm; MPI_Errhandler *errhandler",
    "MPI_Errhandler_set": "MPI_Comm comm; MPI_Errhandler errhandler",
    "MPI_Type_extent": "MPI_Datatype datatype; int *extent",
    "MPI_Type_hindexed": "int count; int array_of_blocklengths[]; int array_of_displacements[];"
    "MPI_Datatype oldtype; MPI_Datatype *newtype",
    "MPI_Type_hvector": "int count; int blocklength; int stride; MPI_Datatype oldtype;"
    "MPI_Datatype *newtype",
    "MPI_Type_lb": "MPI_Datatype datatype; int *displacement",
    "MPI_Type_struct": "int count; int array_of_blocklengths[]; int array_of_displacements[];"
    "MPI_Datatype array_of_types[]; MPI_Datatype *newtype",
    "MPI_Type_ub": "MPI_Datatype datatype; int *displacement",
}
# The functions that the tables lack, and those whose arguments differ from the C function's.
FORTRAN_PROTOTYPES = {
    "MPI_F_sync_reg": "void *buf",
    "MPI_Info_create_env": "MPI_Info *info",
    "MPI_Init": "",
    "MPI_Init_thread": "int required; int *provided",
    "MPI_Pcontrol": "int level",
    "MPI_Status_f082f": "const MPI_F08_status *f08_status; int f_status[]",
    "MPI_Status_f2f08": "const int f_status[]; MPI_F08_status *f08_status",
}
# Deprecated before mpi_f08 existed. Their attributes and extra states are default integers.
OLD_ATTRIBUTE_FUNCTIONS = re.compile("MPI_(Attr|Keyval)_")

SCALAR_TYPES = {
    "int": Type.INTEGER,
    "double": Type.DOUBLE,
    "char": Type.STRING,
    "MPI_Aint": Type.ADDRESS,
    "MPI_Count": Type.COUNT,
    "MPI_Offset": Type.OFFSET,
    "MPI_Status": Type.STATUS,
    "MPI_F08_status": Type.F08_STATUS,
    **{handle: Type.HANDLE for handle in HANDLES},
}
LOGICALS = {
    "commute",
    "flag",
    "high",
    "is_set",
    "logical_false",
    "logical_true",
    "periods",
    "remain_dims",
    "reorder",
    "weighted",
}
# Here `flag` is a set of bits.
AGREEMENTS = ("MPIX_Comm_agree", "MPIX_Comm_iagree")
SHAPES = {"array_of_argv": "(count, *)", "ranges": "(3, *)", "array_of_statuses": "(*)"}
RENAMED = {"indx": "index", "error": "err"}


def read_table(path: Path) -> list[list[str]]:
    """Returns the rows of a table, without its comments and its heading."""
    lines = path.read_text(encoding="utf-8").splitlines()
    return [line.split("\t") for line in lines if line and not line.startswith("#")][1:]


def fortran_type(function: str, name: str, c_type: str, interface: Interface) -> Type:
    """Returns the Fortran type of a C parameter."""
    if name in LOGICALS and function not in AGREEMENTS:
        return Type.LOGICAL
    if "_function" in c_type:
        return Type.PROCEDURE
    if name in ("attribute_val", "extra_state"):
        return Type.INTEGER if OLD_ATTRIBUTE_FUNCTIONS.match(function) else Type.ADDRESS
    if name == "baseptr":
        return Type.ADDRESS if interface is Interface.LEGACY else Type.C_POINTER
    if name == "buffer_addr" and interface is Interface.F08:
        return Type.C_POINTER
    return Type.BUFFER if c_type == "void" else SCALAR_TYPES[c_type]


def parse_argument(function: str, parameter: str, interface: Interface) -> Argument:
    """Parses a C parameter, such as `const int counts[]`."""
    match = re.fullmatch(r"(const )?(\w+) (\**)(\w+)(\[.*)?", parameter.strip())
    if match is None:
        raise ValueError(f"{function}: failed to parse the parameter {parameter!r}")
    const, c_type, stars, name, brackets = match.groups()
    name = RENAMED.get(name, name)
    if function.startswith("MPI_Precv_init") and name == "dest":
        name = "source"
    by_value = not stars and not brackets
    is_array = brackets and (c_type != "char" or stars)
    # C declares these inputs without `const`.
    is_input = (
        name in ("argv", "array_of_argv", "array_of_commands", "extra_state", "ranges")
        or (name == "attribute_val" and "get" not in function)
        or function in ("MPI_Abi_set_fortran_booleans", "MPI_Cancel")
        or (function in REMOVED and bool(brackets))
    )
    return Argument(
        name=name,
        type=fortran_type(function, name, c_type, interface),
        c_type=c_type,
        is_input=bool(const) or by_value or is_input,
        by_value_in_c=by_value,
        shape=SHAPES.get(name, "(*)" if is_array else ""),
    )


def interfaces_of(function: str, parameters: str) -> list[Interface]:
    """Returns the interfaces that have this function."""
    if re.search("^MPI_T_|_(from|to)int$", function):
        return []
    if function.endswith("_c"):
        return [Interface.F08]
    if function in REMOVED or OLD_ATTRIBUTE_FUNCTIONS.match(function):
        return [Interface.LEGACY]
    if "baseptr" in parameters:
        return list(Interface)
    return [Interface.LEGACY, Interface.F08]


def overload_key(procedure: Procedure) -> tuple[str, Interface, tuple[Type, ...]]:
    """Returns what distinguishes overloads. Counts and addresses have the same kind."""
    types = (Type.COUNT if it.type is Type.ADDRESS else it.type for it in procedure.arguments)
    return procedure.generic, procedure.interface, tuple(types)


def read_procedures(sdk: Path) -> list[Procedure]:
    """Returns the procedures of all interfaces, given the directory of the C SDK."""
    rows = read_table(sdk / "mpi/functions.tsv") + read_table(sdk / "mpi/extensions.tsv")
    prototypes = {name: (result, parameters) for name, result, parameters in rows}
    for name, parameters in {**REMOVED, **FORTRAN_PROTOTYPES}.items():
        prototypes[name] = ("int", parameters)
    procedures: dict[object, Procedure] = {}
    for name, (result, parameters) in prototypes.items():
        for interface in interfaces_of(name, parameters):
            parts = [part for part in parameters.split(";") if part not in ("", "void")]
            arguments = tuple(parse_argument(name, part, interface) for part in parts)
            procedure = Procedure(name, interface, arguments, None)
            if result != "int":
                procedure = replace(procedure, result=SCALAR_TYPES[result])
            # As the standard says, a large-count form is omitted if it equals the other form.
            procedures.setdefault(overload_key(procedure), procedure)
    return list(procedures.values())
