"""Reads the function's entry, and runs it as a script, a handler or a web application."""

from __future__ import annotations

import os
import sys
from _frozen_importlib import module_from_spec
from _frozen_importlib_external import SourceFileLoader, spec_from_file_location

import _faasm

from .. import _session
from . import cgi, frameworks, preload, syntax
from .preload import PROJECT, project_sources

TYPE_CHECKING = False
if TYPE_CHECKING:
    import _ast
    from collections.abc import Callable
    from types import ModuleType
    from typing import Any

HANDLER = "faasm_main"
_APPLICATIONS = ("application", "app")
_NUMPY = "/opt/numpy"
_DEPENDENCIES = "/opt/packages"
# The module name of an entry whose own name is taken or is not an identifier.
_FALLBACK_NAME = "__faasm_main__"
# The modules that the package `faasm` loads on first use, and the words that suggest such a use.
_LAZY_API = {
    "faasm._future": (b"invoke_async",),
    "faasm._tasks.worker": (b"faasm.function", b".remote", b"faasm.Executor", b"faasm as "),
}


class Program:
    """The code of a function. `path` is its source file, or None for a module that is given by name."""

    def __init__(self, name: str, path: str | None, tree: _ast.Module | None) -> None:
        self.name = name
        self.path = path
        self.code = compile(tree, path, "exec", dont_inherit=True) if tree and path else None
        self.module: ModuleType | None = None
        self.early_output: list[tuple[int, bytes]] = []

    def prepare(self) -> None:
        """Does what the snapshot can hold."""
        if self.is_imported_once():
            self.load()
        elif self.path is not None:
            self.early_output = preload.preload_capturing_output(self.path)
        preload.preload_lazy_imports()
        # Every call would otherwise repeat what the API does on its first use.
        _session.backend()
        sources = project_sources()
        if b"faasm" in sources:
            for module, words in _LAZY_API.items():
                if any(word in sources for word in words):
                    __import__(module)

    def is_imported_once(self) -> bool:
        """Returns whether the snapshot may run the module's own code."""
        return not (os.path.isdir(_NUMPY) and b"mpi4py" in project_sources())

    def load(self) -> None:
        """Does what must precede `run`, unless the snapshot has."""
        raise NotImplementedError

    def run(self) -> int:
        """Runs the program for one call, and returns the exit code."""
        raise NotImplementedError

    def import_module(self) -> ModuleType:
        """Imports the entry as an ordinary module, once."""
        if self.module is not None:
            return self.module
        self.repeat_early_output()
        package = self.name.rpartition(".")[0]
        if self.code is None or package:
            _faasm.call_detached(__import__, package if self.code else self.name)
        if self.code is not None and self.name not in sys.modules:
            spec = spec_from_file_location(self.name, self.path)
            assert spec is not None and spec.loader is not None
            module = sys.modules[self.name] = module_from_spec(spec)
            _faasm.call_detached(exec, self.code, module.__dict__)
            if package:
                setattr(sys.modules[package], self.name.rpartition(".")[2], module)
        self.module = sys.modules[self.name]
        return self.module

    def repeat_early_output(self) -> None:
        """Writes what the preloaded libraries printed when they were imported."""
        for descriptor, data in self.early_output:
            os.write(descriptor, data)


class Script(Program):
    """A program that runs as `__main__` in every call."""

    def __init__(self, name: str, path: str | None, tree: _ast.Module | None) -> None:
        super().__init__(name, path, tree)
        self.globals = sys.modules["__main__"].__dict__
        if path is not None:
            self.globals.update(__file__=path, __cached__=None, __loader__=SourceFileLoader("__main__", path))

    def is_imported_once(self) -> bool:
        return False

    def load(self) -> None:
        self.repeat_early_output()

    def run(self) -> int:
        if self.code is not None:
            _faasm.call_detached(exec, self.code, self.globals)
        else:
            import runpy

            _faasm.call_detached(runpy._run_module_as_main, self.name)  # type: ignore[attr-defined]
        return 0


class Handler(Program):
    """A module that is imported once, with a function that runs in every call."""

    attribute = HANDLER
    function: Callable[[], object] | None = None

    def load(self) -> None:
        if self.function is None:
            self.function = find(self.import_module(), self.attribute)
            if is_async(self.function):
                __import__("asyncio")

    def run(self) -> int:
        result = _faasm.call_detached(self.function)
        return 0 if result is None else finish(result)


