"""Bugs of the file system that only hosts or wrong commands bring to light, for `bin/fuzz files`."""

from __future__ import annotations

from tests.nodes.files.mutants import REBALANCE
from tests.support.mutants import Mutant

PLANS = "nodes/files/clients/plans.py"

ON_HOSTS = (
    Mutant("no server knows its host", "zactor/topology/hosts.py", "if not missing:", "if missing:"),
    Mutant(
        "copies that lie together stay there", REBALANCE, "if self._rereplicator.has_wrong_count(chunk):", "if True:"
    ),
)

DISCARDS = (
    Mutant(
        "each file system has the same inodes", "nodes/files/metaserver/superblock.py", "origin >> ORIGIN_SHIFT", "0"
    ),
)

_OTHERS = '        """Refuse a step whose target or source an earlier step has taken."""\n'

SLIPS = (
    Mutant("two sources may have one target", PLANS, _OTHERS, "        return\n"),
    Mutant(
        "a target may replace a source that is still to be read",
        PLANS,
        "return not self._is_in_order or self._read_by[step.target] > step.number",
        "return False",
    ),
)
