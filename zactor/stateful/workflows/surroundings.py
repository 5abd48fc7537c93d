"""Finds the names by which a run's code reaches an object, for the fingerprints of arguments. Pure.

A fingerprint is stored in the history. So any change of a result here makes the check of new code report other
arguments for unchanged code, and gives the steps of a restored run other idempotency keys.
"""

from __future__ import annotations

import enum
import functools
from collections.abc import Collection
from types import CodeType, ModuleType
from typing import TYPE_CHECKING, Any

from zactor.actor import describe
from zactor.stateful.introspection.step_functions import RealCall
from zactor.stateful.introspection.user_code import frames_of_run
from zactor.values.secrets.secret import holds_secret, texts_of_secrets
from zactor.values.storing.stored import dumps
from zactor.values.types.hints import attribute_hints
from zactor.values.types.lazy_imports import imported

if TYPE_CHECKING:
    from zactor.stateful.workflows.workflow import Workflow

PLACE_DEPTH_MAX = 3
"""Attributes and items in the place of a resource. `services.clients['eu'].charges` has three."""

PLACE_ITEMS_MAX = 100
"""Items of a container in which a resource is looked for. Each step with a resource pays for the search."""


class RunSurroundings:
    """The `Surroundings` of one execution. The methods look at the code that is calling a method of `Workflow` now.

    A fingerprint leaves out secrets, and knows a client by the name of its variable.
    `secrets` come from the settings and the history so far. So each replay has the same secrets.
    """

    __slots__ = ("_kind", "secrets")

    def __init__(self, workflow: Workflow) -> None:
        kind: type = workflow.__class__
        self._kind = kind
        self.secrets: list[str] = []
        for name in _settings_with_secrets(self._kind):
            self.secrets += texts_of_secrets(dumps(getattr(workflow, name, None), repr))

    def note_secrets_in(self, body: bytes) -> None:
        """Add the secrets in a stored value of the history."""
        self.secrets += texts_of_secrets(body)

    def parts_of_function(self, function: Any) -> tuple[tuple[str, ...], list[Any]]:
        """Return the present and former paths of a function, and the function's captured values."""
        real = RealCall(function, (), {})
        return (real.path, *real.functions[0].former_paths), [real.values, real.named, real.captured]

    def names_of_global(self, value: object) -> tuple[str, ...]:
        """Return the globals that the code names and that hold an object: `hotels`, or `services.hotels`."""
        found: dict[str, None] = {}
        for frame in frames_of_run():
            names = _names_in(frame.f_code)
            for name in names:
                holder = imported(frame.f_globals.get(name))
                if holder is value or vars(self._kind).get(name) is value:
                    found[name] = None
                elif isinstance(holder, ModuleType | type):
                    attributes = vars(holder)
                    found |= {f"{name}.{each}": None for each in names if imported(attributes.get(each)) is value}
        return tuple(sorted(found))

    def places_of(self, resource: object) -> tuple[str, ...]:
        """Return the shortest expressions by which the code can reach a resource: `clients['eu']`, `self.hotels`."""
        names: dict[str, None] = {}
        level: dict[str, object] = {}
        for frame in frames_of_run():
            own_names = _names_in(frame.f_code)
            names |= dict.fromkeys(own_names)
            level |= {name: imported(frame.f_globals[name]) for name in own_names if name in frame.f_globals}
            if isinstance(workflow := frame.f_locals.get("self"), self._kind):
                level["self"] = workflow
        for _ in range(PLACE_DEPTH_MAX):
            level = {place + suffix: part for place, holder in level.items() for suffix, part in _parts(holder, names)}
            places = [place for place, part in level.items() if part is resource]
            if places:
                return tuple(sorted(places))
        return ()


def _parts(holder: object, names: Collection[str]) -> list[tuple[str, object]]:
    """Return the items of a container, or the attributes that the code names, each with a selecting suffix."""
    if isinstance(holder, dict | list | tuple) and len(holder) > PLACE_ITEMS_MAX:
        return []
    if isinstance(holder, dict):
        return [(f"[{key!r}]", item) for key, item in list(holder.items()) if isinstance(key, str | int | enum.Enum)]
    if isinstance(holder, list | tuple):
        return [(f"[{index}]", item) for index, item in enumerate(holder)]
    attributes = getattr(holder, "__dict__", {})
    return [(f".{name}", imported(attributes[name])) for name in names if name in attributes]


@functools.lru_cache(maxsize=1024)
def _names_in(code: CodeType) -> tuple[str, ...]:
    """Return the globals and attributes that some code names, also in inner lambdas."""
    names = list(code.co_names)
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            names += _names_in(constant)
    return tuple(dict.fromkeys(names))


@functools.lru_cache(maxsize=1024)
def _settings_with_secrets(kind: type) -> tuple[str, ...]:
    hints = attribute_hints(kind)
    return tuple(name for name in describe(kind).settings if holds_secret(hints.get(name)))
