"""Takes type annotations apart: the fields of a struct, the types of a union, the unit of a quantity.

`Ref` and `Bulk` are defined here, since the codec needs both and cannot import `zactor.message`.

In this package, `annotation` is a type as the user wrote it, and `kind` is mostly a `resolved` annotation, such as
`list[int]`. `own` is the class of a kind, such as `list`. The *arms* of a union are its types.
"""

from __future__ import annotations

import dataclasses
import functools
import sys
import types
import typing
from collections.abc import Callable, Iterable, Iterator
from typing import Any, ClassVar, Generic, TypeVar

import msgspec

from zactor.units import Unit
from zactor.values.storing.renames import former_names_of
from zactor.values.types.hints import type_hints, written_annotations

M_contra = TypeVar("M_contra", contravariant=True)
R = TypeVar("R")


class Ref(Generic[M_contra]):
    """The address of an actor in any process. `Ref[Greet | Bye]` declares which messages the actor accepts.

    You get refs from `Actor.spawn`, for example, or from a message or its `Envelope`. You can keep any ref for later,
    and send it to other actors. Two refs are equal if their names are equal.

    If the attribute `drop` is True, `tell` drops a message instead of raising an error when the receiver is overloaded.
    You get such a ref by declaring a link with `overflow="drop"`.
    """

    __slots__ = ("cell", "drop", "name", "peer")

    _is_limit: ClassVar[bool] = False
    """True for the subclass `Limit` of the platform, which the core does not import."""

    def __init__(self, name: str, cell: Any = None, *, drop: bool = False) -> None:
        self.name = name
        self.cell = cell  # the kernel's record of the actor, if the actor runs in this process
        self.peer: Any = None  # the connection to the actor's process, once the kernel has looked it up
        self.drop = drop

    def __repr__(self) -> str:
        return f"Ref({self.name!r})"

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Ref) and other.name == self.name

    def __hash__(self) -> int:
        return hash(self.name)


Bulk = typing.Annotated[bytes, msgspec.Meta(description="travels on the bulk lane")]
"""The type of a message field for large binary data: `content: Bulk`. The field's value is plain `bytes`.

A message with such a field travels on a separate connection, so it does not delay small messages. The encoder does not
copy the bytes. The `Bulk` fields and arrays of a message may have 1 GiB together.
"""


def cached_by_type(function: Callable[[Any], R]) -> Callable[[Any], R]:
    """Cache a function of a type. The metadata of an `Annotated` may have no hash: such a type is not cached."""
    cached = functools.lru_cache(maxsize=4096)(function)

    @functools.wraps(function)
    def call(annotation: Any) -> R:
        try:
            return cached(annotation)
        except TypeError:
            return function(annotation)

    return call


def bare(annotation: Any) -> Any:
    """Return a type without its `Annotated` metadata."""
    while typing.get_origin(annotation) is typing.Annotated:
        annotation = typing.get_args(annotation)[0]
    return annotation


def resolved(annotation: Any, kept: tuple[Any, ...] = ()) -> Any:
    """Return the type that an annotation means, with metadata, aliases, `NewType` and type variables resolved.

    The annotations in `kept` are not resolved. The arguments of a generic type are not resolved either.
    """
    while annotation not in kept:
        origin = typing.get_origin(annotation)
        if origin in WRAPPERS or (origin is not None and is_read_only(origin)):
            annotation = typing.get_args(annotation)[0]
        elif isinstance(annotation, typing.NewType):
            annotation = annotation.__supertype__
        elif isinstance(annotation, TypeVar):
            annotation = annotation.__bound__ or Any
        elif type(alias := origin or annotation).__name__ == "TypeAliasType":
            arguments = dict(zip(alias.__type_params__, typing.get_args(annotation), strict=False))
            annotation = filled_type(alias.__value__, arguments)
        elif origin is not None and is_array_type(origin):  # the arguments of an array are no types of its parts
            annotation = origin
        elif annotation is None:
            return type(None)
        else:
            return Any if annotation is object else annotation
    return annotation


WRAPPERS: tuple[Any, ...] = (typing.Annotated, typing.Final, typing.Required, typing.NotRequired)
"""The generic forms that only add a remark to the type in their brackets."""


def is_read_only(origin: Any) -> bool:
    """Return whether `origin`, a result of `typing.get_origin`, is `ReadOnly` of `typing` or `typing_extensions`."""
    return getattr(origin, "_name", None) == "ReadOnly"


