"""`field(was=...)` declares the former name of a field in a message, a struct, a dataclass or a pydantic model.

Each library takes its own class of field objects, and `field` is called before the class exists. So `field` cannot know
which object to return. It goes by the place of the call:

| place | `field` returns | who notes the former name |
| --- | --- | --- |
| the body of a class | msgspec's field, since a struct takes no other | `_PendingFields`, when Python makes the class |
| a parameter of a method in that body | the same | `method_messages.py`, by `renamed_parameters_of` |
| elsewhere, as for `make_dataclass` | a `Renamed` | the `Renamed` itself, or the metaclass of messages |

All readers of stored and sent values get the result from `former_names_of`.
"""

from __future__ import annotations

import dataclasses
import functools
import sys
from collections.abc import Mapping
from typing import Any

import msgspec

# The attributes that this module sets on a user's class. Each describes that class alone, without its bases.
_FORMER = "__former_names__"  # the former name of each field, by its present name
_PARAMETERS = "__renamed_parameters__"  # see `renamed_parameters_of`
_PENDING = "__renamed_fields__"  # the `_PendingFields`, until the class is made


def field(*, was: str, default: Any = msgspec.NODEFAULT, default_factory: Any = msgspec.NODEFAULT) -> Any:
    """Declare a field whose name has changed: `amount: int = field(was="cents")`.

    zactor can then read values that were stored under the former name, and exchange messages with processes that still
    use that name.

    You can rename a parameter of a `@method` in the same way: `def pay(self, amount: int = field(was="cents"))`.

    Removing one field and adding an unrelated one can look like a rename. To tell zactor that the added field is new,
    give it `was=""`.

    `default` and `default_factory` work as in `dataclasses.field`.
    """
    renamed = Renamed(was, default, default_factory)
    body = sys._getframe(1).f_locals
    is_class_body = "__qualname__" in body and "__module__" in body  # Python begins each class with these two
    if not is_class_body:
        return renamed
    if _PENDING not in body:
        body[_PENDING] = _PendingFields(body)
    body[_PENDING].fields.append(renamed)
    return renamed.of_struct


class Renamed(dataclasses.Field[Any]):
    """A field with a former name, in the form that dataclasses and pydantic take. `of_struct` is msgspec's form."""

    def __init__(self, was: str, default: Any, default_factory: Any) -> None:
        options = {"default": default, "default_factory": default_factory}
        given: Any = {name: value for name, value in options.items() if value is not msgspec.NODEFAULT}
        # The parameters of `Field.__init__` differ between versions of Python. So copy a field that Python has made.
        usual = dataclasses.field(**given)
        for name in usual.__slots__:
            setattr(self, name, getattr(usual, name))
        self.was = was
        self.of_struct = msgspec.field(**given)

    def __set_name__(self, owner: type, name: str) -> None:
        """Note the former name. Python calls this for each attribute of a new class."""
        former_names = vars(owner).get(_FORMER, {})
        setattr(owner, _FORMER, former_names | {name: self.was})


class _PendingFields:
    """Stands in the body of a class, so that Python calls `__set_name__` when it is known what sort the class is."""

    def __init__(self, body: Mapping[str, Any]) -> None:
        self._body = body  # the class itself will not do: msgspec has taken the fields out of a struct by then
        self.fields: list[Renamed] = []

    def __set_name__(self, owner: type, own_name: str) -> None:
        names_by_id = {id(value): name for name, value in self._body.items()}
        for renamed in self.fields:
            name = names_by_id.get(id(renamed.of_struct))
            if name is None:  # no attribute has the result of `field`, so it is the default of a method's parameter
                setattr(owner, _PARAMETERS, renamed_parameters_of(owner) | {id(renamed.of_struct): renamed})
                continue
            renamed.__set_name__(owner, name)
            if not issubclass(owner, msgspec.Struct):
                setattr(owner, name, renamed)  # in time: `@dataclass` and pydantic read their fields later
        delattr(owner, own_name)


def renamed_parameters_of(owner: type) -> dict[int, Renamed]:
    """Return each `field(was=...)` that is a default of a method of this class, by the id of that default."""
    return dict(vars(owner).get(_PARAMETERS, {}))


@functools.lru_cache(maxsize=4096)
def former_names_of(kind: type) -> dict[str, str]:
    """Return the former name of each field that a class or its bases declare with `field(was=...)`."""
    found: dict[str, str] = {}
    for base in reversed(kind.__mro__):  # the bases first, so that a subclass wins
        of_message = vars(base).get("former_names")
        if isinstance(of_message, dict):  # in another class, this may be a field of the user
            found |= of_message
        found |= vars(base).get(_FORMER, {})
    return found


def matched_names(written: Mapping[str, str | None], present: Mapping[str, str | None]) -> dict[str, str]:
    """Return the writer's name for each field of the reader that the writer has, too.

    Both arguments have the former name of each field. Either side may be the newer one.
    """
    reused = _reused_names(written, present) | _reused_names(present, written)
    renamed = {was: name for name, was in written.items() if was}
    found = {}
    for name, was in present.items():
        if name in written and name not in reused:
            found[name] = name
        elif was and was in written:
            found[name] = was
        elif name in renamed:
            found[name] = renamed[name]
    return found


def _reused_names(old: Mapping[str, str | None], new: Mapping[str, str | None]) -> set[str]:
    """Return the names that a renamed field has given up, and that another field has taken with a `was` of its own."""
    found: set[str] = set()
    for name in new.keys() - old.keys():
        was = new[name]
        while was and was in old and was not in found and new.get(was) not in (None, old[was]):
            found.add(was)
            was = new[was]
    return found


@functools.lru_cache(maxsize=4096)
def aliases_of(kind: type) -> tuple[str, ...]:
    """Return the other names that a class has in the imported modules, such as `Order` after `Order = Purchase`."""
    found: set[str] = set()
    for module_name, module in list(sys.modules.items()):  # copies, since another thread may import meanwhile
        package, _, _ = module_name.partition(".")
        if package not in sys.stdlib_module_names:
            attributes = list(getattr(module, "__dict__", {}).items())
            found.update(name for name, value in attributes if value is kind)
    return tuple(sorted(found - {kind.__name__}))
