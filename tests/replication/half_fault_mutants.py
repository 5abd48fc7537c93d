"""Bugs in what copies do under half faults, for the parts `half-faults` of `bin/fuzz`."""

from __future__ import annotations

from tests.support.mutants import Mutant

_READ_JOURNAL = "            records = await self._read_journal(number)\n"
_DURABLE = "            self._storage.on_durable(written.length)\n"

PAXOS = Mutant(
    "after a snapshot, a cut within the header of a record counts as a write that had not begun",
    "nodes/paxos/storage.py",
    _READ_JOURNAL,
    _READ_JOURNAL + "            if 0 < self._journal.torn_size < 12 and number > 1 and self._lost_end():\n"
    "                self._sizes[number] = self._length.known.size\n"
    "                self._journal.torn_size = 0\n",
)

ENTITIES = Mutant(
    "a merge that is the first to meet a damaged block gives its rows up, and waits for no repair",
    "nodes/entities/storage.py",
    "unsettled = unsettled or error",
    "unsettled = unsettled or (error if block in patches else None)",
)

RAFT = Mutant(
    "a member that has handed over takes no more saves after its disk has stalled",
    "zactor/replication/log/saving.py",
    _DURABLE,
    _DURABLE
    + "            self.is_held |= self.pace.is_behind and self.pace.trouble(self._actor.now_ns()) == 'stalled'\n",
)
