"""Makes an actor's `__init__` work with settings and links, whether the user, dataclasses or attrs wrote that method.

An object has its settings before `__init__` is called, so that `__init__` can read them. But a usual `__init__` assigns
its parameters, and a call without arguments would replace each setting by a default. So `__init__` gets each setting
and link for which it has a parameter. Assigning the settings again afterwards would be simpler, but would undo the work
of converters and of `__post_init__`.

zactor does not import attrs, and only reads the attributes that the library documents.
"""

from __future__ import annotations

import dataclasses
import functools
import inspect
import sys
import typing
from collections.abc import Callable, Collection
from types import MemberDescriptorType
from typing import Any, NamedTuple

from msgspec import UNSET

from zactor.classes.callables import place_of, place_of_class, slots_of
from zactor.system.introspection import bytecode
from zactor.values.types.comparing import same
from zactor.values.types.hints import signature_of, written_annotations
from zactor.values.types.shapes import filled_type

_NAMED = (inspect.Parameter.POSITIONAL_OR_KEYWORD, inspect.Parameter.KEYWORD_ONLY)
_VARIADIC = (inspect.Parameter.VAR_POSITIONAL, inspect.Parameter.VAR_KEYWORD)


class ClassField(NamedTuple):
    """A field of dataclasses or attrs. `parameter` is the field's name in `__init__`, or "" if `__init__` lacks it."""

    parameter: str
    default: Any = UNSET
    factory: Callable[[], Any] | None = None

    def value(self) -> Any:
        """Return the field's default, which the factory makes if there is a factory. UNSET means no default."""
        return self.default if self.factory is None else self.factory()


class InitCall(NamedTuple):
    """The plan for calling the `__init__` of an actor's class.

    `passed` maps each parameter to the attribute whose value it gets. `assigned` has each setting or link that some
    `__init__` assigns without having received or read it, with the place of that `__init__`.
    """

    passed: dict[str, str]
    assigned: dict[str, str]


# --- fields and defaults
def own_fields(owner: type) -> dict[str, ClassField]:
    """Return the fields of a class if the class itself has `@dataclass` or a decorator of attrs; else {}."""
    fields = {name: _of_dataclass(name, each) for name, each in vars(owner).get("__dataclass_fields__", {}).items()}
    return fields | {each.name: _of_attrs(each) for each in vars(owner).get("__attrs_attrs__", ())}


def _of_dataclass(name: str, field: dataclasses.Field[Any]) -> ClassField:
    default = UNSET if field.default is dataclasses.MISSING else field.default
    factory = None if field.default_factory is dataclasses.MISSING else field.default_factory
    return ClassField(name if field.init else "", default, factory)


def _of_attrs(field: Any) -> ClassField:
    attrs = sys.modules["attr"]  # loaded, since it has made this field
    parameter = (getattr(field, "alias", None) or field.name.lstrip("_")) if field.init else ""
    if not isinstance(field.default, attrs.Factory):
        return ClassField(parameter, UNSET if field.default is attrs.NOTHING else field.default)
    if field.default.takes_self:  # there is no object yet, so None stands for this default
        return ClassField(parameter, factory=type(None))
    return ClassField(parameter, factory=field.default.factory)


def declaration_of(kind: type, name: str) -> ClassField:
    """Return the `ClassField` with the default of the attribute `name`, from `kind` or its nearest base with one."""
    for owner in kind.__mro__:
        value = vars(owner).get(name, UNSET)
        field = own_fields(owner).get(name)
        if isinstance(value, dataclasses.Field):  # the class has no `@dataclass`, or not yet
            return _of_dataclass(name, value)
        if value is not UNSET and not isinstance(value, MemberDescriptorType):  # the descriptor of a slot is no default
            return ClassField(name, value)
        if field is not None:
            return field
    return ClassField(name)


def written_default(kind: type, name: str) -> Any:
    """Return the default of the parameter `name` in an `__init__` that the user wrote, or UNSET.

    The result is also UNSET if a subclass has set another default in its body.
    """
    for owner in kind.__mro__:
        if "__init__" in vars(owner) and not has_generated_init(owner):
            parameter = _parameters_of(owner).get(name)
            if parameter is not None and parameter.default is not parameter.empty:
                return parameter.default
        if name in vars(owner) and not isinstance(vars(owner)[name], MemberDescriptorType):
            break
    return UNSET


def has_generated_init(owner: type) -> bool:
    """Return whether dataclasses or attrs have written the `__init__` in the body of a class."""
    code = getattr(vars(owner).get("__init__"), "__code__", None)
    return code is not None and (code.co_qualname.startswith("__create_fn__") or code.co_filename.startswith("<attrs"))


def is_computed(default: object) -> bool:
    """Return whether an attribute of a class is a property or a cached property."""
    return isinstance(default, property | functools.cached_property)


def check_decorator(kind: type) -> None:
    """Raise TypeError for an actor's class that is frozen, or whose `__init__` of pydantic discards the settings."""
    if hasattr(kind, "__pydantic_validator__"):
        where = f"{place_of_class(kind)}: {kind.__name__}"
        fix = "use dataclasses.dataclass, or keep the pydantic model in a setting of the actor"
        raise TypeError(
            f"{where} is a pydantic class, whose __init__ discards settings and links, so it cannot be an actor; {fix}"
        )
    is_frozen = getattr(vars(kind).get("__dataclass_params__"), "frozen", False)
    if is_frozen or getattr(kind.__setattr__, "__name__", "") == "_frozen_setattrs":
        fix = "write @dataclass or @define without frozen=True"
        where = f"{place_of_class(kind)}: {kind.__name__}"
        raise TypeError(f"{where} is frozen, but an actor must be able to change its attributes; {fix}")


