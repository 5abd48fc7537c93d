"""Takes objects of users' classes apart, finds their classes by name, and makes the objects again from their parts.

An object consists of its fields, and of the attributes beside the fields. Calling the class to make the object again
would be simpler, but validators and `__init__` ran when the value was new, and a second run may change the value. So
neither runs here.

Only these sorts of classes are ever made: enums, structs, dataclasses, named tuples, pydantic models, and subclasses of
standard types.
"""

from __future__ import annotations

import contextlib
import contextvars
import copy
import datetime
import decimal
import enum
import functools
import importlib
import inspect
import sys
import uuid
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Collection, Iterator, Mapping
from pathlib import PurePath
from typing import Any, NamedTuple, cast

import msgspec

from zactor.stored_names import present_name, stored_name_of
from zactor.values.storing import main_names
from zactor.values.types.lazy_imports import imported
from zactor.values.types.shapes import is_model, is_row, is_struct, is_tensor, names_of
from zactor.values.types.type_descriptions import describe_type

_CONSTANT_FACTORIES = (None, list, tuple, dict, set, frozenset)

_SCALARS = frozenset((type(None), bool, int, float, str, bytes, datetime.datetime, decimal.Decimal))

_OWN_FOLDERS = (__file__.rsplit("/", 3)[0] + "/", __file__.rsplit("/", 4)[0] + "/nodes/")

_may_import = contextvars.ContextVar("may_import", default=True)


# --- names
@contextlib.contextmanager
def without_imports() -> Iterator[None]:
    """Keep `class_named` from importing modules within this block. Use it to read values from an untrusted sender."""
    token = _may_import.set(False)
    try:
        yield
    finally:
        _may_import.reset(token)


def class_named(module: str, name: str) -> type | None:
    """Return the class that is stored under a name, or None. Imports the module, except in `without_imports`."""
    module, name = present_name(module, name)
    found: Any = sys.modules.get(module)
    if module == main_names.MAIN:
        found = main_names.home_of(name)
    elif found is None:
        found = main_names.script_named(module)
    if isinstance(usual := getattr(found, name, None), type):
        return usual
    if found is None and _may_import.get() and not module.endswith("__main__"):  # importing a main runs a program
        try:
            found = importlib.import_module(module)
        except ModuleNotFoundError as problem:
            if not f"{module}.".startswith(f"{problem.name}."):  # the module exists, and one of its own imports fails
                raise
    head, bracket, arguments = name.partition("[")  # pydantic names a generic model `Page[Item]`
    *outer, last = head.split(".")
    home = found
    for part in outer:
        found = getattr(found, part, None)
    kind = getattr(found, last + bracket + arguments, None)
    if kind is None and bracket and isinstance(generic := getattr(found, last, None), type):
        kind = next((each for each in with_subclasses(generic) if each.__qualname__ == name), None)
    if isinstance(kind, type):
        return kind
    return _handled_as(name, [found, *getattr(home, "__dict__", {}).values()]) if outer else None


def is_found_by_name(kind: type) -> bool:
    """Return whether a later process finds a class by the name under which it is stored."""
    return class_named(*stored_name_of(kind)) is kind


def _handled_as(wire: str, values: list[Any]) -> type | None:
    """Return the message with this wire name, if one of `values` is an actor's class that handles it.

    So a `@method` is found that has kept its wire name when it, or its class, was renamed, or when it was written out.
    """
    tables = (type.__getattribute__(each, "__dict__").get("_wires") for each in values if issubclass(type(each), type))
    return next((table[wire].message for table in tables if isinstance(table, dict) and wire in table), None)


def is_shipped(kind: Any) -> bool:
    """Return whether a class belongs to zactor or to its nodes. Objects of such a class hold only the declared types.

    `Message` itself does not count, since a field of that type holds messages of users.
    """
    module = sys.modules.get(kind.__module__) if isinstance(kind, type) and kind.__name__ != "Message" else None
    return (getattr(module, "__file__", None) or "").startswith(_OWN_FOLDERS)


def generic_of(kind: type) -> type:
    """Return the generic pydantic model `Page` for `Page[Item]`. Any other class is returned unchanged."""
    return getattr(kind, "__pydantic_generic_metadata__", {}).get("origin") or kind


def with_subclasses(kind: type) -> list[type]:
    """Return a class and all its subclasses, at any depth."""
    found = [kind]
    for each in found:  # the list grows during the loop
        found += type.__subclasses__(each)
    return found


