"""Repeats purges on the rows of a save, while `restore` deals them. Pure.

To start the node and purge there would put the data on the restored disks first, and clients could read it. So the rows
are filtered before any is written. The filter does what an erasure and `purging.py` do in a running shard:

- The entity's rows and timers go, with its unfinished steps, which had ended before the first purge was complete.
- Its kept answers lose their content and its key, and the messages that are parked for it go.
- The workflows that wait for a purged run get a failure, and the run refuses late signals.
- What the entity has told others stays, since a receiver counts on it. `leftovers` has these entities.

Rows come sorted: entities, outboxes, the list of purges, the shard's own entries, timers. So the filter knows all that
the entities change in later rows when the first of those comes.
"""

from __future__ import annotations

import heapq
import itertools
import secrets
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, TypeAlias

from zactor.kernel.addresses import channel_of, slot_of
from zactor.message import encode
from zactor.stateful.durable.durable_asks import failure_of
from zactor.stateful.durable.entries import NUMBER, PARKED, ROW, Entries
from zactor.stateful.durable.idempotent_answers import IdempotentAnswers
from zactor.stateful.entities import rows
from zactor.stateful.entities.messages import NoSuchEntity
from zactor.stateful.entities.store import ENTITY
from zactor.stateful.erasing.purge_list import ListedPurge, PurgedKeys
from zactor.stateful.erasing.purged_runs import entry_of_purged_run
from zactor.values.codec import decode_any
from zactor.values.stored import loads

Row: TypeAlias = tuple[bytes, bytes]

_ASKERS = "_askers"
"""The table of a run with the workflows that wait for it: `ASKERS` of the package `workflows`, which is above this one.
"""


class RepeatedPurges:
    """Filters the rows of one node. `own_rows` are the entries of its shards, and `purges` join its list.

    Afterwards `erased.found` has the keys that were purged, and `changed.found` those whose former values are back.
    """

    def __init__(self, node: str, own_rows: Iterable[Row], purges: Sequence[ListedPurge], *, has_runs: bool) -> None:
        self._node = node
        self._purges = sorted(purges)
        self._last_ns = max((each.wall_ns for each in purges), default=0)
        self._has_runs = has_runs
        self._own = dict(own_rows)
        self._entries = Entries({row[1:].decode(): decode_any(value) for row, value in self._own.items()})
        self._answers: list[Row] = []  # for the outboxes
        self.erased = PurgedKeys(each for each in purges if each.is_erased)
        self.changed = PurgedKeys(each for each in purges if not each.is_erased)
        self.leftovers: set[str] = set()

    def filtered(self, found: Iterable[Row]) -> Iterator[Row]:
        """Yield the rows that stay, with the changed and the new rows, in order."""
        rest = iter(found)
        behind: list[Row] = []

        def of_entities() -> Iterator[Row]:
            for row in rest:
                if not row[0].startswith(ENTITY):
                    behind.append(row)
                    return
                yield row

        for key, own in itertools.groupby(of_entities(), lambda row: rows.key_in(row[0])):
            if key in self.erased:
                self._erase(key, list(own))
            else:
                self.changed.note(key)
                yield from own
        self._purge_entries()
        kept = filter(self._stays, itertools.chain(behind, rest))
        yield from heapq.merge(kept, sorted(self._answers), self._purges, self._own_rows())

    def _erase(self, key: str, own: list[Row]) -> None:
        slot = slot_of(key)
        (head, value), *others = own
        _, attributes, counters, *_ = decode_any(value)
        self._count_down(f"{rows.STORED}{slot:02}")
        if NUMBER + rows.WAITING in counters:
            self._count_down(f"{rows.WAITING}{slot:02}")
        if self._has_runs:
            self._entries.put(entry_of_purged_run(key), self._last_ns)
            for asker, ask_key in _askers_of(attributes, {row[len(head) :].decode(): each for row, each in others}):
                self._fail_ask(slot, asker, ask_key)

    def _count_down(self, name: str) -> None:
        self._entries.put(name, self._entries.values[name] - 1)

    def _fail_ask(self, slot: int, asker: str, ask_key: str) -> None:
        """Add the answer for a waiting workflow to the outbox of a slot, as `ChannelRows.append` does."""
        channel = channel_of(asker)
        counter = f"{rows.CHANNEL}{slot:02}{channel}"
        epoch, last = self._entries.values.get(counter) or (f"${secrets.randbits(63):x}", 0)
        self._entries.put(counter, (epoch, last + 1))
        kept = self._entries.message(failure_of(ask_key, NoSuchEntity(f"a run of {self._node} was purged")))
        self._answers.append(
            (rows.channel_prefix(slot, channel) + (last + 1).to_bytes(8), encode((kept, "", asker, 0)))
        )

    def _purge_entries(self) -> None:
        entries = self._entries
        answers = IdempotentAnswers(entries)
        for name in [name for key in answers.entities() if key in self.erased for name in answers.names_of(key)]:
            answers.erase(name, hides_name=True)
            if rows.ERASED_ANSWER + name in entries.values:
                entries.drop(rows.ERASED_ANSWER + name)
        for name, (key, *_) in list(entries.of(rows.ERASED_STEP)):
            if key in self.erased:
                entries.drop(rows.ERASED_STEP + name)
        for number, (_, _, sender, target, _) in list(entries.of(PARKED)):
            if self._is_erased(target):
                entries.drop(PARKED + number)
            elif self._is_erased(sender):
                self.leftovers.add(sender.partition(":")[2])

    def _is_erased(self, address: str) -> bool:
        node, _, key = address.partition(":")
        return node == self._node and key in self.erased

    def _stays(self, row: Row) -> bool:
        """Return whether a saved row behind the entities stays. The shard's own rows come from `_own_rows`."""
        row_key, value = row
        if row_key.startswith(rows.DUE):
            _, key, _ = rows.parse_due(row_key)
            return key not in self.erased
        if row_key.startswith(rows.OUTBOX):
            _, key, *_ = decode_any(value)
            if key in self.erased:
                self.leftovers.add(key)
        return not row_key.startswith(rows.OWN)

    def _own_rows(self) -> list[Row]:
        changes = {rows.OWN + name.encode(): value for name, value in self._entries.record().items()}
        kept = {row: value for row, value in self._own.items() if row not in changes}
        return sorted((kept | {row: encode(value) for row, value in changes.items() if value is not None}).items())


def _askers_of(attributes: bytes, entries: Mapping[str, bytes]) -> list[Any]:
    """Return the address and the idempotency key of each ask that waits for a run."""
    table = loads(attributes, lambda number: f"{ROW}{number}.", for_people=True).get(_ASKERS)
    return [loads(decode_any(value)[0]) for name, value in entries.items() if table and name.startswith(table)]