# --- generic bases
def with_type_arguments(kind: type, hints: dict[str, Any]) -> dict[str, Any]:
    """Fill the type variables in a class's annotations from its generic bases: `int` for the `T` of `Box[int]`."""
    arguments: dict[type, dict[Any, Any]] = {}
    for owner in kind.__mro__:
        for base in vars(owner).get("__orig_bases__", ()):
            origin = typing.get_origin(base)
            given = [filled_type(each, arguments.get(owner, {})) for each in typing.get_args(base)]
            if origin is not None and len(given) == len(getattr(origin, "__parameters__", ())):
                arguments.setdefault(origin, dict(zip(getattr(origin, "__parameters__", ()), given, strict=True)))
    if not arguments:
        return hints
    owners = {name: owner for owner in reversed(kind.__mro__) for name in written_annotations(owner)}
    return {name: filled_type(hint, arguments.get(owners[name], {})) for name, hint in hints.items()}


# --- the call
def read_init(kind: type, names: Collection[str]) -> InitCall | None:
    """Plan the call of a class's `__init__`; None if it has none. `names` are the class's settings and links.

    Raises TypeError for a required parameter that no topology can give.
    """
    owners = _owners_of_init(kind)
    if not owners:
        return None
    aliases = {field.parameter: name for owner in kind.__mro__ for name, field in own_fields(owner).items()}
    passed: dict[str, str] = {}
    for owner in owners:  # an `__init__` with `**keywords` passes them on to the next one
        parameters = _parameters_of(owner).values()
        for each in parameters:
            name = aliases.get(each.name, each.name)
            if each.kind in _NAMED and name in names:
                passed[each.name] = name
            elif each.default is each.empty and each.kind not in _VARIADIC and owner is owners[0]:
                fix = (
                    f"Either give it a default, or declare the setting `{each.name.lstrip('_')}: TYPE` in the "
                    "class body. zactor passes a setting as a keyword argument, so the parameter must accept one"
                )
                raise TypeError(
                    f"{_place_of_init(owner)} needs `{each.name}`, but that is not a setting or a link, so zactor has "
                    f"no value to pass for this parameter. {fix}"
                )
        if all(each.kind is not each.VAR_KEYWORD for each in parameters):
            break
    first_init = vars(owners[0])["__init__"]
    first_parameters = _parameters_of(owners[0])
    # A parameter that `__init__` takes and then ignores does not protect the setting.
    ignored = {each for each in passed if each in first_parameters and bytecode.ignores(first_init, each)}
    # By attribute: the class whose `__init__` assigns it before any other use, or else None.
    first_uses: dict[str, type | None] = {name: None for each, name in passed.items() if each not in ignored}
    for use in bytecode.uses_in_init(kind, owners):
        first_uses.setdefault(use.name, use.owner if use.is_assigned else None)  # only the first use counts
    assigned = {name: _place_of_init(owner) for name, owner in first_uses.items() if owner and name in names}
    return InitCall(passed, assigned)


def is_assigned_by_init(kind: type, name: str) -> bool:
    """Return whether the `__init__` of a class, or a method that it calls, assigns an attribute."""
    return any(use.is_assigned and use.name == name for use in bytecode.uses_in_init(kind, _owners_of_init(kind)))


def _owners_of_init(kind: type) -> list[type]:
    return [each for each in kind.__mro__ if "__init__" in vars(each) and each is not object]


def _parameters_of(owner: type) -> dict[str, inspect.Parameter]:
    """Return the parameters of the `__init__` in the body of a class, without `self`."""
    try:
        parameters = list(signature_of(vars(owner)["__init__"]).parameters.values())
    except (TypeError, ValueError):  # it is written in C
        return {}
    # In `def __init__(*values)`, the first parameter is more than `self`, and so stays.
    return {each.name: each for place, each in enumerate(parameters) if place or each.kind in _VARIADIC}


def _place_of_init(owner: type) -> str:
    place = place_of_class(owner) if has_generated_init(owner) else place_of(vars(owner)["__init__"])
    return f"{place}: {owner.__name__}.__init__"


def initialize(actor: Any, given: Collection[str]) -> None:
    """Call `__init__` on an actor that already has its settings and links.

    `given` names the settings and links that the topology has set. Raises TypeError if `__init__` overwrites any of
    those.
    """
    call: InitCall | None = actor.__zactor_init__
    if call is None:
        return
    own = vars(actor).keys() | {name for name in slots_of(type(actor)) if hasattr(actor, name)}
    own.update(given)  # the setter of a property may keep its value under another name
    before = {name: getattr(actor, name) for name in call.assigned if name in given}
    actor.__init__(**{parameter: getattr(actor, name) for parameter, name in call.passed.items() if name in own})
    for name, value in before.items():
        now = getattr(actor, name)
        if now is not value and not same(now, value):
            kind_name = type(actor).__name__
            fix = f"let {kind_name}.__init__ take and use a parameter `{name}`, or write the default in the class"
            raise TypeError(f"{call.assigned[name]} overwrites `{name}`, which the topology has set; {fix}")
