"""Writes the C functions that Fortran calls.

The linker keeps every function of an object that it takes from an archive, so each MPI function
has its own source files. The PMPI_ name is the definition, and the MPI_ name is a weak alias.
"""

from __future__ import annotations

import re

from arguments import WIDE_CALLEES, Conversion, convert
from model import REMOVED, Argument, Interface, Procedure, Type

C_TYPES = {
    Type.INTEGER: "int",
    Type.LOGICAL: "int",
    Type.ADDRESS: "int64_t",
    Type.DOUBLE: "double",
    Type.C_POINTER: "void *",
}
# The bindings that are not a call of the C function with converted arguments.
BODIES = {
    "MPI_Aint_add": "return (int64_t)((uint64_t)*base + (uint64_t)*disp);",
    "MPI_Aint_diff": "return (int64_t)((uint64_t)*addr1 - (uint64_t)*addr2);",
    "MPI_F_sync_reg": '__asm__ volatile("" : : "r"(buf) : "memory");',
    "MPI_Pcontrol": "PMPI_Pcontrol(*level);",
    "MPI_Wtick": "return PMPI_Wtick();",
    "MPI_Wtime": "return PMPI_Wtime();",
}
CALLEES = {
    **WIDE_CALLEES,
    **{name: name for name in [*REMOVED, "MPI_Status_f082f", "MPI_Status_f2f08"]},
    "MPI_Info_get": "faasm_mpi_info_get",
    "MPI_Info_get_string": "faasm_mpi_info_get_string",
    "MPI_Request_free": "faasm_mpi_request_free",
    "MPI_Session_get_nth_pset": "faasm_mpi_get_nth_pset",
}
# The C functions that start with `argc` and `argv`.
TAKES_COMMAND_LINE = ("MPI_Info_create_env", "MPI_Init", "MPI_Init_thread")

# The functions that take part in the life of a copied array section. See runtime/pending.c.
STARTS = re.compile("MPI_(Start|Pready)")
COMPLETES = re.compile("MPI_(Wait|Test)(all|any|some)?$")
INSPECTS = re.compile("MPI_(Request_get_status|Parrived)")
SYNCHRONIZES = re.compile("MPI_(Win_(fence|complete|unlock|flush|free$)|File_.*_end$)")


def parameter(procedure: Procedure, argument: Argument) -> str:
    """Declares the C parameter that receives a Fortran argument."""
    if argument.type is Type.PROCEDURE:
        return f"faasm_mpi_procedure {argument.name}"
    if argument.type is Type.BUFFER and procedure.interface is Interface.F08:
        return f"const CFI_cdesc_t *{argument.name}"
    return f"{C_TYPES.get(argument.type, argument.c_type)} *{argument.name}"


def parameters(procedure: Procedure) -> str:
    """Declares all parameters. The lengths of strings come last."""
    declared = [parameter(procedure, argument) for argument in procedure.arguments]
    declared += ["int *ierror"] if procedure.has_ierror else []
    declared += [f"size_t {it.name}_length" for it in procedure.arguments if it.type is Type.STRING]
    return ", ".join(declared) or "void"


def requests_of(procedure: Procedure) -> str:
    """Returns the number and the array of the requests that a function takes."""
    if procedure.has("array_of_requests"):
        return f"*{procedure.arguments[0].name}, array_of_requests"
    return "1, request"


def section_owner(procedure: Procedure) -> str | None:
    """Returns the fields that say what completes an operation, unless the call itself does."""
    fields = []
    if procedure.has("request"):
        fields.append(".request = *request")
    if procedure.base.endswith("_init"):
        fields.append(".is_persistent = true")
    if procedure.has("target_rank"):
        fields.append(".object = (uintptr_t)*win, .target = *target_rank")
    if procedure.base.endswith("_begin"):
        fields.append(".object = (uintptr_t)*fh")
    return ", ".join(fields) or None


