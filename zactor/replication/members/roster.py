"""The peers of a member in the topology, and how to address them.

A core knows *identities*, and the topology knows *nodes*. The two differ, because a node that has lost its disk comes
back under a new identity (`identity.py`), and because a node can be renamed while its log keeps the old name.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any, TypeVar

from msgspec.structs import replace

from zactor.errors import Refused
from zactor.message import Message, Ref
from zactor.replication.members.identity import node_of, renamed
from zactor.replication.members.identity_file import IdentityFile
from zactor.replication.members.membership import GROUP_LINKS

if TYPE_CHECKING:
    from zactor.kernel.actors.topology_stamp import TopologyStamp
    from zactor.kernel.cell import Cell
    from zactor.replication.member import Member
    from zactor.replication.protocols import Core

M = TypeVar("M", bound=Message[Any])


class Roster:
    """The linked peers of one member, by node in `refs`. A linked peer need not be a member of the group.

    `CopyRoster` in `nodes/entities` is a subclass. It takes `refs` from the log, and has its own `node_of`, `ref_of`
    and `stamped`. Others only read `refs`.
    """

    def __init__(self, member: Member[Core], identity_file: IdentityFile, on_relinked: Callable[[], None]) -> None:
        self._member = member
        self._identity_file = identity_file
        self._on_relinked = on_relinked  # called when the peers of a member with a group have changed
        self._stamps = False
        self.refs: dict[str, Ref[Any]] = {}

    def begin(self, cell: Cell, others: Iterable[Ref[Any]]) -> None:
        """Take the first peers, when the member has started in `cell`."""
        self._cell = cell
        self.relink(others)

    @property
    def topology_stamp(self) -> TopologyStamp | None:
        """The stamp of the topology that has these peers; None while the links are changing."""
        return self._cell.kernel.following.stamp_of(self._cell, GROUP_LINKS, self.refs)

    @property
    def others(self) -> list[Ref[Any]]:
        """The refs of the peers."""
        return list(self.refs.values())

    @property
    def nodes(self) -> set[str]:
        """The nodes of the peers and of the member itself."""
        return {self._member.own_name, *self.refs}

    @property
    def eligible(self) -> set[str]:
        """The nodes that may count in quorums."""
        return set(filter(self._member.may_accept, self.nodes))

    def relink(self, others: Iterable[Ref[Any]]) -> None:
        """Replace the peers by those of a changed topology, and watch the new peers."""
        member = self._member
        before = self.refs
        self.refs = {other.name: other for other in others}
        for name, other in self.refs.items():
            if name not in before:
                member.watch(other)
        for name, other in before.items():
            if name not in self.refs:
                member.unwatch(other)
        if member.has_group:
            self._on_relinked()

    def node_of(self, identity: str) -> str:
        """Return today's name of the node that has this identity."""
        member = self._member
        node = node_of(identity)
        if not node or node in self.refs or node == member.own_name:
            return node
        return renamed(node, self._identity_file.known.genesis, self.eligible)

    def ref_of(self, node: str) -> Ref[Any]:
        """Return the ref of a node. Raises `Refused` if the topology has no such peer."""
        ref = self._member.ref if node == self._member.own_name else self.refs.get(node)
        if ref is None:
            raise Refused(f"{node} is not a peer of this group; the peers are {', '.join(sorted(self.nodes))}")
        return ref

    def enter_lineage(self, floor: int) -> None:
        """Note that the member works in the lineage with this floor from now on."""
        self._stamps = bool(floor)

    def stamped(self, message: M) -> M:
        """Return a message for a peer, with the group's lineage in it."""
        if not self._stamps:
            return message  # the group never went back in time, and the empty lineage is the default
        return replace(message, lineage=self._member.lineage)  # type: ignore[type-var]
