"""Pickles classes by value, in a form that every supported Python version can load.

A class is created empty and then filled, so that its methods can refer to it. The internals of
dataclasses, named tuples and enumerations differ between versions, so the receiver generates them
again. A token identifies a class in every process, so that instances return as the original class.
"""

from __future__ import annotations

import collections
import dataclasses
import enum
import itertools
import os
import types
import typing
import weakref
from typing import Any

from .serialization.source import find_source

_GENERATING_MODULES = ("collections", "enum", "typing", "typing_extensions")
_INTERNAL_ATTRIBUTES = {
    "__annotate__",
    "__annotate_func__",
    "__annotations__",
    "__annotations_cache__",
    "__classdictcell__",
    "__dataclass_fields__",
    "__dataclass_params__",
    "__dict__",
    "__orig_bases__",
    "__parameters__",
    "__slotnames__",
    "__slots__",
    "__weakref__",
    "_abc_impl",
}
_DATACLASS_OPTIONS = ("init", "repr", "eq", "order", "unsafe_hash", "frozen")
_FIELD_OPTIONS = ("default", "default_factory", "init", "repr", "hash", "compare", "metadata", "kw_only")

# The prefix of the tokens of this process's own classes. It is chosen late, so that no snapshot has it.
origin = ""
# The copies that are complete. A snapshot forgets them, because a call may bring a newer definition.
filled: weakref.WeakSet[type] = weakref.WeakSet()
# While a snapshot loads a definition: the classes that it has filled, with their contents.
recorded_fills: dict[type, Any] | None = None
# A result is loaded again for each reader, so its classes must outlive a redefinition.
_returned: set[type] = set()
_numbers = itertools.count()
_classes: weakref.WeakValueDictionary[str, type] = weakref.WeakValueDictionary()
_tokens: weakref.WeakKeyDictionary[type, str] = weakref.WeakKeyDictionary()


def token_of(cls: type) -> str:
    """Returns the token of a class, assigning one if it has none."""
    global origin
    token = _tokens.get(cls)
    if token is None:
        origin = origin or os.urandom(8).hex()
        token = _tokens[cls] = f"{origin}.{next(_numbers)}."
        _classes[token] = cls
    return token


def known_class(token: str) -> type:
    """Returns a class of this process."""
    _returned.add(_classes[token])
    return _classes[token]


def existing_token(cls: type) -> str | None:
    """Returns the token of a class that has been sent or received by value."""
    return _tokens.get(cls)


def copies() -> set[type]:
    """Returns the classes that this process has received by value."""
    return {cls for cls, token in list(_tokens.items()) if not (origin and token.startswith(origin))}


def forget_copies() -> None:
    """Has the classes of other processes created again when they are next loaded."""
    _classes.clear()


def _is_generated(cls: type, name: str, value: object) -> bool:
    """Tells whether the receiver creates this attribute itself."""
    if name in _INTERNAL_ATTRIBUTES or type(value).__name__ == "_tuplegetter":
        return True
    if isinstance(value, types.MemberDescriptorType | types.GetSetDescriptorType):
        return value.__objclass__ is cls
    if isinstance(cls, enum.EnumMeta):
        is_private = name.startswith("_") and name.endswith("_") and not name.startswith("__") and name != "_missing_"
        is_copied = isinstance(value, types.WrapperDescriptorType | types.MethodDescriptorType)
        if is_private or is_copied or name in cls.__members__ or name in ("__new__", "__new_member__"):
            return True
    function = value.__func__ if isinstance(value, classmethod | staticmethod) else value
    if not isinstance(function, types.FunctionType):
        return False
    if "__dataclass_fields__" in vars(cls) and name.startswith("__"):
        code = getattr(function, "__wrapped__", function).__code__
        if function.__module__ == "dataclasses" and name == "__replace__":
            return True
        if hasattr(code, "co_qualname"):
            return bool(code.co_qualname.startswith("__create_fn__"))
        return code.co_filename == "<string>" and find_source(code) is None
    module = function.__globals__.get("__name__", "")
    return bool(module in _GENERATING_MODULES or module.startswith("namedtuple_"))


def attributes_of(cls: type) -> dict[str, Any]:
    """Returns the attributes of a class that have to be sent."""
    return {name: value for name, value in vars(cls).items() if not _is_generated(cls, name, value)}


def _dataclass_recipe(cls: Any) -> tuple[dict[str, bool], list[Any], bool]:
    fields = []
    for field in cls.__dataclass_fields__.values():
        kind = field._field_type.name
        if kind != "_FIELD_CLASSVAR":
            options = {name: getattr(field, name) for name in _FIELD_OPTIONS}
            # A round trip through cloudpickle copies the sentinel.
            options = {name: value for name, value in options.items() if type(value) is not type(dataclasses.MISSING)}
            fields.append((field.name, field.type, kind == "_FIELD_INITVAR", options))
    parameters = {name: getattr(cls.__dataclass_params__, name) for name in _DATACLASS_OPTIONS}
    return parameters, fields, hasattr(cls, "__post_init__")


def _enum_members(cls: Any) -> list[tuple[str, Any, Any]]:
    """Returns each member's name, its value, and the arguments that construct its data type."""
    arguments = getattr(cls._member_type_, "__getnewargs__", lambda member: ())
    return [(name, member._value_, arguments(member)) for name, member in cls.__members__.items()]


