"""The configuration of a Raft group: who votes, and what a majority is (paper 6; thesis 4).

Peers cannot all switch to a new configuration at the same moment. On the way from three voters to five, two of the old
three and three of the new five could elect two leaders for one term (Figure 10). There are two safe ways:

- If only one voter is added or removed, each old majority overlaps each new majority (thesis 4.1).
- A larger change passes through *joint consensus*, C-old,new, in which each decision needs both majorities.

A *learner* gets all entries and has no vote. A new peer catches up as a learner, and so delays no commit (4.2.1).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import TypeAlias

import msgspec

from zactor.replication.members.identity import node_of

NOT_NOW = "the members cannot be changed now"
"""The beginning of each refusal after which the operator's command tries again."""


class Members(msgspec.Struct, frozen=True, array_like=True):
    """A configuration, as sorted identities. In joint consensus `voters` is C-new, and `outgoing` is C-old."""

    voters: tuple[str, ...]
    learners: tuple[str, ...] = ()
    outgoing: tuple[str, ...] = ()

    @property
    def is_joint(self) -> bool:
        """Whether this configuration is C-old,new."""
        return bool(self.outgoing)

    @property
    def all(self) -> tuple[str, ...]:
        """All members that get entries, once each."""
        return tuple(dict.fromkeys((*self.voters, *self.outgoing, *self.learners)))

    def is_voter(self, name: str) -> bool:
        """Return whether a member's vote counts."""
        return name in self.voters or name in self.outgoing

    def agree(self, has: Callable[[str], bool]) -> bool:
        """Return whether `has` is true for a majority, or for both majorities while joint."""
        return _majority(self.voters, has) and (not self.outgoing or _majority(self.outgoing, has))

    def refuse(self, has_not: Callable[[str], bool]) -> bool:
        """Return whether `has_not` is true for so many members that no majority is possible."""
        return _no_majority(self.voters, has_not) or (bool(self.outgoing) and _no_majority(self.outgoing, has_not))

    def agreed(self, value: Callable[[str], int]) -> int:
        """Return the highest number that a majority has reached, or both majorities while joint."""
        reached = _reached(self.voters, value)
        return min(reached, _reached(self.outgoing, value)) if self.outgoing else reached

    def towards(self, voters: Iterable[str], learners: Iterable[str]) -> Members:
        """Return the next configuration on the way to these members: joint, if more than one voter differs."""
        after = Members(tuple(sorted(voters)), tuple(sorted(learners)))
        if len(set(after.voters) ^ set(self.voters)) <= 1:
            return after
        return Members(after.voters, after.learners, self.voters)

    def settled(self) -> Members:
        """Return the C-new that follows this joint configuration."""
        return Members(self.voters, self.learners)


def _majority(voters: tuple[str, ...], has: Callable[[str], bool]) -> bool:
    return 2 * sum(map(has, voters)) > len(voters)


def _no_majority(voters: tuple[str, ...], has_not: Callable[[str], bool]) -> bool:
    return 2 * sum(map(has_not, voters)) >= len(voters)


def _reached(voters: tuple[str, ...], value: Callable[[str], int]) -> int:
    """Return the lower median: a majority of the voters has this value or a higher one."""
    return sorted(map(value, voters))[(len(voters) - 1) // 2]


# --- the configurations for a new group, and for a node that comes or goes
NodeOf: TypeAlias = Callable[[str], str]
"""A function that returns the node of an identity."""


def first_members(tokens: Mapping[str, int]) -> Members:
    """Return the configuration of a new group, in which every founder votes."""
    return Members(tuple(sorted(tokens)))


def identity_of(members: Members, node: str, node_of: NodeOf = node_of) -> str:
    """Return the identity under which a node is a member; for any other node, the node's name."""
    return next((name for name in members.all if node_of(name) == node), node)


def with_newcomer(
    members: Members, identity: str, node_of: NodeOf = node_of
) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the voters and the learners after `identity` has replaced its node's former identity, as a learner.

    A peer that has lost its disk has forgotten its votes. The peer must not vote under the old identity, and so joins
    under a new identity, which replaces the old (thesis 3.8; `zactor.replication.members.identity`).
    """
    voters, learners = without_node(members, node_of(identity), node_of)
    return voters, (*learners, identity)


def without_node(members: Members, node: str, node_of: NodeOf = node_of) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return voters and learners after a node was removed."""
    voters = tuple([name for name in members.voters if node_of(name) != node])
    learners = tuple([name for name in members.learners if node_of(name) != node])
    return voters, learners
