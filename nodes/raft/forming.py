"""The configurations for a new group, and for a node that comes or goes.

A peer that has lost its disk has forgotten its votes. The peer must not vote under the old identity, and so joins under
a new identity, which replaces the old (thesis 3.8; `zactor.replication.identity`).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TypeAlias

from zactor.replication.identity import node_of

from .members import Members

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
    """Return the voters and the learners after `identity` has replaced its node's former identity, as a learner."""
    voters, learners = without_node(members, node_of(identity), node_of)
    return voters, (*learners, identity)


def without_node(members: Members, node: str, node_of: NodeOf = node_of) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return voters and learners after a node was removed."""
    voters = tuple([name for name in members.voters if node_of(name) != node])
    learners = tuple([name for name in members.learners if node_of(name) != node])
    return voters, learners
