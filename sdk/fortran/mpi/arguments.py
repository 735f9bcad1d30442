"""How a binding converts each Fortran argument for the C function, and its result back.

Handles, statuses, integers and logicals have the same representation in both languages, so most
arguments are passed on as they are. runtime/bindings.h declares the functions that the code calls.
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from model import OLD_ATTRIBUTE_FUNCTIONS, REMOVED, Argument, Interface, Procedure, Type


@dataclass(frozen=True)
class Conversion:
    """C code for one argument: the value to pass, and statements before and after the call."""

    value: str
    before: str = ""
    after: str = ""


# C functions that take Fortran's 8-byte addresses as they are.
WIDE_CALLEES = {
    **{
        f"MPI_{name}": f"PMPI_{name}_c"
        for name in [
            "File_get_type_extent",
            "Pack_external",
            "Pack_external_size",
            "Type_get_extent",
            "Type_get_true_extent",
            "Unpack_external",
        ]
    },
    **{
        f"MPI_Type_create_{name}": f"faasm_mpi_create_{name}"
        for name in ("hindexed", "hindexed_block", "hvector", "resized", "struct")
    },
}
# The capacity of each output string in C.
STRING_CAPACITIES = {
    "comm_name": "MPI_MAX_OBJECT_NAME",
    "datarep": "MPI_MAX_DATAREP_STRING",
    "key": "MPI_MAX_INFO_KEY",
    "name": "MPI_MAX_PROCESSOR_NAME",
    "port_name": "MPI_MAX_PORT_NAME",
    "string": "MPI_MAX_ERROR_STRING",
    "type_name": "MPI_MAX_OBJECT_NAME",
    "version": "MPI_MAX_LIBRARY_VERSION_STRING",
    "win_name": "MPI_MAX_OBJECT_NAME",
}
# The standard keeps the leading blanks of these strings.
KEEPS_LEADING_BLANKS = ("comm_name", "string", "type_name", "win_name")
# Functions that keep the address of their buffer, which must therefore be contiguous.
KEEPS_BUFFER = re.compile("MPI_(Buffer_attach|.*_attach_buffer|Win_attach|Win_create)$")
# Functions that do not access their buffer.
IGNORES_BUFFER = re.compile("MPI_(Get_address|Free_mem|Win_detach|File_.*_end)$")
OLD_ADDRESSES = ("address", "array_of_displacements", "displacement", "extent")
SUCCEEDED = "if (error == MPI_SUCCESS)"


def converted(c_type: str, name: str, expression: str) -> Conversion:
    """Returns the conversion of an input, which may fail and so precedes the call."""
    return Conversion(f"c_{name}", f"{c_type} c_{name} = {expression};")


def returned(c_type: str, name: str, statement: str) -> Conversion:
    """Returns the conversion of an output, which the call writes to a local variable."""
    return Conversion(f"&c_{name}", f"{c_type} c_{name} = 0;", statement)


def convert_buffer(procedure: Procedure, argument: Argument) -> Conversion:
    """Converts a choice buffer, which mpi_f08 passes as an array descriptor."""
    name = argument.name
    if procedure.interface is not Interface.F08:
        return Conversion(f"faasm_mpi_buffer({name})")
    if IGNORES_BUFFER.match(procedure.base):
        return Conversion(f"faasm_mpi_buffer({name}->base_addr)")
    if KEEPS_BUFFER.match(procedure.base):
        return converted("void *", name, f"faasm_mpi_contiguous(&call, {name})")
    is_output = str(not argument.is_input).lower()
    return converted("void *", name, f"faasm_mpi_section(&call, {name}, {is_output})")


def convert_string(argument: Argument) -> Conversion:
    """Converts a string, or an array of strings for the spawn functions."""
    name = argument.name
    given = f"{name}, {name}_length"
    # Only the root's arguments are significant, so the others' need not be terminated.
    at_root = "faasm_mpi_is_root(&call, *comm, *root)"
    if name == "argv":
        return converted("char **", name, f"{at_root} ? faasm_mpi_argv(&call, {given}) : NULL")
    if argument.shape:
        c_type, helper = ("char ***", "argvs") if "argv" in name else ("char **", "commands")
        call = f"faasm_mpi_{helper}(&call, {given}, *count)"
        return converted(c_type, name, f"{at_root} ? {call} : NULL")
    if argument.is_input:
        strips = str(name not in KEEPS_LEADING_BLANKS).lower()
        return converted("char *", name, f"faasm_mpi_string(&call, {given}, {strips})")
    if name in ("value", "pset_name"):
        # The callee is in the runtime, since another argument has the length.
        return Conversion(given)
    before = f'char c_{name}[{STRING_CAPACITIES[name]}] = "";'
    return Conversion(f"c_{name}", before, f"{SUCCEEDED} faasm_mpi_pad({given}, c_{name});")


def displacement_count(procedure: Procedure, name: str) -> str:
    """Returns the number of significant elements in a collective's array of displacements."""
    if "eighbor" in procedure.function:
        return f"faasm_mpi_degree(&call, *comm, {str(name == 'sdispls').lower()})"
    if procedure.has("root"):
        return "faasm_mpi_is_root(&call, *comm, *root) ? faasm_mpi_peers(&call, *comm) : 0"
    peers = "faasm_mpi_peers(&call, *comm)"
    return f"c_sendbuf == MPI_IN_PLACE ? 0 : {peers}" if name == "sdispls" else peers