def section_hooks(procedure: Procedure, copies_sections: bool) -> Conversion:
    """Returns the code that keeps array sections and their contiguous copies in step."""
    base = procedure.base
    if STARTS.match(base):
        return Conversion("", f"faasm_mpi_starting({requests_of(procedure)});")
    if COMPLETES.match(base):
        requests = requests_of(procedure)
        before = f"MPI_Request *before = faasm_mpi_watch(&call, {requests});"
        return Conversion("", before, f"if (before) faasm_mpi_tested({requests}, before);")
    if INSPECTS.match(base):
        return Conversion("", "", f"faasm_mpi_inspected({requests_of(procedure)});")
    if SYNCHRONIZES.match(base):
        handle = "*win" if procedure.has("win") else "*fh"
        target = "*rank" if procedure.has("rank") else "MPI_ANY_SOURCE"
        before = f"uintptr_t object = (uintptr_t){handle}; uint64_t issued = faasm_mpi_issued();"
        after = f"if (error == MPI_SUCCESS) faasm_mpi_synchronized(object, {target}, issued);"
        return Conversion("", before, after)
    owner = section_owner(procedure)
    if copies_sections and owner is not None:
        hand_over = f"faasm_mpi_defer(&call, (struct faasm_mpi_owner){{{owner}}});"
        return Conversion("", "", f"if (call.sections && error == MPI_SUCCESS) {hand_over}")
    if procedure.has("comm") and (procedure.has_type(Type.BUFFER) or base == "MPI_Barrier"):
        return Conversion("", "", "faasm_mpi_communicated();")
    return Conversion("")


def raise_error(procedure: Procedure) -> str:
    """Returns the call of the error handler for an argument that cannot be converted."""
    for argument in procedure.arguments:
        if argument.by_value_in_c and re.fullmatch("MPI_(Comm|Win|File|Session)", argument.c_type):
            return f"faasm_mpi_raise_{argument.c_type[4:].lower()}(&call, *{argument.name})"
    if procedure.function.startswith("MPI_File_"):
        return "faasm_mpi_raise_file(&call, MPI_FILE_NULL)"
    return "faasm_mpi_raise_comm(&call, MPI_COMM_NULL)"


def body(procedure: Procedure) -> list[str]:
    """Returns the statements of a binding."""
    function = procedure.function
    if function in BODIES:
        return [BODIES[function]]
    steps = [convert(procedure, argument) for argument in procedure.arguments]
    values = ["0, NULL"] * (function in TAKES_COMMAND_LINE) + [step.value for step in steps]
    steps.append(section_hooks(procedure, any("faasm_mpi_section" in it.before for it in steps)))
    before = [step.before for step in steps if step.before]
    after = [step.after for step in steps if step.after]
    result = f"{CALLEES.get(function, 'P' + function)}({', '.join(values)})"
    if function == "MPI_Abort":
        before.append("if (faasm_fortran_flush) faasm_fortran_flush();")
    if any("&call" in statement for statement in before):
        before.insert(0, f'struct faasm_mpi_call call = {{.name = "{function}"}};')
        result = f"call.error ? {raise_error(procedure)} : {result}"
        after.append("faasm_mpi_end(&call);")
    return [*before, f"int error = {result};", *after, "if (ierror) *ierror = error;"]


def sources(procedures: list[Procedure]) -> dict[str, str]:
    """Returns the text of each source file by its name."""
    files: dict[str, list[str]] = {}
    definitions: dict[tuple[str, str], tuple[str, str]] = {}
    for procedure in procedures:
        symbol = f"{procedure.specific.lower()}_"
        result = "void" if procedure.result is None else C_TYPES[procedure.result]
        statements = "".join(f"    {statement}\n" for statement in body(procedure))
        code = f"({parameters(procedure)})\n{{\n{statements}}}"
        # Without a choice buffer, the interfaces usually share their code.
        file = procedure.base.lower() + ("_f08" if procedure.interface is Interface.F08 else "")
        file, defined = definitions.setdefault((procedure.function, code), (file, f"p{symbol}"))
        lines = files.setdefault(file, ['#include "bindings.h"', ""])
        if defined == f"p{symbol}":
            lines.append(f"{result} {defined}{code}")
        else:
            lines.append(f"FAASM_MPI_ALIAS(p{symbol}, {defined});")
        lines += [f"FAASM_MPI_ALIAS({symbol}, {defined});", ""]
    return {f"{name}.c": "\n".join(lines) for name, lines in files.items()}
