"""Addresses of entities, and the shard to which each entity belongs.

    carts:ada    the entity `ada` of the keyed node `carts`
    ledger       the only entity of a node that has `copies` and no keys; the key is ""
    carts#17     the shard that has slot 17, for messages of tools

If a key were hashed straight to a shard, another number of shards would scatter all stored data. So the CRC32C of a key
gives one of 64 fixed *slots*, and a shard owns a range of slots. All stored data belongs to a slot, and another number
of shards only moves whole slots.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import msgspec

from zactor.errors import ActorStopped, Failure, Refused, UserError
from zactor.message import BUILT_IN, KEY_SIZE_MAX, NAME_LENGTH_MAX, Message, check_key
from zactor.system.checksum import crc32c

SLOTS = 64

NODE_LENGTH_MAX = NAME_LENGTH_MAX - KEY_SIZE_MAX - 1
"""Most characters in the name of a keyed node, so that each address fits into a frame."""

ASKED = "$asked"  # an ask in a session
REPEATED = "$repeated"  # the same, while an earlier attempt may still arrive
SENT = "$sent"  # a tell in a session
INSPECTED = "$inspected"  # a question of a tool
WAITING = "$waiting"  # an ask that got `NotYet`, and comes again outside of the session, for the shard to hold

READ_FEED = f"{BUILT_IN}ReadFeed"
"""The wire name of the only message that is `WAITING` from its first attempt on."""

ROUTED = (ASKED, REPEATED, SENT, INSPECTED, WAITING)
"""The sorts of a router's messages to a shard, besides `TOLD`.

A router writes its numbers into the chain of the ask: `(session, number), (sort, lowest), (place, previous)`, and then
a link for the idempotency key, if any. `place` is the address without the node. Among the numbers that the session
still waits for, `lowest` is the oldest, and `previous` is the last before `number`, or 0.
An ask of the sort `WAITING` has no session. In the place of `previous` it has the mark of its run: see `NotYet`.
"""


class Sharding(msgspec.Struct, frozen=True, omit_defaults=True):
    """The settings with which a process serves the entities of a node. None depends on the number of processes.

    `active`: the most entities in the memory of a process. `zone`: the zone of this process, or "" without hosts.
    `hung_after_ns`: how long a process whose loop is busy stays the leader of shards.
    `erase_within_ns`: the time in which the bytes of an erased entity leave the disks.
    """

    shards: int = 12
    copies: int = 1
    active: int = 10_000
    repair_after_ns: int = 60_000_000_000
    zone: str = ""
    hung_after_ns: int = 30_000_000_000
    erase_within_ns: int = 3_600_000_000_000


class Leaders(msgspec.Struct, frozen=True, array_like=True):
    """The term of each shard that one process leads. `troubles` say why other shards have no leader."""

    shards: int
    is_keyed: bool
    terms: dict[int, int]
    troubles: dict[int, str] = {}


class WhoLeads(Message[Leaders], wire=f"{BUILT_IN}WhoLeads", idempotent=True):
    """Asks a process of a node for the shards that the process leads."""


class NotServed(Failure):
    """This process does not serve the shard. With the detail "deposed" the message may have taken effect."""


class NoLeader(ActorStopped):
    """The replicas that store the target actor's state had no leader, and did not elect one before the timeout.

    The message had no effect, so it is safe to send it again.
    """


class OutOfOrder(Failure):
    """The shard refuses a message, since the previous message is missing. A `detail` means that the shard is busy."""


class SessionDropped(Failure):
    """The shard may have forgotten this session. No session with an id above `detail` was forgotten."""


class NotYet(Refused):
    """The run of a workflow has no result so far. To handle the ask again does no harm, so the router does that.

    The key may have another run by then. So `detail` is a number that marks the run, and the router sends it back.
    """


for _kind in (NotServed, NotYet, NoLeader, OutOfOrder, SessionDropped):
    _kind.wire = f"zactor.{_kind.__name__}"
    Failure.by_wire[_kind.wire] = _kind


def sort_in(chain: Sequence[tuple[str, int]]) -> str:
    """Return the sort of a numbered ask, which stands in the second link of the chain; "" if there is none."""
    if len(chain) < 2:
        return ""
    sort, _ = chain[1]
    return sort


def place_in(chain: Sequence[Sequence[Any]]) -> str | None:
    """Return the `place` in the chain of a router's attempt (see `ROUTED`), or None for any other chain.

    In any other chain the third link names an actor, and no such name is empty or begins with `:` or `#`.
    """
    if len(chain) < 3:
        return None
    (sort, _), (place, _) = chain[1:3]
    if sort[:1] == "$" and place[:1] in ("", ":", "#"):
        return str(place)
    return None


def run_mark_in(chain: Sequence[tuple[str, int]]) -> int:
    """Return the mark of the run that an ask has begun to wait for, or 0."""
    if len(chain) < 3:
        return 0
    (sort, _), (_, mark) = chain[1:3]
    return mark if sort == WAITING else 0


def slot_of(key: str) -> int:
    """Return the slot of a key. The key "" has slot 0."""
    return crc32c(key.encode()) >> 26  # the highest 6 of 32 bits


def shard_of(slot: int, shards: int) -> int:
    """Return the shard that owns a slot."""
    return slot * shards // SLOTS


def slots_of(shard: int, shards: int) -> range:
    """Return the slots that a shard owns."""
    first = (shard * SLOTS + shards - 1) // shards  # rounded up
    end = ((shard + 1) * SLOTS + shards - 1) // shards
    return range(first, end)


def parse_address(name: str) -> tuple[str, str, int]:
    """Return node, key and slot of an address. Raises `UserError` for a bad key."""
    node, colon, key = name.partition(":")
    if colon:
        check_key(node, key)
        return node, key, slot_of(key)
    node, sign, number = name.partition("#")
    if sign and not (number.isascii() and number.isdecimal() and len(number) < 20):
        raise UserError(f"{name!r} is no address; an entity is written {node}:KEY")
    return node, "", int(number or 0) % SLOTS


def channel_of(name: str) -> str:
    """Return the name under which the durable messages from or to an actor are numbered: a slot for an entity."""
    node, colon, key = name.partition(":")
    return f"{node}#{slot_of(key)}" if colon else name


def instances_of(node: str, names: list[str]) -> list[str]:
    """Return the processes of a node among the names of all nodes, by their numbers."""
    prefix = f"{node}/"
    replicas = [name for name in names if name.startswith(prefix) and name.removeprefix(prefix).isdecimal()]
    found = [node, *replicas] if node in names else replicas
    return sorted(found, key=lambda name: (len(name), name))
