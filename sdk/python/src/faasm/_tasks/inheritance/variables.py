"""Sends the module variables that the driver has changed, as in `config.RATE = 2`.

A task imports the user's modules itself, and then applies an *override* for each variable that
differs from the record of the driver's import. Only the variables that the task's code can reach by
name are compared, so the driver's own data costs nothing.
"""

from __future__ import annotations

import dataclasses
import sys
import time
import types
import warnings
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any

from ... import _imports
from ..._fingerprint import ATOMS, MISSING, attribute, type_name
from ..._imports import CALLABLE_STATE, ModuleRecord, Variable, callable_state
from ..errors import SerializationError
from ..options import Variant
from ..overrides import Override
from ..serialization.encoder import Encoded, Encoder, is_importable
from ..serialization.loaded_code import walk
from .module_syntax import ModuleSyntax, analyze
from .process_inputs import ProcessInputs, is_defined_as

# Code with one of these names may read any variable.
_REFLECTION = frozenset({"getattr", "vars", "globals", "eval", "exec", "__dict__", "attrgetter", "getmembers"})
# Comparing a value with this many members takes about as long as two submissions.
_LARGE_MEMBERS = 20_000
# Once an unchanged large value has taken this long to compare, it is compared only at the start of a batch of tasks,
# when a process pool would copy it.
_COMPARISON_BUDGET_SECONDS = 2.0
_CACHED_SELECTIONS = 256


def _names_in(variable: Variable, seen: dict[int, object]) -> Iterator[str]:
    """Yields the names in the user's code that a value refers to."""
    for leaf in variable.fingerprint.leaves if variable.fingerprint else ():
        if id(leaf) in seen:
            continue
        seen[id(leaf)] = leaf
        kind = type(leaf)
        parts: list[object] = []
        if kind is types.FunctionType and leaf.__code__.co_filename in _imports.sources:
            yield from (name for code in walk(leaf.__code__) for name in code.co_names)
        elif issubclass(kind, type):
            if leaf.__module__ in _imports.records:
                yield from vars(leaf)
                parts = [*leaf.__bases__, *vars(leaf).values()]
        elif kind is types.MappingProxyType:
            parts = list(leaf.values())
        elif kind is types.FunctionType:
            # A library's decorator keeps the function in a closure, or else in an attribute.
            parts = [attribute(leaf, name) for name in CALLABLE_STATE[type_name(kind)]]
        elif kind is not types.ModuleType and type(attributes := attribute(leaf, "__dict__")) is dict:
            parts = [value for value in attributes.values() if callable(value) and id(value) not in seen]
        if parts:
            yield from _names_in(Variable(parts), seen)


