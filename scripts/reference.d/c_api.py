"""Renders the page of the C API from the headers of the SDK."""

import itertools
import re
import textwrap
from pathlib import Path

import c_header
import error_codes
import markup
from source import Source, SourceError

INCLUDE = "sdk/c/include"
# The headers that the page documents, in order, with their subjects.
DOCUMENTED = {
    "faasm.h": "Input and output, snapshots, calls, state and file versions",
    "faasm/web.h": "The request and response of a web endpoint",
    "faasm/fetch.h": "Outgoing HTTP requests",
    "faasm/hmac.h": "HMAC-SHA256",
    "faasm/scheduling.h": "Chained calls with reservations and hints",
    "faasm/objects.h": "Immutable objects",
    "faasm/object_ref.h": "The reference to an object",
    "faasm/actor.h": "Actors",
}
# The headers that exist for functions that were written for Faasm's original interface.
COMPATIBILITY = [
    f"faasm/{name}.h"
    for name in (
        "array", "compare", "core", "emscripten", "faasm", "files", "host_interface", "host_interface_test", "input",
        "memory", "migrate", "print", "random", "shared_mem", "state", "time",
    )
]
# The headers that are private, or that OTHER_INTERFACES links to.
OTHERS = ["faasm/actor_abi.h", "faasm/actor.hpp", "faasm/host_types.h", "mpi.h", "mpi-1.h", "mpi-ext.h"]
# These start a paragraph in a comment.
LABEL = re.compile(r"(?<=\.)\s+(?=(?:Errors|Further errors[\w ]*|NULL):)")

INTRODUCTION = """
This page lists the functions, types and constants of faasm's own headers. [Functions](../guides/functions.md) shows how
to use them, [the SDK's page](../../sdk/c/README.md) describes the compilers, and [Host imports](host-imports.md) lists
the WebAssembly interface below them.
"""
OTHER_INTERFACES = """
## Other interfaces
| Interface | Described in |
|---|---|
| `FAASM_ZYGOTE`, in `faasm/core.h` | [Snapshots](../guides/snapshots.md#the-initialisation) |
| C++ handles for actors, in `faasm/actor.hpp` | [Actors](../guides/actors.md#c) |
| MPI | [MPI](../guides/mpi.md) |
| POSIX and the C library | [Differences from Linux](linux-differences.md), [Threads](../guides/threads.md) |
| OpenMP | [OpenMP](../guides/openmp.md) |
| BLAS and LAPACK | [BLAS and LAPACK](../guides/blas.md) |

These headers exist for [functions that were written for Faasm](../guides/functions.md#port-a-function-from-faasm):
"""


def render(root: Path) -> str:
    check_all_headers_are_listed(root)
    anchors = {header: re.sub(r"[./]", "", header) for header in DOCUMENTED}
    rows = [[f"[`{header}`](#{anchors[header]})", subject] for header, subject in DOCUMENTED.items()]
    blocks = [INTRODUCTION, markup.table(["Header", "Subject"], rows)]
    codes = {code.name for code in error_codes.read_codes(root)}
    for header in DOCUMENTED:
        blocks.append(f"## {header}")
        blocks.extend(render_items(c_header.parse(Source.read(root, f"{INCLUDE}/{header}")), codes))
    links = ",\n".join(f"[`{header}`](../../{INCLUDE}/{header})" for header in COMPATIBILITY)
    return markup.page("C API", f"the headers in {INCLUDE}", [*blocks, f"{OTHER_INTERFACES}{links}."])


def check_all_headers_are_listed(root: Path) -> None:
    include = root / INCLUDE
    for path in sorted([*include.glob("*.h*"), *include.glob("faasm/**/*.h*")]):
        header = path.relative_to(include).as_posix()
        if header not in [*DOCUMENTED, *COMPATIBILITY, *OTHERS]:
            raise SourceError(f"{INCLUDE}/{header}: add this header to a list in scripts/reference.d/c_api.py")


def render_items(items: list[c_header.Item], codes: set[str]) -> list[str]:
    """Renders a header. The error codes have their own page, so a link replaces them."""
    def is_error_code(item: c_header.Item) -> bool:
        return bool(item.declarations) and all(it.name in codes for it in item.declarations)

    blocks = []
    level = "###"
    for are_codes, group in itertools.groupby(items, is_error_code):
        if are_codes:
            blocks.append("[Error codes](errors.md) lists the `FAASM_E*` constants, and says which can be retried.")
            continue
        for item in group:
            comment = item.comment
            if section := re.fullmatch(r"--- (.+?) -+", comment[0]):
                blocks.append(f"### {section[1]}")
                comment = comment[1:]
                level = "####"
            if item.declarations:
                names = ", ".join(f"`{it.name}`" for it in item.declarations)
                blocks.append(f"{level} {names}\n" + markup.c_block("\n".join(it.code for it in item.declarations)))
            blocks.extend(render_comment(comment))
    return blocks


def render_comment(lines: list[str]) -> list[str]:
    """Renders the paragraphs of a comment. An indented one is an example."""
    blocks = []
    for paragraph in filter(None, re.split(r"\n\n(?! {4})|(?<=\.)\n\n", "\n".join(lines).strip("\n"))):
        if paragraph.startswith("    "):
            blocks.append(markup.c_block(textwrap.dedent(paragraph)))
        else:
            blocks.extend(markup.prose(part) for part in LABEL.split(paragraph))
    return blocks
