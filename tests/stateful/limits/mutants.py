"""Bugs that somebody could put into limits, for `bin/fuzz limits`."""

from __future__ import annotations

from tests.support.mutants import Mutant

MUTANTS = (
    Mutant(
        "a permit that was told once has arrived",
        "zactor/stateful/limits/ledger.py",
        "if each.told_in in (0, number)]",
        "if not each.told_in]",
    ),
    Mutant(
        "a permit that comes late is still good",
        "zactor/stateful/limits/holder.py",
        "        void_ns = start_ns + (tolerance_ns or UNUSED_NS)\n",
        "        void_ns = start_ns + UNUSED_NS\n",
    ),
    Mutant(
        "a restart forgets the pause of a key that has waiters",
        "zactor/stateful/limits/ledger.py",
        "(row for row in rows if isinstance(row, PauseRow))",
        "(row for row in rows if isinstance(row, PauseRow) and row.key not in self.order.keys)",
    ),
    Mutant(
        "a process without a connection has ended",
        "zactor/kernel/delivery/peers.py",
        "entry.incarnation > incarnation or not entry.reachable",
        "entry.incarnation > incarnation or not self.links[process].is_open",
    ),
)
