"""Sends code objects as source, because bytecode is specific to a Python version.

A code object travels as the top-level statement that contains it. The receiver compiles the
statement without running it, and picks the code object by name and line. Compiling it in context
preserves closures, `super()`, private names and line numbers.
"""

from __future__ import annotations
import __future__

import ast
import dis
import functools
import hashlib
import io
import linecache
import marshal
import os
import pickle
import sys
import tokenize
import warnings
from types import CodeType
from typing import NamedTuple

from ..._session import INSIDE
from ..errors import SerializationError
from . import loaded_code
from .loaded_code import parse, walk

CLUSTER_VERSION = (3, 13)
SHARES_BYTECODE = sys.version_info[:2] == CLUSTER_VERSION and sys.implementation.name == "cpython"

# Moves a lambda away from the others on its line. Larger than any real line number.
_LINE_SHIFT = 10_000_000
# Bounds the caches, which otherwise grow with every notebook cell.
_CACHE_ENTRIES = 4096
_GLOBAL_OPERATIONS = {"LOAD_GLOBAL", "STORE_GLOBAL", "DELETE_GLOBAL", "LOAD_NAME", "LOAD_FROM_DICT_OR_GLOBALS"}


class Source(NamedTuple):
    """How to recreate a code object, and what it refers to."""

    filename: str
    first_line: int
    text: str  # The top-level statement, which starts at `first_line`. Empty if it is unknown.
    flags: int
    name: str
    line: int
    position: int | None  # Among several lambdas on the line.
    globals: tuple[str, ...]
    names: tuple[str, ...]  # Including attributes.
    imports: tuple[str, ...]


_sources: dict[tuple[str, CodeType], Source] = {}


def _unshift(code: CodeType) -> CodeType:
    constants = tuple(_unshift(item) if isinstance(item, CodeType) else item for item in code.co_consts)
    return code.replace(co_firstlineno=code.co_firstlineno - _LINE_SHIFT, co_consts=constants)


def _lambdas(tree: ast.AST, line: int) -> list[ast.Lambda]:
    nodes = (node for node in ast.walk(tree) if isinstance(node, ast.Lambda) and node.lineno == line)
    return sorted(nodes, key=lambda node: node.col_offset)


def _compile(source: Source) -> CodeType | None:
    text = "\n" * (source.first_line - 1) + source.text
    program: str | ast.Module = text
    line = source.line
    if source.position is not None:
        program = parse(text, source.filename)
        node = _lambdas(program, line)[source.position]
        # Defaults are evaluated outside the lambda, and may be lambdas themselves.
        node.args.defaults, node.args.kw_defaults = [], [None] * len(node.args.kwonlyargs)
        ast.increment_lineno(node, _LINE_SHIFT)
        line += _LINE_SHIFT
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        flags = source.flags | ast.PyCF_ALLOW_TOP_LEVEL_AWAIT
        module = compile(program, source.filename, "exec", flags, dont_inherit=True)
    for code in walk(module):
        if code.co_firstlineno == line and code.co_name == source.name:
            return code if source.position is None else _unshift(code)
    return None


def lines_of(filename: str) -> list[str]:
    """Returns the lines of a file, a notebook cell, or a program that was given by `-c` or on stdin."""
    if filename == "<string>" and sys.argv[:1] == ["-c"] and len(sys.orig_argv) > len(sys.argv):
        return io.StringIO(sys.orig_argv[-len(sys.argv)] + "\n", newline=None).readlines()
    if filename == "<stdin>" and not INSIDE:
        try:
            data = io.BytesIO(os.pread(0, os.fstat(0).st_size, 0))
            return io.TextIOWrapper(data, tokenize.detect_encoding(io.BytesIO(data.getvalue()).readline)[0]).readlines()
        except (OSError, AttributeError, SyntaxError, UnicodeError):
            return []  # A pipe or a terminal cannot be read again.
    return linecache.getlines(filename)


@functools.lru_cache(maxsize=16)
def _statements(text: str) -> list[tuple[int, int]]:
    """Returns the first and last line of each top-level statement. Statements that share a line are merged."""
    try:
        tree = parse(text, "<source>")
    except (SyntaxError, ValueError):
        return []
    spans: list[tuple[int, int]] = []
    for node in tree.body:
        first = min(part.lineno for part in [node, *getattr(node, "decorator_list", ())])
        if spans and spans[-1][1] >= first:
            first = spans.pop()[0]
        spans.append((first, node.end_lineno or first))
    return spans


def _signature(code: CodeType) -> object:
    return code.co_varnames[: code.co_argcount + code.co_kwonlyargcount], set(code.co_freevars)


def _fingerprint(code: CodeType) -> object:
    """Tells lambdas on one line apart."""
    constants = [repr(item) for item in code.co_consts if not isinstance(item, CodeType | str)]
    if sys.version_info >= (3, 11):
        # The instructions depend on which imports the compiler saw, but their positions do not.
        return _signature(code), code.co_names, constants, set(code.co_positions())
    strings = [item for item in code.co_consts if isinstance(item, str) and "<lambda>" not in item]
    nested = [_fingerprint(item) for item in code.co_consts if isinstance(item, CodeType)]
    return _signature(code), code.co_names, constants, strings, nested, code.co_code


def _loaded_lines(code: CodeType) -> tuple[str, list[str]]:
    """Returns a name for the text that a code object was compiled from, and its lines."""
    filename = code.co_filename
    if filename in loaded_code.MAGIC_FILENAMES:
        text = loaded_code.text_of_magic(code)
        # All cells have the same name, but tracebacks look up lines by name.
        filename = f"{filename[:-1]} {hashlib.sha256(text.encode()).hexdigest()[:8]}>"
    elif filename == loaded_code.CLOUDPICKLE_FILENAME and not INSIDE:
        filename, text = loaded_code.origin_of_copy(code)
    elif not INSIDE and loaded_code.may_be_edited(filename):
        text = loaded_code.text_of_edited_file(code)
    else:
        return filename, lines_of(filename)
    return filename, io.StringIO(text).readlines()


