"""The beginning of a group: its first members are written down, so that a peer that has lost its disk is recognized.

A group is formed once, by all peers together or by its `founders`. Each draws a token and writes it down, gets the
tokens of the others, and then writes down the same list. From then on, a peer with an empty disk, or with another token
than in the list, counts as a new one: it has forgotten its promises (Chandra and others, "Paxos Made Live", 5.1).
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import TYPE_CHECKING

import msgspec

from zactor.message import decoder, encode
from zactor.storage.disk import Disk
from zactor.storage.journal import record, scan
from zactor.storage.length import LENGTH

from .logfiles import UnusableLog
from .snapshots import JOURNAL, SNAPSHOT

if TYPE_CHECKING:
    from random import Random

IDENTITY = "identity"
"""The file with a `PeerMemory`."""


class PeerIdentity(msgspec.Struct, frozen=True, array_like=True):
    """The identity of a peer. `token`: drawn when its disk was empty. `genesis`: the tokens of the first members, by
    name.

    It is empty while the group has not formed, as far as that peer knows. `lineage`, `followed` and `founders` are as
    in `PeerMemory`. `progress`: how far its log has come; a greater one is more up to date, and that of an empty log
    begins with 0. `is_older`: its folder is known to be an older copy, and it has not caught up yet.
    """

    token: int
    genesis: dict[str, int]
    lineage: tuple[int, ...] = ()
    followed: tuple[str, ...] = ()
    progress: tuple[int, ...] = ()
    leads: bool = False
    is_older: bool = False
    founders: tuple[str, ...] = ()


class PeerMemory(msgspec.Struct, frozen=True, array_like=True):
    """The facts that a peer must remember about itself: its token, its name in the group, and the tokens of the first
    members.

    `lineage`: that of its log. `restored_ns`: the last `restore` that is a part of it. `followed`: the nodes of the
    topology that its group has followed (`regrouping`); if empty, the first members. `aside`: a folder into which the
    files of a log that was given up are being moved. `founders`: the peers with which its token may form the group;
    if empty, all.
    """

    token: int
    identity: str = ""
    genesis: dict[str, int] = {}
    lineage: tuple[int, ...] = ()
    restored_ns: int = 0
    followed: tuple[str, ...] = ()
    aside: str = ""
    founders: tuple[str, ...] = ()


def node_of(identity: str) -> str:
    """Return the node with that identity."""
    return identity.partition("~")[0]


def renamed(node: str, first: Iterable[str], now: Collection[str]) -> str:
    """Return the present name of a node, in a group that began with the nodes `first` and may have those `now`.

    If each are the replicas of one node, that node was renamed, and a replica keeps its number. A node without replicas
    is the same as replica 0.
    """
    names = {each.partition("/")[0] for each in now}
    if len(names) != 1 or len({each.partition("/")[0] for each in first}) != 1:
        return node
    name = names.pop()
    number = node.partition("/")[2] or "0"
    return name if number == "0" and f"{name}/0" not in now else f"{name}/{number}"


def new_identity(node: str, token: int) -> str:
    """Return the new name of a node that has lost its disk."""
    return f"{node}~{token:08x}"


def genesis(me: str, token: int, heard: Mapping[str, PeerIdentity | None]) -> dict[str, int] | None:
    """Return the first members with their tokens, once all peers (`heard`: one for each) have sent their identities.

    It is what others have written down, if any has, and this peer is on it as it is. None: it is not known yet, or the
    group has formed without this peer.
    """
    for here in heard.values():
        if here is not None and here.genesis:
            return here.genesis if here.genesis.get(me) == token else None
    if any(here is None for here in heard.values()):
        return None
    return dict(sorted({me: token, **{name: here.token for name, here in heard.items() if here}}.items()))


def has_formed(heard: Mapping[str, PeerIdentity | None]) -> bool:
    """Return whether any peer is in a group."""
    return any(here is not None and bool(here.genesis) for here in heard.values())


async def recall(disk: Disk, rng: Random, *, has_log: bool) -> PeerMemory:
    """Return the facts that a peer remembers about itself. A peer with an empty disk draws a token, and writes it down.

    `has_log`: whether its journal was begun. Raises `Corrupt` if one of both is missing.
    """
    known = await _read(disk)
    if (known is None and has_log) or (known is not None and known.identity and not has_log):
        raise UnusableLog(f"{IDENTITY if known is None else 'the journal'} is missing from this folder")
    if known is None:
        known = PeerMemory(draw_token(rng))
        await write_down(disk, known)
    return known


def draw_token(rng: Random) -> int:
    """Draw the token of a peer with an empty disk. It has 53 bits, which JSON holds, too."""
    return rng.getrandbits(52) + 1


async def set_aside(disk: Disk, old: PeerMemory, new: PeerMemory) -> None:
    """Give up the log in this folder, durably. `finish_setting_aside` moves its files. Raises `DiskFull`."""
    kept = f"{new.aside}/{IDENTITY}"
    await disk.remove(kept)
    await disk.append(kept, record(encode(old)))
    await write_down(disk, new)


async def finish_setting_aside(disk: Disk) -> None:
    """Move the files of a log that was given up, if there is one. Raises `Corrupt`, `DiskFull`."""
    known = await _read(disk)
    if known is None or not known.aside:
        return
    for name in await disk.list():
        if name.startswith((JOURNAL, SNAPSHOT)) or name == LENGTH:
            await disk.rename(name, f"{known.aside}/{name}")
    await disk.sync_folder(known.aside)
    await disk.sync_folder()
    await write_down(disk, msgspec.structs.replace(known, aside=""))


async def _read(disk: Disk) -> PeerMemory | None:
    content = await disk.read(IDENTITY)
    records = scan(content).records
    if not content:
        return None
    if len(records) != 1:
        raise UnusableLog(f"{IDENTITY} is damaged")
    known: PeerMemory = _decode(records[0])
    return known


async def write_down(disk: Disk, known: PeerMemory) -> None:
    """Write the facts to the disk, durably. Raises `DiskFull`."""
    await disk.remove(f"{IDENTITY}.new")
    await disk.append(f"{IDENTITY}.new", record(encode(known)))
    await disk.synced()
    await disk.rename(f"{IDENTITY}.new", IDENTITY)
    await disk.sync_folder()


_decode = decoder(PeerMemory)
