"""A placement whose rows are a dict, for tests of shards alone. Its process leads all shards, and keeps its rows."""

from __future__ import annotations

import random

from sortedcontainers import SortedDict

from zactor import Actor
from zactor.stateful.entities.store import NotCached, runtime_of, wake


class MemoryStore:
    """Commits late, and misses its cache at random."""

    trouble = ""

    def __init__(self, actor, shard, term, rows):
        self._actor, self.shard, self.term, self.rows = actor, shard, term, rows
        self._rng, self._fetched = random.Random(term), set()
        self.is_held, self.held = False, []

    def scan(self, start, end, limit):
        if start not in self._fetched and self._rng.random() < 0.3:
            raise NotCached(start)
        keys = self.rows.irange(start, end, inclusive=(True, False))
        return [(key, self.rows[key]) for _, key in zip(range(limit), keys, strict=False)]

    def fetch(self, miss, done):
        wake(self._actor, lambda: (self._fetched.add(miss.args[0]), done()))

    def release(self):
        self._fetched.clear()

    def ask_to_keep(self, on_turn):
        if self._rng.random() < 0.3:
            wake(self._actor, on_turn)
            return False
        return True

    def keep(self, changes, done):
        self.held.append((changes, done))
        self.commit()

    def confirm(self, done):
        self.keep({}, done)

    def commit(self):
        wake(self._actor, self._commit)

    def _commit(self):
        while self.held and not self.is_held:
            changes, done = self.held.pop(0)
            for key, value in changes.items():
                self.rows.pop(key, None) if value is None else self.rows.__setitem__(key, value)
            done()

    def hand_over(self, because):
        pass


def memory_placement():
    """Return a kind with its own rows. `stores` has the present store of each node and shard."""

    class MemoryPlacement(Actor):
        rows = {}  # noqa: RUF012
        stores = {}  # noqa: RUF012

        def on_start(self):
            for shard in range(runtime_of(self).sharding.shards):
                self.lead(shard)

        def lead(self, shard):
            runtime = runtime_of(self)
            before = self.stores.get((runtime.node, shard))
            rows = self.rows.setdefault((runtime.node, shard), SortedDict())
            if before is not None:
                before.held.clear()
            self.stores[runtime.node, shard] = store = MemoryStore(self, shard, before.term + 1 if before else 1, rows)
            runtime.begin(store)

    return MemoryPlacement
