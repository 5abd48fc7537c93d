"""The doubts of a member that starts with a log: others may know that its folder is not the latest.

Pure. The member has asked all peers for their `PeerIdentity`. Its group may have been recovered or restored without it.
Or its folder is an older copy, which lacks entries that it acknowledged. Nothing in the folder shows that. So a member
that is behind another one helps only the most advanced peers to lead, until it has caught up: its vote for any other
might lose a committed entry.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from typing import TypeAlias

import msgspec

from .identity import PeerIdentity

Heard: TypeAlias = Mapping[str, PeerIdentity | None]
"""The answer of each other peer; None if it gave none."""


class ElectionDoubt(msgspec.Struct, frozen=True):
    """What a member may do in elections. It helps only the `favoured` to lead, until its log has come to `progress`.

    `because`: why the doubt lasts until the peers answer otherwise; "" if time ends it, too.
    """

    favoured: frozenset[str] = frozenset()
    progress: tuple[int, ...] | None = None
    because: str = ""


def is_related(one: PeerIdentity, other: PeerIdentity) -> bool:
    """Return whether two peers go back to the same first members."""
    return not one.genesis.items().isdisjoint(other.genesis.items())


def successor(me: PeerIdentity, heard: Heard) -> tuple[str, PeerIdentity] | None:
    """Return a peer whose group has replaced that of `me`: a later lineage, or another group that has a leader."""
    for name, here in heard.items():
        if here is None or not here.genesis:
            continue
        if here.lineage > me.lineage if is_related(me, here) else here.leads and not me.leads:
            return name, here
    return None


def doubt_of(
    own_name: str,
    me: PeerIdentity,
    heard: Heard,
    voters: Collection[str],
    can_commit_without: Callable[[set[str]], bool],
) -> ElectionDoubt:
    """Return the doubt of a member after these answers. `voters` are the nodes that count in quorums, by its log."""
    formed = {name: here for name, here in heard.items() if here is not None and here.genesis}
    unrelated = [name for name, here in formed.items() if name in voters and not is_related(me, here)]
    if unrelated:
        return ElectionDoubt(
            because=f"its folder and that of {unrelated[0]} are of different groups; remove the folder that is wrong"
        )
    alike = {name: here for name, here in formed.items() if here.lineage == me.lineage and is_related(me, here)}
    leaders = {name: here for name, here in alike.items() if here.leads}
    if me.is_older and not leaders:
        silent = [name for name, here in heard.items() if here is None and name in voters]
        if silent:
            return ElectionDoubt(
                because=f"its folder is an older copy, and it waits for {', '.join(silent)} or a leader"
            )
        unsure = {own_name, *[name for name in heard if name not in alike or alike[name].is_older]}
        if not can_commit_without(unsure):
            return ElectionDoubt(because=f"the folders of {', '.join(sorted(unsure))} are older copies or empty")
    known = leaders or alike
    best = max([here.progress for here in known.values()], default=())
    favoured = frozenset([name for name, here in known.items() if here.progress == best])
    return ElectionDoubt(favoured, best, "its folder is an older copy, and it catches up" if me.is_older else "")
