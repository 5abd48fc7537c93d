"""The questions of a mount about names and attributes, and the answers that need not be asked again.

Each answer names the index of the log that it shows. All kept answers have one index, so any new answer with that index
confirms all of them, and any other drops them. That serves two ends:

- Without `--cache`, a system call must see all that was done before it. But the kernel looks up each name of a path by
  itself. Only the first step of such a *walk* must ask: the answers that it confirms are as new as the call. It
  also asks for the folders that the last walk has gone through, since any change has dropped those answers. If
  that walk has missed a name, as a program does that makes file after file, it asks for the names in that folder, too.
- With `--cache`, answers serve for so long after they were last confirmed. A missing name is always asked for.
"""

from __future__ import annotations

import errno
import time
from typing import NamedTuple

from ..escaping import spell
from ..messages import FileGone, OtherEra
from ..operations import Entries, Found, GetEntries, GetEntry, GetWay, Stat, Way
from ..paths import NAME_SIZE_MAX
from .nodes import Node
from .remote import Remote, Seen

ANSWERS_MAX = 200_000
"""The most answers that are kept, in about 60 MB. A full table is cleared."""

WAY_MAX = 8
"""The most names of one question. Together they fit into a path."""


class _State(NamedTuple):
    """The moment that an answer shows. Within an era, a later one is greater. `changes` is `Remote.changes`."""

    era: int
    changes: int
    log_index: int


class Answers:
    """Asks for names and attributes. Answers serve for `cache_s` seconds."""

    def __init__(self, remote: Remote, cache_s: float) -> None:
        self.cache_s = cache_s
        self._remote = remote
        self._kept: dict[tuple[int, str], Found] = {}  # by folder and name, and by id and ""
        self._names: dict[int, frozenset[str]] = {}  # by folder: all its names, kept like an answer
        self._state = _State(0, 0, 0)  # of all kept answers
        self._confirmed_s = 0.0
        self._last_steps: dict[int, Stat] = {}  # by folder: the folder in it that was looked up last
        self._missed_in = 0  # the folder in which a name was missing, unless a file was found there since

    @property
    def valid_s(self) -> float:
        """For how long the kept answers may still serve."""
        return max(0.0, self._confirmed_s + self.cache_s - time.monotonic())

    def kept(self, node: Node, name: str, *, is_in_walk: bool = False) -> Seen | None:
        """Return the answer about a name in a folder, or with "" about the node itself, if one may still serve."""
        state = self._state
        if state.changes != self._remote.changes or node.era not in (0, state.era):
            return None
        found = self._kept.get((node.id, name))
        if found is None and self._is_known_to_lack(node.id, name):
            found = Found(state.era, state.log_index, None, node.id)
        if found is None:
            return None
        if self.cache_s:
            may_serve = found.stat is not None and self.valid_s > 0
        else:
            may_serve = is_in_walk
        return Seen(found, state.changes) if may_serve else None

    def _is_known_to_lack(self, folder: int, name: str) -> bool:
        names = self._names.get(folder)
        if names is None or not name or name in names:
            return False
        return len(spell(name).encode()) <= NAME_SIZE_MAX  # a longer name has another error

    async def find(self, node: Node, name: str, *, is_in_walk: bool = False) -> Seen:
        """Return what `kept` returns, or else ask."""
        return self.kept(node, name, is_in_walk=is_in_walk) or await self.ask(node, name)

    async def ask(self, node: Node, name: str) -> Seen:
        """Ask the metadata server about a name in a folder, or with "" about the node itself."""
        remote = self._remote
        asked_s = time.monotonic()
        changes = remote.changes
        folders = self._likely_folders(node.id, name)
        wants_names = bool(folders) and folders[-1].id == self._missed_in
        names = [each.name for each in folders] or [name]
        async with remote.calling(node):
            try:
                if len(names) > 1 or wants_names:
                    question = GetWay(node.era, node.id, "/".join(names), wants_names, knows_links=True)
                    way = await remote.metadata.query(question, Way)
                else:
                    found = await remote.metadata.query(GetEntry(node.era, node.id, name, knows_links=True), Found)
                    way = Way((found,))
            except OtherEra:
                self._end_era(node.era)
                raise
            except FileGone as error:
                if self.cache_s:  # after ESTALE the kernel walks the path again, past its cache
                    self._drop_all()
                    raise OSError(errno.ESTALE, "the folder was removed", str(node)) from error
                raise
        seen = Seen(way.steps[0], changes)
        if self.learn(seen, asked_s):
            self._keep_way(node.id, names, way)
        return seen

    def _keep_way(self, folder: int, names: list[str], way: Way) -> None:
        for name, step in zip(names, way.steps, strict=False):
            self._keep((folder, name), step)
            if step.stat is not None:
                folder = step.stat.id
        if way.names is not None:
            self._names = {folder: frozenset(way.names.split("/"))}

    def note_step(self, folder: Node, stat: Stat | None) -> None:
        """Remember what a walk has found in a folder. With a cache the kernel remembers the folders itself."""
        if self.cache_s:
            return
        if stat is None:
            self._missed_in = folder.id
        elif stat.kind == "folder":
            if len(self._last_steps) >= ANSWERS_MAX:
                self._last_steps.clear()
            self._last_steps[folder.id] = stat
        elif self._missed_in == folder.id:
            self._missed_in = 0

    def _likely_folders(self, folder: int, name: str) -> list[Stat]:
        """Return the folder that had `name` in the last walk, if any, and those that have followed it."""
        step = self._last_steps.get(folder)
        if step is None or step.name != name:
            return []
        folders: list[Stat] = []
        while step is not None and len(folders) < WAY_MAX:
            folders.append(step)
            step = self._last_steps.get(step.id)
        return folders

    async def entries(self, folder: Node) -> tuple[Found, list[Stat]]:
        """Return a folder and all its entries, and keep an answer for each."""
        remote = self._remote
        items: list[Stat] = []
        async with remote.calling(folder) as progress:
            while True:
                asked_s = time.monotonic()
                changes = remote.changes
                after = items[-1].name if items else ""
                answer = await remote.metadata.query(
                    GetEntries(folder.era, folder.id, after, knows_links=True), Entries
                )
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
        state = _State(found.era, seen.changes, found.index)
        is_overtaken = state.era == self._state.era and state < self._state
        if is_overtaken or seen.changes != self._remote.changes:
            return False
        if state != self._state:
            self._drop_all()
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
            self._drop_all()

    def _drop_all(self) -> None:
        self._kept.clear()
        self._names.clear()
