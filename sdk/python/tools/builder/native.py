"""Decides whether a distribution works without its native code.

Many distributions publish only wheels with a C extension, but fall back on Python code if it is missing. Their metadata
does not say so, but their imports do. A module is *broken* if it is an extension, or if importing it imports a broken
module. The extensions are optional if the distribution catches the ImportError of each, and if that leaves no part of
its public interface broken.
"""

import posixpath
import re
from typing import NamedTuple

from . import analysis
from .cache import digest
from .layers import COMPILE_ERRORS

SHARED_LIBRARY = re.compile(r".*\.so(\.\d+)*")
TEST_NAMES = re.compile(r"tests?|testing|test_.*|conftest|benchmarks?")


class Extension(NamedTuple):
    """An extension module that was built for functions."""

    package: str
    path: str
    # The name of its entry point in an interpreter, which also identifies its content.
    symbol: str
    bundle: bytes


def extension(package: str, path: str, bundle: bytes) -> Extension:
    """Describes a file of a wheel."""
    return Extension(package, path, f"extension_{digest(path, bundle)}", bundle)


def is_native(name: str) -> bool:
    """Whether a file is an extension module or a shared library."""
    return SHARED_LIBRARY.fullmatch(name) is not None


def find_required_extension(files: dict[str, bytes]) -> str | None:
    """Returns an extension without which the distribution with these files does not work, or None."""
    graph = _ImportGraph({name: data for name, data in files.items() if name.endswith(".py")})
    for name in sorted(filter(is_native, files)):
        module = module_name(name)
        # These serve only other extensions: bundled libraries, and the code that mypyc's modules share.
        is_helper = name.split("/")[0].endswith(".libs") or module.endswith("__mypyc")
        if is_helper or _is_test(module) or graph.has_source(module):
            continue
        if not graph.has_fallback(module):
            return module
    return None


def module_name(path: str) -> str:
    """The name under which a file is imported."""
    directory, base = posixpath.split(path)
    return posixpath.join(directory, base.split(".")[0]).removesuffix("/__init__").replace("/", ".")


def _is_test(module: str) -> bool:
    return any(map(TEST_NAMES.fullmatch, module.split(".")))


class _ImportGraph:
    """The imports between a distribution's modules. Sources are parsed on demand, because there may be thousands."""

    def __init__(self, files: dict[str, bytes]) -> None:
        self._files = files
        self._paths = {module_name(path): path for path in files}
        self._imports: dict[str, list[tuple[str, analysis.Import]]] = {}

    def has_source(self, module: str) -> bool:
        """Whether a module also exists as Python code, from which its extension was compiled."""
        return module in self._paths

    def has_fallback(self, extension: str) -> bool:
        """Whether the distribution copes with a missing extension."""
        broken, is_caught = [extension], False
        for module in broken:
            importers = self._importers(module)
            is_public = not any(part.startswith("_") for part in module.split("."))
            # Only the user imports such a module, so it is part of the interface.
            if is_public and ("." not in module or not importers):
                return False
            if module == extension and any(it.is_in_function and not it.is_guarded for _, it in importers):
                return False
            is_caught |= any(statement.is_guarded for _, statement in importers)
            failing = (name for name, statement in importers if not (statement.is_guarded or statement.is_in_function))
            broken.extend(sorted(set(failing).difference(broken)))
        return is_caught

    def _importers(self, module: str) -> list[tuple[str, analysis.Import]]:
        word = module.rpartition(".")[2].encode()
        mentioning = (name for name, path in self._paths.items() if word in self._files[path])
        return [
            (name, statement)
            for name in mentioning
            if not _is_test(name) and not f"{name}.".startswith(f"{module}.")
            for target, statement in self._imports_of(name)
            if f"{target}.".startswith(f"{module}.")
        ]

    def _imports_of(self, module: str) -> list[tuple[str, analysis.Import]]:
        if module not in self._imports:
            path = self._paths[module]
            package = posixpath.dirname(path).replace("/", ".")
            try:
                statements = analysis.analyze(self._files[path]).imports
            except COMPILE_ERRORS:
                statements = ()
            self._imports[module] = [(name, it) for it in statements if (name := it.absolute_name(package))]
        return self._imports[module]
