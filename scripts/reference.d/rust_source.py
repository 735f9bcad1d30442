"""Reads Rust files as far as needed to find registrations: comments, brackets and string constants."""

import functools
import re
from pathlib import Path

from source import Source

LITERAL = r'''\br(?P<hashes>#*)".*?"(?P=hashes)|"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])\''''
COMMENT_OR_LITERAL = re.compile(rf"(?P<comment>//[^\n]*|/\*.*?\*/)|{LITERAL}", re.DOTALL)
PUNCTUATION_OR_LITERAL = re.compile(rf"{LITERAL}|[()\[\]{{}};]", re.DOTALL)
TEST_MODULE = re.compile(r"^#\[cfg\(test\)\]\nmod \w+ \{$.*?^\}$", re.DOTALL | re.MULTILINE)


@functools.cache
def read_all(root: Path, directory: str) -> tuple[Source, ...]:
    """Returns the files of a directory without their comments and tests. Offsets and line numbers are preserved."""
    def blank(found: re.Match[str]) -> str:
        return re.sub(r"[^\n]", " ", found[0])

    sources = []
    for path in sorted((root / directory).rglob("*.rs")):
        relative = path.relative_to(root)
        if "tests" in relative.parts or relative.stem.endswith("tests"):
            continue
        text = path.read_text(encoding="utf-8")
        text = COMMENT_OR_LITERAL.sub(lambda found: blank(found) if found["comment"] else found[0], text)
        sources.append(Source(relative.as_posix(), TEST_MODULE.sub(blank, text)))
    return tuple(sources)


def find_terminator(source: Source, offset: int, terminator: str) -> int:
    """Returns the offset of the next `terminator` that is outside all literals and all brackets opened on the way."""
    depth = 0
    for token in PUNCTUATION_OR_LITERAL.finditer(source.text, offset):
        if depth == 0 and token[0] == terminator:
            return token.start()
        if token[0] in ("(", "[", "{"):
            depth += 1
        elif token[0] in (")", "]", "}"):
            depth -= 1
        if depth < 0:
            break
    raise source.error(offset, f"cannot find the `{terminator}` that ends this")


def string_constant(source: Source, name: str) -> str | None:
    found = re.search(rf'\bconst {name}: &str = "([^"]*)";', source.text)
    return found[1] if found else None