@dataclasses.dataclass
class _Watch:
    """A variable that tasks may read."""

    record: ModuleRecord
    owner: str
    name: str
    namespace: Mapping[str, Any]
    imported: Variable
    current: Variable
    is_changed: bool
    comparison_seconds: float = 0.0

    @classmethod
    def of(cls, record: ModuleRecord, owner: str, name: str) -> _Watch:
        namespace = vars(record.owners[owner])
        imported = record.variables.get((owner, name)) or Variable(MISSING)
        value = namespace.get(name, MISSING)
        is_changed = imported.is_rebound(value) or imported.is_mutated()
        watch = cls(record, owner, name, namespace, imported, Variable(value) if is_changed else imported, is_changed)
        if isinstance(value, types.ModuleType) and value.__name__ == f"{record.spec.name}.{name}":
            watch.is_changed = False  # Importing a submodule binds it in its package.
        elif record.is_late and not is_changed:
            watch.is_changed = watch._was_changed_before_record()
        return watch

    @property
    def full_name(self) -> str:
        return ".".join(filter(None, [self.record.spec.name, self.owner, self.name]))

    @property
    def syntax(self) -> ModuleSyntax:
        return analyze(_imports.source_of(self.record.spec.origin))

    def _was_changed_before_record(self) -> bool:
        if not self.owner and self.name in self.syntax.literals:
            return repr(self.syntax.literals[self.name]) != repr(self.current.value)
        if not self.owner and self.name in self.syntax.globals and type(self.current.value) in ATOMS:
            return True  # The program may have called a function that assigns it.
        main = vars(sys.modules["__main__"])
        script = analyze(_imports.sources.get(main.get("__file__", ""), b""))
        return any(
            name == self.name and (base == self.owner or main.get(base) is self.record.owners[self.owner])
            for base, name in script.assigned_attributes
        )

    @property
    def is_large(self) -> bool:
        return self.current.fingerprint is not None and self.current.fingerprint.size >= _LARGE_MEMBERS

    def is_unmutated(self, starts_batch: bool) -> bool:
        """Compares a large value, within the budget."""
        if starts_batch or self.is_changed:
            return not self.current.is_mutated()
        if self.comparison_seconds > _COMPARISON_BUDGET_SECONDS:
            return True
        start = time.thread_time()
        is_mutated = self.current.is_mutated()
        self.comparison_seconds += time.thread_time() - start
        if self.comparison_seconds > _COMPARISON_BUDGET_SECONDS and not is_mutated:
            warnings.warn(
                f"{self.full_name} is too large to check at every submission; "
                "from now on, a change inside it is noticed only by map, or while no task is running",
                RuntimeWarning,
                stacklevel=1,
            )
        return not is_mutated

    def overrides(self) -> list[Override]:
        module, value = self.record.spec.name, self.current.value
        path = (*filter(None, self.owner.split(".")), self.name)
        if value is MISSING:
            return [Override(module, path, None, is_deleted=True)]
        is_same = not self.imported.is_rebound(value)
        if is_same and self.imported.is_mutated() and (self.owner, self.name) in self.record.parts:
            return list(self._changed_parts(path))
        if is_same and is_defined_as(value, self.name):
            return [Override(module, (*path, key), getattr(value, key)) for key in ("__defaults__", "__kwdefaults__")]
        return [Override(module, path, value, is_in_place=is_same and self.is_changed)]

    def _changed_parts(self, path: tuple[str, ...]) -> Iterator[Override]:
        """Updates a callable in place, because others may share its closure."""
        module, imported = self.record.spec.name, self.record.parts[self.owner, self.name]
        kept = set()
        for key, part, _ in callable_state(self.current.value):
            if key and key[:-1] not in kept:
                continue
            if key not in imported or imported[key].is_rebound(part):
                yield Override(module, path + key, part)
            elif imported[key].is_mutated():
                yield Override(module, path + key, part, is_in_place=True)
            else:
                kept.add(key)


