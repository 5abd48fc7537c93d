"""Lets commands skip and erase the entities in damaged blocks.

An ordinary erasure removes an entity's rows one by one, and so has to read the rows first. In a damaged block that is
impossible. So one `CLEAR` change removes the whole range of the entity, whichever rows the file has or has lost.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from zactor.stateful.entities import rows
from zactor.stateful.entities.entity import Entity
from zactor.stateful.entities.store import CLEAR, DamagedRows

if TYPE_CHECKING:
    from zactor.stateful.entities.shard import Shard


def entities_around(damage: DamagedRows) -> tuple[bytes, bytes]:
    """Return the first row of the first entity that has damaged rows, and the row behind the last such entity."""
    first = damage.first
    last = damage.last
    # An erased entity splits the damage. The parts then end just before its head, and begin at its `END`.
    begin = first if first.endswith(rows.END) else rows.head_of(rows.key_in(first))
    end = rows.head_of(rows.key_in(last)) + rows.END if b"\0\0" in last else last + b"\0"
    return begin, end


def erase_damaged(shard: Shard, key: str) -> bool:
    """Erase an entity that has damaged rows. For any other entity return False. Raises `NotCached`."""
    runtime = shard.runtime
    head = rows.head_of(key)
    try:
        shard.store.scan(head, head + rows.END, rows.NO_LIMIT)
    except DamagedRows as damage:
        is_known = any(row.startswith(head) and not row.endswith(rows.END) for row in (damage.first, damage.last))
    else:
        return False
    if key in runtime.active:
        entity = shard.entity(key)
        entity.remove()
    else:
        entity = Entity(shard, key, [])
        runtime.active[key] = entity
        shard.active += 1
        if is_known and shard.stored.total:  # else the key may never have been stored
            shard.stored.add(entity.slot, -1)
    shard.put(CLEAR + head, None)
    shard.erasures.keys.append(key)
    shard.shell.must_write = True
    entity.record = shard.commits.next_record
    return True
