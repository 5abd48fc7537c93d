"""Checks pydantic's *rules* outside of models: `Annotated[int, Field(gt=0)]`, `PositiveInt`, pydantic's dataclasses.

msgspec ignores metadata that it does not know, so such a rule would silently not hold. Therefore pydantic checks each
such part of the input from outside, as pydantic checks a model: once, at the edge. pydantic is imported only for a type
that has rules.
"""

from __future__ import annotations

import functools
import json
import typing
from collections.abc import Iterator, Mapping
from typing import Any

from zactor.values.types.shapes import bare, cached_by_type, class_of, is_model, resolved

_LIBRARIES = ("pydantic", "annotated_types")


def has_rules(annotation: Any) -> bool:
    """Return whether a type itself has pydantic's metadata. `list[PositiveInt]` has none: only its items have rules."""
    extras = getattr(annotation, "__metadata__", ())
    if any(type(each).__module__.partition(".")[0] in _LIBRARIES for each in extras):
        return True
    inner = getattr(annotation, "__value__", None) if type(annotation).__name__ == "TypeAliasType" else None
    if isinstance(annotation, typing.NewType):
        inner = annotation.__supertype__
    if typing.get_origin(annotation) in (typing.Final, typing.Required, typing.NotRequired):
        inner = typing.get_args(annotation)[0]
    return inner is not None and has_rules(inner)


def without_rules(annotation: Any) -> Any:
    """Return a type without pydantic's metadata. The type arguments of a numpy array are kept."""
    return bare(annotation) if typing.get_origin(annotation) is typing.Annotated else resolved(annotation)


def lengths_in(annotation: Any) -> dict[str, int]:
    """Return the limits that a type's pydantic constraints set for its length, under the keys "min" and "max"."""
    extras = getattr(annotation, "__metadata__", ()) if has_rules(annotation) else ()
    flat = [part for each in extras for part in getattr(each, "metadata", (each,))]
    lengths = ((end, getattr(each, f"{end}_length", None)) for each in flat for end in ("min", "max"))
    return {end: count for end, count in lengths if count is not None}


def is_checked_dataclass(annotation: Any) -> bool:
    """Return whether a type is a dataclass of pydantic."""
    own = class_of(resolved(annotation))
    return isinstance(own, type) and not is_model(own) and hasattr(own, "__pydantic_validator__")


@cached_by_type
def adapter_for(annotation: Any) -> tuple[Any, bool]:
    """Return pydantic's `TypeAdapter` for a type, and whether the adapter can read plain values.

    The adapter cannot if the type contains a class that pydantic does not know, such as a struct. Such an adapter only
    checks a value that zactor has converted.
    """
    import pydantic

    try:
        return pydantic.TypeAdapter(annotation), True
    except pydantic.PydanticSchemaGenerationError:
        return pydantic.TypeAdapter(annotation, config={"arbitrary_types_allowed": True}), False


def validated(annotation: Any, plain: Any) -> Any:
    """Validate a caller's input for a model or a type with rules, and return the value. Raises `ValidationError`.

    A strict type is read by pydantic's rules for JSON, in which a date is a text, and `"5"` is no number.
    """
    adapter, _ = adapter_for(annotation)
    if _is_strict(adapter):
        try:
            text = json.dumps(plain)
        except TypeError:  # msgpack may have bytes; only the lax rules take both bytes and dates as texts
            pass
        else:
            return adapter.validate_json(text)
    read = annotation.model_validate if is_model(annotation) else adapter.validate_python
    return read(plain, strict=False)


def first_error(problem: Any) -> tuple[tuple[str | int, ...], str]:
    """Return the path and the reason of the first error in pydantic's `ValidationError`, without the wrong value."""
    first = problem.errors()[0]
    text = first["msg"]
    return tuple(first["loc"]), text[:1].lower() + text[1:]


@functools.lru_cache(maxsize=4096)
def _is_strict(adapter: Any) -> bool:
    return any(part.get("strict") is True for part in parts_of_schema(adapter.core_schema, skipped="strict_schema"))


def parts_of_schema(schema: Any, *, skipped: str) -> Iterator[Mapping[str, Any]]:
    """Yield each mapping in a core schema of pydantic, except within metadata, defaults and the key `skipped`."""
    waiting = [schema]
    for part in waiting:  # the list grows during the loop
        if isinstance(part, Mapping):
            yield part
            waiting += [item for key, item in part.items() if key not in (skipped, "metadata", "default")]
        elif isinstance(part, list):
            waiting += part
