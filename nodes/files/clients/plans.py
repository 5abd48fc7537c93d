"""The plan of a copy or a move: each name with its target, checked before anything changes.

Copying names one by one can lose content although each step succeeds: two sources meet at one target, a target is a
source that was not read yet, or a link leads a file to a name that nobody gave. Comparing the paths as written does not
find these cases, since links give one place many paths. So the planner resolves each path to its *place*, the path
without links, and refuses a step if an earlier one has its place, or if a source is there. Steps act on places, so a
link that one step makes cannot redirect another one.

The commands, the trees of the clients and fsspec all plan here. Look at `TransferPlanner.add` first.
"""

from __future__ import annotations

import sys
from collections.abc import AsyncIterator, Mapping
from typing import Literal, Protocol

import msgspec

from zactor.errors import Refused

from ..messages import AlreadyExists, BadPath, IsAFolder, Loop, NotAFolder, NotFound
from ..operations import Stat
from ..paths import join

NEVER = sys.maxsize
"""The number of the step that reads a source which has no step."""


class LocalStat(msgspec.Struct, frozen=True):
    """A name of this computer, with the fields of `Stat` that a copy needs. `other` is a pipe, a socket or a device."""

    kind: Literal["file", "folder", "link", "other"]
    size: int
    mode: int
    target: str = ""


class TransferSide(Protocol):
    """The names at one end of a copy. Each method raises `Refused` or OSError."""

    async def stat(self, path: str, follow: bool) -> Stat | LocalStat:
        """Return the file, folder or link at a path."""

    async def entries(self, folder: str) -> Mapping[str, Stat | LocalStat | OSError]:
        """Return the entries of a folder by name, sorted. An entry that cannot be examined has its error."""

    async def place(self, path: str, follow: bool) -> str:
        """Return a path without links; a link at its end stays unless `follow`. Its last names need not exist."""


class TransferPair(msgspec.Struct, frozen=True):
    """A source, and the name of its copy."""

    source: str
    target: str
    follows: Literal["none", "files", "all"] = "none"
    """The links that are followed if the source is one. A link that leads nowhere is never followed."""
    is_named: bool = True
    """Whether the user gave the target itself. Only then may a folder be copied into a link to a folder."""
    depth: int | None = None
    """The levels below a folder that are copied; None for all."""


class TransferStep(msgspec.Struct, frozen=True):
    """One name to copy or move, from a place to a place. `found` is the source; `level` is 0 for that of the pair."""

    source: str
    target: str
    found: Stat | LocalStat
    level: int
    number: int


class RefusedStep(msgspec.Struct, frozen=True):
    """A name that is left out, with all below it. The text of the error has the name."""

    source: str
    target: str
    error: Exception


class TransferPlan(msgspec.Struct):
    """The steps of one pair, a folder before its content. A source that is at its target already has no step."""

    pair: TransferPair
    steps: list[TransferStep] = msgspec.field(default_factory=list)
    refused: list[RefusedStep] = msgspec.field(default_factory=list)


class _Candidate(msgspec.Struct, frozen=True):
    """A step that is not checked yet. `there` is what its target has now."""

    source: str
    target: str
    found: Stat | LocalStat | OSError
    there: Stat | LocalStat | OSError | None
    level: int


