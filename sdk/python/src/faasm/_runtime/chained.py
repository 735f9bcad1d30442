"""Runs one function of the program in a call of its own.

The input of such a call starts with a line that names the function, which its own code does not see.
"""

from __future__ import annotations

import os
import sys

import _faasm

from .. import _snapshot
from . import program

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

    from .._call import Bytes

# The length of that line in the current call.
input_offset = 0
_is_importing = False


def start(function: Callable[..., object], data: Bytes) -> int:
    """Starts a call of a top-level function, and returns the call's number."""
    module, name = getattr(function, "__module__", None), getattr(function, "__qualname__", "<unnamed>")
    if "<" in name or module not in sys.modules or not _is_named(function, module, name):
        raise ValueError(f"cannot chain {function!r}: it must be defined at the top level of a module")
    if _is_importing or _faasm.is_taking_snapshot():
        raise RuntimeError(
            "cannot chain a function while its module is being imported; "
            'call chain() in faasm_main(), or under `if __name__ == "__main__":`'
        )
    return _faasm.chain(None, b"".join((f"{module}:{name}\n".encode(), data)))


def _is_named(function: object, module: str, name: str) -> bool:
    try:
        return bool(program.find(sys.modules[module], name) == function)
    except (AttributeError, TypeError):
        return False


def run(current: program.Program) -> int:
    """Runs the function that the input names, and returns the exit code."""
    global input_offset, _is_importing
    line, _, data = _faasm.read_input().partition(b"\n")
    input_offset = len(line) + 1
    os.read(0, input_offset)
    module_name, _, name = line.decode().partition(":")
    _is_importing = True
    if module_name in ("__main__", current.name) or not isinstance(current, program.Script):
        module = current.import_module()
    if module_name not in ("__main__", current.name):
        __import__(module_name)
        module = sys.modules[module_name]
    _is_importing = False
    function = program.find(module, name)
    _snapshot.run_hooks()
    arguments = (data,) if _takes_argument(function) else ()
    return program.finish(_faasm.call_detached(function, *arguments))


def _takes_argument(function: object) -> bool:
    while hasattr(function, "__wrapped__"):
        function = function.__wrapped__
    code = getattr(function, "__code__", None)
    has_varargs_flag = 0x04
    return code is None or code.co_argcount > hasattr(function, "__self__") or bool(code.co_flags & has_varargs_flag)
