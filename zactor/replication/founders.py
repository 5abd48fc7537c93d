"""The peers that begin a group: all of them, or the *founders* that the launcher has named. Pure.

The launcher names founders only for a group that never had a state (`zactor.launchers.state.founders`). They are a
majority of the voters. They form the group as if there were no other peers, and the others join it later as new ones.

Invariant: a token belongs to one set of founders, or to none, from the moment at which it is drawn. A group is formed
only from tokens of the same set. Any two sets share a peer, so at most one group is formed from the same folders.
"""

from __future__ import annotations

from collections.abc import Mapping

from .identity import PeerIdentity


def co_founders(founders: tuple[str, ...], heard: Mapping[str, PeerIdentity | None]) -> dict[str, PeerIdentity | None]:
    """Return the answers that a peer needs to form a group. One with other founders counts as none."""
    return {
        name: here if here is not None and here.founders == founders else None
        for name, here in heard.items()
        if name in founders or not founders
    }


def are_void(founders: tuple[str, ...], heard: Mapping[str, PeerIdentity | None]) -> bool:
    """Return whether the founders cannot form the group, and all peers together can.

    All peers answer then, and a founder does not know that it is one: its folder was lost, or it was never told.
    """
    return bool(founders) and None not in heard.values() and None in co_founders(founders, heard).values()
