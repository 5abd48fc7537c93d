"""Objects of people's classes are taken apart, found by name, and made again from their parts.

An object is its fields and the attributes beside them. Making it again runs no validator and no `__init__`: they ran
when the value was new, and may change it. Only enums, structs, dataclasses, named tuples, pydantic models and
subclasses of standard types are ever made.
"""

from __future__ import annotations

import contextlib
import contextvars
import copy
import dataclasses
import datetime
import decimal
import functools
import importlib
import inspect
import sys
import uuid
from collections import Counter, OrderedDict
from collections.abc import Callable, Collection, Iterator, Mapping
from pathlib import PurePath
from typing import Any

import msgspec

from zactor.moved import MOVED
from zactor.values.lazy_imports import imported
from zactor.values.shapes import is_model, is_row, is_struct, names_of

_OWN_FOLDERS = (__file__.rsplit("/", 2)[0] + "/", __file__.rsplit("/", 3)[0] + "/nodes/")

_may_import = contextvars.ContextVar("may_import", default=True)


# --- names
@contextlib.contextmanager
def without_imports() -> Iterator[None]:
    """Find only classes that are imported already, while values of somebody who is not trusted are read."""
    token = _may_import.set(False)
    try:
        yield
    finally:
        _may_import.reset(token)


def class_named(module: str, name: str) -> type | None:
    """Return a class by its module and qualified name. The module is imported if that is needed, and allowed."""
    found: Any = sys.modules.get(module) or sys.modules.get(MOVED.get(module, module))
    if isinstance(usual := getattr(found, name, None), type):
        return usual
    if found is None and _may_import.get() and not module.endswith("__main__"):  # that would run a program
        try:
            found = importlib.import_module(module)
        except ModuleNotFoundError as problem:
            if not f"{module}.".startswith(f"{problem.name}."):
                raise
    head, bracket, arguments = name.partition("[")  # pydantic names a generic model `Page[Item]`
    *outer, last = head.split(".")
    for part in outer:
        found = getattr(found, part, None)
    kind = getattr(found, last + bracket + arguments, None)
    if kind is None and bracket and isinstance(generic := getattr(found, last, None), type):
        kind = next((each for each in with_subclasses(generic) if each.__qualname__ == name), None)
    return kind if isinstance(kind, type) else None


def is_shipped(kind: Any) -> bool:
    """Return whether a class is one of zactor's own or of its nodes. Those hold only what their fields declare.

    `Message` is none of them, since it stands for its subclasses.
    """
    module = sys.modules.get(kind.__module__) if isinstance(kind, type) and kind.__name__ != "Message" else None
    return (getattr(module, "__file__", None) or "").startswith(_OWN_FOLDERS)


def generic_of(kind: type) -> type:
    """Return `Page` for the pydantic model `Page[Item]`, and any other class itself."""
    return getattr(kind, "__pydantic_generic_metadata__", {}).get("origin") or kind


def with_subclasses(kind: type) -> list[type]:
    """Return a class and all that derive from it."""
    found = [kind]
    for each in found:  # which grows meanwhile
        found += type.__subclasses__(each)
    return found


# --- fields
@functools.lru_cache(maxsize=4096)
def field_names(kind: Any) -> tuple[str, ...] | None:
    """Return the names of the fields of a class, with the private ones of a model; None if it has no fields."""
    if is_model(kind):
        return (*kind.model_fields, *getattr(kind, "__private_attributes__", ()))  # `BaseModel` has none
    if is_struct(kind):
        return tuple(name for name, _ in names_of(kind))
    return tuple(kind._fields) if is_row(kind) else None


def fields_in(value: Any) -> dict[str, Any]:
    """Return the fields of an object; of a model also the extra and private ones. Raises AttributeError."""
    names, has_more = _public_names(value.__class__)
    if not has_more:
        return {name: getattr(value, name) for name in names}
    own = vars(value)
    fields = {name: own[name] if name in own else getattr(value, name) for name in names}
    return fields | (value.__pydantic_extra__ or {}) | (value.__pydantic_private__ or {})


