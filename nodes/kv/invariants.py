"""Invariants of key-value stores, checked when a simulation is at rest. See `zactor.judges.invariants`."""

from __future__ import annotations

from collections.abc import Mapping

from zactor.actor import Actor
from zactor.judges.subjects import about
from zactor.replication.consensus.judging import groups
from zactor.replication.member import Member

from .store import Store


@about(Member)
def leases_end(actors: Mapping[str, Actor]) -> str | None:
    """Return the violation if a store still has leases after all clients have stopped renewing them, or None.

    Only the replicas with a group's latest revision are checked, since a removed replica gets no entries.
    """
    for group in groups(actors, Member):
        stores = {name: each.hosted for name, each in group.items() if isinstance(each.hosted, Store)}
        last = max((store.revision for store in stores.values()), default=0)
        for name, store in stores.items():
            if store.revision == last and store.leases.by_id:
                return f"{name} has {len(store.leases.by_id)} leases, although no client is left to renew them"
    return None