class Endpoint(Program):
    """A module that is imported once, with a WSGI or ASGI application that serves a request in every call."""

    attribute: str | None = None
    application: Any = None
    request: dict[str, str] | None = None

    def load(self) -> None:
        # This precedes the import and the restore hooks, which may read the environment.
        self.request = cgi.take_request()
        if self.application is not None:
            return
        # Descriptor 1 is the response, so `print` writes to the log.
        sys.stdout = sys.__stdout__ = sys.stderr  # type: ignore[assignment, misc]
        frameworks.before_import()
        module = self.import_module()
        frameworks.after_import()
        name = self.attribute or next((name for name in _APPLICATIONS if hasattr(module, name)), None)
        bottle = sys.modules.get("bottle")
        application = bottle.default_app() if bottle and not name else find(module, name or "app")
        if is_async(application):
            from .asgi import serve
        else:
            from .wsgi import serve  # type: ignore[assignment]
        self.application, self.serve = application, serve

    def run(self) -> int:
        if self.request is None:
            raise SystemExit("faasm: this function is a web application; send it an HTTP request instead")
        frameworks.before_request(self.request.get("SCRIPT_NAME", ""))
        return self.serve(self.application, self.request)


def find(module: ModuleType, attribute: str) -> Any:
    """Returns the callable with a dotted name in a module."""
    found: Any = module
    for name in attribute.split("."):
        found = getattr(found, name)
    if not callable(found):
        raise TypeError(f"{module.__name__}.{attribute} must be callable, but is of type {type(found).__name__}")
    return found


def is_async(function: object) -> bool:
    """Returns whether calling an object is known to return a coroutine."""
    code = getattr(function, "__code__", None) or getattr(type(function).__call__, "__code__", None)
    is_coroutine_flag = 0x80
    return code is not None and bool(code.co_flags & is_coroutine_flag)


def finish(result: Any) -> int:
    """Acts on what a handler returned, and returns the exit code."""
    if hasattr(result, "__await__"):
        import asyncio

        result = _faasm.call_detached(asyncio.run, result)
    if isinstance(result, int):
        # The low eight bits of 256 would mean success.
        return result & 0xFF or int(result != 0)
    if isinstance(result, (str, bytes, bytearray, memoryview)):
        _faasm.write_output(result.encode() if isinstance(result, str) else result)
    elif result is not None:
        raise TypeError(f"a handler must return None, an exit code, bytes or str, not {type(result).__name__}")
    return 0


def select() -> Program:
    """Sets up `sys.path` and `sys.argv`, and returns the program that the function's entry names."""
    settings = _read_settings()
    is_http = "GATEWAY_INTERFACE" in os.environ
    entry: str = settings["web_entry" if is_http and "web_entry" in settings else "entry"]
    path = f"{PROJECT}/{entry}"
    is_file = entry.endswith(".py") or os.path.isfile(path)
    sys.argv[:] = [path if is_file else entry]
    sys.orig_argv[:] = [sys.executable, *sys.argv]
    _extend_path(os.path.dirname(path) if is_file else PROJECT, settings.get("path", ()))
    if not is_file:
        name, _, attribute = entry.partition(":")
        if not attribute:
            return Script(name, None, None)
        named = Endpoint(name, None, None) if is_http else Handler(name, None, None)
        named.attribute = attribute
        return named
    tree = syntax.parse(path)
    names = syntax.bound_names(tree)
    if is_http and (not names.isdisjoint(_APPLICATIONS) or "bottle" in syntax.imported_packages(tree)):
        syntax.remove_server_start(tree)
        return Endpoint(_importable_name(path), path, tree)
    if HANDLER in names:
        return Handler(_importable_name(path), path, tree)
    return Script(_FALLBACK_NAME, path, tree)


def _read_settings() -> dict[str, Any]:
    # `json` would import `re`, which takes longer than starting the interpreter.
    from _json import make_scanner

    class Options:
        strict, object_hook, object_pairs_hook = True, None, None
        parse_int, parse_float, parse_constant = int, float, float

    with open(f"{PROJECT}/.faasm.json", encoding="utf-8") as file:
        settings: dict[str, Any] = make_scanner(Options)(file.read().strip(), 0)[0]  # type: ignore[arg-type]
    return settings


def _extend_path(first: str, others: list[str]) -> None:
    given = [directory for directory in os.environ.get("PYTHONPATH", "").split(":") if directory]
    sys.path[:0] = [first, *map(os.path.abspath, given)]
    sys.path += [os.path.normpath(f"{PROJECT}/{directory}") for directory in others]
    for directory in (_NUMPY, _DEPENDENCIES):
        if os.path.isdir(directory):
            sys.modules["site"].addsitedir(directory)


def _importable_name(path: str) -> str:
    """Returns the module name of a file. For a file in a package, makes the package importable."""
    directory, file = os.path.split(path)
    parts = [] if file == "__init__.py" and directory != PROJECT else [file.removesuffix(".py")]
    while directory != PROJECT and os.path.isfile(f"{directory}/__init__.py"):
        directory, package = os.path.split(directory)
        parts.insert(0, package)
    if not all(part.isidentifier() for part in parts) or parts[0] in sys.modules:
        return _FALLBACK_NAME
    if directory != sys.path[0]:
        sys.path.insert(0, directory)
    return ".".join(parts)