def own_fields(value: Any) -> dict[str, Any] | None:
    """Return the `__dict__` of an ordinary dataclass if that has exactly its fields, else None. For fast paths."""
    names = _ordinary_names(value.__class__)
    return value.__dict__ if names is not None and tuple(value.__dict__) == names else None


@functools.lru_cache(maxsize=4096)
def _ordinary_names(kind: Any) -> tuple[str, ...] | None:
    """Return the fields of a dataclass that has no slots, no base of another sort, and no code that guards a field."""
    bases = kind.__mro__[:-1]
    if not bases or not all("__dataclass_fields__" in vars(base) for base in bases) or is_model(kind):
        return None
    names = field_names(kind) or ()
    for own in map(vars, bases):
        if "__slots__" in own or "__getattribute__" in own or any(hasattr(own.get(name), "__set__") for name in names):
            return None
    return names


@functools.lru_cache(maxsize=4096)
def _public_names(kind: Any) -> tuple[tuple[str, ...], bool]:
    """Return the names of the fields that every object of a class has, and whether it is a model."""
    return (tuple(kind.model_fields), True) if is_model(kind) else (field_names(kind) or (), False)


def attributes_in(value: Any) -> dict[str, Any]:
    """Return the attributes that an object has beside its fields, without what `cached_property` can make again."""
    known, slots = _attribute_names(value.__class__)
    own = getattr(value, "__dict__", {})
    if own.keys() <= known and not slots:
        return {}
    found = {name: item for name, item in own.items() if name not in known}
    return found | {name: getattr(value, name) for name in slots if hasattr(value, name)}


@functools.lru_cache(maxsize=4096)
def _attribute_names(kind: type) -> tuple[frozenset[str], tuple[str, ...]]:
    """Return the names that are no attributes beside the fields, and the slots that are."""
    known = {*(field_names(kind) or ()), "__orig_class__", "__pydantic_private__", "__pydantic_initialised__"}
    slots = []
    for base in kind.__mro__:
        if base.__module__.partition(".")[0] not in ("builtins", "pathlib", "uuid", "pydantic", "datetime"):
            known.update(name for name, each in vars(base).items() if isinstance(each, functools.cached_property))
            slots += [name for name, each in vars(base).items() if type(each).__name__ == "member_descriptor"]
    return frozenset(known), tuple(name for name in slots if name not in known and name[:2] != "__")


@functools.lru_cache(maxsize=4096)
def defaults_of(kind: Any) -> dict[str, Callable[[Mapping[str, Any]], Any]]:
    """Return a function for each field that has a default. It makes the default, from the fields before it."""
    if is_model(kind):
        return {
            name: functools.partial(_model_default, field)
            for name, field in (kind.model_fields | kind.__private_attributes__).items()
            if field.default_factory is not None or type(field.default).__name__ != "PydanticUndefinedType"
        }
    if is_row(kind):
        return {name: functools.partial(_default, each, None) for name, each in kind._field_defaults.items()}
    missing = (dataclasses.MISSING, msgspec.NODEFAULT)
    fields: Any = dataclasses.fields(kind) if dataclasses.is_dataclass(kind) else msgspec.structs.fields(kind)
    return {
        each.name: functools.partial(_default, each.default, None if factory in missing else factory)
        for each in fields
        if (factory := each.default_factory) not in missing or all(each.default is not one for one in missing)
    }


def constant_defaults_of(kind: Any) -> dict[str, Any]:
    """Return the defaults of the fields that have no factory, or that of an empty container."""
    if is_model(kind):
        fields = kind.model_fields | kind.__private_attributes__
    elif is_row(kind):
        fields = {}
    else:
        listed: Any = dataclasses.fields(kind) if dataclasses.is_dataclass(kind) else msgspec.structs.fields(kind)
        fields = {each.name: each for each in listed}
    constant = (None, dataclasses.MISSING, msgspec.NODEFAULT, list, tuple, dict, set, frozenset)
    return {
        name: make({})
        for name, make in defaults_of(kind).items()
        if name not in fields or fields[name].default_factory in constant
    }


