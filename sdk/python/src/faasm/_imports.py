"""Records the source of each of the user's modules, and its variables at the end of its import.

Tasks import the recorded source, whatever happens to the file. They also receive the variables that
differ from the record; see `_tasks.inheritance.variables`. This module is loaded with the package, so it imports
only what a bare interpreter has.
"""

from __future__ import annotations

import os
import sys
from _frozen_importlib import ModuleSpec
from _frozen_importlib_external import PathFinder

from ._fingerprint import ATOMS, MISSING, Fingerprint, attribute, type_name

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence
    from typing import Any

    # Attribute names, and the keys or indices of dictionaries and tuples.
    AccessPath = tuple[str | int, ...]

_LIBRARIES = (os.path.dirname(os.__file__) + "/", os.path.dirname(__file__) + "/")
# The classes of the standard library that commonly hold settings.
_RECORD_TYPES = ("types.SimpleNamespace", "argparse.Namespace", "configparser.", "collections.")
_FunctionType = type(lambda: None)
# The attributes through which callables refer to their state, and to other code.
CALLABLE_STATE = {
    "builtins.function": ("__defaults__", "__kwdefaults__", "__closure__", "__dict__"),
    "builtins.cell": ("cell_contents",),
    "builtins.method": ("__func__", "__self__"),
    "builtins.staticmethod": ("__func__",),
    "builtins.classmethod": ("__func__",),
    "builtins.property": ("fget", "fset"),
    "functools.partial": ("func", "args", "keywords"),
    "functools._lru_cache_wrapper": ("__wrapped__",),
    "faasm._tasks.remote_function.RemoteFunction": ("__wrapped__",),
}
# Those of them that only group values.
_GROUPS = (*CALLABLE_STATE["builtins.function"], "args", "keywords")

# The contents of source files, by path, as they were imported or first deployed.
sources: dict[str, bytes] = {}
# By module name.
records: dict[str, ModuleRecord] = {}
# The environment with which the process started.
inherited_environment: dict[bytes, bytes] = {}


def _state_of(value: Any) -> Sequence[str]:
    """Names the attributes that hold the user's state. The internals of libraries are not compared."""
    kind, name = type(value), type_name(type(value))
    if kind is _FunctionType and value.__code__.co_filename not in sources:
        return ("__wrapped__",)
    if kind is _FunctionType and not (value.__defaults__ or value.__kwdefaults__):
        return "__closure__", "__dict__"  # These are much faster to compare.
    if name in CALLABLE_STATE:
        return CALLABLE_STATE[name]
    module = sys.modules.get(getattr(kind, "__module__", ""))
    if issubclass(kind, type) or not (getattr(module, "__file__", None) in sources or name.startswith(_RECORD_TYPES)):
        return ()
    if not hasattr(kind, "__slots__"):
        return "__class__", "__dict__"
    members = [item for base in kind.__mro__ if "__slots__" in vars(base) for item in vars(base).values()]
    return ["__class__", "__dict__", *(item.__name__ for item in members if type(item).__name__ == "member_descriptor")]


def callable_state(value: Any, path: AccessPath = (), seen: Any = None) -> Iterator[tuple[AccessPath, object, bool]]:
    """Yields a value and, if it is a callable, its parts from the outside in, each with whether it is plain data."""
    seen = set() if seen is None else seen
    parts: Any = None
    if type_name(type(value)) in CALLABLE_STATE:
        parts = [(name, attribute(value, name)) for name in _state_of(value) if id(value) not in seen]
        seen.add(id(value))
    elif path and path[-1] in _GROUPS and type(value) in (tuple, dict):
        parts = list(value.items() if type(value) is dict else enumerate(value))
    yield path, value, parts is None
    for step, part in parts or ():
        if part is not MISSING:
            yield from callable_state(part, (*path, step), seen)


def _code_of(value: Any) -> object:
    """IPython's autoreload replaces the code of existing functions."""
    return value.__code__ if type(value) is _FunctionType else None


class Variable:
    """The value of a variable at one time."""

    __slots__ = ("_code", "fingerprint", "value")

    def __init__(self, value: object, is_compared: bool = True) -> None:
        self.value = value
        self.fingerprint = Fingerprint([value], _state_of) if is_compared and type(value) not in ATOMS else None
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
        # For the variables that are callables: their closure variables, defaults and attributes.
        self.parts: dict[tuple[str, str], dict[AccessPath, Variable]] = {}
        self._add("", module)

    def _add(self, path: str, owner: Any) -> None:
        self.owners[path] = owner
        for name, value in list(vars(owner).items()):
            if name.startswith("__") and name.endswith("__") and type(value) is not _FunctionType:
                continue
            self.variables[path, name] = Variable(value)
            if type_name(type(value)) in CALLABLE_STATE:
                self.parts[path, name] = {key: Variable(part, is_data) for key, part, is_data in callable_state(value)}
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


def _record_environment() -> None:
    try:
        with open("/proc/self/environ", "rb") as file:
            inherited_environment.update(entry.partition(b"=")[::2] for entry in file.read().split(b"\0"))
    except OSError:
        pass
    # There may be no /proc, and `setproctitle` overwrites the original.
    if b"PATH" not in inherited_environment:
        inherited_environment.update(os.environb)


def install() -> None:
    """Records the environment, the script and the modules that are already loaded, and observes later imports."""
    _record_environment()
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
