"""Parses a header of the C SDK into comments and public declarations.

A comment documents the declarations that follow it, up to the next blank line or comment. A comment that no
declaration follows is prose, or starts a section if its first line is `// --- Title ---`. Names that begin with two
underscores are private.
"""

import re
from dataclasses import dataclass, field

from source import Source

COMMENT = re.compile(r"(?://.*\n)+")
# Blank lines, includes, the include guard, and the wrapper for C++.
BOILERPLATE = re.compile(
    r'\n|#include .*\n|#ifndef (\w+)\n#define \1\n|#endif\n|#ifdef __cplusplus\n(?:extern "C" \{|\})\n#endif\n'
)
# With LP64, the SDK library defines some of the imports.
IMPORT_ATTRIBUTE = re.compile(r"(?:#ifndef __LP64__\n)?__attribute__\(\(import_module.*\n(?:#endif\n)?")
MACRO = re.compile(r"(#define (\w+)(\(.*?\))?)((?:.*\\\n)*.*)\n")
STRUCT = re.compile(r"((?:typedef )?struct (\w+) \{\n(?: .*\n|\n)*\}(?: \2)?;)\n")
# A prototype, or a definition whose body is on the same line or ends with a brace in the first column.
FUNCTION = re.compile(
    r"(?:static __inline__ )?(\w[\w *]*?\b(\w+)\([^;{}]*\))(?:;| \{.*\}|\n\{\n(?: .*\n|\n)*\})\n"
)


@dataclass(frozen=True)
class Declaration:
    name: str
    code: str


@dataclass
class Item:
    """The lines of a comment, and the public declarations that it documents."""

    comment: list[str]
    declarations: list[Declaration] = field(default_factory=list)


def parse(source: Source) -> list[Item]:
    items: list[Item] = []
    # The item whose comment applies at the current offset.
    current: Item | None = None
    offset = 0
    while offset < len(source.text):
        if found := COMMENT.match(source.text, offset):
            current = Item([line[3:] for line in found[0].splitlines()])
            items.append(current)
            offset = found.end()
        elif found := BOILERPLATE.match(source.text, offset):
            current = None
            offset = found.end()
        elif found := IMPORT_ATTRIBUTE.match(source.text, offset):
            offset = found.end()
        else:
            declaration, end = parse_declaration(source, offset)
            if declaration.name.startswith("__"):
                if current and not current.declarations:
                    items.pop()
                current = None
            elif current:
                current.declarations.append(declaration)
            else:
                raise source.error(offset, f"{declaration.name} has no comment")
            offset = end
    return items


def parse_declaration(source: Source, offset: int) -> tuple[Declaration, int]:
    """Returns the declaration at `offset`, without the body of a function or macro, and its end."""
    if found := MACRO.match(source.text, offset):
        is_constant = found[3] is None
        return Declaration(found[2], found[1] + found[4] if is_constant else found[1]), found.end()
    if found := STRUCT.match(source.text, offset):
        return Declaration(found[2], found[1]), found.end()
    if found := FUNCTION.match(source.text, offset):
        # Keeps continuation lines aligned after the removal of `static __inline__`.
        code = found[1].replace("\n" + " " * (found.start(1) - offset), "\n")
        return Declaration(found[2], code + ";"), found.end()
    raise source.error(offset, "cannot parse this declaration")