def _default(value: Any, factory: Callable[[], Any] | None, _before: Mapping[str, Any]) -> Any:
    return value if factory is None else factory()


def _model_default(field: Any, before: Mapping[str, Any]) -> Any:
    if field.default_factory is None:
        return field.get_default()
    takes_fields = getattr(field, "default_factory_takes_validated_data", False)
    return field.default_factory(dict(before)) if takes_fields else field.default_factory()


def allows_extra(kind: Any) -> bool:
    """Return whether a class is a model that keeps values for which it has no field."""
    return is_model(kind) and kind.model_config.get("extra") == "allow"


def may_be_unset(kind: Any, name: str) -> bool:
    """Return whether an object is whole without that field, as a model is without a private attribute."""
    return is_model(kind) and name in kind.__private_attributes__


def made(kind: Any, fields: Mapping[str, Any], is_set: Collection[str] | None = None) -> Any:
    """Return an object with these fields. Missing ones get their defaults, and unknown ones are left out.

    `is_set` are the fields of a model that were given to it. Raises ValueError for a missing field without a default.
    """
    values: dict[str, Any] = {}
    for name in field_names(kind) or ():
        if name in fields:
            values[name] = fields[name]
        elif name in defaults_of(kind):
            values[name] = defaults_of(kind)[name](values)
        elif not may_be_unset(kind, name):
            raise ValueError(f"{kind.__name__} was kept without {name}: give a new field a default")
    if is_row(kind):
        return tuple.__new__(kind, values.values())
    if is_model(kind):
        return _model(kind, values, fields, is_set)
    if not issubclass(kind, msgspec.Struct):
        return with_attributes(object.__new__(kind), values)
    if not hasattr(kind, "__post_init__"):
        return kind(**values)
    # No struct is made without its `__post_init__`. So that gets copies, and what it has changed is set back.
    struct = kind(**{name: item if item.__class__.__hash__ else copy.deepcopy(item) for name, item in values.items()})
    return with_attributes(struct, values)


def model_of(kind: Any, fields: dict[str, Any], is_set: Collection[str] | None = None) -> Any:
    """Do a `made` for a model that has exactly these fields, and no private or extra ones."""
    model, set_slot = object.__new__(kind), object.__setattr__
    set_slot(model, "__dict__", fields)
    set_slot(model, "__pydantic_fields_set__", set(fields if is_set is None else is_set))
    set_slot(model, "__pydantic_extra__", None)
    set_slot(model, "__pydantic_private__", None)
    return model


def _model(kind: Any, values: dict[str, Any], fields: Mapping[str, Any], is_set: Collection[str] | None) -> Any:
    extra = {name: item for name, item in fields.items() if name not in values} if allows_extra(kind) else None
    private = {name: values.pop(name) for name in kind.__private_attributes__ if name in values}
    given = {name for name in (fields if is_set is None else is_set) if name in values or name in (extra or ())}
    parts: dict[str, Any] = {"__dict__": values, "__pydantic_fields_set__": given}
    if not kind.__pydantic_root_model__:
        parts |= {"__pydantic_extra__": extra, "__pydantic_private__": None}
    if kind.__private_attributes__:
        parts["__pydantic_private__"] = private
    return with_attributes(object.__new__(kind), parts)


def may_change_when_made(kind: Any) -> bool:
    """Return whether a struct or dataclass may come out differently when msgspec makes it from its fields."""
    config = getattr(kind, "__struct_config__", None)
    if config is None or not config.frozen:
        fields = getattr(kind, "__dataclass_fields__", {}).values()
        has_more = any(not each.init or each._field_type.name == "_FIELD_INITVAR" for each in fields)
        return hasattr(kind, "__post_init__") or has_more or bool(config and config.dict)
    # A frozen struct changes itself only by `force_setattr`. Most only check their fields.
    functions = [inspect.unwrap(vars(base)["__post_init__"]) for base in kind.__mro__ if "__post_init__" in vars(base)]
    return config.dict or any(_may_set(each, ()) for each in functions)


