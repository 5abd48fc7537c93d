"""The founding of a node's groups, which happens once. Pure: `founder.py` carries these rules out.

An empty folder does not show whether the node is new or the folder was lost. If an empty process simply began new
groups, a lost disk would look like a node without entities. So a founding has three phases:

1. The founder hears from every process that the node is not open. The founder draws a `genesis`, and plans which
   process creates each group.
2. The other processes write the genesis down. Each creates its groups, which then get their other copies. Nothing is
   served yet, so the founder may begin again, with another genesis, if a folder is lost meanwhile.
3. The founder asks the others to open the node. Each process writes that down, the founder after at least one other.
   Shards serve.

So two folders know of an open node before the node has data, and empty processes cannot found the node again.

A process whose folder was lost could create a group for the second time. So the plan names one *start* of a process,
which does its part once. If a start ends before that, the group is missing, and the founder begins again.

With imported rows, there is no plan. The founder then creates all groups before it
draws the genesis, and they move to their places.
"""

from __future__ import annotations

from typing import Literal

import msgspec
from msgspec.structs import replace

from .census import Census
from .layout import FOUNDER


class PlacementMemory(msgspec.Struct, frozen=True):
    """The file of a process. Only `PlacementFile.write` changes it."""

    shards: int  # of the node, which never change after the founding
    genesis: int = 0  # the token of the founding to which this folder belongs, or 0
    is_open: bool = False  # that founding is final, and shards may have served
    has_rows: bool = False  # the groups were founded with imported rows, so they must not be founded again
    is_lost: bool = False  # this folder replaces one that was lost, and does not have its copies yet
    zones: dict[int, str] = {}  # by process: each zone that is known
    drained: tuple[int, ...] = ()  # the other processes that get no copies


def next_in_founding(memory: PlacementMemory, census: Census) -> PlacementMemory | Literal["found", "undo"] | None:
    """Return the next action of a process: write this memory, found the groups, remove the copies, or wait."""
    if memory.is_open:
        return None
    present = census.present
    model = next((report for report in present.values() if report.is_open), None)
    if model is None and census.me != FOUNDER:
        model = present.get(FOUNDER)
    if model is not None and model.genesis:
        if memory.genesis not in (0, model.genesis):
            return "undo"
        wanted = replace(memory, genesis=model.genesis, is_open=model.is_open or model.opens)
        return wanted if wanted != memory else None
    if census.me != FOUNDER:
        return None
    if not memory.genesis:
        return None if obstacle(census) else "found"
    return replace(memory, is_open=True) if len(census.names) == 1 else None


def plan_founders(census: Census) -> tuple[int, ...]:
    """Return the start of the process that creates each group: its first leader. Empty if the founder creates all."""
    present = census.present
    if len(present) == 1 or census.wanted is None or not all(each.may_found for each in present.values()):
        return ()
    if any(each.held for each in present.values() if not each.genesis):  # the founder had begun without a plan
        return ()
    return tuple([present[row[0]].start for row in census.wanted])


def planned_here(memory: PlacementMemory, census: Census) -> list[int]:
    """Return the shards whose groups this process creates, by the plan for its genesis."""
    founder = census.reports.get(FOUNDER)
    if memory.is_open or founder is None or founder.genesis != memory.genesis:
        return []
    return [shard for shard, start in enumerate(founder.founders) if start == census.reports[census.me].start]


def obstacle(census: Census) -> str:
    """Return why the groups cannot be founded now, or ""."""
    present = census.present
    missing = census.names.keys() - present.keys()
    if missing:
        return f"waits for {census.listing(missing)}: all its processes must run before its shards are created"
    if len(present) < census.copies:
        return f"has {len(present)} processes for {census.copies} copies"
    if is_all_lost(census):
        lost = census.listing(number for number, report in present.items() if report.is_lost)
        fix = f"put them back, restore a backup, or begin empty with: zactor state recover {census.node} --empty"
        return f"has lost the folders of {lost}; {fix}"
    return ""


def is_all_lost(census: Census) -> bool:
    """Return whether the processes know nothing of the node only because their folders were lost."""
    reports = census.present.values()
    return 2 * sum(report.is_lost for report in reports) > len(reports) and not any(each.genesis for each in reports)


def may_open(memory: PlacementMemory, census: Census) -> bool:
    """Return whether the founder may ask the others to open the node."""
    if census.me != FOUNDER or not memory.genesis or memory.is_open:
        return False
    leaders = map(census.leader_of, range(census.shards))
    return memory.has_rows or all(found is not None and found.report.is_settled for found in leaders)


def has_failed(memory: PlacementMemory, census: Census) -> bool:
    """Return whether the founder should begin again: all processes answer, and a group has no majority."""
    if census.me != FOUNDER or not memory.genesis or memory.is_open or memory.has_rows or census.silent_ns:
        return False
    planned = set(census.reports[FOUNDER].founders)
    if any(each.start in planned and each.founded != memory.genesis for each in census.present.values()):
        return False
    return not all(map(census.has_majority, range(census.shards)))