# --- fields
@functools.lru_cache(maxsize=4096)
def field_names(kind: Any) -> tuple[str, ...] | None:
    """Return the names of a class's fields, with a model's private attributes; None for a class without fields."""
    if is_model(kind):
        return (*kind.model_fields, *getattr(kind, "__private_attributes__", ()))  # `BaseModel` has none
    if is_struct(kind):
        return tuple(name for name, _ in names_of(kind))
    return tuple(kind._fields) if is_row(kind) else None


def has_shape(kind: Any) -> bool:
    """Return whether a type is an enum or a class with fields, whose changes concern stored values."""
    return isinstance(kind, enum.EnumType) or (isinstance(kind, type) and field_names(cast("Any", kind)) is not None)


def fields_in(value: Any) -> dict[str, Any]:
    """Return an object's fields by name, with a model's extra and private values. Raises AttributeError."""
    names, is_pydantic = _public_names(value.__class__)
    if not is_pydantic:
        return {name: getattr(value, name) for name in names}
    own = vars(value)
    fields = {name: own[name] if name in own else getattr(value, name) for name in names}
    return fields | (value.__pydantic_extra__ or {}) | (value.__pydantic_private__ or {})


def own_fields(value: Any) -> dict[str, Any] | None:
    """Return the `__dict__` of an ordinary dataclass object if it has exactly the fields, else None. For fast paths."""
    names = _ordinary_names(value.__class__)
    return value.__dict__ if names is not None and tuple(value.__dict__) == names else None


@functools.lru_cache(maxsize=4096)
def _ordinary_names(kind: Any) -> tuple[str, ...] | None:
    """Return the fields of a dataclass that has no slots, no other sort of base, and no descriptor; else None."""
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
    """Return the names of the fields that every object of a class has, and whether the class is a pydantic model."""
    return (tuple(kind.model_fields), True) if is_model(kind) else (field_names(kind) or (), False)


def attributes_in(value: Any) -> dict[str, Any]:
    """Return the attributes that an object has beside its fields. Values of `cached_property` are left out."""
    known, slots = _attribute_names(value.__class__)
    own = getattr(value, "__dict__", {})
    if own.keys() <= known and not slots:
        return {}
    found = {name: item for name, item in own.items() if name not in known}
    return found | {name: getattr(value, name) for name in slots if hasattr(value, name)}


@functools.lru_cache(maxsize=4096)
def _attribute_names(kind: type) -> tuple[frozenset[str], tuple[str, ...]]:
    """Return the names that `attributes_in` ignores for a class, and the slots that it reads."""
    known = {*(field_names(kind) or ()), "__orig_class__", "__pydantic_private__", "__pydantic_initialised__"}
    slots = []
    for base in kind.__mro__:
        if base.__module__.partition(".")[0] not in (
            "builtins",
            "pathlib",
            "uuid",
            "pydantic",
            "datetime",
            "collections",
        ):
            known.update(name for name, each in vars(base).items() if isinstance(each, functools.cached_property))
            slots += [name for name, each in vars(base).items() if type(each).__name__ == "member_descriptor"]
    return frozenset(known), tuple(name for name in slots if name not in known and name[:2] != "__")


class FieldDefault(NamedTuple):
    """The default of a field. Given the earlier fields, `make` makes it."""

    make: Callable[[Mapping[str, Any]], Any]
    is_constant: bool
    """Whether each object gets the same: a plain default, or an empty standard container."""


@functools.lru_cache(maxsize=4096)
def defaults_of(kind: Any) -> dict[str, FieldDefault]:
    """Return the default of each field that has one, and of each such private attribute of a model."""
    if is_model(kind):  # pydantic copies a default, and may give a factory the earlier fields
        return {
            name: FieldDefault(functools.partial(_model_default, field), field.default_factory in _CONSTANT_FACTORIES)
            for name, field in {**kind.model_fields, **kind.__private_attributes__}.items()
            if field.default_factory is not None or type(field.default).__name__ != "PydanticUndefinedType"
        }
    return {
        field.attribute: FieldDefault(
            functools.partial(_default, field.default, field.factory), field.factory in _CONSTANT_FACTORIES
        )
        for field in describe_type(kind).fields
        if field.factory is not None or field.default is not msgspec.NODEFAULT
    }


def constant_defaults_of(kind: Any) -> dict[str, Any]:
    """Return the defaults that are the same for each object."""
    return {name: each.make({}) for name, each in defaults_of(kind).items() if each.is_constant}


def _default(value: Any, factory: Callable[[], Any] | None, _before: Mapping[str, Any]) -> Any:
    return value if factory is None else factory()


def _model_default(field: Any, before: Mapping[str, Any]) -> Any:
    if field.default_factory is None:
        return field.get_default()
    takes_fields = getattr(field, "default_factory_takes_validated_data", False)
    return field.default_factory(dict(before)) if takes_fields else field.default_factory()


