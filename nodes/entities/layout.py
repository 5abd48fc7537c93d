"""The layout: which processes hold the copies of each shard, and which process should lead. Pure.

Dealing shards by `shard % n` would move nearly all copies whenever n changes. So the layout for n processes is made
from the layout for n - 1, and only the new process gets copies. The copies of a shard are spread over the zones first,
and over the processes second.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence
from functools import lru_cache
from typing import TypeAlias

Layout: TypeAlias = tuple[tuple[int, ...], ...]
"""For each shard, the numbers of the processes with a copy. The first one is the preferred leader."""

FOUNDER = 0
"""The process that decides on the founding of a node: see `founding.py`."""


@lru_cache(maxsize=64)
def layout(zones: tuple[str, ...], shards: int, copies: int) -> Layout:
    """Return the layout for processes in these zones. With fewer processes than `copies`, each has every shard."""
    rows: list[list[int]] = [[] for _ in range(shards)]
    for new in range(len(zones)):
        if new < copies:
            for row in rows:
                row.append(new)
        else:
            _take_copies(rows, zones, new)
        _spread_leaders(rows, range(new + 1))
    return tuple(map(tuple, rows))


@lru_cache(maxsize=64)
def without(start: Layout, zones: tuple[str, ...], gone: frozenset[int]) -> Layout:
    """Return a layout in which others have the copies of the processes `gone`. A copy without a free process stays."""
    if not gone:
        return start
    rows = [list(row) for row in start]
    load = Counter(number for row in rows for number in row)
    left = [number for number in range(len(zones)) if number not in gone]
    for row in rows:
        for old in sorted(gone.intersection(row)):
            kept = [zones[number] for number in row if number not in gone]
            free = [(kept.count(zones[number]), load[number], number) for number in left if number not in row]
            if free:
                _, _, new = min(free)  # the fewest copies of this shard in its zone first, then the least load
                row[row.index(old)] = new
                load[new] += 1
    return led_by(tuple(map(tuple, rows)), frozenset(left))


@lru_cache(maxsize=64)
def led_by(start: Layout, able: frozenset[int]) -> Layout:
    """Return the same copies with leaders among the processes `able`, where a shard has one of them."""
    rows = [sorted(row, key=lambda number: number not in able) for row in start]
    _spread_leaders(rows, able)
    return tuple(map(tuple, rows))


def _take_copies(rows: list[list[int]], zones: Sequence[str], new: int) -> None:
    """Give a new process the copies that are safer in the new zone, and then a share from the fullest processes."""
    load = Counter(number for row in rows for number in row)
    leads = Counter(row[0] for row in rows)
    offers: dict[tuple[int, int], list[tuple[int, int]]] = {}  # shard and place, by the gain and the old process
    for shard, row in enumerate(rows):
        row_zones = [zones[number] for number in row]
        for place, old in enumerate(row):
            gain = 0 if zones[old] == zones[new] else row_zones.count(zones[old]) - 1 - row_zones.count(zones[new])
            offers.setdefault((gain, old), []).append((shard, place))
    while True:
        # A gain is how many fewer copies of the shard would share a zone. Without one, a move must even out the load.
        good = [(gain, old) for gain, old in offers if gain > 0 or (gain == 0 and load[old] > load[new] + 1)]
        if not good:
            return
        best = max([(gain, load[old]) for gain, old in good])
        ranked = []
        for gain, old in good:
            if (gain, load[old]) != best:
                continue
            should_give_lead = leads[old] > leads[new] + 1
            for shard, place in offers[gain, old]:
                suits_leads = (place == 0) == should_give_lead  # the first place of a row leads
                if new not in rows[shard]:
                    ranked.append((suits_leads, shard, place))
        if not ranked:  # the new process has all those shards by now
            offers = {(gain, old): each for (gain, old), each in offers.items() if (gain, load[old]) != best}
            continue
        _, shard, place = max(ranked)
        old = rows[shard][place]
        rows[shard][place] = new
        load.update({old: -1, new: 1})
        if place == 0:
            leads.update({old: -1, new: 1})


def _spread_leaders(rows: list[list[int]], able: Collection[int]) -> None:
    """Pass leadership on until no process could give one to a process that leads two fewer."""
    while True:
        led: dict[int, list[list[int]]] = {number: [] for number in sorted(able)}
        for row in rows:
            led.get(row[0], []).append(row)  # the rows themselves: `_pass_on` reorders them in place
        fewest = min(map(len, led.values()), default=0)
        busy = [number for number in led if len(led[number]) > fewest + 1]
        for number in sorted(busy, key=lambda each: -len(led[each])):
            if _pass_on(led, number):
                break  # `led` is outdated now
        else:
            return


def _pass_on(led: dict[int, list[list[int]]], start: int) -> bool:
    """Carry out the shortest chain of handovers from `start` to a process that leads two shards fewer."""
    chains: dict[int, list[tuple[list[int], int]]] = {start: []}  # by process: each row and its new leader on the way
    queue = [start]
    for giver in queue:  # a breadth-first search: the list grows during the loop
        for row in led[giver]:
            for taker in row:
                if taker in led and taker not in chains:
                    chains[taker] = [*chains[giver], (row, taker)]
                    queue.append(taker)
        end = min(chains, key=lambda number: len(led[number]))
        if len(led[end]) + 1 < len(led[start]):
            for row, taker in chains[end]:
                row.insert(0, row.pop(row.index(taker)))
            return True
    return False
