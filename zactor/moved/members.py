"""Former methods of a class whose work has moved into parts that the class holds.

An alias alone would serve callers, and betray subclasses: zactor now calls the part, so a subclass that overrides the
former method would be ignored without a word. For such a subclass, each part is therefore redirected to the override,
and `super()` in the override reaches the part's own code. Other subclasses pay nothing.
"""

from __future__ import annotations

from functools import reduce
from inspect import getattr_static
from typing import Any

MEMBER_OF_A_GROUP = {
    "_service": "log_service",
    "ask_leader": "log_service.reads.question_for_leader",
    "check_lineage": "lineage_guard.check",
    "check_writable": "log_service.check_writable",
    "enter": "lineage_guard.enter",
    "fetch_index": "work_beside",
    "floor": "lineage_guard.floor",
    "follow_nodes": "regrouping.follow_nodes",
    "followed": "regrouping.followed",
    "forget_log": "lineage_guard.forget_log",
    "go_on": "core_driver.go_on",
    "hears_leader": "group_health.hears_leader",
    "inquire": "work_beside",
    "leave": "lineage_guard.leave",
    "may_help": "founding.may_help",
    "meet_other_lineage": "lineage_guard.meet_other",
    "no_space": "disk_space.refusal",
    "node_of": "roster.node_of",
    "nodes": "roster.nodes",
    "others": "roster.others",
    "read_barrier": "log_service.reads.begin_barrier",
    "ref_of": "roster.ref_of",
    "relink": "roster.relink",
    "remember_nodes": "work_beside",
    "restored": "log_service.restored",
    "seek": "work_beside",
    "send_snapshot": "work_beside",
    "stamped": "roster.stamped",
    "take_snapshot": "work_beside",
    "time_ns": "log_service.time_ns",
    "trouble": "group_health.trouble",
    "voters": "regrouping.voters",
    "without_free_space": "disk_space.full_nodes",
}
"""The names of `zactor.replication.Member` in 0.2.0, each with its path of attributes today."""


ATTRIBUTES_OF_A_MEMBER = ("hosted", "own_name", "regrouping", "saving", "sessions")
"""These were properties of `Member` in 0.2.0, and are plain attributes today."""


def keep_former_members(owner: type, paths: dict[str, str]) -> None:
    """Let the instances of `owner` answer to the former names."""
    for former, path in paths.items():
        setattr(owner, former, _FormerMember(path))


def heed_overrides(subclass: type[Any], paths: dict[str, str]) -> None:
    """Let the parts of the instances of `subclass` call its overrides of former names, if it has any."""
    overridden = {former: path.split(".") for former, path in paths.items() if _is_overridden(subclass, former)}
    if not overridden:
        return
    assign = subclass.__setattr__

    def assign_and_redirect(holder: object, attribute: str, value: object) -> None:
        assign(holder, attribute, value)  # type: ignore[call-arg, arg-type]
        for former, (*way, name) in overridden.items():
            if way[:1] == [attribute]:
                _redirect(reduce(getattr, way, holder), name, holder, former)

    subclass.__setattr__ = assign_and_redirect  # type: ignore[assignment]


def keep_former_properties(owner: type, names: tuple[str, ...]) -> None:
    """Let `super().name` find these attributes, which were properties of `owner`."""
    for name in names:
        setattr(owner, name, _FormerProperty(name))


def heed_properties(subclass: type, names: tuple[str, ...]) -> None:
    """Give a setter to each property by which `subclass` overrides one of these, since zactor now assigns them."""
    for name in names:
        found = getattr_static(subclass, name)
        if isinstance(found, property) and found.fset is None:
            setattr(subclass, name, found.setter(_FormerProperty(name).store))


def _is_overridden(subclass: type, former: str) -> bool:
    found = getattr_static(subclass, former)
    return callable(found) or isinstance(found, property)


def _redirect(part: object, name: str, holder: object, former: str) -> None:
    """Make `part.name` mean `holder.former`. The part can still assign a plain attribute of that name."""
    redirected = property(lambda _: getattr(holder, former), _FormerProperty(name).store)
    part.__class__ = type(type(part).__name__, (type(part),), {name: redirected, "_own_class": _own_class(part)})


def _own_class(part: object) -> type:
    return getattr(part, "_own_class", type(part))


class _FormerMember:
    """Reads a member of a part, as the part's own class defines it."""

    def __init__(self, path: str) -> None:
        *self._way, self._name = path.split(".")

    def __get__(self, holder: object, owner: type | None = None) -> Any:
        if holder is None:
            return lambda holder, *arguments: self.__get__(holder)(*arguments)  # as in `RaftPeer.go_on(self)`
        part = reduce(getattr, self._way, holder)
        defined = getattr_static(_own_class(part), self._name, None)
        if defined is not None:
            return defined.__get__(part)
        return vars(part)[self._name] if self._name in vars(part) else getattr(part, self._name)


class _FormerProperty:
    """Reads an attribute of the instance. Only `super()` gets here, or a read before the attribute is set."""

    def __init__(self, name: str) -> None:
        self._name = name

    def __get__(self, holder: object, owner: type | None = None) -> Any:
        if holder is None:
            return self
        if self._name not in vars(holder):
            raise AttributeError(f"{type(holder).__name__} has no {self._name} before its start")
        return vars(holder)[self._name]

    def store(self, holder: object, value: object) -> None:
        """Set the attribute, past a property of the same name."""
        vars(holder)[self._name] = value
