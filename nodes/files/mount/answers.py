"""The questions of a mount about names and attributes, and the answers that need not be asked again.

Each answer names the index of the log that it shows. All kept answers have one index, so any new answer with that index
confirms all of them, and any other drops them. That serves two ends:

- Without `--cache`, a system call must see all that was done before it. But the kernel looks up each name of a path by
  itself. Only the first step of such a *walk* must ask: the answers that it confirms are as new as the call. It
  also asks for the folders that the last walk has gone through, since any change has dropped those answers.
- With `--cache`, answers serve for so long after they were last confirmed. A missing name is always asked for.
"""

from __future__ import annotations

import errno
import time

from ..messages import FileGone, OtherEra
from ..operations import Entries, Found, GetEntries, GetEntry, GetWay, Stat, Way
from .nodes import Node
from .remote import Remote, Seen

ANSWERS_MAX = 200_000
"""The most answers that are kept, in about 60 MB. A full table is cleared."""

WAY_MAX = 8
"""The most names of one question. Together they fit into a path."""


class Answers:
    """Asks for names and attributes. Answers serve for `cache_s` seconds."""

    def __init__(self, remote: Remote, cache_s: float) -> None:
        self.cache_s = cache_s
        self._remote = remote
        self._kept: dict[tuple[int, str], Found] = {}  # by folder and name, and by id and ""
        self._state = (0, 0, 0)  # of all kept answers: era, `Remote.changes`, index
        self._confirmed_s = 0.0
        self._last_steps: dict[int, Stat] = {}  # by folder: the folder in it that was looked up last

    @property
    def valid_s(self) -> float:
        """For how long the kept answers may still serve."""
        return max(0.0, self._confirmed_s + self.cache_s - time.monotonic())

    def kept(self, node: Node, name: str, *, is_in_walk: bool = False) -> Seen | None:
        """Return the answer about a name in a folder, or with "" about the node itself, if one may still serve."""
        era, changes, _ = self._state
        found = self._kept.get((node.id, name))
        if found is None or changes != self._remote.changes or node.era not in (0, era):
            return None
        may_serve = found.stat is not None and self.valid_s > 0 if self.cache_s else is_in_walk
        return Seen(found, changes) if may_serve else None

    async def find(self, node: Node, name: str, *, is_in_walk: bool = False) -> Seen:
        """Return what `kept` returns, or else ask."""
        return self.kept(node, name, is_in_walk=is_in_walk) or await self.ask(node, name)

    async def ask(self, node: Node, name: str) -> Seen:
        """Ask the metadata server about a name in a folder, or with "" about the node itself."""
        remote = self._remote
        asked_s = time.monotonic()
        changes = remote.changes
        way = self._likely_way(node.id, name)
        async with remote.calling(node):
            try:
                if len(way) > 1:
                    steps = (await remote.metadata.query(GetWay(node.era, node.id, "/".join(way)), Way)).steps
                else:
                    steps = (await remote.metadata.query(GetEntry(node.era, node.id, name), Found),)
            except OtherEra:
                self._end_era(node.era)
                raise
            except FileGone:
                if self.cache_s:  # after ESTALE the kernel walks the path again, past its cache
                    raise OSError(errno.ESTALE, "the folder was removed", str(node)) from None
                raise
        seen = Seen(steps[0], changes)
        if self.learn(seen, asked_s):
            self._keep((node.id, name), steps[0])
            for step_name, step in zip(way[1:], steps[1:], strict=False):
                self._keep((step.folder, step_name), step)
        return seen

    def note_step(self, folder: Node, stat: Stat) -> None:
        """Remember that a walk has found `stat` in a folder. With a cache the kernel remembers that itself."""
        if stat.kind == "folder" and not self.cache_s:
            if len(self._last_steps) >= ANSWERS_MAX:
                self._last_steps.clear()
            self._last_steps[folder.id] = stat

    def _likely_way(self, folder: int, name: str) -> list[str]:
        """Return `name`, and the folders that have followed it in the last walk."""
        way = [name]
        step = self._last_steps.get(folder)
        if step is not None and step.name == name:
            while len(way) < WAY_MAX and (step := self._last_steps.get(step.id)) is not None:
                way.append(step.name)
        return way

    async def entries(self, folder: Node) -> tuple[Found, list[Stat]]:
        """Return a folder and all its entries, and keep an answer for each."""
        remote = self._remote
        items: list[Stat] = []
        async with remote.calling(folder) as progress:
            while True:
                asked_s = time.monotonic()
                changes = remote.changes
                after = items[-1].name if items else ""
                answer = await remote.metadata.query(GetEntries(folder.era, folder.id, after), Entries)
                found = answer.found
                if self.learn(Seen(found, changes), asked_s):
                    for stat in answer.page.items:
                        self._keep((folder.id, stat.name), Found(found.era, found.index, stat, folder.id))
                items += answer.page.items
                if not answer.page.more:
                    return found, items
                progress(len(items))

    def learn(self, seen: Seen, asked_s: float) -> bool:
        """Confirm or drop the kept answers by one whose question began at `asked_s`. Return whether it may be kept."""
        found = seen.found
        self._remote.era = found.era
        state = (found.era, seen.changes, found.index)
        if seen.changes != self._remote.changes or (found.era == self._state[0] and state < self._state):
            return False
        if state != self._state:
            self._kept.clear()
            self._state = state
        self._confirmed_s = max(self._confirmed_s, asked_s)
        return True

    def _keep(self, key: tuple[int, str], found: Found) -> None:
        if len(self._kept) >= ANSWERS_MAX:
            self._kept.clear()
        self._kept[key] = found
        if found.stat is not None:
            self._kept[found.stat.id, ""] = found

    def _end_era(self, era: int) -> None:
        """Make all nodes of an era stale. The next question about the root learns the new era."""
        if self._remote.era == era:
            self._remote.era = 0
            self._kept.clear()