def convert_address(procedure: Procedure, argument: Argument) -> Conversion:
    """Converts an INTEGER(KIND=MPI_ADDRESS_KIND), which with ILP32 is wider than an MPI_Aint."""
    name = argument.name
    if procedure.function in WIDE_CALLEES:
        return Conversion(f"*{name}" if argument.by_value_in_c else name)
    if name == "array_of_addresses":
        count = "*max_addresses"
        before = f"MPI_Aint *c_{name} = faasm_mpi_narrow_outputs(&call, {count});"
        return Conversion(
            f"c_{name}", before, f"{SUCCEEDED} faasm_mpi_widen({name}, c_{name}, {count});"
        )
    if argument.shape:
        count = displacement_count(procedure, name)
        return converted("MPI_Aint *", name, f"faasm_mpi_displacements(&call, {name}, {count})")
    if name == "target_disp":
        return converted("MPI_Aint", name, f"faasm_mpi_displacement(&call, *{name})")
    if argument.by_value_in_c:
        error = "MPI_ERR_NO_MEM" if procedure.has("baseptr") else "MPI_ERR_SIZE"
        return converted("MPI_Aint", name, f"faasm_mpi_size(&call, *{name}, {error})")
    cast = "(uintptr_t)" if name in ("address", "baseptr") else ""
    return returned("MPI_Aint", name, f"{SUCCEEDED} *{name} = {cast}c_{name};")


def convert_old_address(name: str) -> Conversion:
    """Converts the default integers that the removed functions have in place of an MPI_Aint."""
    if name == "array_of_displacements":
        return converted("MPI_Aint *", name, f"faasm_mpi_old_displacements(&call, {name}, *count)")
    return returned("MPI_Aint", name, f"{SUCCEEDED} *{name} = (int)c_{name};")


def convert_attribute(procedure: Procedure, argument: Argument) -> Conversion:
    """Converts the value of an attribute."""
    keyval = f"*{procedure.arguments[1].name}"
    if argument.is_input:
        before = f"void *box = faasm_mpi_box(&call, {keyval}, *attribute_val);"
        return Conversion(
            "box", before, f"if (error != MPI_SUCCESS) faasm_mpi_drop({keyval}, box);"
        )
    after = f"*attribute_val = faasm_mpi_unbox({keyval}, c_attribute_val);"
    return returned("void *", argument.name, f"if (error == MPI_SUCCESS && *flag) {after}")


