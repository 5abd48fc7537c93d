"""Addresses of entities, and the shard to which each belongs. Pure.

| address | means |
| --- | --- |
| `carts:ada` | the entity `ada` of the keyed node `carts` |
| `ledger` | the only entity of a node that has `copies` and no keys; its key is "" |
| `carts#17` | the shard that has slot 17, for messages of tools |

The CRC32C of a key gives one of 64 *slots*, and a shard owns a range of slots. All that is stored belongs to a slot, so
another number of shards only deals the slots anew.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import msgspec
from crc32c import crc32c

from zactor.errors import ActorStopped, Failure, Refused, UserError
from zactor.message import BUILT_IN, KEY_SIZE_MAX, NAME_LENGTH_MAX, Message, check_key

SLOTS = 64

NODE_LENGTH_MAX = NAME_LENGTH_MAX - KEY_SIZE_MAX - 1
"""Most characters in the name of a keyed node, so that each address fits into a frame."""

ROUTED = ASKED, REPEATED, SENT, INSPECTED, WAITING = "$asked", "$repeated", "$sent", "$inspected", "$waiting"
"""The sorts of messages to a shard besides `TOLD`: an ask in a session; the same while an earlier attempt may still
arrive; a tell in a session; a question of a tool.
An ask that was answered by `NotYet` comes again as `WAITING`, outside of its session, and its shard holds it.

The chain of such an ask is `(session, number), (sort, lowest), (place, previous)`, and then that of an idempotency key
if there is one. `place` is the address without its node. `lowest` is the oldest number that the session waits for, and
`previous` the one before this that it waits for, or 0.
"""


class Sharding(msgspec.Struct, frozen=True, omit_defaults=True):
    """How a process hosts the entities of a node. It does not depend on the number of processes.

    `active`: most entities in the memory of a process. `zone`: that of this process, or "" without hosts.
    `hung_after_ns`: how long a process whose loop is busy keeps its shards.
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
    """The shards that one process serves, each with its term. `troubles` say why others have no leader."""

    shards: int
    is_keyed: bool
    terms: dict[int, int]
    troubles: dict[int, str] = {}


class WhoLeads(Message[Leaders], wire=f"{BUILT_IN}WhoLeads", idempotent=True):
    """Asks a process of a node which shards it serves. It answers at once."""


class NotServed(Failure):
    """This process does not serve the shard. With the detail "deposed" the message may have taken effect."""


class NoLeader(ActorStopped):
    """No process served the shard in time, so the message has had no effect."""


class OutOfOrder(Failure):
    """The shard has not taken the message before this one, so it did not take this one. With a `detail`: it is busy."""


class SessionDropped(Failure):
    """The shard may have forgotten this session. `detail` is an id above which it has forgotten none."""


class NotYet(Refused):
    """The run of a workflow has no result so far. To handle the ask again does no harm, so the router does that."""


for _kind in (NotServed, NotYet, NoLeader, OutOfOrder, SessionDropped):
    _kind.wire = f"zactor.{_kind.__name__}"
    Failure.by_wire[_kind.wire] = _kind


def place_in(chain: Sequence[Sequence[Any]]) -> str | None:
    """Return the address without its node if this is the chain of a router's attempt, and else None.

    In any other chain the third link is the name of an actor, which is never empty and begins with no such sign.
    """
    if len(chain) >= 3 and chain[1][0][:1] == "$" and chain[2][0][:1] in ("", ":", "#"):
        return str(chain[2][0])
    return None


def slot_of(key: str) -> int:
    """Return the slot of a key. The key "" has slot 0."""
    return crc32c(key.encode()) >> 26


def shard_of(slot: int, shards: int) -> int:
    """Return the shard that owns a slot."""
    return slot * shards // SLOTS


def slots_of(shard: int, shards: int) -> range:
    """Return the slots that a shard owns."""
    return range(-(-shard * SLOTS // shards), -(-(shard + 1) * SLOTS // shards))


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
    found = [name for name in names if name == node or (name.startswith(prefix) and name[len(prefix) :].isdecimal())]
    return sorted(found, key=lambda name: (len(name), name))
