"""Records the source of each of the user's modules, and its variables at the end of its import.

Tasks import the recorded source, whatever happens to the file. They also receive the variables that
differ from the record; see `_tasks.variables`. This module is loaded with the package, so it imports
only what a bare interpreter has.
"""

from __future__ import annotations

import os
import sys
from _frozen_importlib import ModuleSpec
from _frozen_importlib_external import PathFinder

from ._fingerprint import ATOMS, Fingerprint, type_name

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence
    from typing import Any

_LIBRARIES = (os.path.dirname(os.__file__) + "/", os.path.dirname(__file__) + "/")
# The classes of the standard library that commonly hold settings.
_RECORD_TYPES = ("types.SimpleNamespace", "argparse.Namespace", "configparser.", "collections.")
_FunctionType = type(lambda: None)

# The contents of source files, by path, as they were imported or first deployed.
sources: dict[str, bytes] = {}
# By module name.
records: dict[str, ModuleRecord] = {}


def _is_record(kind: type) -> bool:
    module = sys.modules.get(getattr(kind, "__module__", ""))
    return getattr(module, "__file__", None) in sources or type_name(kind).startswith(_RECORD_TYPES)


def _code_of(value: Any) -> object:
    """IPython's autoreload replaces the code of existing functions."""
    return value.__code__ if type(value) is _FunctionType else None


class Variable:
    """The value of a variable at one time."""

    __slots__ = ("_code", "fingerprint", "value")

    def __init__(self, value: object) -> None:
        self.value = value
        self.fingerprint = None if type(value) in ATOMS else Fingerprint([value], _is_record)
        self._code = _code_of(value)

    def is_rebound(self, current: object) -> bool:
        """Tells whether the variable refers to something else now."""
        return current is not self.value or (self._code is not None and self._code is not _code_of(current))

    def is_mutated(self) -> bool:
        """Tells whether the value has changed in place."""
        return self.fingerprint is not None and self.fingerprint.is_changed()


class ModuleRecord:
    """The variables of a module, and the attributes of its classes."""

    def __init__(self, module: Any, is_late: bool) -> None:
        self.module = module
        self.spec = module.__spec__
        # Whether the program ran between the import and this record, and so may have changed something.
        self.is_late = is_late
        # The module, under the empty name, and its classes by their qualified names.
        self.owners: dict[str, Any] = {}
        # By owner and name.
        self.variables: dict[tuple[str, str], Variable] = {}
        self._add("", module)

    def _add(self, path: str, owner: Any) -> None:
        self.owners[path] = owner
        for name, value in list(vars(owner).items()):
            if name.startswith("__") and name.endswith("__") and type(value) is not _FunctionType:
                continue
            self.variables[path, name] = Variable(value)
            qualified = f"{path}.{name}" if path else name
            if issubclass(type(value), type) and type_name(value) == f"{self.spec.name}.{qualified}":
                self._add(qualified, value)


def is_replaced(module: str, qualified_name: str) -> bool:
    """Tells whether a function or class is not the one that importing its module defines under that name."""
    record = records.get(module)
    path, _, name = qualified_name.rpartition(".")
    if record is None or path not in record.owners or record.spec is not record.module.__spec__:
        return False
    variable = record.variables.get((path, name))
    return variable is not None and variable.is_rebound(vars(record.owners[path]).get(name))


def source_of(path: str) -> bytes:
    """Returns the recorded contents of a source file, and records them if this is their first use."""
    if path not in sources:
        with open(path, "rb") as file:
            sources[path] = file.read()
    return sources[path]


def _record_source(path: str) -> None:
    sources.pop(path, None)
    try:
        source_of(path)
    except OSError:
        pass  # The import reports it, or else the deployment that needs the file.


def _record_variables(spec: ModuleSpec, is_late: bool = False) -> None:
    module = sys.modules.get(spec.name)
    records.pop(spec.name, None)
    if type(module) is type(sys) and module.__spec__ is spec:
        try:
            records[spec.name] = ModuleRecord(module, is_late)
        except Exception:  # noqa: BLE001, S110 - The first task that needs the module tries again, and reports it.
            pass


class _ObservedSpec(ModuleSpec):
    """The import system sets `_initializing` around a module's code. A custom loader would show in tracebacks."""

    def __setattr__(self, name: str, value: object) -> None:
        super().__setattr__(name, value)
        if name == "_initializing" and value:
            _record_source(str(self.origin))
        elif name == "_initializing":
            _record_variables(self)
            super().__setattr__("__class__", ModuleSpec)


def _observe_reload(spec: Any) -> None:
    def exec_module(module: object) -> None:
        del spec.loader.exec_module
        _record_source(spec.origin)
        spec.loader.exec_module(module)
        _record_variables(spec)

    spec.loader.exec_module = exec_module


def _is_users(spec: object) -> bool:
    path = spec.origin or "" if type(spec) is ModuleSpec else ""
    is_library = path.startswith(_LIBRARIES) or "/site-packages/" in path or "/dist-packages/" in path
    return path.endswith(".py") and not is_library


class _RecordingFinder:
    """An import finder that observes the user's modules."""

    @staticmethod
    def find_spec(name: str, path: Sequence[str] | None = None, target: Any = None) -> ModuleSpec | None:
        spec = PathFinder.find_spec(name, path, target)
        if spec is None or not _is_users(spec):
            return None
        if target is None:
            spec.__class__ = _ObservedSpec
        else:
            _observe_reload(spec)
        return spec


def install() -> None:
    """Records the script and the modules that are already loaded, and observes later imports."""
    script = getattr(sys.modules.get("__main__"), "__file__", None)
    if script and os.path.isfile(script):
        _record_source(script)
    specs: list[Any] = [vars(module).get("__spec__") for module in [*sys.modules.values()] if type(module) is type(sys)]
    specs = list(filter(_is_users, specs))
    for spec in specs:
        _record_source(spec.origin)
    for spec in specs:
        if getattr(spec, "_initializing", False):
            spec.__class__ = _ObservedSpec
        else:
            _record_variables(spec, is_late=True)
    if PathFinder in sys.meta_path:
        sys.meta_path.insert(sys.meta_path.index(PathFinder), _RecordingFinder)
