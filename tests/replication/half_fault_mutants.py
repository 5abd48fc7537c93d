"""Mutants of what copies do under half faults, each with the trial that must find it.

python -m tests.replication.half_fault_mutants --starts 1

A `seed` has found its mutant. Seeds move with the code, so the tests go on from there until one finds it.
"""

from __future__ import annotations

import sys

from tests.nodes.files.mutants import Mutant
from tests.support.mutation import ROOT, Ground, main

TRIALS = ROOT / "configs" / "trials"
UNITS = ("tests/replication", "tests/storage", "--ignore=tests/replication/test_half_fault_trials.py", "-m=not live")

_READ_JOURNAL = "            records = await self._read_journal(number)\n"
_DURABLE = "            self._storage.on_durable(written.length)\n"

MUTANTS = {
    "paxos-half-faults-trial.yaml": Mutant(
        "after a snapshot, a cut within the header of a record counts as a write that had not begun",
        "nodes/paxos/storage.py",
        _READ_JOURNAL,
        _READ_JOURNAL + "            if 0 < self._journal.torn_size < 12 and number > 1 and self._lost_end():\n"
        "                self._sizes[number] = self._length.known.size\n"
        "                self._journal.torn_size = 0\n",
        65,
    ),
    "half-faults-trial.yaml": Mutant(
        "a merge that is the first to meet a damaged block gives its rows up, and waits for no repair",
        "nodes/entities/storage.py",
        "unsettled = unsettled or error",
        "unsettled = unsettled or (error if block in patches else None)",
        11,
    ),
    "raft-half-faults-trial.yaml": Mutant(
        "a member that has handed over takes no more saves after its disk has stalled",
        "zactor/replication/saving.py",
        _DURABLE,
        _DURABLE
        + "            self.is_held |= self.pace.is_behind and self.pace.trouble(self._actor.now_ns()) == 'stalled'\n",
        10,
    ),
}

if __name__ == "__main__":
    for trial, mutant in MUTANTS.items():
        units = (*UNITS, "tests/nodes/entities", "tests/nodes/paxos/test_storage.py")
        main(sys.argv[1:], Ground(TRIALS / trial, [mutant], units, ("tests/storage/test_any_file.py",)))
