"""The doubts of a member that starts with a log: its folder may not be the latest. Pure.

Somebody may have put an older folder back, which lacks entries that the member has acknowledged. Nothing in the folder
shows that. If the member voted as usual, it could elect a leader that lacks a committed entry. So the member first asks
all peers. A member that is behind helps only the most advanced peers to lead. The answers also show whether the group
was recovered or restored without this member.

A member that *knows* its folder to be older, or its journal to have lost the end, waits for a leader or for all voters.
A torn end may hide such a loss, so that member waits, too, but only for `TORN_PATIENCE_NS`.
"""

from __future__ import annotations

from collections.abc import Callable, Collection

import msgspec

from zactor.replication.members.identity import Heard, PeerIdentity
from zactor.storage.length import EndDoubt

TORN_PATIENCE_NS = 20 * 10**9
"""The time for which a member with a torn end waits for a voter that does not answer.

A power failure usually tears a write. Without a limit, a group with one member away would not survive the restart of a
second member.
"""


_FLAWS = {
    EndDoubt.NONE: "its folder is out of date",
    EndDoubt.TORN: "its journal has a torn end",
    EndDoubt.LOST: "its journal has lost its end",
}

_RECOVER = "; put whole folders back, restore a save, or recover the peer that has the most"


class ElectionDoubt(msgspec.Struct, frozen=True):
    """A limit in elections: the member helps only the `favoured` peers, until the member's log has reached `progress`.

    A doubt with a `because` lasts until the member catches up or the peers' answers change. Others end with time.
    """

    favoured: frozenset[str] = frozenset()
    progress: tuple[int, ...] | None = None
    because: str = ""


def is_related(one: PeerIdentity, other: PeerIdentity) -> bool:
    """Return whether two peers go back to the same first members."""
    return not one.genesis.items().isdisjoint(other.genesis.items())


def successor(me: PeerIdentity, heard: Heard) -> tuple[str, PeerIdentity] | None:
    """Return a peer whose group has replaced that of `me`: a later lineage, or another group that has a leader."""
    for name, peer in heard.items():
        if peer is None or not peer.genesis:
            continue
        if is_related(me, peer):
            has_replaced = peer.lineage > me.lineage
        else:
            has_replaced = peer.leads and not me.leads
        if has_replaced:
            return name, peer
    return None


def separate_stores(own_name: str, others: Collection[str]) -> ElectionDoubt:
    """Return the doubt of a member that has always been alone, and whose peers `others` have logs of their own."""
    discard = " ".join(f"--discard-state {name}" for name in sorted(others))
    return ElectionDoubt(
        because=f"it and {', '.join(sorted(others))} are separate stores. To save each, write `links: {{peers: []}}`, "
        f"and call `zactor up` and `zactor kv save FILE -n {own_name}`. To keep only this one, call `zactor down`, and "
        f"without that link: zactor up {discard}"
    )


def doubt_of(
    own_name: str,
    me: PeerIdentity,
    heard: Heard,
    voters: Collection[str],
    can_commit_without: Callable[[set[str]], bool],
    end: EndDoubt = EndDoubt.NONE,
) -> ElectionDoubt:
    """Return the doubt of a member after these answers. `voters` are the nodes that count in quorums, by its log."""
    flaw = _FLAWS[EndDoubt.NONE if me.is_older and end is EndDoubt.TORN else end]  # an older folder outweighs a tear
    formed = {name: peer for name, peer in heard.items() if peer is not None and peer.genesis}
    unrelated = [name for name, peer in formed.items() if name in voters and not is_related(me, peer)]
    if unrelated:
        return ElectionDoubt(
            because=f"its folder and that of {unrelated[0]} are of different groups; remove the folder that is wrong"
        )
    alike = {name: peer for name, peer in formed.items() if peer.lineage == me.lineage and is_related(me, peer)}
    leaders = {name: peer for name, peer in alike.items() if peer.leads}
    silent = [name for name, peer in heard.items() if peer is None and name in voters]
    if (me.is_older or end) and silent and not leaders:
        return ElectionDoubt(because=f"{flaw}, and it waits for {', '.join(silent)} or a leader")
    if me.is_older and not leaders:
        # Only a quorum of sound folders surely includes a folder with each committed entry.
        unsure = {own_name, *[name for name in heard if name not in alike or alike[name].is_older]}
        if not can_commit_without(unsure):
            return ElectionDoubt(
                because=f"the folders of {', '.join(sorted(unsure))} are out of date or empty" + _RECOVER
            )
    known = leaders or alike
    best = max([peer.progress for peer in known.values()], default=())
    favoured = frozenset([name for name, peer in known.items() if peer.progress == best])
    return ElectionDoubt(favoured, best, f"{flaw}, and it catches up" if me.is_older else "")