def filled_type(annotation: Any, arguments: dict[Any, Any]) -> Any:
    """Return a type with each type variable replaced by its entry in `arguments`."""
    if isinstance(annotation, TypeVar):
        return arguments.get(annotation, annotation)
    variables = () if isinstance(annotation, type) else getattr(annotation, "__parameters__", ())
    if arguments.keys().isdisjoint(variables):
        return annotation
    return annotation[tuple(arguments.get(each, each) for each in variables)]


def class_of(kind: Any) -> Any:
    """Return the class of a generic type, such as `list` for `list[int]`. A type without arguments is its own class."""
    return typing.get_origin(kind) or kind


def arms_of(annotation: Any) -> tuple[Any, ...]:
    """Return the types of a union. A type that is no union is its own only arm."""
    is_union = typing.get_origin(annotation) in (typing.Union, types.UnionType)
    return typing.get_args(annotation) if is_union else (annotation,)


def type_text(annotation: Any) -> str:
    """Return a type as a text that is the same in each process. Stored shapes have these texts."""
    if isinstance(annotation, str | typing.ForwardRef) or type(class_of(annotation)).__name__ == "TypeAliasType":
        return str(annotation)  # not resolved, since an alias may contain itself
    kind = resolved(annotation)
    if len(arms_of(kind)) > 1:
        return " | ".join(sorted(map(type_text, arms_of(kind))))
    own = class_of(kind)
    parts = typing.get_args(kind)
    inner = ", ".join(map(repr if own is typing.Literal else type_text, parts))
    return getattr(own, "__name__", "...") + (f"[{inner}]" if parts else "")


def unit_of(annotation: Any) -> Unit | None:
    """Return the `Unit` in an annotation such as `ByteSize` or `Duration | None`, or None if there is no unit."""
    for arm in arms_of(annotation):
        for extra in getattr(arm, "__metadata__", ()):
            if isinstance(extra, Unit):
                return extra
    return None


def is_model(kind: Any) -> bool:
    """Return whether a type is a pydantic model. This works without pydantic being installed."""
    return isinstance(kind, type) and hasattr(kind, "model_validate") and hasattr(kind, "model_dump")


def is_struct(kind: Any) -> bool:
    """Return whether a type is a dataclass or a struct of msgspec. Messages are structs."""
    return isinstance(kind, type) and (issubclass(kind, msgspec.Struct) or dataclasses.is_dataclass(kind))


def is_array_like(kind: Any) -> bool:
    """Return whether a type is a struct that travels as an array of its fields, as a message does."""
    return isinstance(kind, type) and issubclass(kind, msgspec.Struct) and kind.__struct_config__.array_like


def is_array_type(kind: Any) -> bool:
    """Return whether a type is `numpy.ndarray`, also as `NDArray[float32]`, or `torch.Tensor`. This imports neither."""
    ndarray = getattr(sys.modules.get("numpy"), "ndarray", None)
    tensor = getattr(sys.modules.get("torch"), "Tensor", None)
    return (ndarray is not None and class_of(kind) is ndarray) or (tensor is not None and kind is tensor)


def is_array(value: Any) -> bool:
    """Return whether a value is a numpy array or a tensor, also of a subclass. This imports neither library."""
    ndarray = getattr(sys.modules.get("numpy"), "ndarray", ())
    return isinstance(value, (ndarray, getattr(sys.modules.get("torch"), "Tensor", ())))


def is_tensor_type(kind: Any) -> bool:
    """Return whether a type is `torch.Tensor`. This does not import torch."""
    return kind is not None and kind is getattr(sys.modules.get("torch"), "Tensor", None)


def is_tensor(value: Any) -> bool:
    """Return whether a value is a tensor, also of a subclass. This does not import torch."""
    return isinstance(value, getattr(sys.modules.get("torch"), "Tensor", ()))


def is_row(kind: Any) -> bool:
    """Return whether a type is a named tuple."""
    return isinstance(kind, type) and issubclass(kind, tuple) and hasattr(kind, "_fields")


def is_typed_dict(kind: Any) -> bool:
    """Return whether a type is a `TypedDict`, also of `typing_extensions`."""
    return isinstance(kind, type) and issubclass(kind, dict) and hasattr(kind, "__total__")


def is_required_key(own: Any, name: str, annotation: Any) -> bool:
    """Return whether the `TypedDict` `own` requires a key, given the key's evaluated annotation.

    `__required_keys__` alone overlooks `Required` and `NotRequired` in annotations that are texts.
    """
    marker: object = typing.get_origin(annotation)
    if marker is typing.Annotated or is_read_only(marker):
        return is_required_key(own, name, typing.get_args(annotation)[0])
    return marker is typing.Required or (marker is not typing.NotRequired and name in own.__required_keys__)


