"""Former methods of a class whose work has moved into parts that the class holds.

An alias alone would serve callers, and betray subclasses: zactor now calls the part, so a subclass that overrides the
former method would be ignored without a word. For such a subclass, each part is therefore redirected to the override,
and `super()` in the override reaches the part's own code. Other subclasses pay nothing.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import reduce
from inspect import getattr_static
from typing import Any

MEMBER_OF_A_GROUP = {
    "_service": "_member_parts.log_service",
    "ask_leader": "_member_parts.log_service.reads.question_for_leader",
    "check_lineage": "_member_parts.lineage_guard.check",
    "check_writable": "_member_parts.log_service.check_writable",
    "enter": "_member_parts.lineage_guard.enter",
    "fetch_index": "_work_of_member_parts",
    "floor": "_member_parts.lineage_guard.floor",
    "follow_nodes": "regrouping.follow_nodes",
    "followed": "regrouping.followed",
    "forget_log": "_member_parts.lineage_guard.forget_log",
    "go_on": "_member_parts.core_driver.go_on",
    "hears_leader": "_member_parts.core_timer.hears_leader",
    "inquire": "_work_of_member_parts",
    "leave": "_member_parts.founding.leave",
    "may_help": "_member_parts.founding.may_help",
    "meet_other_lineage": "_member_parts.lineage_guard.meet_other",
    "no_space": "_member_parts.disk_space.refusal",
    "node_of": "_member_parts.roster.node_of",
    "nodes": "_member_parts.roster.nodes",
    "others": "_member_parts.roster.others",
    "read_barrier": "_member_parts.log_service.reads.begin_barrier",
    "ref_of": "_member_parts.roster.ref_of",
    "relink": "_member_parts.roster.relink",
    "remember_nodes": "_work_of_member_parts",
    "restored": "_member_parts.log_service.restored",
    "seek": "_work_of_member_parts",
    "send_snapshot": "_work_of_member_parts",
    "stamped": "_member_parts.roster.stamped",
    "take_snapshot": "_work_of_member_parts",
    "time_ns": "_member_parts.log_service.time_ns",
    "trouble": "_member_parts.group_health.trouble",
    "voters": "regrouping.voters",
    "without_free_space": "_member_parts.disk_space.full_nodes",
}
"""The names of `zactor.replication.Member` in 0.2.0, each with its path of attributes today."""


ATTRIBUTES_OF_A_MEMBER = ("hosted", "own_name", "regrouping", "saving", "sessions")
"""These were properties of `Member` in 0.2.0, and are plain attributes today."""


MEMBERS_OF_A_NAMESPACE = {
    "byte_count": "lifetimes.byte_count",
    "chunk_size": "superblock.chunk_size",
    "copies": "superblock.copies",
    "expected": "servers.expected",
    "fence": "superblock.fence",
    "file_count": "lifetimes.file_count",
    "find_chunk": "inodes.find_chunk",
    "next_inode": "superblock.next_inode",
    "place_copy": "servers.place_copy",
    "scan": "inodes.scan",
    "verdict": "inodes.verdict",
    "volume": "superblock.volume",
}
"""The names of the file system's `Namespace` in 0.3.0, each with its path of attributes today."""


def keep_former_members(owner: type, paths: dict[str, str]) -> None:
    """Let the instances of `owner` answer to the former names."""
    for former, path in paths.items():
        setattr(owner, former, _FormerMember(path))


def heed_overrides(subclass: type[Any], paths: dict[str, str]) -> None:
    """Let the parts of the instances of `subclass` call its overrides of former names, if it has any."""
    overridden = {former: path.split(".") for former, path in paths.items() if _is_overridden(subclass, former)}
    if overridden:
        _redirect_on_assignment(subclass, overridden, lambda holder: holder)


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


def _redirect_on_assignment(
    kind: type[Any], paths: dict[str, list[str]], holder_of: Callable[[object], object]
) -> None:
    """Redirect each part when it is assigned to an instance of `kind`. The `paths` begin at that instance."""
    assign = kind.__setattr__

    def assign_and_redirect(owner: object, attribute: str, value: object) -> None:
        assign(owner, attribute, value)  # type: ignore[call-arg, arg-type]
        below = {former: rest for former, (first, *rest) in paths.items() if first == attribute and rest}
        if attribute == "_member_parts":  # still empty: its parts are assigned later
            value.__class__ = type(type(value).__name__, (type(value),), {})
            _redirect_on_assignment(type(value), below, lambda _parts: owner)
            return
        for former, (*way, name) in below.items():
            _redirect(reduce(getattr, way, value), name, holder_of(owner), former)

    kind.__setattr__ = assign_and_redirect  # type: ignore[assignment]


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
        if hasattr(defined, "__get__"):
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
            raise AttributeError(f"{type(holder).__name__} has no attribute `{self._name}` until the actor has started")
        return vars(holder)[self._name]

    def store(self, holder: object, value: object) -> None:
        """Set the attribute, past a property of the same name."""
        vars(holder)[self._name] = value
