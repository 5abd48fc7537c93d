"""The identity of a peer, by which a group recognises a node that has lost its disk ("Paxos Made Live", 5.1).

To a peer, a lost disk looks like a first start. A peer that took part under the node's name would break forgotten votes
and promises. So each empty folder gets a random *token*. A group is formed once: each founder writes its token down,
collects the other tokens, and writes down the same list, the *genesis*. A peer whose token is not in that list is a
newcomer, whatever the node is called, and gets the identity `node~token`.

A majority of empty peers must not simply begin a group: they may have lost their disks, and the absent peer may have
the only log. Only the launcher knows that a group never had a state (`zactor.launchers.state.plan`). The launcher
then names a majority as founders, and the other peers join later.

A token belongs to one set of founders from the moment at which it is drawn, and a group is formed only from tokens of
the same set. Any two sets share a peer, so the same folders never form two groups.

This module is pure. `identity_file.py` stores a `PeerMemory`. The structs are sent or stored as their fields in order,
so a new field goes to the end, with a default.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import TYPE_CHECKING, TypeAlias

import msgspec

from zactor.replication.guards.comparing import Difference
from zactor.replication.members.origin import FORMER_TOKEN_MAX

if TYPE_CHECKING:
    from random import Random


class PeerIdentity(msgspec.Struct, frozen=True, array_like=True):
    """A peer's answer to `Hello`: parts of its `PeerMemory`, and the state of its log."""

    token: int  # the random number of the peer's folder
    genesis: dict[str, int]  # the tokens of the group's first members, by node; empty for a peer without a group
    lineage: tuple[int, ...] = ()  # see `lineage.py`
    followed: tuple[str, ...] = ()  # see `followed.py`; empty stands for the first members
    progress: tuple[int, ...] = ()  # `Member.progress`; empty for a peer without a group
    leads: bool = False  # the peer takes itself for the leader
    is_older: bool = False  # the folder is known to be an older one, and the peer has not caught up
    founders: tuple[str, ...] = ()  # the peers with which it may form a group; empty stands for all
    followed_since: dict[str, int] = {}  # the log index at which a node last entered or left `followed`

    @property
    def has_empty_log(self) -> bool:
        """Whether the peer is in a group, and has no entry yet. The progress of such a log begins with 0."""
        return self.progress[:1] == (0,)


class AcknowledgedEntries(msgspec.Struct, frozen=True, array_like=True):
    """The entries from `first` to `last`, for which a member counts towards a quorum of one term or ballot."""

    leadership: str  # the term or ballot as text, which is only compared
    first: int
    last: int


class SavedEnd(msgspec.Struct, frozen=True, array_like=True):
    """How far the log of the member `identity` had come in a save that was restored (`restoring.py`)."""

    identity: str
    floor: int  # of the lineage that the restore has begun
    committed: int  # the last index that the member knew to be committed
    acknowledged: tuple[AcknowledgedEntries, ...]


class PeerMemory(msgspec.Struct, frozen=True, array_like=True):
    """The facts that a peer remembers about itself and its group, in the file `identity`."""

    token: int  # the random number of this folder
    identity: str = ""  # "" until the peer is in a group
    genesis: dict[str, int] = {}  # the tokens of the group's first members, by node
    lineage: tuple[int, ...] = ()  # see `lineage.py`
    restored_ns: int = 0  # the time of the last `zactor restore` that the lineage includes
    followed: tuple[str, ...] = ()  # see `followed.py`; empty stands for the first members
    aside: str = ""  # the folder into which a log that was given up is being moved
    founders: tuple[str, ...] = ()  # the peers with which this token may form a group; empty stands for all
    followed_since: dict[str, int] = {}  # the log index at which a node last entered or left `followed`
    saved_end: SavedEnd | None = None  # of the last `zactor restore`
    owed_floor: int = 0  # the earliest floor of the lineage whose jump may be missing from the log (`lineage.py`)
    difference: Difference | None = None  # the last verdict of `comparing.py`, which holds until the next one


Heard: TypeAlias = Mapping[str, PeerIdentity | None]
"""The answer of each other peer to `Hello`, by node; None for a peer that gave no answer."""


def node_of(identity: str) -> str:
    """Return the node of an identity: `kv/1` for `kv/1~0a1b2c3d`."""
    node, _, _ = identity.partition("~")
    return node


def without_number(node: str) -> str:
    """Return the name that all replicas of a node share: `kv` for `kv/1`."""
    name, _, _ = node.partition("/")
    return name


def renamed(node: str, first: Iterable[str], now: Collection[str]) -> str:
    """Return today's name of `node`, in a group that began with the nodes `first`, and has the nodes `now`.

    If `kv/0` to `kv/2` have become `store/0` to `store/2`, each replica keeps its number. A node without replicas
    counts as replica 0. A group of several different nodes cannot be renamed.
    """
    names = set(map(without_number, now))
    if len(names) != 1 or len(set(map(without_number, first))) != 1:
        return node
    [name] = names
    _, _, number = node.partition("/")
    if number in ("", "0") and f"{name}/0" not in now:
        return name
    return f"{name}/{number or 0}"


def new_identity(node: str, token: int) -> str:
    """Return the identity of a node whose folder has this token."""
    return f"{node}~{token:08x}"


def genesis(me: str, token: int, heard: Heard) -> dict[str, int] | None:
    """Return the tokens of the group's first members, if the node `me` with `token` is one of them.

    A list that any peer has written down is final. Without such a list, all peers must have answered. Return None if
    answers are missing, or if the group has formed without this token.
    """
    for peer in heard.values():
        if peer is not None and peer.genesis:
            return peer.genesis if peer.genesis.get(me) == token else None
    if any(peer is None for peer in heard.values()):
        return None
    tokens = {name: peer.token for name, peer in heard.items() if peer}
    tokens[me] = token
    return dict(sorted(tokens.items()))


def has_formed(heard: Heard) -> bool:
    """Return whether any peer is in a group."""
    return any(peer is not None and bool(peer.genesis) for peer in heard.values())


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


def draw_token(rng: Random) -> int:
    """Draw a token that is small enough for a number in JSON. Its size shows that this peer knows origins."""
    return FORMER_TOKEN_MAX + 1 + rng.getrandbits(51)
