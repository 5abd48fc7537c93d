"""The addresses of the other copies of a shard, and the stamps that keep out messages for a former copy."""

from __future__ import annotations

from typing import Any

import msgspec
from msgspec.structs import replace

from nodes.raft.core import Raft
from zactor.message import Ref
from zactor.replication.member import Member
from zactor.replication.members.lineage import Lineage
from zactor.replication.members.roster import M, Roster
from zactor.storage.statefolder import PLACEMENT_NAME

from .candidacy import Candidacy
from .census import Census, number_in
from .reports import identity_of, number_of, token_of

ANY_COPY = 0
"""Stands for the receiver's token in a request for whichever copy a process has."""


class CopyAddresses:
    """The refs of the copies in all processes of a node. The copies of one process share them."""

    def __init__(self, census: Census) -> None:
        self._census = census
        self._refs: dict[tuple[int, int], Ref[Any]] = {}  # by process and shard

    def ref(self, number: int, shard: int) -> Ref[Any]:
        """Return the actor for a shard in a process. A message to a full mailbox is dropped."""
        ref = self._refs.get((number, shard))
        if ref is None:
            ref = Ref(f"{self._census.name(number)}/{PLACEMENT_NAME}/{shard}", drop=True)
            self._refs[number, shard] = ref
        return ref

    def forget(self) -> None:
        """Note that the names of the processes may have changed."""
        self._refs.clear()


class CopyRoute(msgspec.Struct, frozen=True):
    """The way to another copy: the number of its process, its actor, and the stamp of messages to it."""

    number: int
    ref: Ref[Any]
    stamp: Lineage


class CopyRoster(Roster):
    """The other copies of one shard. They come from the members of the group, and not from links.

    A copy that is replaced keeps the name of its actor, but has forgotten its votes and entries. If the new copy
    answered a message for the old one, the leader would count a member that no longer exists. So each copy has a random
    token, and the field `lineage` of each message holds a *stamp*: the sender's token, the receiver's token, and then
    the lineage.
    """

    def connect(self, copy: Member[Raft], shard: int, addresses: CopyAddresses, candidacy: Candidacy) -> None:
        """Take the collaborators, before any other call: `MemberParts` creates this object without them."""
        self._copy = copy
        self._shard = shard
        self._addresses = addresses
        self._candidacy = candidacy  # knows whether a later lineage has replaced this copy
        self.routes: dict[str, CopyRoute] = {}  # by identity
        self._sources: dict[Lineage, str] = {}  # the identity for each stamp that was checked

    def follow_members(self) -> None:
        """Take the present members of the group as the peers."""
        refs = map(self._actor_of, self._copy.core.members.all)
        self.refs = {ref.name: ref for ref in refs if ref.name != self._copy.own_name}

    def _actor_of(self, identity: str) -> Ref[Any]:
        return self._addresses.ref(number_of(identity), self._shard)

    def node_of(self, identity: str) -> str:
        """Return the name of a member's actor."""
        return self._actor_of(identity).name if identity else ""

    def ref_of(self, node: str) -> Ref[Any]:
        """Return the ref of a member's actor."""
        return self.refs.get(node) or Ref(node)

    def stamped(self, message: M) -> M:
        """Return a request for whichever copy a process has."""
        return replace(message, lineage=self._stamp_for(ANY_COPY))  # type: ignore[type-var]

    def add_route(self, identity: str) -> CopyRoute:
        """Return the way to a member, and keep it in `routes`."""
        route = CopyRoute(number_of(identity), self._actor_of(identity), self._stamp_for(token_of(identity)))
        self.routes[identity] = route
        return route

    def _stamp_for(self, token: int) -> Lineage:
        return token_of(self._copy.core.me), token, *self._copy.lineage

    def source_of(self, stamp: Lineage, sender: Ref[Any] | None) -> str:
        """Return the identity of the member that has sent a message; "" if the message is not for this copy."""
        if self._candidacy.is_superseded:
            return ""
        return self._sources.get(stamp) or self._check_stamp(stamp, sender)

    def _check_stamp(self, stamp: Lineage, sender: Ref[Any] | None) -> str:
        copy = self._copy
        if not copy.has_group or sender is None or len(stamp) < 2:
            return ""
        sender_token, receiver_token, *lineage = stamp
        if tuple(lineage) != copy.lineage or receiver_token not in (ANY_COPY, token_of(copy.core.me)):
            return ""
        process, *_ = sender.name.rsplit("/", 2)  # a copy is a grandchild of its process's cell
        self._sources[stamp] = identity_of(number_in(process), sender_token)
        return self._sources[stamp]
