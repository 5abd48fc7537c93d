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
_HAND_OVER = "        self._member.let_another_lead()\n"

MUTANTS = {
    "paxos-half-faults-trial.yaml": Mutant(
        "zeros at the end of a journal count towards its length",
        "nodes/paxos/storage.py",
        _READ_JOURNAL,
        "            file_size = await self._disk.size(f'{JOURNAL}{number}')\n"
        + _READ_JOURNAL
        + "            if not self._journal.torn_size:\n                self._sizes[number] = file_size\n",
        20,
    ),
    "half-faults-trial.yaml": Mutant(
        "a merge that is the first to meet a damaged block gives its rows up, and waits for no repair",
        "nodes/entities/storage.py",
        "unsettled = unsettled or error",
        "unsettled = unsettled or (error if block in patches else None)",
        11,
    ),
    "raft-half-faults-trial.yaml": Mutant(
        "a leader that hands over spares its slow disk further saves, also when the disk is well again",
        "zactor/replication/coretimer.py",
        _HAND_OVER,
        _HAND_OVER + "        self._member.saving.is_held = True\n",
        10,
    ),
}

if __name__ == "__main__":
    for trial, mutant in MUTANTS.items():
        units = (*UNITS, "tests/nodes/entities", "tests/nodes/paxos/test_storage.py")
        main(sys.argv[1:], Ground(TRIALS / trial, [mutant], units, ("tests/storage/test_any_file.py",)))
