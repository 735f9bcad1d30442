"""Makes the definitions of the standard library and of this package immortal in a snapshot.

A call would otherwise write to the reference count of every function, class and module that it uses, and the reset of
its instance would have to compare each of their pages. The program's own objects are freed as usual, except for
a class that it has assigned to an attribute of such a module.
"""

from __future__ import annotations

import sys

import _faasm

_RUNTIME_DIRECTORIES = ("/opt/python/", "/opt/faasm/")


def mark_runtime() -> None:
    """Runs after the last import."""
    if hasattr(_faasm, "make_immortal"):  # The interpreter may be older than this package.
        _faasm.make_immortal(*[module for name, module in sys.modules.items() if _is_in_runtime(name, module)])


def _is_in_runtime(name: str, module: object) -> bool:
    # Reading an attribute of another kind of entry, such as a lazy module, could run code.
    if type(module) is not type(sys):
        return False
    path = vars(module).get("__file__")
    return path.startswith(_RUNTIME_DIRECTORIES) if type(path) is str else name in sys.builtin_module_names
