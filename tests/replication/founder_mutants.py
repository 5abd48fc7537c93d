"""A bug in the founding of a group, for `bin/fuzz replication/founders`."""

from __future__ import annotations

from tests.support.mutants import Mutant

MUTANTS = (
    Mutant(
        "a peer ignores the founders of others",
        "zactor/replication/members/identity.py",
        "peer if peer is not None and peer.founders == founders else None",
        "peer",
    ),
)
