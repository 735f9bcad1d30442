"""Renders the page of error codes from their comments and from the gateway's mapping to HTTP."""

import re
from dataclasses import dataclass
from http import HTTPStatus
from pathlib import Path

import markup
from source import Source, SourceError

CODES = "src/types/errno.rs"
GATEWAY = "src/gateway/error.rs"
ENTRY = re.compile(r'\s*((?:///[^\n]*\n\s*)*)(\w+) = (\d+), "(\w+)";')
COMMENT = re.compile(r"(.+?) Retry: (yes|no|if idempotent)\.(?: (.+))?")
# Python 3.13 renamed these two, so neither name is available in every version.
RENAMED_STATUSES = {"PAYLOAD_TOO_LARGE": 413, "UNPROCESSABLE_ENTITY": 422}

INTRODUCTION = """
Functions, the HTTP API, the command line and the SDKs use the same error codes. A function sees the negative number.
Clients see the name, with a message that gives the cause and the remedy.
[Troubleshooting](../guides/troubleshooting.md) lists common messages.

The *Retry* column says whether to repeat the operation:

- **yes**: the cause is usually temporary, and the operation was rejected. Repeat it after a delay.
- **if idempotent**: the cause may be temporary, but the outcome is indeterminate. The operation may have taken effect,
  or may still do so. Repeat it only if that is harmless, or with an [idempotency key](http-api.md#idempotent-requests).
- **no**: the same operation fails again until you change it, or what it refers to.

**A call that has started keeps its effects, whatever code it fails with.** For example, it fails with `FAASM_EFULL` or
`FAASM_EQUOTA` after it has run if its files cannot be stored. Repeat such a call only if the function is idempotent. An
HTTP error has the field `call` if a call was or may have been created.
"""
OTHER_ERRORS = """
## Other errors
- The table has the default HTTP status of each code. The HTTP API uses a [more specific one](http-api.md#errors) in
  some cases, and web endpoints have [their own statuses](cgi-interface.md#failures).
- Outgoing HTTP requests have [further codes](../guides/calling-http-services.md#errors), from -101 downwards.
- Python raises an [exception class](python-api.md#errors) for each code.
- The command line prints the code, and has its own [exit codes](cli.md#exit-codes).
- POSIX functions set `errno`, and MPI functions return MPI error classes.

[Guarantees](../concepts/guarantees.md) describes what each kind of operation leaves behind when it fails, and
[Retry failed calls](../guides/functions.md#retry-failed-calls) shows how to have the cluster retry a call.
"""


@dataclass(frozen=True)
class ErrorCode:
    variant: str
    name: str
    number: int
    meaning: str
    retry: str
    note: str | None


def read_codes(root: Path) -> list[ErrorCode]:
    source = Source.read(root, CODES)
    offset, end = source.require(r"^codes! \{(.*?)\s*^\}", "the list of codes").span(1)
    codes = []
    while offset < end:
        entry = ENTRY.match(source.text, offset)
        if not entry:
            raise source.error(offset + 1, "cannot parse this error code")
        comment = COMMENT.fullmatch(" ".join(entry[1].replace("///", "").split()))
        if not comment:
            required = "a meaning, and `Retry: yes.`, `Retry: no.` or `Retry: if idempotent.`"
            raise source.error(entry.start(2), f"the comment of {entry[4]} needs {required}")
        codes.append(ErrorCode(entry[2], entry[4], -int(entry[3]), comment[1], comment[2], comment[3]))
        offset = entry.end()
    return codes


def read_statuses(gateway: Source) -> dict[str, int]:
    """Returns the default HTTP status of each variant of `Errno`."""
    body = gateway.require(r"^pub fn status_of\(.*?^\}", "the function status_of")
    known = {name: status.value for name, status in HTTPStatus.__members__.items()} | RENAMED_STATUSES
    statuses = {}
    for variants, status in re.findall(r"((?:Errno::\w+[\s|]*)+)=>[\s{]*StatusCode::(\w+)", body[0]):
        if status not in known:
            raise gateway.error(body.start(), f"unknown HTTP status {status}")
        statuses.update(dict.fromkeys(re.findall(r"Errno::(\w+)", variants), known[status]))
    return statuses


def render(root: Path) -> str:
    codes = read_codes(root)
    gateway = Source.read(root, GATEWAY)
    statuses = read_statuses(gateway)
    retryable = gateway.require(r"^fn is_retryable\(.*?^\}", "the function is_retryable")
    with_retry_after = re.findall(r"Errno::(\w+)", retryable[0])
    rows = []
    for code in codes:
        if code.variant not in statuses:
            raise SourceError(f"{GATEWAY}: cannot find the HTTP status of {code.name}")
        status = str(statuses[code.variant])
        if code.variant in with_retry_after:
            if code.retry == "no":
                raise SourceError(f"{CODES}: {code.name} has `Retry: no.`, but the gateway sends Retry-After with it")
            status += ", `Retry-After`"
        rows.append([f"`{code.name}`", str(code.number), code.meaning.rstrip("."), status, code.retry])
    table = markup.table(["Code", "Number", "Meaning", "HTTP status", "Retry"], rows)
    notes = "\n".join(markup.list_item(f"`{code.name}`: {code.note}") for code in codes if code.note)
    blocks = [INTRODUCTION, table, f"## Notes on retrying\n{notes}", OTHER_ERRORS]
    return markup.page("Error codes", f"{CODES} and {GATEWAY}", blocks)
