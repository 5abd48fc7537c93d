"""The messages by which erased entities leave the disks. `client.py` shows the order in a purge."""

from __future__ import annotations

import msgspec

from zactor.message import BUILT_IN, Message


class OpenReserve(Message[None], wire=f"{BUILT_IN}OpenReserve", idempotent=True):
    """Tells a process that erasures in these shards wait. Full journals then get space from the reserve."""

    shards: tuple[int, ...]
    is_command: bool = False


class ShardLeftovers(msgspec.Struct, frozen=True):
    """Counts the unfinished messages and steps of erased entities. `index` is the shard's last committed entry.

    `older_processes` is empty; a client of 0.9.0 needs the field. `parked` are from the entities to others, and
    `parked_for` to the entities.
    """

    index: int
    told: int
    parked: int
    steps: int
    older_processes: tuple[str, ...]
    parked_for: int = 0


class CountLeftovers(Message[ShardLeftovers], wire=f"{BUILT_IN}CountLeftovers", idempotent=True):
    """Asks a shard for the unfinished messages and steps of these entities."""

    keys: tuple[str, ...]


class PurgeEntities(Message[None], wire=f"{BUILT_IN}PurgeEntities"):
    """Removes the kept answers of erased entities and the parked messages to these keys. All copies then merge."""

    keys: tuple[str, ...]


class PurgeFormerValues(Message[None], wire=f"{BUILT_IN}PurgeFormerValues"):
    """Removes the kept answers of entities that stay. All copies then merge."""

    keys: tuple[str, ...]


class PurgeProgress(msgspec.Struct, frozen=True):
    """The progress of one process, as sentences. `waits` says why the purge is not complete there.

    The other fields name files that the purge does not touch: `blocked` within the state of the node, and `elsewhere`
    outside.
    """

    waits: tuple[str, ...] = ()
    blocked: tuple[str, ...] = ()
    elsewhere: tuple[str, ...] = ()


class CheckPurge(Message[PurgeProgress], wire=f"{BUILT_IN}CheckPurge", idempotent=True):
    """Asks a process whether its copies have carried out all purges up to these entries, by shard."""

    indexes: dict[int, int]


class PurgeRecordings(Message[PurgeProgress], wire=f"{BUILT_IN}PurgeRecordings"):
    """Has a process remove its recordings. `stamp` names this purge, and is the caller's time.

    If it `is_for_all`, the process has those of all other nodes remove theirs, too.
    """

    stamp: int
    is_for_all: bool = False
