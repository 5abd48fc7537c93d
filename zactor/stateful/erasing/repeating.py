"""Repeats purges on the rows of a save, while `restore` deals them. Pure.

To start the node and purge there would put the data on the restored disks first, and clients could read it. So the rows
are filtered before any is written. The filter does what an erasure and a purge do in a running shard:

- The entity's rows and timers go, with its unfinished steps, which had ended before the first purge was complete.
- Its kept answers lose their content and its key, and the messages that are parked for it go.
- The workflows that wait for a purged run get a failure, and the run refuses late signals.
- What the entity has told others stays, since a receiver counts on it.

Rows come sorted: entities, outboxes, the list of purges, the shard's own entries, timers. So the filter knows all that
the entities change in later rows when the first of those comes. Read `filtered` first.
"""

from __future__ import annotations

import heapq
import itertools
from collections.abc import Iterable, Iterator, Sequence

from zactor.kernel.addresses import slot_of
from zactor.stateful.durable.durable_asks import failure_of
from zactor.stateful.durable.entries import Entries
from zactor.stateful.durable.idempotent_answers import IdempotentAnswers
from zactor.stateful.durable.parked import parked_entries
from zactor.stateful.entities import rows
from zactor.stateful.entities.messages import NoSuchEntity
from zactor.stateful.entities.outboxes import append_offline
from zactor.stateful.entities.rows import Row, SlotCounter, StoredEntity
from zactor.stateful.erasing.purge_list import ListedPurge, PurgedKeys
from zactor.stateful.erasing.purged_runs import put_purged_run
from zactor.stateful.erasing.steps import erased_steps
from zactor.stateful.workflows.history import ASKERS
from zactor.values.storing.stored import loads


class RepeatedPurges:
    """Filters the rows of one node. `own_rows` are the entries of its shards, and `purges` join its list.

    `erased` tells whether a purge erases a key. The three sets of keys are complete when all rows have passed.
    """

    def __init__(self, node: str, own_rows: Iterable[Row], purges: Sequence[ListedPurge], *, has_runs: bool) -> None:
        self._node = node
        self._purges = sorted(purges)
        self._last_purge_ns = max((each.wall_ns for each in purges), default=0)
        self._has_runs = has_runs
        self._saved_own_rows: dict[bytes, bytes] = dict(own_rows)
        self._entries = Entries(rows.own_entries(self._saved_own_rows.items()))
        self._failures: list[Row] = []  # new messages in the outboxes, for the workflows that wait for a purged run
        self.erased = PurgedKeys(each for each in purges if each.is_erased)
        self._without_former_values = PurgedKeys(each for each in purges if not each.is_erased)
        self.removed: set[str] = set()  # the erased entities of which the filter has removed something
        self.senders: set[str] = set()  # the erased entities whose told messages stay
        self.reverted: set[str] = set()  # the entities that stay, and whose purged former values are back

    def filtered(self, saved: Iterable[Row]) -> Iterator[Row]:
        """Yield the saved rows that stay, with the changed and the new rows, in order."""
        later_rows: Iterable[Row] = ()
        for is_entity, part in itertools.groupby(saved, rows.belongs_to_entity):
            if not is_entity:
                later_rows = part  # not read yet: a save may be larger than the memory
                break
            yield from self._filter_entities(part)
        self._erase_answers()
        self._drop_steps()
        self._drop_parked_messages()
        yield from heapq.merge(self._filter_later(later_rows), sorted(self._failures), self._purges, self._own_rows())

    # --- the rows of entities
    def _filter_entities(self, saved: Iterable[Row]) -> Iterator[Row]:
        for key, own_rows in itertools.groupby(saved, _key_of):
            if key in self.erased:
                [entity] = rows.entities_in(own_rows)
                self._erase(entity)
                continue
            if key in self._without_former_values:
                self.reverted.add(key)
            yield from own_rows

    def _erase(self, entity: StoredEntity) -> None:
        """Take an entity out of the counts of its slot. A run also fails its askers, and refuses late signals."""
        slot = slot_of(entity.key)
        self.removed.add(entity.key)
        SlotCounter(self._entries, rows.STORED).add(slot, -1)
        if rows.IS_WAITING in entity.head.counters:
            SlotCounter(self._entries, rows.WAITING).add(slot, -1)
        if not self._has_runs:
            return
        put_purged_run(self._entries, entity.key, self._last_purge_ns)
        error = NoSuchEntity(f"a run of {self._node} was purged")
        for asker, ask_key in _askers_of(entity):
            failure = self._entries.message(failure_of(ask_key, error))
            self._failures.append(append_offline(self._entries, slot, asker, failure))

    # --- the entries of the shards. An entity that was erased before the save may have left some, too.
    def _erase_answers(self) -> None:
        answers = IdempotentAnswers(self._entries)
        for key in answers.entities():
            if key not in self.erased:
                continue
            self.removed.add(key)
            for name in answers.names_of(key):
                answers.erase(name, hides_name=True)
                sweep_mark = rows.ERASED_ANSWER + name  # has the key, and no sweep needs it any more
                if sweep_mark in self._entries.values:
                    self._entries.drop(sweep_mark)

    def _drop_steps(self) -> None:
        for name, step in erased_steps(self._entries).items():
            if step.key in self.erased:
                self.removed.add(step.key)
                self._entries.drop(name)

    def _drop_parked_messages(self) -> None:
        for name, parked in parked_entries(self._entries).items():
            if target := self.erased_key_in(parked.target):
                self.removed.add(target)
                self._entries.drop(name)
            elif sender := self.erased_key_in(parked.sender):
                self.senders.add(sender)

    def erased_key_in(self, address: str) -> str:
        """Return the key in an address, if that is an entity of this node which a purge erases; else ""."""
        node, _, key = address.partition(":")
        return key if node == self._node and key in self.erased else ""

    def _own_rows(self) -> list[Row]:
        """Return the rows of the shards themselves, with all changes of the filter. Other rows keep their bytes."""
        own_rows = self._saved_own_rows | rows.own_changes(self._entries.record())
        return sorted((row, value) for row, value in own_rows.items() if value is not None)

    # --- the rows behind the entities
    def _filter_later(self, saved: Iterable[Row]) -> Iterator[Row]:
        for row, value in saved:
            if row.startswith(rows.OWN):
                continue  # `_own_rows` has them
            if row.startswith(rows.DUE):
                _, key, _ = rows.parse_due(row)
                if key in self.erased:
                    self.removed.add(key)
                    continue
            elif row.startswith(rows.OUTBOX):
                sender = rows.read_outgoing(value).sender_key
                if sender in self.erased:
                    self.senders.add(sender)
            yield row, value


def _key_of(row: Row) -> str:
    row_key, _ = row
    return rows.key_in(row_key)


def _askers_of(run: StoredEntity) -> list[tuple[str, str]]:
    """Return the address and the idempotency key of each ask that waits for a run."""
    attributes = loads(run.head.attributes, rows.table_prefix, for_people=True)  # needs no class of the user
    if ASKERS not in attributes:
        return []
    return [loads(row.key) for row in rows.table_rows(run.entries.items(), attributes[ASKERS])]
