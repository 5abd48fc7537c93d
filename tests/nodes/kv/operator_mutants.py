"""Bugs that only the faults of operators find, for `bin/fuzz raft/operators paxos/operators`.

A name begins with the fault that is needed.
"""

from __future__ import annotations

from tests.support.mutants import Mutant

BOOTSTRAP, REGROUPING = (f"zactor/replication/{stem}.py" for stem in ("members/bootstrap", "members/regrouping"))

SHARED = (
    Mutant(
        "old_folder: an older copy that has caught up stays out of elections",
        BOOTSTRAP,
        "(has_caught_up or not doubt.because)",
        "(not doubt.because)",
    ),
    Mutant(
        "remove: a peer counts as alive again one timeout after it has ended",
        REGROUPING,
        "contact.heard_ns > max(since_ns, self._down_ns.get(contact.node, since_ns))",
        "(contact.heard_ns > since_ns or contact.node in self._down_ns)"
        " and self._down_ns.get(contact.node, 0) < max(contact.heard_ns, since_ns)",
    ),
    Mutant(
        "replicas: a running peer links only first members",
        "zactor/replication/members/roster.py",
        "for other in others}",
        "for other in others if not member.has_group or other.name in self._identity_file.known.genesis}",
    ),
    Mutant(
        "recover: a group that went back before keeps its identity",
        BOOTSTRAP,
        "next_lineage(self.known.lineage, actor.wall_ns(), actor.applied)",
        "self.known.lineage or next_lineage(self.known.lineage, actor.wall_ns(), actor.applied)",
    ),
    Mutant(
        "restore: the save of a group that was restored before keeps its revisions",
        BOOTSTRAP,
        "setback.wall_ns != known.restored_ns",
        "not known.restored_ns",
    ),
    Mutant(
        "restore: watchers are not told",
        "zactor/replication/requests/session_records.py",
        "Skipped(count, is_rewind=True, floor=floor)",
        "Skipped(count, floor=floor)",
    ),
)

RAFT = (
    Mutant(
        "lose_folder: only the first name of a node is replaced",
        "nodes/raft/membership.py",
        "with_newcomer(raft.members, message.identity, self._roster.node_of)",
        "with_newcomer(raft.members, message.identity, lambda name: node if name == message.identity else name)",
    ),
    *SHARED,
)

PAXOS = (
    Mutant(
        "lose_folder: only the first acceptors are replaced",
        "nodes/paxos/regrouping.py",
        "node in after or node in adding",
        "(node in after and actor.core.configs.known[-1].first_slot == 1) or node in adding",
    ),
    *SHARED,
)