def allows_extra(kind: Any) -> bool:
    """Return whether a class is a pydantic model with `extra="allow"`, which keeps values that have no field."""
    return is_model(kind) and kind.model_config.get("extra") == "allow"


def may_be_unset(kind: Any, name: str) -> bool:
    """Return whether an object may lack a value for the field `name`, as a model may for a private attribute."""
    return is_model(kind) and name in kind.__private_attributes__


def made(
    kind: Any,
    fields: Mapping[str, Any],
    is_set: Collection[str] | None = None,
    copy_of: Callable[[Any], Any] = copy.deepcopy,
) -> Any:
    """Make an object of a class from its fields, without validation.

    A missing field gets its default, and an unknown field is left out. `is_set` names the fields that a model counts as
    set explicitly. `copy_of` makes the values that a struct's `__post_init__` sees. Raises ValueError for a missing
    field without a default.
    """
    values: dict[str, Any] = {}
    for name in field_names(kind) or ():
        if name in fields:
            values[name] = fields[name]
        elif name in defaults_of(kind):
            values[name] = defaults_of(kind)[name].make(values)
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
    if make := getattr(kind, "_from_stored_fields", None):  # a class of zactor that corrects what it once allowed
        return make(values)
    # msgspec always runs `__post_init__`. So the struct is made from copies, and then gets the original values.
    struct = kind(**{name: copy_of(item) if is_mutable(item) else item for name, item in values.items()})
    return with_attributes(struct, values)


def is_mutable(value: Any) -> bool:
    """Return whether a value is data that can change in place. Such data has no hash, except for a tensor."""
    return value.__class__.__hash__ is None or (is_tensor(value) and not value.requires_grad and value.is_cpu)


def made_as_by_msgspec(kind: Any, fields: Mapping[str, Any]) -> Any:
    """Make a dataclass as msgspec's decoder does: by its fields and `__post_init__`, whatever its `__init__` takes."""
    value = made(kind, fields)
    if hasattr(value, "__post_init__"):
        value.__post_init__()
    return value


def models_in(value: Any) -> Iterator[Any]:
    """Yield the models within a value, which must not contain itself."""
    if is_model(value.__class__):
        yield value
    for part in _parts_in(value):
        yield from models_in(part)


def has_unset_fields(value: Any) -> bool:
    """Return whether a model within a value has a field that is not in its `model_fields_set`."""
    names, is_pydantic = _public_names(value.__class__)
    if is_pydantic and not value.__pydantic_fields_set__.issuperset(names):
        return True
    parts = value.__dict__.values() if is_pydantic and not value.__pydantic_extra__ else _parts_in(value)
    return not _SCALARS.issuperset(map(type, parts)) and any(
        has_unset_fields(part) for part in parts if part.__class__ not in _SCALARS
    )


def _parts_in(value: Any) -> Collection[Any]:
    if isinstance(value, dict):
        return (*value, *value.values())
    if isinstance(value, (list, tuple, set, frozenset, deque)):
        return value
    kind: type = value.__class__
    return () if field_names(kind) is None else fields_in(value).values()


def model_of(kind: Any, fields: dict[str, Any], is_set: Collection[str] | None = None) -> Any:
    """Make a model that has exactly these fields, and no private or extra values. This is a fast path of `made`."""
    model = object.__new__(kind)
    set_slot = object.__setattr__
    set_slot(model, "__dict__", fields)
    set_slot(model, "__pydantic_fields_set__", set(fields if is_set is None else is_set))
    set_slot(model, "__pydantic_extra__", None)
    set_slot(model, "__pydantic_private__", None)
    return model


def _model(kind: Any, values: dict[str, Any], fields: Mapping[str, Any], is_set: Collection[str] | None) -> Any:
    extra = None
    if allows_extra(kind):
        extra = {name: item for name, item in fields.items() if name not in values}
    private = {name: values.pop(name) for name in kind.__private_attributes__ if name in values}
    public_names = {*values, *(extra or ())}
    given = public_names.intersection(fields if is_set is None else is_set)
    parts: dict[str, Any] = {"__dict__": values, "__pydantic_fields_set__": given}
    if not kind.__pydantic_root_model__:
        parts |= {"__pydantic_extra__": extra, "__pydantic_private__": None}
    if kind.__private_attributes__:
        parts["__pydantic_private__"] = private
    return with_attributes(object.__new__(kind), parts)


