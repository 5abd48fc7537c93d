"""Bugs at the end of a read, a page and a batch. With the real bounds, no trial has enough data to meet them."""

from __future__ import annotations

from tests.support.mutants import Mutant

SECOND_READ = Mutant(
    "a journal ends at the record in which a full read ends",
    "zactor/storage/journal.py",
    "            if found.damaged or not more:\n",
    "            if found.damaged or not more or rest:\n",
)

CUT_ANSWER = Mutant(
    "a full answer to a watch claims the revisions that it has left out",
    "nodes/kv/watches.py",
    "return Changes(matched[first].modified, tuple(matched[:index]))",
    "return Changes(revision, tuple(matched[:index]))",
)

FULL_PORTION = Mutant(
    "a merge skips the row after a full portion",
    "nodes/entities/blocks.py",
    "self._next += len(portion)\n",
    "self._next = min(end, self._next + PORTION_ROWS + 1)\n",
)