def _may_set(function: Any, within: tuple[Any, ...]) -> bool:
    """Return whether a function, or one of its module that it calls, names a way to set an attribute."""
    names = function.__code__.co_names if inspect.isfunction(function) and function not in within else ()
    called = (imported(function.__globals__.get(name)) for name in names)
    return any("setattr" in name for name in names) or any(_may_set(each, (*within, function)) for each in called)


def with_attributes(value: Any, attributes: Mapping[str, Any]) -> Any:
    """Give an object attributes, also a frozen one, and return it. Raises AttributeError."""
    is_struct_ = isinstance(value, msgspec.Struct)
    for name, item in attributes.items():
        (msgspec.structs.force_setattr if is_struct_ else object.__setattr__)(value, name, item)
    return value


# --- subclasses of standard types
_DAY = ("year", "month", "day")
_TIME = ("hour", "minute", "second", "microsecond", "tzinfo", "fold")
_TIMES: dict[type, tuple[str, ...]] = {
    datetime.datetime: _DAY + _TIME,
    datetime.date: _DAY,
    datetime.time: _TIME,
    datetime.timedelta: ("days", "seconds", "microseconds"),
}
_FROZEN = (str, int, float, bytes, tuple, frozenset, decimal.Decimal)
_FILLED = (list, set, dict, bytearray, OrderedDict, Counter)


@functools.lru_cache(maxsize=4096)
def base_of(kind: type) -> Any:
    """Return the standard type from which a class derives, if its values can be made from values of that; or None."""
    if issubclass(kind, PurePath):
        return PurePath
    base = next(each for each in kind.__mro__ if each.__module__.lstrip("_") in sys.stdlib_module_names and _has(each))
    return base if base in (*_TIMES, *_FROZEN, *_FILLED, uuid.UUID) else None


def _has(base: type) -> bool:
    """Return whether a standard class holds a value, unlike `Generic` and the abstract ones."""
    return base.__module__ not in ("typing", "abc", "collections.abc")


def can_be_derived(value: Any) -> bool:
    """Return whether `derived` makes a value again. It does not where a class in C has added to the standard type."""
    kind = value.__class__
    if base_of(kind) is None or not all(
        _is_of_python(each) for each in kind.__mro__[: kind.__mro__.index(base_of(kind))]
    ):
        return False
    try:
        return derived(kind, base_value(value)).__class__ is kind
    except (TypeError, ValueError):
        return False


def _is_of_python(kind: type) -> bool:
    return "__slots__" in vars(kind) or "__dict__" in vars(kind) or kind.__basicsize__ == kind.__base__.__basicsize__  # type: ignore[union-attr]


def base_value(value: Any) -> Any:
    """Return the value of the standard type that is in a value of its subclass. Of a path it is the text."""
    base = base_of(value.__class__)
    if base in _TIMES:
        return base(**{name: getattr(base, name).__get__(value) for name in _TIMES[base]})
    if base is uuid.UUID:
        return uuid.UUID(int=value.int)
    if base in (str, int, float):
        return base.__getnewargs__(value)[0]
    return str(value) if base is PurePath else base(value)


def derived(kind: Any, plain: Any) -> Any:
    """Return a value of a subclass from `base_value`. Raises TypeError for a class that has more, as C classes may."""
    base = base_of(kind)
    if base is PurePath:
        return kind(plain)
    if plain.__class__ is not base:
        raise TypeError(f"a {kind.__name__} is no {type(plain).__name__}")
    if base in _TIMES:
        return base.__new__(kind, **{name: getattr(plain, name) for name in _TIMES[base]})
    if base in _FROZEN:
        return base.__new__(kind, plain)
    value = base.__new__(kind)
    if base is uuid.UUID:
        base.__init__(value, int=plain.int)
    else:
        base.__init__(value, plain)
    return value