class _Selection:
    """The variables that code with certain names can reach, and their overrides."""

    def __init__(
        self,
        records: list[ModuleRecord],
        names: Iterable[str],
        new_encoder: Callable[[], Encoder],
        keys: frozenset[str],
    ) -> None:
        self._inputs = ProcessInputs(records, keys)
        self._records = records
        self._new_encoder = new_encoder
        self._namespaces = [vars(owner) for record in records for owner in record.owners.values()]
        self._names = set(names)
        # Without the names that only imports read, such as that of an argument parser.
        self._used = set(names)
        self._watches: dict[tuple[str, str, str], _Watch] = {}
        self._seen: dict[int, object] = {}
        self.encoded: Encoded | None = None
        # An override may be a function, which reaches further variables.
        while self._watch_reachable():
            overrides = [item for watch in self._changed() if self._can_send(watch) for item in watch.overrides()]
            if overrides:
                overrides += self._hidden_classes(overrides)
                encoder = new_encoder()
                self.encoded = Encoded(encoder.encode_stored(overrides), encoder)
                self._names |= encoder.names
                self._used |= encoder.names
        self._lengths = list(map(len, self._namespaces))
        self._large = [watch for watch in self._watches.values() if watch.is_large]
        # One comparison for all of these is faster than one for each.
        self._small = Variable(tuple(watch.current.value for watch in self._watches.values() if not watch.is_large))

    def _watch_reachable(self) -> bool:
        """Watches the variables with the known names, and those that they lead to. Returns whether any is new."""
        count = len(self._watches)
        while found := list(self._unwatched()):
            for record, owner, name in found:
                watch = self._watches[record.spec.name, owner, name] = _Watch.of(record, owner, name)
                used = set(_names_in(watch.current, self._seen))
                self._used |= used
                self._names.update(used, watch.syntax.inputs.get(name, ()))
        return len(self._watches) > count

    def _unwatched(self) -> Iterator[tuple[ModuleRecord, str, str]]:
        is_dynamic = not _REFLECTION.isdisjoint(self._names)
        for record in self._records:
            present = [(path, name) for path, owner in record.owners.items() for name in list(vars(owner))]
            for owner, name in dict.fromkeys([*record.variables, *(key for key in present if key[1][:2] != "__")]):
                # Enumerations keep their caches in attributes such as `_value2member_map_`.
                is_internal = owner and name[:1] == name[-1:] == "_" and name[:2] != "__"
                is_reachable = not is_internal and (is_dynamic or name in self._names)
                if is_reachable and (record.spec.name, owner, name) not in self._watches:
                    yield record, owner, name

    def _changed(self) -> list[_Watch]:
        """Also returns the variables that imports may have computed from changed ones, or from `ProcessInputs`."""
        changed = {key: watch for key, watch in self._watches.items() if watch.is_changed}
        pending = list(changed.values())
        while pending:
            cause = pending.pop()
            for key, watch in self._watches.items():
                if key in changed or (cause.is_changed and watch.record is cause.record):
                    continue
                inputs = watch.syntax.inputs
                if cause.name in inputs.get(watch.name, [watch.name] if "*" in inputs else ()):
                    changed[key] = watch
                    pending.append(watch)
        for key, watch in self._watches.items():
            is_used = watch.name in self._used or not _REFLECTION.isdisjoint(self._used)
            if key not in changed and is_used and self._inputs.decide(watch.record, *key[1:]):
                changed[key] = watch
        return list(changed.values())

    def _hidden_classes(self, overrides: list[Override]) -> list[Override]:
        """A class behind a decorator such as `@singleton` is sent as a copy, which the closure must then use too."""
        hidden = [
            Override(module, (name, *key), part)
            for (module, owner, name), watch in self._watches.items()
            if not owner and not watch.imported.is_rebound(watch.current.value)
            for key, part, _ in callable_state(watch.current.value)
            if key[-1:] == ("cell_contents",) and issubclass(type(part), type) and not is_importable(part)
        ]
        fingerprint = Variable([override.value for override in overrides]).fingerprint if hidden else None
        sent = set(map(id, fingerprint.leaves)) if fingerprint else set()
        return [override for override in hidden if id(override.value) in sent]

    def _can_send(self, watch: _Watch) -> bool:
        encoder = self._new_encoder()
        encoder.shares, encoder.pending = False, []
        try:
            encoder.encode(watch.overrides())
            if encoder.pending:
                raise SerializationError("it contains the future of an incomplete task")
        except SerializationError as error:
            verb = "has changed" if watch.is_changed else "may have another value of"
            message = f"the driver {verb} {watch.full_name}, which cannot be sent to tasks ({error})"
            # A module may cache a connection or a lock on first use, and then does so again in the task.
            may_be_cache = watch.current.value is watch.imported.value or watch.name in watch.syntax.globals
            if watch.name in self._names and not may_be_cache and watch.imported.value is not None:
                raise SerializationError(f"{message}; set it inside the task") from error
            warnings.warn(f"{message}; they get its value after the import", RuntimeWarning, stacklevel=1)
            return False
        return True

    def is_current(self, starts_batch: bool) -> bool:
        """Tells whether `encoded` still has the values of the variables."""
        return (
            self._lengths == list(map(len, self._namespaces))
            and not any(it.current.is_rebound(it.namespace.get(it.name, MISSING)) for it in self._watches.values())
            and not self._small.is_mutated()
            and all(watch.is_unmutated(starts_batch) for watch in self._large)
            and (self.encoded is None or all(entry.is_current() for entry in self.encoded.encoder.entries))
        )


class ModuleVariables:
    """The variables of the user's modules in one deployment."""

    def __init__(self, records: list[ModuleRecord], defaults: Variant) -> None:
        self._defaults = defaults
        self._records = records
        self._selections: dict[tuple[frozenset[str], Variant], _Selection] = {}
        self._overridden: dict[Variant, tuple[str, ...]] = {}

    def overridden_variables(self, variant: Variant) -> tuple[str, ...]:
        """Returns the variables of the environment whose effect on the modules is sent as overrides."""
        if variant not in self._overridden:
            inputs = ProcessInputs(self._records, frozenset(dict(self._defaults.env + variant.env)))
            self._overridden[variant] = tuple(set().union(*map(inputs.overridden_keys, self._records)))
        return self._overridden[variant]

    def overrides(
        self, names: frozenset[str], variant: Variant, new_encoder: Callable[[], Encoder], starts_batch: bool
    ) -> Encoded | None:
        """Returns the list of overrides for a task whose code has these names, unless it is empty."""
        selection = self._selections.get((names, variant))
        if selection is None or not selection.is_current(starts_batch):
            if len(self._selections) >= _CACHED_SELECTIONS:
                self._selections.clear()
            keys = frozenset(dict(self._defaults.env + variant.env))
            selection = self._selections[names, variant] = _Selection(self._records, names, new_encoder, keys)
        return selection.encoded