def may_change_when_made(kind: Any) -> bool:
    """Return whether an object of a struct or dataclass may differ after msgspec has rebuilt it from its fields."""
    config = getattr(kind, "__struct_config__", None)
    if config is None or not config.frozen:
        fields = getattr(kind, "__dataclass_fields__", {}).values()
        has_other_init = any(not each.init or each._field_type.name == "_FIELD_INITVAR" for each in fields)
        return hasattr(kind, "__post_init__") or has_other_init or bool(config and config.dict)
    # A frozen struct can change itself only by `force_setattr`. Most `__post_init__` only check the fields.
    functions = [inspect.unwrap(vars(base)["__post_init__"]) for base in kind.__mro__ if "__post_init__" in vars(base)]
    return config.dict or any(_may_set(each, ()) for each in functions)


def _may_set(function: Any, within: tuple[Any, ...]) -> bool:
    """Return whether a function, or a global function that it calls, uses a name with `setattr` in it."""
    names = function.__code__.co_names if inspect.isfunction(function) and function not in within else ()
    called = (imported(function.__globals__.get(name)) for name in names)
    return any("setattr" in name for name in names) or any(_may_set(each, (*within, function)) for each in called)


def with_attributes(value: Any, attributes: Mapping[str, Any]) -> Any:
    """Set attributes on an object, even on a frozen object, and return the object. Raises AttributeError."""
    assign: Any = msgspec.structs.force_setattr if isinstance(value, msgspec.Struct) else object.__setattr__
    for name, item in attributes.items():
        assign(value, name, item)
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
_FILLED = (list, set, dict, bytearray, OrderedDict, Counter, defaultdict, deque)


@functools.lru_cache(maxsize=4096)
def base_of(kind: type) -> Any:
    """Return the standard type that a class derives from, such as `str`; None unless `derived` supports that type."""
    if issubclass(kind, PurePath):
        return PurePath
    standard = (each for each in kind.__mro__ if each.__module__.lstrip("_") in sys.stdlib_module_names)
    base = next(filter(_is_concrete, standard))
    return base if base in (*_TIMES, *_FROZEN, *_FILLED, uuid.UUID) else None


def _is_concrete(base: type) -> bool:
    """Return whether a standard class holds a value, unlike `Generic` and the abstract base classes."""
    return base.__module__ not in ("typing", "abc", "collections.abc")


def can_be_derived(value: Any) -> bool:
    """Return whether `derived` can rebuild a value of a subclass. A subclass in C may hold more than its base does."""
    kind = value.__class__
    base = base_of(kind)
    if base is None or not all(map(_has_no_hidden_state, kind.__mro__[: kind.__mro__.index(base)])):
        return False
    try:
        return derived(kind, base_value(value)).__class__ is kind
    except (TypeError, ValueError):
        return False


def _has_no_hidden_state(kind: type) -> bool:
    """Return whether a class adds only Python's own attributes to its base, and no fields in C."""
    return "__slots__" in vars(kind) or "__dict__" in vars(kind) or kind.__basicsize__ == kind.__base__.__basicsize__  # type: ignore[union-attr]


def base_value(value: Any) -> Any:
    """Convert a value of a subclass to the standard type that the subclass derives from. A path becomes its text.

    `base(value)` would call the subclass's methods, such as `__str__`, `__iter__` or `__getitem__`, which may show
    something else than the value holds. So this function and `derived` call only the methods of the base.
    """
    base = base_of(value.__class__)
    if base in _TIMES:
        return base(**{name: getattr(base, name).__get__(value) for name in _TIMES[base]})
    if base is uuid.UUID:
        return uuid.UUID(int=value.int)
    if base in (str, int, float, bytes, tuple):
        return base.__getnewargs__(value)[0]
    if base is deque:
        return deque(deque.__iter__(value), value.maxlen)
    if base is defaultdict:
        return defaultdict(value.default_factory, dict.items(value))
    if issubclass(base, dict):
        return base(dict(base.items(value)))
    if base in (list, set, frozenset):
        return base(base.__iter__(value))
    return str(value) if base is PurePath else base(value)


def derived(kind: Any, plain: Any) -> Any:
    """Make a value of a subclass from the result of `base_value`, without the subclass's constructor.

    Raises TypeError if `plain` has another type, or if the subclass needs more, as a class in C may.
    """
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
    elif base is deque:
        deque.__init__(value, plain, plain.maxlen)
    elif issubclass(base, dict):
        set_item = OrderedDict.__setitem__ if base is OrderedDict else dict.__setitem__
        for key, item in plain.items():
            set_item(value, key, item)
        if base is defaultdict:
            object.__setattr__(value, "default_factory", plain.default_factory)
    else:
        base.__init__(value, plain)
    return value
