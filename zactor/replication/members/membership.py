"""Who belongs to a group, and why a node is out. All rules stand here, for Raft and for Paxos. Pure.

A node of the topology that is no member either waits to be added, or was taken out on purpose. A peer that was down or
paused has not seen which. So each configuration in the log names the nodes that are *kept out*, and the number of the
topology that it was made for (`zactor.kernel.actors.topology_stamp`). Every leader has the latest configuration, and
so needs no memory of its own:

1. The leader makes the members equal to its topology, less the nodes that are kept out.
2. The entry that removes a node for an operator also keeps that node out. The node stays out until an operator lets it
   in, or until it leaves the topology. A node that has entered a later topology has left meanwhile, seen or not.
3. A leader whose topology is older than the configuration's concludes nothing from its links. It still obeys operators.

By rule 3 the numbers in the log never fall. So if a topology lacks a node that is kept out, the node has left after its
removal, and rule 2 undoes no removal by mistake.

`regrouping.py` carries the plans out. `followed.py` covers the configurations that do not say who is kept out.
"""

from __future__ import annotations

from collections.abc import Iterable
from collections.abc import Set as AbstractSet
from typing import NamedTuple

import msgspec

from zactor.kernel.actors.topology_stamp import TopologyStamp

GROUP_LINKS = ("peers", "acceptors")
"""The links of a member that lead to the other nodes of its group."""


class KeptOut(msgspec.Struct, frozen=True, array_like=True):
    """A part of a configuration: the sorted `nodes` that are kept out, as of the topology `number` of a `series`."""

    nodes: tuple[str, ...] = ()
    series: int = 0
    number: int = 0

    def plus(self, nodes: Iterable[str]) -> KeptOut:
        """Return a copy that keeps these nodes out, too."""
        return KeptOut(tuple(sorted({*self.nodes, *nodes})), self.series, self.number)

    def minus(self, nodes: Iterable[str]) -> KeptOut:
        """Return a copy that no longer keeps these nodes out."""
        return KeptOut(tuple(sorted(set(self.nodes).difference(nodes))), self.series, self.number)

    def needs_entry(self, before: KeptOut) -> bool:
        """Return whether this has to replace `before` even if the members stay. Without nodes the number can wait."""
        return self != before and bool(self.nodes or before.nodes)


class MembershipPlan(NamedTuple):
    """The nodes that a leader has to add and to remove, and the `kept_out` of its next configuration."""

    adding: frozenset[str]
    removing: frozenset[str]
    kept_out: KeptOut


def plan(
    members: AbstractSet[str],
    kept_out: KeptOut,
    linked: AbstractSet[str],
    stamp: TopologyStamp | None,
    *,
    going: AbstractSet[str] = frozenset(),
    coming: AbstractSet[str] = frozenset(),
) -> MembershipPlan:
    """Return the way from the latest configuration to the leader's topology, which has the nodes `linked`.

    `stamp` is None while the leader's links are changing. An operator takes the nodes `going` out, and lets the nodes
    `coming` in.
    """
    if stamp is None or (stamp.series == kept_out.series and stamp.number < kept_out.number):  # rule 3
        return MembershipPlan(
            frozenset(coming - members), frozenset(going & members), kept_out.plus(going).minus(coming)
        )
    still_out = {node for node in kept_out.nodes if not _has_returned(node, kept_out, stamp)}
    out = ((still_out | going) & linked) - coming  # rule 2
    wanted = linked - out  # rule 1
    is_done = wanted == members and out == still_out == {*kept_out.nodes}
    after = kept_out if is_done else KeptOut(tuple(sorted(out)), stamp.series, stamp.number)
    return MembershipPlan(frozenset(wanted - members), frozenset(members - wanted), after)


def _has_returned(node: str, kept_out: KeptOut, stamp: TopologyStamp) -> bool:
    """Return whether a node is known to have entered the topology after that of `kept_out`."""
    number = kept_out.number if stamp.series == kept_out.series else 0  # all changes of another series are later
    return stamp.entered.get(node, 0) > number
