"""`field(was=...)` declares the former name of a field in a message, a struct, a dataclass or a pydantic model.

Each library takes its own class of field objects, and `field` is called before the class exists. So `field` returns
msgspec's field object, and leaves a `_PendingFields` in the class body. When Python makes the class, that object notes
the former names, and swaps the field objects unless the class is a struct.
"""

from __future__ import annotations

import dataclasses
import functools
import sys
from collections.abc import Mapping
from typing import Any

import msgspec

_FORMER = "__former_names__"
_PARAMETERS = "__renamed_parameters__"


def field(*, was: str, default: Any = msgspec.NODEFAULT, default_factory: Any = msgspec.NODEFAULT) -> Any:
    """Declare a field whose name has changed: `amount: int = field(was="cents")`.

    zactor then reads stored values with the former name, and talks to processes that have the older class. `was=""`
    says that the field is new, and is not the renamed form of a removed field. `default` and `default_factory` work as
    in `dataclasses.field`. A parameter of a `@method` is renamed in the same way.
    """
    renamed = Renamed(was, default, default_factory)
    body = sys._getframe(1).f_locals
    if "__qualname__" not in body or "__module__" not in body:
        return renamed
    # A struct takes only msgspec's own field, and nothing says yet whether this class body is that of a struct.
    body.setdefault("__renamed_fields__", _PendingFields(body)).fields.append(renamed)
    return renamed.of_struct


class Renamed(dataclasses.Field[Any]):
    """A field with a former name, in the form that dataclasses and pydantic take. `of_struct` is msgspec's form."""

    def __init__(self, was: str, default: Any, default_factory: Any) -> None:
        given: Any = {"default": default, "default_factory": default_factory}
        given = {name: value for name, value in given.items() if value is not msgspec.NODEFAULT}
        usual = dataclasses.field(**given)
        for name in usual.__slots__:
            setattr(self, name, getattr(usual, name))
        self.was = was
        self.of_struct = msgspec.field(**given)

    def __set_name__(self, owner: type, name: str) -> None:
        setattr(owner, _FORMER, {**vars(owner).get(_FORMER, {}), name: self.was})


class _PendingFields:
    """The renamed fields in the body of a class. When the class is made, each field gets the form that it needs."""

    def __init__(self, body: Mapping[str, Any]) -> None:
        self._body = body
        self.fields: list[Renamed] = []

    def __set_name__(self, owner: type, own_name: str) -> None:
        names = {id(value): name for name, value in self._body.items()}
        for renamed in self.fields:
            if (name := names.get(id(renamed.of_struct))) is not None:
                renamed.__set_name__(owner, name)
                if not issubclass(owner, msgspec.Struct):
                    setattr(owner, name, renamed)
            else:  # it is the default of a method's parameter
                setattr(owner, _PARAMETERS, renamed_parameters_of(owner) | {id(renamed.of_struct): renamed})
        delattr(owner, own_name)


def renamed_parameters_of(owner: type) -> dict[int, Renamed]:
    """Return each `field(was=...)` that is a default of a method of this class, by the id of that default."""
    return dict(vars(owner).get(_PARAMETERS, {}))


@functools.lru_cache(maxsize=4096)
def former_names_of(kind: type) -> dict[str, str]:
    """Return the former name of each field that a class or its bases declare with `field(was=...)`."""
    found: dict[str, str] = {}
    for base in reversed(kind.__mro__):
        for names in map(vars(base).get, ("former_names", _FORMER)):
            if isinstance(names, dict):
                found |= names
    return found


@functools.lru_cache(maxsize=4096)
def aliases_of(kind: type) -> tuple[str, ...]:
    """Return the other names that a class has in the imported modules, such as `Order` after `Order = Purchase`."""
    found: set[str] = set()
    for module_name, module in list(sys.modules.items()):
        if module_name.partition(".")[0] not in sys.stdlib_module_names:
            found.update(name for name, value in list(getattr(module, "__dict__", {}).items()) if value is kind)
    return tuple(sorted(found - {kind.__name__}))