def reduce_class(cls: Any, attributes: dict[str, Any]) -> tuple[Any, ...]:
    """Returns the pickle reduction of a class with the given attributes."""
    own = vars(cls)
    namespace = {"__module__": cls.__module__, "__qualname__": cls.__qualname__, "__doc__": cls.__doc__}
    members = {}
    recipe: tuple[Any, ...]
    if isinstance(cls, enum.EnumMeta):
        recipe = (_new_enum, cls.__bases__, type(cls), _enum_members(cls))
        for name, member in typing.cast(Any, cls).__members__.items():
            members[name] = {key: value for key, value in vars(member).items() if not key.endswith("_")}
    elif issubclass(cls, tuple) and "_fields" in own and "_make" in own:
        recipe = (_new_named_tuple, own["_fields"], cls.__new__.__defaults__)
    elif issubclass(cls, dict) and "__required_keys__" in own:
        recipe = (_new_typed_dict,)
    else:
        if "__slots__" in own:
            namespace["__slots__"] = own["__slots__"]
        recipe = (_new_class, own.get("__orig_bases__", cls.__bases__), type(cls))
    dataclass = _dataclass_recipe(cls) if "__dataclass_fields__" in own else None
    if "__annotations__" in own or "__annotate_func__" in own:
        attributes = {**attributes, "__annotations__": annotations_of(cls)}
    arguments = (token_of(cls), cls.__name__, namespace, recipe)
    return _make_class, arguments, (attributes, dataclass, members), None, None, _fill_class


def annotations_of(owner: object) -> dict[str, Any]:
    """Returns the annotations of a class or function."""
    try:
        return dict(owner.__annotations__)
    except NameError:
        return {}  # Since Python 3.14 they are evaluated only now, and may name what does not exist.


def _new_class(name: str, namespace: dict[str, Any], bases: tuple[Any, ...], metaclass: type) -> type:
    return types.new_class(name, bases, {"metaclass": metaclass}, lambda body: body.update(namespace))


def _new_named_tuple(name: str, namespace: dict[str, Any], fields: tuple[str, ...], defaults: Any) -> type:
    cls = typing.cast(Any, collections.namedtuple)(name, fields, rename=True, defaults=defaults)
    cls.__qualname__ = namespace["__qualname__"]
    return typing.cast(type, cls)


def _new_typed_dict(name: str, namespace: dict[str, Any]) -> type:
    return _new_class(name, namespace, (typing.TypedDict,), type)


def _new_enum(name: str, namespace: dict[str, Any], bases: Any, metaclass: type, members: list[Any]) -> type:
    def new_member(cls: Any, value: object, arguments: tuple[Any, ...]) -> Any:
        member = cls._member_type_.__new__(cls, *arguments)
        member._value_ = value
        return member

    def fill(body: dict[str, Any]) -> None:
        # The class's own constructors are bypassed, because their arguments are no longer known.
        constructors = {"__new__": new_member, "__init__": lambda *_: None} if members else {}
        values = {member: (value, arguments) for member, value, arguments in members}
        for key, value in {**namespace, **constructors, **values}.items():
            body[key] = value

    return types.new_class(name, bases, {"metaclass": metaclass}, fill)


def _make_class(token: str, name: str, namespace: dict[str, Any], recipe: tuple[Any, ...]) -> type:
    cls = _classes.get(token)
    if cls is None:
        cls = _classes[token] = recipe[0](name, namespace, *recipe[1:])
        _tokens[cls] = token
    return cls


def _apply_dataclass(cls: Any, parameters: dict[str, bool], fields: list[Any], has_post_init: bool) -> None:
    """Generates the methods of a dataclass. `fields` includes inherited ones, since the bases may still be empty."""
    slots = {name: value for name, value in vars(cls).items() if isinstance(value, types.MemberDescriptorType)}
    temporary = {"__post_init__": None} if has_post_init else {}
    for name, _, _, options in fields:
        if name in slots and not options["init"] and "default" in options:
            # Without a class attribute to fall back on, `__init__` has to assign the default.
            options["default_factory"] = itertools.repeat(options.pop("default")).__next__
        temporary[name] = dataclasses.field(**options)
    for name, value in temporary.items():
        type.__setattr__(cls, name, value)
    cls.__annotations__ = {name: dataclasses.InitVar if is_init_var else object for name, _, is_init_var, _ in fields}
    typing.cast(Any, dataclasses.dataclass)(cls, **parameters)
    for name, annotation, _, _ in fields:
        cls.__dataclass_fields__[name].type = annotation
    cls.__annotations__ = {}
    for name in temporary:
        if name in slots:
            type.__setattr__(cls, name, slots[name])
        elif name in vars(cls):
            type.__delattr__(cls, name)


def refill(fills: dict[type, Any]) -> None:
    """Gives classes the contents that were recorded for one definition."""
    for cls, state in fills.items():
        _fill_class(cls, state)


def _fill_class(cls: Any, state: tuple[dict[str, Any], Any, dict[str, Any]]) -> None:
    if cls in filled or (origin and _tokens[cls].startswith(origin)):
        return
    filled.add(cls)
    if recorded_fills is not None:
        recorded_fills[cls] = state
    attributes, dataclass, members = state
    if dataclass is not None and "__dataclass_fields__" not in vars(cls):
        _apply_dataclass(cls, *dataclass)
    for name, value in attributes.items():
        setattr(cls, name, value)
    for name, values in members.items():
        vars(cls[name]).update(values)
