"""Mutants that only the faults of operators find, each as a patch, and the hunt for them.

python -m tests.nodes.kv.operator_mutants            # all of them, in the trials of Raft and Paxos
python -m tests.nodes.kv.operator_mutants restore    # those with this in their names

A name begins with the fault that is needed. `seed` finds the mutant in the trial of its algorithm.
"""

from __future__ import annotations

import sys

from tests.nodes.files.mutants import Mutant
from tests.support.mutation import ROOT, Ground, main

BOOTSTRAP, REGROUPING, SESSIONS = (f"zactor/replication/{stem}.py" for stem in ("bootstrap", "regrouping", "sessions"))

SHARED = (
    Mutant(
        "remove: a peer that is down counts as alive",
        REGROUPING,
        "if (has_answered or timeouts > 1) and heard_ns > max(since_ns, self._down_ns.get(node, since_ns))",
        "if has_answered or timeouts > 1",
    ),
    Mutant(
        "replicas: a new peer joins only if `up` says so",
        REGROUPING,
        "((self.eligible - self._actor.followed) | self._welcomed) - self.leaving",
        "self._welcomed - self.leaving",
    ),
    Mutant(
        "recover: the group keeps its identity",
        BOOTSTRAP,
        "await self.remember(lineage=lineage, followed=",
        "await self.remember(followed=",
    ),
    Mutant(
        "restore: revisions jump by a fixed number",
        BOOTSTRAP,
        "next_lineage(known.lineage, setback.wall_ns)",
        "next_lineage(known.lineage, 0)",
    ),
    Mutant(
        "restore: watchers are not told",
        SESSIONS,
        "Skipped(count, is_rewind=True)",
        "Skipped(count)",
    ),
)

RAFT = (
    Mutant(
        "lose_folder: only the first name of a node is replaced",
        "nodes/raft/membership.py",
        "with_newcomer(raft.members, message.identity, self._actor.node_of)",
        "with_newcomer(raft.members, message.identity, lambda name: node if name == message.identity else name)",
    ),
    Mutant(
        "old_folder: what an older copy lacks is owed in the next term",
        "nodes/raft/core.py",
        "self._owed = (self.term, index)",
        "self._owed = (self.term + 1, index)",
    ),
    *SHARED,
)

PAXOS = (
    Mutant(
        "lose_folder: an acceptor that has forgotten its promises is not replaced",
        "nodes/paxos/regrouping.py",
        "if node in after or node in adding}",
        "if node in adding}",
    ),
    Mutant(
        "old_folder: an older copy that has caught up stays out of elections",
        BOOTSTRAP,
        "(has_caught_up or not doubt.because)",
        "not doubt.because",
    ),
    *SHARED,
)

SEEDS: dict[str, tuple[int, ...]] = {"raft": (13, 6, 6, 17, 2, 1, 1), "paxos": (1, 3, 6, 38, 2, 1, 1)}
"""For each, the first of the seeds with its fault that finds it."""

MUTANTS = {
    name: tuple([mutant._replace(seed=seed) for mutant, seed in zip(mutants, SEEDS[name], strict=True)])
    for name, mutants in (("raft", RAFT), ("paxos", PAXOS))
}

TRIALS = {name: ROOT / "configs" / f"{name}-operators-trial.yaml" for name in MUTANTS}

STORIES = tuple(
    f"tests/{stem}.py" for stem in ("replication/test_operators", "replication/test_founders", "nodes/kv/test_rewinds")
)
"""They cause the same faults as a trial does, one by one."""

ACTORS = ("tests/replication", "tests/nodes/kv/test_client.py", "tests/nodes/kv/test_store.py")
"""With `test_peer.py`, the unit tests that run more than a pure core and its files."""


def units_of(name: str, mutant: Mutant) -> tuple[str, ...]:
    """Return the unit tests that can run the patched line. Those that draw faults at random are trials."""
    own = f"tests/nodes/{name}" + ("" if mutant.file.endswith("core.py") else "/test_peer.py")
    left_out = (*STORIES, *(f"tests/nodes/{name}/test_{stem}.py" for stem in ("at_random", "explorer", "trials")))
    return own, *ACTORS, *(f"--ignore={path}" for path in left_out), "-k=not whatever_goes_wrong", "-m=not live"


if __name__ == "__main__":
    for name, mutants in MUTANTS.items():
        for units in dict.fromkeys(units_of(name, each) for each in mutants):
            alike = [each for each in mutants if units_of(name, each) == units]
            main(sys.argv[1:], Ground(TRIALS[name], alike, units, STORIES))