def types_of(kind: Any) -> dict[str, Any]:
    """Return the type of each field of a class, by attribute; {} for a type without fields.

    For `Page[Item]`, the fields have `Item` in place of the type variable of `Page`. Raises NameError if a field's type
    is not defined.
    """
    own = class_of(kind)
    if is_model(own):
        return {name: field.annotation for name, field in own.model_fields.items()}
    if not (is_struct(own) or is_row(own) or is_typed_dict(own)):
        return {}
    hints = hints_of(own)
    names: Iterable[str] = hints
    if not is_typed_dict(own):
        names = own._fields if is_row(own) else dict(names_of(own))
    found = {name: hints.get(name, Any) for name in names}
    for base, arguments in _arguments(kind, {}):
        for name in found.keys() & (written_annotations(base) or hints).keys():
            found[name] = filled_type(hints[name], arguments)
    return found


def _arguments(kind: Any, outer: dict[Any, Any]) -> Iterator[tuple[type, dict[Any, Any]]]:
    """Yield a generic class and its generic bases, the bases first, each with the values of its type variables."""
    own = class_of(kind)
    given = zip(getattr(own, "__parameters__", ()), typing.get_args(kind), strict=False)
    arguments = {variable: filled_type(each, outer) for variable, each in given}
    for base in getattr(own, "__dict__", {}).get("__orig_bases__", getattr(own, "__bases__", ())):
        yield from _arguments(base, arguments)
    if arguments:
        yield own, arguments


def item_types(kind: Any, count: int) -> tuple[Any, ...]:
    """Return the type of each item of a collection with `count` items.

    For a tuple of a fixed length, return the declared types, whatever `count` is.
    """
    parts = typing.get_args(kind) or (Any, Ellipsis)
    return parts if class_of(kind) is tuple and parts[-1] is not Ellipsis else parts[:1] * count


def pair_types(kind: Any) -> tuple[Any, Any]:
    """Return the types of the keys and of the values of a mapping."""
    padded = (*typing.get_args(kind), Any, Any)  # `dict` has no arguments, and `Counter[str]` has one
    key, value, *_ = padded
    return key, value


@functools.cache
def hints_of(kind: Any) -> dict[str, Any]:
    """Return the evaluated annotations of a class. The result is cached, since evaluating costs about 0.1 ms."""
    return type_hints(kind, include_extras=True)


@functools.lru_cache(maxsize=4096)
def fields_of(kind: Any) -> list[tuple[str, Any, str | None]]:
    """Return for each field of a struct or dataclass: the name on the wire, the type, and the former name or None."""
    hints = hints_of(kind)
    was = former_names_of(kind)
    return [(name, hints[own], was.get(own)) for own, name in names_of(kind)]


@functools.lru_cache(maxsize=4096)
def names_of(kind: Any) -> list[tuple[str, str]]:
    """Return the attribute and the name on the wire of each field of a struct or dataclass; [] for other types."""
    if dataclasses.is_dataclass(kind):
        return [(field.name, field.name) for field in dataclasses.fields(kind)]
    return list(zip(getattr(kind, "__struct_fields__", ()), getattr(kind, "__struct_encode_fields__", ()), strict=True))


@functools.cache
def bulk_fields(kind: type) -> tuple[str, ...]:
    """Return the names of a struct's fields that travel beside its body: the `Bulk` fields, or else the arrays."""
    return byte_fields(kind) or tuple(array_fields(kind))


@functools.cache
def byte_fields(kind: type) -> tuple[str, ...]:
    """Return the names of the `Bulk` fields of a message or struct."""
    hints = hints_of(kind) if issubclass(kind, msgspec.Struct) else {}
    return tuple(name for name, hint in hints.items() if hint == Bulk)


@functools.cache
def array_fields(kind: Any) -> dict[str, type]:
    """Return the class of the arrays in each field of a struct that travels as bulk. Other arrays are in the body."""
    if not issubclass(kind, msgspec.Struct) or byte_fields(kind):
        return {}
    if hasattr(kind, "__post_init__") or kind.__struct_config__.dict:  # the struct's own code has to see the arrays
        return {}
    found = {name: array_class_of(hints_of(kind).get(name)) for name in kind.__struct_fields__}
    return {name: own for name, own in found.items() if own is not None}


def array_class_of(annotation: Any) -> type | None:
    """Return `numpy.ndarray` or `torch.Tensor` if a type is that class, with or without `| None`; else None."""
    arms = [arm for arm in map(resolved, arms_of(resolved(annotation))) if arm is not type(None)]
    return arms[0] if len(arms) == 1 and is_array_type(arms[0]) else None
