"""Finds the variables of the user's modules and classes that the nodes change during a run.

All simulated processes share one interpreter. So such a variable is neither separate between processes, nor lost in a
kill, and a seed may pass only for that reason. Nothing here calls code of the user: it compares builtin containers and
scalars, also among the attributes of the user's own objects, and any other object by its identity.
"""

from __future__ import annotations

import sys
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Collection, Iterator
from contextlib import suppress
from itertools import chain, islice
from pathlib import Path
from types import GetSetDescriptorType
from typing import Any, NamedTuple

from zactor.account.troubles import Trouble
from zactor.errors import is_own_file, is_own_module
from zactor.sim.guards.escapes import is_users_file

PARTS_MAX = 20_000
"""The most parts of one variable that are compared. Beyond these, only the lengths of its containers count."""

_SCALARS = frozenset({type(None), bool, int, float, complex, str, bytes})
_SEQUENCES = frozenset({list, tuple, set, frozenset, deque})
_MAPPINGS = frozenset({dict, defaultdict, OrderedDict, Counter})


class SharedVariable(NamedTuple):
    """A variable of a module, or of a class, whose name is then like `Register.values`."""

    file: str
    name: str

    def trouble(self) -> Trouble:
        """Return the trouble that the variable has outlived a process."""
        what = f"the variable {self.name} in {Path(self.file).name} has changed, and no kill has reset it"
        return Trouble(
            sort="mistake",
            kind=what,
            what=what,
            allow=(self.name, self.name.rpartition(".")[2], f"{Path(self.file).stem}.{self.name}"),
            detail="simulated processes share the variables of modules and classes, and real ones do not; keep such "
            "state in an actor",
        )


class VariableWatch:
    """Takes a snapshot of all variables in the user's files, and finds those that have changed since.

    Clients and checks may share a variable, since no fault ends them. But a snapshot after each pass would be too slow.
    So only the `suspects` of a `look` are watched closely, until the caller clears them. Unless a variable's next
    change in that time is one of a client or a check, it counts as the nodes' variable.
    """

    def __init__(self, allow: Collection[str] = ()) -> None:
        self._allow = frozenset(allow)
        self._modules = {name: names for name, names in _modules() if _is_users(names.get("__file__"))}
        self._kept: list[object] = []  # no other object can get the identity of these
        # By module, and not by file: a file that is imported under two names has each variable twice.
        self._before = {(module, variable): self._snapshot(value) for module, variable, value in self._variables()}
        self._is_of_nodes: dict[tuple[str, SharedVariable], bool] = {}  # for each variable that has changed
        self.suspects: dict[tuple[str, SharedVariable], list[object]] = {}  # with their last snapshots

    def look(self) -> None:
        """Find the variables that are new or have changed."""
        self.suspects = {}
        for module, variable, value in self._variables():
            key = module, variable
            if key not in self._is_of_nodes and (snapshot := self._snapshot(value)) != self._before.get(key):
                self._is_of_nodes[key] = True
                if self._allow.isdisjoint(variable.trouble().allow):
                    self.suspects[key] = snapshot

    def blame(self, *, is_node: bool) -> None:
        """Note who has just run, if that has changed one of the `suspects`."""
        for key, snapshot in list(self.suspects.items()):
            if self._snapshot(self._value_of(*key)) != snapshot:
                self._is_of_nodes[key] = is_node
                del self.suspects[key]

    def changed(self) -> list[SharedVariable]:
        """Return the changed variables of the nodes. An object with several names has only the first."""
        self.look()
        found: dict[object, SharedVariable] = {}
        for module, variable, value in self._variables():
            if self._is_of_nodes.get((module, variable)):
                found.setdefault(variable if type(value) in _SCALARS else id(value), variable)
        return list(found.values())

    def _value_of(self, module: str, variable: SharedVariable) -> object:
        name, _, attribute = variable.name.partition(".")
        value = self._modules[module].get(name)
        return _class_names(value).get(attribute) if attribute and issubclass(type(value), type) else value

    def _variables(self) -> Iterator[tuple[str, SharedVariable, object]]:
        for module, names in self._modules.items():
            file = names["__file__"]
            for name, value in list(names.items()):
                if issubclass(type(value), type) and _class_names(value).get("__module__") == module:
                    for each, part in _own_parts(value):
                        yield module, SharedVariable(file, f"{name}.{each}"), part
                elif not name.startswith("__") and type(value) is not type(sys):  # an import adds its submodule
                    yield module, SharedVariable(file, name), value

    def _snapshot(self, value: object) -> list[object]:
        """Return a flat list that is equal to an earlier one if the value has the same content."""
        snapshot: list[object] = []
        seen = set()
        parts: list[Any] = [value]
        for part in parts:
            kind = type(part)
            room = max(0, PARTS_MAX - len(parts))
            if kind in _SCALARS or kind is bytearray:
                snapshot.append(bytes(part) if kind is bytearray else part)
            elif id(part) in seen:
                snapshot.append(())
            elif kind in _SEQUENCES or kind in _MAPPINGS:
                seen.add(id(part))
                snapshot.append((len(part),))
                parts += islice(chain.from_iterable(dict.items(part)) if kind in _MAPPINGS else part, room)
            else:
                seen.add(id(part))
                self._kept.append(part)
                snapshot.append((id(part), None))
                parts += islice(self._attributes_of(part), room)
        return snapshot

    def _attributes_of(self, value: object) -> list[object]:
        """Return the dict of an object of a user's class, as the only item."""
        kinds = type.__dict__["__mro__"].__get__(type(value))
        if _class_names(kinds[0]).get("__module__") not in self._modules:
            return []
        reader = next((names["__dict__"] for names in map(_class_names, kinds) if "__dict__" in names), None)
        with suppress(Exception):  # a proxy of C, such as that of wrapt, asks the object behind it
            return [reader.__get__(value)] if type(reader) is GetSetDescriptorType else []
        return []


def _modules() -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield the names of each module. A subclass of modules, such as a lazy one, would run code for that."""
    return ((name, vars(module)) for name, module in sys.modules.copy().items() if type(module) is type(sys))


def _is_users(file: object) -> bool:
    return type(file) is str and is_users_file(file) and not is_own_file(file)


def _class_names(kind: Any) -> Any:
    """Return `vars(kind)`, past any code of its metaclass."""
    return type.__dict__["__dict__"].__get__(kind)


def _own_parts(kind: type) -> Iterator[tuple[str, object]]:
    """Yield the variables of a class, without those that Python and zactor keep there."""
    bases = map(_class_names, type.__dict__["__mro__"].__get__(kind)[1:])
    of_zactor = set()
    for names in bases:
        if is_own_module(str(names.get("__module__"))):
            of_zactor |= {*names.get("__annotations__", ()), *(name for name in names if name[0] == "_")}
    for name, value in list(_class_names(kind).items()):
        is_special = name.startswith("_") and name.endswith("_")
        if name not in of_zactor and not is_special:
            yield name, value
