"""The messages by which erased entities leave the disks. `zactor/clients/erasing.py` shows their order in a purge."""

from __future__ import annotations

import msgspec

from zactor.message import BUILT_IN, Message


class OpenReserve(Message[None], wire=f"{BUILT_IN}OpenReserve", idempotent=True):
    """Tells a process that erasures in these shards wait. Their journals, if full, get space from its reserve."""

    shards: tuple[int, ...]
    is_command: bool = False


class ShardLeftovers(msgspec.Struct, frozen=True):
    """Counts what some erased entities have sent, and their shard still has. `index` is its last committed entry.

    `older_processes` run a version of zactor that cannot purge.
    """

    index: int
    told: int
    parked: int
    steps: int
    older_processes: tuple[str, ...]


class CountLeftovers(Message[ShardLeftovers], wire=f"{BUILT_IN}CountLeftovers", idempotent=True):
    """Asks a shard what it still has to deliver or to do for these entities."""

    keys: tuple[str, ...]


class PurgeEntities(Message[None], wire=f"{BUILT_IN}PurgeEntities"):
    """Removes the kept answers of erased entities and the parked messages for them, and has all copies merge."""

    keys: tuple[str, ...]


class PurgeProgress(msgspec.Struct, frozen=True):
    """The answer of one process, as sentences: what it `waits` for, and the files that it does not touch.

    `blocked` are such files in the state of the node, and `elsewhere` those beside it.
    """

    waits: tuple[str, ...] = ()
    blocked: tuple[str, ...] = ()
    elsewhere: tuple[str, ...] = ()


class CheckPurge(Message[PurgeProgress], wire=f"{BUILT_IN}CheckPurge", idempotent=True):
    """Asks a process whether its copies have carried out all purges up to these entries, by shard."""

    indexes: dict[int, int]


class PurgeRecordings(Message[PurgeProgress], wire=f"{BUILT_IN}PurgeRecordings"):
    """Has a process remove the recordings of its node. `stamp` names this purge, and is the time of its caller."""

    stamp: int
