"""Finds the settings and links of Paxos's roles that are unsafe, senseless or have no effect, for `zactor check`."""

from __future__ import annotations

from collections.abc import Iterator

from zactor.actor import NodeConfig
from zactor.replication.idle_settings import idle_settings_of_member, others_of
from zactor.replication.member import ServingMember

NEVER_LEAD = ("paxos.acceptor", "paxos.learner")


def disjoint_quorums(placed: NodeConfig, acceptor_count: int) -> Iterator[str]:
    """Yield a sentence for each proposer whose phase 2 need not intersect phase 1 of the proposer `placed`."""
    majority = acceptor_count // 2 + 1
    phase1 = _phases(placed)[0] or majority
    for other in others_of(placed):
        phase2 = _phases(other)[1] or majority
        if other.kind not in NEVER_LEAD and phase1 + phase2 <= acceptor_count:
            yield (
                f"its phase1 of {phase1} and the phase2 of {phase2} of {other.name} need not intersect in "
                f"{acceptor_count} acceptors, so two values could be chosen: expected the same phase1 and phase2 in "
                "all roles; a node that has run with others must begin with an empty folder"
            )


def idle_settings_of_role(placed: NodeConfig, *, is_proposer: bool) -> Iterator[str]:
    """Yield a sentence for each setting or link of a node that cannot be what its operator wants."""
    yield from idle_settings_of_member(placed)
    others = others_of(placed)
    proposers = [other for other in others if other.kind not in NEVER_LEAD]
    if not is_proposer:
        if not proposers:
            yield "none of its peers is a proposer, so nobody leads; link a paxos.proposer"
        if placed.settings.get("lease", ServingMember.lease) != ServingMember.lease:
            yield "its lease has no effect: only a leader ends sessions, and a learner never leads"
    elif "acceptors" in placed.links and (
        unknown := [name for name in placed.instances[1:] if name not in placed.links["peers"]]
    ):
        yield f"its link peers lacks {', '.join(unknown)}, so its replicas get no heartbeats, and depose each other"
    for other in proposers:
        if _phases(other) != _phases(placed) and (is_proposer or any(_phases(placed))):
            effect = "the quorums depend on who leads" if is_proposer else "they have no effect"
            yield f"its phase1 and phase2 differ from those of {other.name}, so {effect}; write the same in all roles"


def _phases(placed: NodeConfig) -> tuple[int, int]:
    return placed.settings.get("phase1", 0), placed.settings.get("phase2", 0)
