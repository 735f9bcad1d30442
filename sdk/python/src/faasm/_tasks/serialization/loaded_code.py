"""Finds the text from which the driver compiled a code object, even if the file was edited or there is none."""

from __future__ import annotations
import __future__

import ast
import contextlib
import functools
import importlib.util
import inspect
import itertools
import linecache
import os
import sys
import time
import warnings
from collections.abc import Iterator
from types import CodeType, FunctionType, ModuleType
from typing import Any

from ... import _imports

# The file names under which IPython compiles the bodies of %time and %timeit.
MAGIC_FILENAMES = ("<timed exec>", "<timed eval>", "<magic-timeit>")
# The file name in the copies that cloudpickle makes. Loading a pickle of a class gives the original such methods, and
# Dask does that to compute its tokens.
CLOUDPICKLE_FILENAME = "<dynamic-code>"
# The position of `starttime` in /proc/self/stat, after the command's name.
_START_TIME_FIELD = 19


def walk(code: CodeType) -> Iterator[CodeType]:
    """Yields a code object and those inside it."""
    yield code
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from walk(constant)


def parse(text: str | bytes, filename: str) -> ast.Module:
    """Parses source without its warnings, which were shown when it was first compiled."""
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        return ast.parse(text, filename)


def _normalized(code: CodeType) -> CodeType:
    """Removes what depends on the spacing within lines and on the enclosing scope."""
    constants = tuple(_normalized(item) if isinstance(item, CodeType) else item for item in code.co_consts)
    return code.replace(co_consts=constants, co_linetable=b"", co_flags=code.co_flags & ~inspect.CO_NESTED)


@functools.lru_cache(maxsize=16)
def _compiled(text: str | bytes, flags: int) -> set[CodeType]:
    try:
        tree = parse(text, "<source>")
        # IPython compiles a final expression separately, and the instructions depend on the imports in view.
        trees = [tree, ast.Module(tree.body[-1:], [])]
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            modules = [compile(part, "<source>", "exec", flags, dont_inherit=True) for part in trees]
    except (SyntaxError, ValueError):
        return set()
    return {_normalized(code) for module in modules for code in walk(module)}


def _defines(text: str | bytes, code: CodeType) -> bool:
    return _normalized(code) in _compiled(text, code.co_flags & __future__.annotations.compiler_flag)


@functools.cache
def _process_start() -> float:
    """Returns when this process started, or 0 if that is unknown."""
    try:
        with open("/proc/self/stat", "rb") as file:
            ticks = int(file.read().rpartition(b")")[2].split()[_START_TIME_FIELD])
    except OSError:
        return 0
    return time.time() - time.clock_gettime(time.CLOCK_BOOTTIME) + ticks / os.sysconf("SC_CLK_TCK")


def may_be_edited(path: str) -> bool:
    """Tells whether a file was written or removed while this process has been running."""
    entry = linecache.cache.get(path, ())
    if len(entry) == 4 and entry[1] is None and path not in _imports.sources:
        return False  # It is a notebook cell, which a debugger may have saved.
    try:
        return os.stat(path).st_ctime >= _process_start()
    except OSError:
        return path in _imports.sources


def text_of_edited_file(code: CodeType) -> str:
    """Returns the version of its file that has exactly this code, or an empty string."""
    return _version_with(code.co_filename, code)


def _version_with(path: str, code: CodeType) -> str:
    versions: list[str | bytes] = [_imports.sources.get(path, b""), "".join(linecache.getlines(path))]
    with contextlib.suppress(OSError), open(path, "rb") as file:
        versions.append(file.read())
    text = next((version for version in versions if _defines(version, code)), "")
    return text if isinstance(text, str) else importlib.util.decode_source(text)


def origin_of_copy(code: CodeType) -> tuple[str, str]:
    """Returns the name and the text of the script, cell or module that has exactly this code, or an empty text."""
    script = getattr(sys.modules["__main__"], "__file__", "")
    cells = [name for name, entry in reversed([*linecache.cache.items()]) if len(entry) == 4 and entry[1] is None]
    for path in itertools.chain([script, *cells, *_imports.sources], _installed_files_with(code)):
        if text := _version_with(path, code):
            return path, text
    return code.co_filename, ""


def _installed_files_with(code: CodeType) -> Iterator[str]:
    """Yields the files of the modules that define the outermost name around some code."""
    name = getattr(code, "co_qualname", "").partition(".")[0]
    for module in list(sys.modules.values()):
        if type(module) is ModuleType and isinstance(path := vars(module).get("__file__"), str):
            definition = vars(module).get(name)
            if isinstance(definition, type | FunctionType) and definition.__module__ == module.__name__:
                yield path


def edited_function(record: _imports.ModuleRecord) -> str | None:
    """Returns the name of a loaded function that the recorded source of its module does not define."""
    path = record.spec.origin
    if record.is_late and may_be_edited(path):
        for variable in record.variables.values():
            function = inspect.getattr_static(variable.value, "__wrapped__", variable.value)
            if type(variable.value) in (staticmethod, classmethod):
                function = variable.value.__func__  # type: ignore[attr-defined]
            is_own = type(function) is FunctionType and function.__code__.co_filename == path
            if is_own and not _defines(_imports.source_of(path), function.__code__):
                return function.__qualname__
    return None


def _magic_bodies(shell: Any, cell: str) -> Iterator[str]:
    """Yields the code that a cell passes to magics, which IPython has turned into calls with strings."""
    if "_magic(" in cell:
        with contextlib.suppress(SyntaxError):
            for node in ast.walk(parse(cell, "<cell>")):
                match node:
                    case ast.Call(
                        func=ast.Attribute(attr="run_cell_magic" | "run_line_magic"),
                        args=[*_, ast.Constant(value=str(argument))],
                    ):
                        body = shell.transform_cell(argument)
                        yield body
                        yield from _magic_bodies(shell, body)


def text_of_magic(code: CodeType) -> str:
    """Returns the body of the magic, such as %%time, that has exactly this code, or an empty string."""
    shell = sys.modules["IPython"].get_ipython() if "IPython" in sys.modules else None
    if shell is None:
        return ""
    # Cells are the entries without a modification time.
    entries = reversed([*linecache.cache.values()])
    cells = ("".join(entry[2]) for entry in entries if len(entry) == 4 and entry[1] is None)
    return next((body for cell in cells for body in _magic_bodies(shell, cell) if _defines(body, code)), "")
