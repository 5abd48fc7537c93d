"""Names of the members of a group.

A peer that has forgotten its promises (see `zactor.replication.identity`) never votes under its old name, but asks to
be added under a new one (thesis 4.4).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TypeAlias

from zactor.replication.identity import node_of

from .members import Members

NodeOf: TypeAlias = Callable[[str], str]
"""A function that returns the node of a member."""


def first_members(tokens: Mapping[str, int]) -> Members:
    """Return the members of a new group: all vote."""
    return Members(tuple(sorted(tokens)))


def identity_of(members: Members, node: str, node_of: NodeOf = node_of) -> str:
    """Return the name with which a node is a member, or its own if it is none."""
    return next((name for name in members.all if node_of(name) == node), node)


def with_newcomer(
    members: Members, identity: str, node_of: NodeOf = node_of
) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return voters and learners after a node was added as a learner with a new name, which replaces all its others."""
    voters, learners = without_node(members, node_of(identity), node_of)
    return voters, (*learners, identity)


def without_node(members: Members, node: str, node_of: NodeOf = node_of) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return voters and learners after a node was removed."""
    voters = tuple([name for name in members.voters if node_of(name) != node])
    return voters, tuple([name for name in members.learners if node_of(name) != node])
