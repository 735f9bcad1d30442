"""Renders the page of host imports."""

import textwrap
from pathlib import Path

import markup
import mpi_imports
import registrations
from registrations import HostImport
from source import SourceError

KINDS = {"sync": "immediate", "async": "blocking", "effect": "effect"}
# The import modules, in the order of the page.
MODULES = {
    "faasm": """
Calls, state, objects, actors, networking, and the parts of POSIX that WASI lacks. The [C API](c-api.md) describes the
behaviour of the functions that wrap these imports, and
[Calling HTTP services](../guides/calling-http-services.md#host-imports) describes the `http_` imports. Those behind the
C API return a negative [error code](errors.md) on failure. `stack_reserve` exists only for modules with threads.
""",
    "wasi_snapshot_preview1": """
WASI preview 1. [Differences from Linux](linux-differences.md) describes what a program may notice. `proc_raise` and
`sock_accept` always fail.
""",
    "wasi": """
The wasi-threads proposal. A module with [threads](../guides/threads.md) also imports a shared memory.
""",
    "env": """
The interface of [functions that were written for Faasm](../guides/functions.md#port-a-function-from-faasm), as declared
in `sdk/c/include/faasm/host_interface.h`. The [MPI functions](#mpi) are also in this module.
""",
    "faasm:preemption": """
Internal. The node adds these imports to a module for its [safepoints](../internals/preemption.md).
""",
    "faasm:threads": """
Internal. The node adds these imports to a module with [threads](../internals/threads.md).
""",
    "faasm:frames": """
Internal. The node adds these imports to a module whose stacks it [saves and restores](../internals/unwinding.md).
""",
    "faasm:polls": """
Internal. The node adds this import to the loops in which a rank can [stop](../internals/unwinding.md#polls).
""",
}

INTRODUCTION = """
This page lists the WebAssembly functions that a node provides. It is for those who write an SDK or inspect a module.
Programs use the [C API](c-api.md) or the SDK of their language instead.

A module may import a function that is not listed, but a call to it fails with `FAASM_ENOSYS`. A listed function must be
imported with the listed type. Addresses are `i32` offsets into the module's memory.

The *Kind* column says how an import runs:

- **immediate**: it never waits.
- **blocking**: it may suspend the calling thread.
- **effect**: it may suspend the thread, and changes something outside the instance. In a durable actor, it first waits
  until the [earlier turns are committed](../concepts/guarantees.md#durable-actors).
"""
MPI = """
## MPI
The module `env` has these {count} functions of `mpi.h` and `mpi-ext.h`. Each is also available with the prefix `P`, as
in `PMPI_Send`. The [MPI guide](../guides/mpi.md) describes their behaviour.

Their signatures follow from the C declarations. An `MPI_Count` or `MPI_Offset` that is passed by value is an `i64`, and
a `double` is an `f64`. All other parameters and results are `i32`, including handles, pointers and `MPI_Aint`. The list
groups the functions by signature.
"""
MPI_LP64 = """
For programs with a [64-bit `long`](../guides/abi.md), {count} of these also exist with the suffix `_lp64`. There, an
`MPI_Aint` and a pointer in memory have 8 bytes. An `MPI_Aint`, the value of an attribute and `extra_state` are passed as
`i64`. `src/rewrite/lowering/imports.tsv` lists them.
"""


def render(root: Path) -> str:
    imports = sorted(registrations.read(root), key=lambda it: it.name)
    for it in imports:
        if it.module not in MODULES:
            raise SourceError(f"{it.file}: describe the module {it.module} in scripts/reference.d/host_imports.py")
    blocks = [INTRODUCTION]
    for module, description in MODULES.items():
        rows = [row(it) for it in imports if it.module == module]
        blocks.append(f"## Module `{module}`{description}")
        blocks.append(markup.table(["Import", "Parameters", "Result", "Kind", "Source"], rows))
    return markup.page("Host imports", "the registrations in src/instance and src/mpi", blocks + render_mpi(root))


def row(it: HostImport) -> list[str]:
    parameters = ", ".join(f"{name}: {wasm_type}" for name, wasm_type in it.parameters)
    label = it.file.removeprefix("src/instance/").removeprefix("host/").removesuffix(".rs").removesuffix("/mod")
    return [
        f"`{it.name}`",
        f"`{parameters}`" if parameters else "none",
        f"`{it.result}`" if it.result else "none",
        KINDS[it.kind],
        f"[{label}](../../{it.file})",
    ]


def render_mpi(root: Path) -> list[str]:
    functions = sorted(mpi_imports.read(root), key=lambda it: (len(it.parameters), it.parameters, it.result, it.name))
    groups: dict[str, list[str]] = {}
    for function in functions:
        groups.setdefault(f"({' '.join(function.parameters)}) -> {function.result}", []).append(function.name)
    lines = [
        f"{signature}\n" + textwrap.fill(" ".join(names), 116, initial_indent="    ", subsequent_indent="    ")
        for signature, names in groups.items()
    ]
    listing = "```text\n" + "\n".join(lines) + "\n```"
    lp64 = MPI_LP64.format(count=sum(function.lp64_parameters is not None for function in functions))
    return [MPI.format(count=len(functions)), "<details><summary>All MPI imports</summary>", listing, "</details>", lp64]
