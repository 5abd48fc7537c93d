"""Groups for the invariants of Raft and Paxos: each group is judged apart, and so is each origin and lineage."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Generic, TypeVar

from zactor.actor import Actor
from zactor.replication.member import Member
from zactor.replication.members.identity import without_number
from zactor.replication.members.lineage import Lineage
from zactor.replication.protocols import Core

M = TypeVar("M", bound=Member[Core])
T = TypeVar("T")


def group_of(member: Member[Core]) -> str:
    """Return a name that all members of a group have in common: the first of the linked nodes."""
    return min(map(without_number, member.regrouping.eligible), default=member.own_name)


def machine_trouble(member: Member[Core]) -> str | None:
    """Describe a member whose state machine has halted, or whose state differs; or return None."""
    trouble = member._member_parts.machine_health.trouble
    return f"{member.own_name}: {trouble}" if trouble else None


def members(actors: Mapping[str, Actor], kind: type[M]) -> Iterator[tuple[str, M]]:
    """Yield the members of that kind with their names. One that `fail_restore` has halted counts as down."""
    for name, actor in actors.items():
        if isinstance(actor, kind) and not (actor.has_group and actor._member_parts.log_service.bug_log.is_simulated):
            yield name, actor


def groups(actors: Mapping[str, Actor], kind: type[M]) -> Iterator[dict[str, M]]:
    """Yield the members of each group of that kind, by name."""
    found: dict[str, dict[str, M]] = {}
    for name, actor in members(actors, kind):
        found.setdefault(group_of(actor), {})[name] = actor
    yield from found.values()


class EachLineage(Generic[T]):
    """Keeps a judge, made by `make`, for each lineage of each group: their logs have nothing in common."""

    def __init__(self, make: Callable[[], T]) -> None:
        self._make = make
        self._groups: dict[str, str] = {}  # by member
        self._judges: dict[tuple[str, int, Lineage], T] = {}

    def of(self, member: Member[Core]) -> T:
        """Return the judge of a member that has a group."""
        name = member.own_name
        if name not in self._groups:
            self._groups[name] = group_of(member)
        founders = member._member_parts.identity_file.known.genesis
        log = self._groups[name], sum(founders.values()), member.lineage
        if log not in self._judges:
            self._judges[log] = self._make()
        return self._judges[log]