def convert_callback(procedure: Procedure, argument: Argument) -> Conversion:
    """Converts a callback to its adapter, and `extra_state` to a record of all callbacks."""
    name = argument.name
    if not procedure.has("extra_state"):
        # Operations and error handlers take their arguments by reference in C as well.
        return Conversion(f"({argument.c_type} *){name}")
    if name != "extra_state":
        role = re.findall("copy|delete|query|free|cancel|read|write|extent", name)[0]
        adapter = f"faasm_mpi_{role}_adapter" + ("_c" if argument.c_type.endswith("_c") else "")
        value = f"({argument.c_type} *){adapter}"
        is_conversion = role in ("read", "write")
        return Conversion(
            f"faasm_mpi_converts({name}) ? {value} : NULL" if is_conversion else value
        )
    callbacks = ", ".join(it.name for it in procedure.arguments if it.type is Type.PROCEDURE)
    if "eyval" in procedure.function:
        is_old = str(bool(OLD_ATTRIBUTE_FUNCTIONS.match(procedure.function))).lower()
        return converted("void *", name, f"faasm_mpi_keyval(&call, {callbacks}, *{name}, {is_old})")
    kind = "grequest" if "Grequest" in procedure.function else "datarep"
    before = f"void *record = faasm_mpi_{kind}(&call, {callbacks}, {name});"
    return Conversion("record", before, "if (error != MPI_SUCCESS) free(record);")


def convert_by_name(procedure: Procedure, name: str) -> Conversion | None:
    """Converts the arguments that have special values, or that count from 1 in Fortran."""
    if name == "index" and procedure.function.endswith("any"):
        after = "*index = c_index == MPI_UNDEFINED ? MPI_UNDEFINED : c_index + 1;"
        return Conversion("&c_index", "int c_index = MPI_UNDEFINED;", after)
    if name == "array_of_indices":
        # MPI_ERR_IN_STATUS comes with indices too. MPI_UNDEFINED is negative.
        after = f"for (int i = 0; i < *outcount; i++) {name}[i]++;"
        return Conversion(name, "*outcount = MPI_UNDEFINED;", after)
    if name.endswith("weights"):
        return Conversion(f"faasm_mpi_weights({name})")
    if name == "array_of_errcodes":
        return Conversion(f"{name} == faasm_mpi_errcodes_ignore_ ? MPI_ERRCODES_IGNORE : {name}")
    if name == "buffer_addr" and procedure.interface is Interface.F08:
        after = f"if (*{name} == MPI_BUFFER_AUTOMATIC) *{name} = faasm_mpi_buffer_automatic_;"
        return Conversion(name, "", f"{SUCCEEDED} {{ {after} }}")
    if name == "buffer_addr":
        # The other interfaces cannot return the address.
        return returned("void *", name, f"(void){name};")
    return None


def convert(procedure: Procedure, argument: Argument) -> Conversion:
    """Returns the conversion of an argument."""
    name = argument.name
    special = convert_by_name(procedure, name)
    if special is not None:
        return special
    if name == "attribute_val":
        return convert_attribute(procedure, argument)
    if name == "extra_state" or argument.type is Type.PROCEDURE:
        return convert_callback(procedure, argument)
    if argument.type is Type.BUFFER:
        return convert_buffer(procedure, argument)
    if argument.type is Type.STRING:
        return convert_string(argument)
    if argument.type is Type.ADDRESS:
        return convert_address(procedure, argument)
    if procedure.function in REMOVED and name in OLD_ADDRESSES:
        return convert_old_address(name)
    if argument.type is Type.STATUS:
        return Conversion(f"faasm_mpi_status({name})")
    if argument.by_value_in_c:
        return Conversion(f"*{name}")
    is_cast = name == "ranges" or procedure.function in REMOVED
    return Conversion(f"(void *){name}" if is_cast else name)
