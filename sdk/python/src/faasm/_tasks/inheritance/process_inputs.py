"""Finds the variables that an import computes from the environment or the command line, which tasks lack."""

from __future__ import annotations

import enum
import os
import types

from ..._imports import ModuleRecord, source_of
from .module_syntax import STRING, analyze

_ENVIRONMENT = frozenset({"environ", "environb", "getenv", "getenvb", "expandvars"})
_ARGUMENTS = frozenset({"argv", "orig_argv", "parse_args", "parse_known_args"})


def _is_surroundings(value: object) -> bool:
    return isinstance(value, types.ModuleType | type(os.environ))


def is_defined_as(value: object, name: str) -> bool:
    """Tells whether a variable has the function of a `def` with its name, as opposed to one that was computed."""
    return isinstance(value, types.FunctionType) and value.__name__ == name and "<locals>" not in value.__qualname__


def _is_replaceable(value: object, name: str) -> bool:
    if isinstance(value, types.FunctionType):
        if not is_defined_as(value, name):
            return True
        # A sentinel would lose its identity.
        kinds = list(map(type, [*(value.__defaults__ or ()), *(value.__kwdefaults__ or {}).values()]))
        return bool(kinds) and not any(kind is object or kind.__module__ == "dataclasses" for kind in kinds)
    return not (_is_surroundings(value) or isinstance(value, type) or hasattr(type(value), "__get__"))


class ProcessInputs:
    """Follows unqualified names through all of the user's modules. `task_keys` are set in the task's environment."""

    def __init__(self, records: list[ModuleRecord], task_keys: frozenset[str]) -> None:
        self._task_keys = task_keys
        self._reads: dict[str, set[str]] = {}
        for record in records:
            syntax = analyze(source_of(record.spec.origin))
            for (_, name), variable in record.variables.items():
                reads = self._reads.setdefault(name, set())
                if variable.value is os.environ:
                    reads.add("environ")
                elif not _is_surroundings(variable.value):
                    reads.update(syntax.inputs.get(name, ()), syntax.bodies.get(name, ()))

    def decide(self, record: ModuleRecord, owner: str, name: str) -> bool:
        """Tells whether tasks need the driver's value of a variable."""
        return self._needs_override(self._inputs_of(record, owner, name))

    def overridden_keys(self, record: ModuleRecord) -> set[str]:
        """Returns the keys of the environment from which a module computes variables that tasks get from the driver."""
        inputs = (self._inputs_of(record, owner, name) for owner, name in record.variables)
        return {key for names in inputs if self._needs_override(names) for key in _keys(names) if key in os.environ}

    def _inputs_of(self, record: ModuleRecord, owner: str, name: str) -> set[str]:
        variable, holder = record.variables.get((owner, name)), record.owners[owner]
        if variable is None or not _is_replaceable(variable.value, name) or isinstance(holder, enum.EnumMeta):
            return set()
        syntax = analyze(source_of(record.spec.origin))
        pending = set(syntax.inputs.get(name, [name] if "*" in syntax.inputs else ()))
        pending.update(syntax.bodies.get(name, ()) if name in syntax.globals else ())
        pending.update(vars(holder).get("__dataclass_fields__", ()) if name == "__init__" else ())
        names: set[str] = set()
        while pending:
            names |= pending
            pending = {read for name in pending for read in self._reads.get(name, ())} - names
        return names

    def _needs_override(self, names: set[str]) -> bool:
        keys = _keys(names)
        # A path that defaults to the module's directory has to be the deployed one.
        is_default_path = "__file__" in names and keys.isdisjoint(os.environ)
        if names & _ENVIRONMENT and keys & self._task_keys:
            return False
        return bool(names & _ARGUMENTS or (names & _ENVIRONMENT and not is_default_path))


def _keys(names: set[str]) -> set[str]:
    return {name.removeprefix(STRING) for name in names if name.startswith(STRING)}