class TransferPlanner:
    """Plans the pairs of one command or call. `sources` and `targets` are one object for a copy within a file system.

    Args:
        verb: `move` takes each file and link away from its folder; `rename` takes a folder as one name.
        follows_files: Whether a link to a file within a folder is copied as that file.
        is_in_order: Whether the steps are taken one by one, up to the first failure. A step may then replace the source
            of an earlier one.
    """

    def __init__(
        self,
        sources: TransferSide,
        targets: TransferSide,
        verb: Literal["copy", "move", "rename"] = "copy",
        *,
        follows_files: bool = False,
        is_in_order: bool = False,
    ) -> None:
        self._sources = sources
        self._targets = targets
        self._verb = verb
        self._follows_files = follows_files
        self._is_in_order = is_in_order
        self._plans: list[TransferPlan] = []
        self._step_count = 0
        self._read_by: dict[str, int] = {}  # for each source, the number of the last step that needs it
        self._written_by: dict[str, TransferStep] = {}
        self._above: set[str] = set()  # the folders above the targets of pairs

    async def add(self, pair: TransferPair) -> None:
        """Plan a pair. Raises `Refused` or OSError if nothing of it can be done."""
        found = await self._sources.stat(pair.source, False)
        source = await self._sources.place(pair.source, False)
        if found.kind == "link" and pair.follows != "none":
            source, found = await self._followed(source, found, folders=pair.follows == "all")
        self._read_by.setdefault(source, NEVER)
        target, there = await self._target_of(pair, found)
        written = await self._targets.place(pair.target, False)
        is_below = target != source and target.startswith(join(source, ""))
        if is_below and found.kind == "folder" and self._sources is self._targets:
            if self._verb == "copy":
                raise BadPath(f"{pair.target}: a copy of {pair.source} cannot lie below it")
            raise Loop(f"{pair.target} is below {pair.source}: a folder cannot be moved into itself")
        self._claim_folders(target, pair)
        if written != target:
            self._claim_link(TransferStep(source, written, found, 0, self._step_count))
        plan = TransferPlan(pair)
        todo = await self._take(plan, _Candidate(source, target, found, there, 0))
        while todo:
            candidate = todo.pop()
            try:
                todo += await self._take(plan, candidate)
            except (Refused, OSError) as error:
                plan.refused.append(RefusedStep(candidate.source, candidate.target, error))
        self._plans.append(plan)

    def finish(self) -> list[TransferPlan]:
        """Return the plans of all pairs, without the steps that would replace a source."""
        if self._sources is not self._targets:
            return self._plans
        for plan in self._plans:
            steps, plan.steps = plan.steps, []
            for step in steps:
                if self._replaces_source(step):
                    text = f"{step.source} would replace {step.target}, which is a source itself"
                    error = AlreadyExists(f"{text}; give it another target, or take it in a call of its own")
                    plan.refused.append(RefusedStep(step.source, step.target, error))
                else:
                    plan.steps.append(step)
        return self._plans

    def _replaces_source(self, step: TransferStep) -> bool:
        if step.target not in self._read_by or self._merges(step.found):
            return False
        return not self._is_in_order or self._read_by[step.target] > step.number

    def _merges(self, found: Stat | LocalStat) -> bool:
        """Whether a source may share its target with others: folders do, unless they are renamed."""
        return found.kind == "folder" and self._verb != "rename"

    async def _followed(self, link: str, own: Stat | LocalStat, *, folders: bool) -> tuple[str, Stat | LocalStat]:
        """Return the place and the stat of what a link leads to, or those of the link if it is not followed."""
        found = await behind_link(self._sources, link)
        if found is None or (found.kind == "folder" and not folders):
            return link, own
        return await self._sources.place(link, True), found

    async def _target_of(self, pair: TransferPair, found: Stat | LocalStat) -> tuple[str, Stat | LocalStat | None]:
        """Return the place of a pair's target, and what is there. A copy goes through a link, as with cp(1)."""
        try:
            there = await self._targets.stat(pair.target, False)
        except (NotFound, FileNotFoundError):
            return await self._targets.place(pair.target, False), None
        goes_through = pair.is_named if self._merges(found) else self._verb == "copy" and found.kind != "link"
        if there.kind != "link" or not goes_through:
            return await self._targets.place(pair.target, False), there
        behind = await behind_link(self._targets, pair.target)
        if behind is None:
            raise NotFound(f"{pair.target} is a link that leads nowhere, so {pair.source} is left out; remove the link")
        return await self._targets.place(pair.target, True), behind

    def _claim_folders(self, target: str, pair: TransferPair) -> None:
        """Keep the names above a target for folders. Raises `NotAFolder` if an earlier step puts a file there."""
        folder = target.rpartition("/")[0]
        while folder and folder not in self._above:
            earlier = self._written_by.get(folder)
            if earlier is not None and earlier.found.kind != "folder":
                raise NotAFolder(f"{pair.target} needs the folder {folder}, but that is the target of {earlier.source}")
            self._above.add(folder)
            folder = folder.rpartition("/")[0]

    def _claim_link(self, step: TransferStep) -> None:
        """Keep the link through which a copy goes: if another step replaced it, the copy would not be at its target."""
        earlier = self._written_by.setdefault(step.target, step)
        if earlier.source != step.source:
            self._check_others(step, earlier, NEVER)

    async def _take(self, plan: TransferPlan, candidate: _Candidate) -> list[_Candidate]:
        """Check a step and add it. Return the candidates in its folder, the last one first."""
        source, target, found, there = candidate.source, candidate.target, candidate.found, candidate.there
        if isinstance(found, OSError):
            raise found
        if isinstance(there, OSError):
            raise there
        if found.kind == "link" and candidate.level and self._follows_files:
            source, found = await self._followed(source, found, folders=False)
        read_by = self._read_by.setdefault(source, NEVER)
        step = TransferStep(source, target, found, candidate.level, self._step_count)
        earlier = self._written_by.get(target)
        # A folder that is at its target has no step. But its content is a source, which others must not replace.
        is_there = source == target and self._sources is self._targets
        is_new = not is_there and (earlier is None or earlier.source != source)
        if is_new:
            self._check_others(step, earlier, read_by)
            await self._check_target(step, there)
        has_content = self._merges(found) and candidate.level != plan.pair.depth
        below = await self._below(step, there) if has_content else []
        if is_new:
            self._written_by[target] = step
            self._read_by[source] = step.number
            self._step_count += 1
            plan.steps.append(step)
        return below

    def _check_others(self, step: TransferStep, earlier: TransferStep | None, read_by: int) -> None:
        """Refuse a step whose target or source an earlier step has taken."""
        if earlier is not None and not (self._merges(step.found) and self._merges(earlier.found)):
            text = f"{step.source} and {earlier.source} have the same target, {step.target}"
            raise AlreadyExists(f"{text}; give {step.source} another one")
        if step.found.kind != "folder" and step.target in self._above:
            raise IsAFolder(f"{step.source} cannot become {step.target}: another target needs that folder")
        if self._verb != "copy" and read_by != NEVER and not self._merges(step.found):
            raise BadPath(f"{step.source} is moved twice; copy it to {step.target} first")

    async def _check_target(self, step: TransferStep, there: Stat | LocalStat | None) -> None:
        """Refuse a step that must not replace what its target has now."""
        source, target, kind = step.source, step.target, step.found.kind
        if there is None or there.kind == kind:
            return
        if there.kind == "folder":
            # In 0.3, fsspec's copies made an empty folder of a link to a folder. The same call must still work.
            if kind == "link" and self._follows_files and step.level and not await self._targets.entries(target):
                return
            raise IsAFolder(f"{target} is a folder, and {source} is none; remove the folder, or give another target")
        if kind == "folder":
            raise NotAFolder(f"{target} is no folder, and {source} is one; remove it, or give another target")
        if self._verb == "copy" and "link" in (kind, there.kind):
            link, file = (source, target) if kind == "link" else (target, source)
            raise AlreadyExists(f"{link} is a link, and {file} is none; remove {target}, or give another target")
        leads_somewhere = kind == "link" and await behind_link(self._sources, source) is not None
        if leads_somewhere and await self._sources.place(source, True) == target:
            raise AlreadyExists(f"{source} is a link to {target}, and would replace the file that it leads to")

    async def _below(self, step: TransferStep, there: Stat | LocalStat | None) -> list[_Candidate]:
        entries = await self._sources.entries(step.source)
        present = await self._targets.entries(step.target) if there is not None and entries else {}
        return [
            _Candidate(join(step.source, name), join(step.target, name), found, present.get(name), step.level + 1)
            for name, found in reversed(list(entries.items()))
        ]


