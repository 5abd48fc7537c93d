"""The peers that begin a group: all peers, or the *founders* that the launcher has named. Pure.

A majority of empty peers must not simply begin a group: they may have lost their disks, and the absent peer may have
the only log. Only the launcher knows that a group never had a state (`zactor.launchers.state.founders`). The launcher
then names a majority as founders, and the other peers join later.

A token belongs to one set of founders from the moment at which it is drawn, and a group is formed only from tokens of
the same set. Any two sets share a peer, so the same folders never form two groups.
"""

from __future__ import annotations

from .identity import Heard, PeerIdentity


def co_founders(founders: tuple[str, ...], heard: Heard) -> dict[str, PeerIdentity | None]:
    """Return the answers of the other founders. An answer that names another set of founders counts as missing."""
    return {
        name: peer if peer is not None and peer.founders == founders else None
        for name, peer in heard.items()
        if name in founders or not founders
    }


def are_void(founders: tuple[str, ...], heard: Heard) -> bool:
    """Return whether the founders cannot form the group, while all peers together can.

    That is so when all peers answer, and one founder does not know of its role: it was never told, or lost its folder.
    """
    return bool(founders) and None not in heard.values() and None in co_founders(founders, heard).values()
