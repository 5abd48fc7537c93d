"""Small files with one checksummed value, and the tokens that such files store."""

from __future__ import annotations

from contextlib import suppress
from typing import TypeVar

import msgspec

from zactor.actor import Actor
from zactor.errors import Corrupt
from zactor.message import encode
from zactor.replication.members.identity import draw_token
from zactor.storage.disk import Disk
from zactor.storage.journal import record, scan

from .storage import READS

FULL_S = 1.0
"""Seconds after which a change of a folder is tried again on a full disk."""

T = TypeVar("T")


def new_token(actor: Actor) -> int:
    """Draw a token. In a simulation, an actor that is spawned again gets the same random numbers at another time."""
    return (draw_token(actor.rng) + actor.wall_ns()) % (1 << 52) + 1


async def read_note(disk: Disk, file: str, kind: type[T]) -> T | None:
    """Return the value in a small file, or None if there is none. Raises `Corrupt`."""
    for _ in range(READS):  # a read that went wrong must not cost a copy
        content = await disk.read(file)
        records = scan(content).records
        if not content:
            return None
        if len(records) == 1:
            with suppress(msgspec.MsgspecError):
                return msgspec.msgpack.decode(records[0], type=kind)
    raise Corrupt(f"the file {file} is damaged")


async def write_note(disk: Disk, file: str, value: object) -> None:
    """Give a small file this value, durably. Raises `DiskFull`."""
    await disk.replace(file, record(encode(value)))
