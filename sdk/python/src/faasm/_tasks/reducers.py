"""Pickle reductions for standard objects that `pickle` rejects, or that it would not restore correctly."""

from __future__ import annotations

import collections
import errno
import functools
import importlib
import sys
import types
import typing
from collections.abc import Callable
from typing import Any

from .errors import SerializationError

Reduction = tuple[Any, ...]

# Functions of these modules are methods of a hidden generator. A copy of it would give every task
# the same numbers.
_RANDOM_MODULES = ("random", "numpy.random")
_TYPE_NAMES = {value: name for name, value in vars(types).items() if isinstance(value, type)}


def import_module(name: str) -> types.ModuleType:
    """Imports a module, without the import machinery if it is loaded."""
    return sys.modules.get(name) or importlib.import_module(name)


def _module(module: types.ModuleType) -> Reduction:
    if module.__name__ == "__main__":
        raise SerializationError("cannot send the module __main__; refer to its functions and variables directly")
    return import_module, (module.__name__,)


def _method(method: Any) -> Reduction:
    name = getattr(method, "__name__", "")
    for module in map(sys.modules.get, _RANDOM_MODULES):
        if module is not None and getattr(module, name, None) == method and method.__self__ is not module:
            return getattr, (module, name)
    if isinstance(method, types.MethodType) and getattr(method.__self__, name, None) != method:
        return types.MethodType, (method.__func__, method.__self__)
    return NotImplemented  # type: ignore[no-any-return]


def _make_lru_cache(function: Any, parameters: dict[str, Any]) -> Any:
    return functools.lru_cache(**parameters)(function)


def _make_single_dispatch(default: Any) -> Any:
    return functools.singledispatch(default)


def _register_implementations(function: Any, registry: dict[type, Any]) -> None:
    for cls, implementation in registry.items():
        function.register(cls, implementation)


def reduce_single_dispatch(function: Any) -> Reduction | None:
    """Reduces a `functools.singledispatch` function, and returns None for any other."""
    if function.__globals__ is not vars(functools) or not hasattr(function, "registry"):
        return None
    registry = dict(function.registry)
    return _make_single_dispatch, (registry[object],), registry, None, None, _register_implementations


def reduce_builtin_type(cls: type) -> Reduction | None:
    """Reduces a type such as that of functions, which has no name in `builtins`."""
    name = _TYPE_NAMES.get(cls) if cls.__module__ == "builtins" else None
    return (getattr, (types, name)) if name else None


def _make_type_variable(name: str, constraints: tuple[Any, ...], options: dict[str, Any]) -> Any:
    return typing.cast(Any, typing.TypeVar)(name, *constraints, **options)


def _type_variable(variable: Any) -> Reduction:
    options = {name: getattr(variable, f"__{name}__") for name in ("bound", "covariant", "contravariant")}
    return _make_type_variable, (variable.__name__, variable.__constraints__, options)


def _make_forward_reference(name: str) -> Any:
    return typing.ForwardRef(name)


def _make_exception(cls: type[BaseException], arguments: tuple[Any, ...], code: str | None) -> BaseException:
    if code is not None and hasattr(errno, code):
        arguments = (getattr(errno, code), *arguments[1:])
    base: Any = next(base for base in cls.__mro__ if base.__module__ == "builtins")
    error: BaseException = base.__new__(cls, *arguments)
    base.__init__(error, *arguments)
    return error


def _set_attributes(error: BaseException, attributes: dict[str, Any]) -> None:
    for name, value in attributes.items():
        object.__setattr__(error, name, value)  # Also for frozen dataclasses.


def reduce_exception(error: BaseException) -> Reduction:
    """Reduces an exception without calling its constructor, whose parameters often differ from its `args`."""
    if isinstance(type(error).__reduce__, types.FunctionType):
        return NotImplemented  # type: ignore[no-any-return]
    _, arguments, *state = typing.cast(Reduction, error.__reduce__())
    # Error numbers differ between WASI and the driver's system, so they are sent by name.
    has_number = isinstance(error, OSError) and isinstance(error.errno, int) and arguments[:1] == (error.errno,)
    is_system_error = has_number and type(error).__module__ in ("builtins", "io")
    code = errno.errorcode.get(arguments[0]) if is_system_error else None
    attributes = dict(state[0]) if state and state[0] else {}
    if isinstance(error, AttributeError):
        attributes.pop("obj", None)
    return _make_exception, (type(error), arguments, code), attributes, None, None, _set_attributes


def _make_view(mapping: dict[Any, Any], name: str) -> Any:
    return getattr(mapping, name)()


def _view(name: str) -> Callable[[Any], Reduction]:
    return lambda view: (_make_view, (dict(view.mapping), name))


REDUCERS: dict[type, Callable[[Any], Reduction]] = {
    types.ModuleType: _module,
    types.MethodType: _method,
    types.BuiltinFunctionType: _method,
    types.MappingProxyType: lambda proxy: (types.MappingProxyType, (dict(proxy),)),
    classmethod: lambda method: (classmethod, (method.__func__,)),
    staticmethod: lambda method: (staticmethod, (method.__func__,)),
    property: lambda value: (property, (value.fget, value.fset, value.fdel, value.__doc__)),
    functools.cached_property: lambda value: (functools.cached_property, (value.func,), {"attrname": value.attrname}),
    memoryview: lambda view: (bytes, (view.tobytes(),)),
    typing.TypeVar: _type_variable,
    typing.ParamSpec: lambda value: (typing.ParamSpec, (value.__name__,)),
    typing.NewType: lambda value: (typing.NewType, (value.__name__, value.__supertype__)),
    typing.ForwardRef: lambda reference: (_make_forward_reference, (reference.__forward_arg__,)),
}
for _name in ("keys", "values", "items"):
    REDUCERS[type(getattr({}, _name)())] = _view(_name)
REDUCERS[type(collections.OrderedDict().keys())] = lambda view: (_make_view, (dict.fromkeys(view), "keys"))
REDUCERS[type(collections.OrderedDict().values())] = lambda view: (_make_view, (dict(enumerate(view)), "values"))
REDUCERS[type(collections.OrderedDict().items())] = lambda view: (_make_view, (dict(view), "items"))

LRU_CACHE_TYPE = type(functools.lru_cache(len))


def reduce_lru_cache(cached: Any) -> Reduction:
    """Reduces a cached function to one with an empty cache."""
    return _make_lru_cache, (cached.__wrapped__, cached.cache_parameters())