async def behind_link(side: TransferSide, path: str) -> Stat | LocalStat | None:
    """Return what a link leads to; None if it leads nowhere, or in a circle."""
    try:
        return await side.stat(path, True)
    except (NotFound, NotAFolder, Loop, FileNotFoundError, NotADirectoryError):
        return None


class NameQueries(Protocol):
    """The two queries of `FilesClient` that a plan needs."""

    async def stat(self, path: str, follow: bool) -> Stat:
        """Return the file, folder or link at a path."""

    def list(self, path: str) -> AsyncIterator[Stat]:
        """Yield the entries of a folder."""


class StoredSide:
    """The names of a file system, as a `TransferSide`. It remembers places, so each plan needs a new one."""

    def __init__(self, names: NameQueries) -> None:
        self._names = names
        self._places = {"/": "/"}

    async def stat(self, path: str, follow: bool) -> Stat:
        """Return the file, folder or link at a path."""
        return await self._names.stat(path, follow)

    async def entries(self, folder: str) -> dict[str, Stat]:
        """Return the entries of a folder by name, sorted."""
        return {item.name: item async for item in self._names.list(folder)}

    async def place(self, path: str, follow: bool) -> str:
        """Return a path without links, as realpath(1) does; a link at its end stays unless `follow`."""
        *folders, last = path.split("/")[1:]
        place = "/"
        for name in folders:
            place = await self._step(place, name)
        return await self._step(place, last) if follow else join(place, last)

    async def _step(self, folder: str, name: str) -> str:
        """Return the place to which a name in a folder leads."""
        path = join(folder, name)
        if path not in self._places:
            self._places[path] = await self._behind(path)
        return self._places[path]

    async def _behind(self, place: str) -> str:
        try:
            found = await self._names.stat(place, False)
        except NotFound:
            return place
        if found.kind != "link":
            return place
        await self._names.stat(place, True)  # refuses a circle of links, which bounds the recursion
        here = "/" if found.target.startswith("/") else place.rpartition("/")[0] or "/"
        for name in found.target.split("/"):
            if name == "..":
                here = here.rpartition("/")[0] or "/"
            elif name not in ("", "."):
                here = await self._step(here, name)
        return here