def _locate(code: CodeType) -> tuple[Source, CodeType] | None:
    """Finds the source of a code object, and compiles it to check that it is the right one."""
    (filename, lines), line = _loaded_lines(code), code.co_firstlineno
    span = next((span for span in _statements("".join(lines)) if span[0] <= line <= span[1]), None)
    if span is None:
        return None
    text = "".join(lines[span[0] - 1 : span[1]])
    flags = code.co_flags & __future__.annotations.compiler_flag
    source = Source(filename, span[0], text, flags, code.co_name, line, None, (), (), ())
    count = len(_lambdas(parse(text, code.co_filename), line - span[0] + 1)) if code.co_name == "<lambda>" else 0
    candidates = [source._replace(position=position) for position in range(count)] if count > 1 else [source]
    identity = _fingerprint if count > 1 else _signature
    for candidate in candidates:
        compiled = _compile(candidate)
        if compiled is not None and identity(compiled) == identity(code):
            return candidate, compiled
    return None


def _with_names(source: Source, code: CodeType) -> Source:
    global_names: set[str] = set()
    names: set[str] = set()
    imports: set[str] = set()
    for part in walk(code):
        names.update(part.co_names)
        operands: list[object] = [0, None]
        for instruction in dis.get_instructions(part):
            if instruction.opname in _GLOBAL_OPERATIONS:
                global_names.add(instruction.argval)
            elif instruction.opname == "IMPORT_NAME":
                level, members = operands[-2:]
                module = "." * (level if isinstance(level, int) else 0) + instruction.argval
                imports.add(module)
                if isinstance(members, tuple):
                    imports.update(module + ("" if module.endswith(".") else ".") + member for member in members)
            elif instruction.opname in ("LOAD_CONST", "LOAD_SMALL_INT"):
                operands.append(instruction.argval)
    return source._replace(
        globals=tuple(sorted(global_names)), names=tuple(sorted(names)), imports=tuple(sorted(imports))
    )


def find_source(code: CodeType) -> Source | None:
    """Returns what the cluster needs to recreate a code object, or None if that is impossible."""
    source = _sources.get((code.co_filename, code))
    if source is None:
        found = _locate(code)
        if found is None and not SHARES_BYTECODE:
            return None
        if found is None:
            found = Source(code.co_filename, 1, "", 0, code.co_name, code.co_firstlineno, None, (), (), ()), code
        if len(_sources) >= _CACHE_ENTRIES:
            _sources.clear()
        source = _sources[code.co_filename, code] = _with_names(*found)
    return source


def missing_source(name: str, filename: str) -> SerializationError:
    """Explains why a function without source cannot cross between Python versions."""
    cause = "has changed since it was loaded" if os.path.isfile(filename) else "is not available"
    return SerializationError(
        f"cannot transfer the function {name}: its source ({filename}) {cause}, and bytecode cannot be used because "
        f"this is Python {sys.version_info[0]}.{sys.version_info[1]} and the cluster runs Python 3.13. "
        "Define the function in a file or a notebook cell, or use Python 3.13"
    )


def _add_to_linecache(source: Source) -> None:
    """Makes the statement visible to tracebacks and to `find_source`."""
    entry = linecache.cache.get(source.filename)
    lines = entry[2] if entry is not None and len(entry) == 4 else []
    if not INSIDE and (lines or os.path.exists(source.filename)):
        return
    added = [line + "\n" for line in source.text.removesuffix("\n").split("\n")]
    start = source.first_line - 1
    lines += ["\n"] * (start - len(lines))
    lines[start : start + len(added)] = added
    linecache.cache[source.filename] = (0, None, lines, source.filename)


class CodeTable:
    """The code objects of one definition: their sources and, once known, the cluster's bytecode."""

    __slots__ = ("bytecode", "sources")

    def __init__(self, sources: bytes, bytecode: bytes | None) -> None:
        self.sources = sources
        self.bytecode = bytecode

    @classmethod
    def of(cls, entries: list[tuple[CodeType, Source]]) -> CodeTable:
        """Builds the table for the given code objects."""
        sources = pickle.dumps([tuple(source) for _, source in entries], 5)
        return cls(sources, marshal.dumps([code for code, _ in entries]) if SHARES_BYTECODE else None)

    def load(self) -> list[CodeType]:
        """Returns the code objects. In the cluster, this sets `bytecode`, so that the sender can cache it."""
        sources = [Source._make(fields) for fields in pickle.loads(self.sources)]
        codes: list[CodeType]
        if SHARES_BYTECODE and self.bytecode is not None:
            codes = marshal.loads(self.bytecode)
        else:
            codes = [_recreate(source) for source in sources]
            if SHARES_BYTECODE:
                self.bytecode = marshal.dumps(codes)
        for code, source in zip(codes, sources, strict=True):
            if source.text:
                _add_to_linecache(source)
            _sources[code.co_filename, code] = source
        return codes


def _recreate(source: Source) -> CodeType:
    try:
        code = _compile(source) if source.text else None
    except SyntaxError as error:
        version = f"{sys.version_info[0]}.{sys.version_info[1]}"
        raise SerializationError(f"the source of {source.name} is not valid in Python {version}: {error}") from None
    if code is None:
        raise missing_source(source.name, source.filename)
    return code
