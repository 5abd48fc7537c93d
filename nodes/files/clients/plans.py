"""The plan of a copy or a move: each source with its target, all checked before anything changes.

Copying files one by one can lose content although each step succeeds. Two sources may have the same target, a target
may be a source that was not read yet, or a link may lead a file to a name that nobody gave. A comparison of the paths
as written misses these cases, since links give one file many paths.

So the planner resolves each path to its *place*: the path without links. The planner refuses a step if an earlier step
has the same target place, or if the target place is a source. The steps act on places, so a link that one step makes
cannot redirect another step.

The commands, the `*_tree` methods of the clients, and fsspec all plan here. Read `TransferPlanner.add` first.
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
"""Stands for the number of the step that reads a source, if no step reads that source."""


class LocalStat(msgspec.Struct, frozen=True):
    """The facts about a local name that a copy needs, as in `Stat`. The kind `other` is a pipe, socket or device."""

    kind: Literal["file", "folder", "link", "other"]
    size: int
    mode: int
    target: str = ""


class TransferSide(Protocol):
    """The file system at one end of a copy, as the planner examines it. Each method may raise `Refused` or OSError."""

    async def stat(self, path: str, follow: bool) -> Stat | LocalStat:
        """Return the kind, size and mode of a path; with `follow`, of the target of a link."""

    async def entries(self, folder: str) -> Mapping[str, Stat | LocalStat | OSError]:
        """Return the entries of a folder by name, sorted. An entry that cannot be examined has its error."""

    async def place(self, path: str, follow: bool) -> str:
        """Return a path with its links resolved, the last name only with `follow`. The path need not exist."""


class TransferPair(msgspec.Struct, frozen=True):
    """One source argument of a copy or a move, and the path that the source gets at the target."""

    source: str
    target: str
    follows: Literal["none", "files", "all"] = "none"
    """If the source is a link: whether to follow it never, only to a file, or always. A dangling link is kept."""
    is_named: bool = True
    """Whether the user typed this very target. Only then may a folder be copied into a link to a folder."""
    depth: int | None = None
    """The number of levels below a folder that are copied; None for all levels."""


class TransferStep(msgspec.Struct, frozen=True):
    """The copy or move of one file, folder or link. `source` and `target` are paths with their links resolved."""

    source: str
    target: str
    found: Stat | LocalStat  # describes the source
    level: int  # 0 for the source of the pair, 1 for its entries, and so on
    number: int  # the position among the steps of all pairs
    replaces: bool = False  # whether the target exists


class RefusedStep(msgspec.Struct, frozen=True):
    """A source that the plan leaves out, with everything below it. The text of `error` names the path."""

    source: str
    target: str
    error: Exception


class TransferPlan(msgspec.Struct):
    """The steps that copy or move one source argument, each folder before its content, and the refused steps.

    A source that is at its target already has no step.
    """

    pair: TransferPair
    steps: list[TransferStep] = msgspec.field(default_factory=list)
    refused: list[RefusedStep] = msgspec.field(default_factory=list)


class _Candidate(msgspec.Struct, frozen=True):
    """A file, folder or link that is to be copied or moved, before the planner has checked it for conflicts."""

    source: str
    target: str
    found: Stat | LocalStat | OSError  # describes the source
    existing: Stat | LocalStat | OSError | None  # describes the target as it is now; None if the name is free
    level: int


class TransferPlanner:
    """Plans the copies or moves of one command or call together. Call `add` for each source, and then `finish`.

    Args:
        sources: The side that is read.
        targets: The side that is written. Within one file system, pass the same object as for `sources`.
        verb: `copy`; `move`, which has a step for each entry of a folder; or `rename`, which moves a folder whole.
        follows_files: Whether a link to a file within a folder is copied as that file.
        is_in_order: Whether the caller takes the steps one by one, and stops at the first failure. A step may then
            replace the source of an earlier step.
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
        self._read_by: dict[str, int] = {}  # for each source, the number of the last step that reads it
        self._written_by: dict[str, TransferStep] = {}  # for each target, the step that writes it
        self._parent_folders: set[str] = set()  # the folders above the targets of the pairs

    async def add(self, pair: TransferPair) -> None:
        """Plan the copy or move of one source, with all below it.

        Raises `Refused` or OSError if the source itself cannot be transferred.
        """
        found = await self._sources.stat(pair.source, False)
        source = await self._sources.place(pair.source, False)
        if found.kind == "link" and pair.follows != "none":
            source, found = await self._follow_link(source, found, to_folders=pair.follows == "all")
        self._read_by.setdefault(source, NEVER)  # stays if this pair is refused, so no other step replaces the source
        target, existing = await self._resolve_target(pair, found)
        named_target = await self._targets.place(pair.target, False)
        is_below = target != source and target.startswith(join(source, ""))
        if is_below and self._sources is self._targets:
            if self._verb == "copy":
                raise BadPath(f"{pair.target} is inside of {pair.source}: a folder cannot be copied into itself")
            raise Loop(f"{pair.target} is below {pair.source}: a folder cannot be moved into itself")
        self._claim_parent_folders(target, pair)
        if named_target != target:  # the copy goes through a link
            self._claim_link(TransferStep(source, named_target, found, 0, self._step_count))
        plan = TransferPlan(pair)
        stack = await self._add_step(plan, _Candidate(source, target, found, existing, 0))
        while stack:
            candidate = stack.pop()
            try:
                stack += await self._add_step(plan, candidate)
            except (Refused, OSError) as error:
                plan.refused.append(RefusedStep(candidate.source, candidate.target, error))
        self._plans.append(plan)

    def finish(self) -> list[TransferPlan]:
        """Return the plan for each source. A step that would overwrite another source moves to its plan's `refused`."""
        if self._sources is not self._targets:  # in another file system, no target is a source
            return self._plans
        for plan in self._plans:
            allowed = []
            for step in plan.steps:
                if self._replaces_source(step):
                    text = f"{step.source} would replace {step.target}, which is a source itself"
                    error = AlreadyExists(f"{text}; give it another target, or use a separate call for it")
                    plan.refused.append(RefusedStep(step.source, step.target, error))
                else:
                    allowed.append(step)
            plan.steps = allowed
        return self._plans

    def _replaces_source(self, step: TransferStep) -> bool:
        """Return whether a step would overwrite a source that may not have been read by then."""
        if step.target not in self._read_by or self._merges(step.found):
            return False
        return not self._is_in_order or self._read_by[step.target] > step.number

    def _merges(self, found: Stat | LocalStat) -> bool:
        """Return whether a source is a folder that is transferred entry by entry, and so may share its target."""
        return found.kind == "folder" and self._verb != "rename"

    async def _follow_link(
        self, link: str, link_stat: Stat | LocalStat, *, to_folders: bool
    ) -> tuple[str, Stat | LocalStat]:
        """Return the resolved path and stat of a source link's target, or of the link if it is not followed."""
        found = await behind_link(self._sources, link)
        if found is None or (found.kind == "folder" and not to_folders):
            return link, link_stat
        return await self._sources.place(link, True), found

    async def _resolve_target(self, pair: TransferPair, found: Stat | LocalStat) -> tuple[str, Stat | LocalStat | None]:
        """Return the resolved path of a transfer's target, and its stat if it exists.

        A copy goes through a link, as in cp(1).
        """
        try:
            existing = await self._targets.stat(pair.target, False)
        except (NotFound, FileNotFoundError):
            return await self._targets.place(pair.target, False), None
        is_copy_of_content = self._verb == "copy" and found.kind != "link"
        goes_through_link = pair.is_named if self._merges(found) else is_copy_of_content
        if existing.kind != "link" or not goes_through_link:
            return await self._targets.place(pair.target, False), existing
        behind = await behind_link(self._targets, pair.target)
        if behind is None:
            raise NotFound(
                f"{pair.source} was skipped, since the target {pair.target} is a broken link; remove the link, and "
                "try again"
            )
        return await self._targets.place(pair.target, True), behind

    def _claim_parent_folders(self, target: str, pair: TransferPair) -> None:
        """Reserve the names above a target for folders. Raises `NotAFolder` if an earlier step puts a file there."""
        folder = target.rpartition("/")[0]
        while folder and folder not in self._parent_folders:
            earlier = self._written_by.get(folder)
            if earlier is not None and earlier.found.kind != "folder":
                raise NotAFolder(
                    f"cannot create {pair.target}, since {folder} would have to be both a folder and a file. The same "
                    f"operation writes the file {earlier.source} to that path. Change one of the two targets"
                )
            self._parent_folders.add(folder)
            folder = folder.rpartition("/")[0]

    def _claim_link(self, step: TransferStep) -> None:
        """Reserve the link through which a copy goes. If another step replaced the link, the copy would be hidden."""
        earlier = self._written_by.setdefault(step.target, step)
        if earlier.source != step.source:
            self._check_others(step, earlier, NEVER)  # `NEVER`: a claim moves nothing, so it is no second move

    async def _add_step(self, plan: TransferPlan, candidate: _Candidate) -> list[_Candidate]:
        """Check one file, folder or link for conflicts, and add its step to the plan.

        Return a folder's entries, to be checked next.
        """
        source = candidate.source
        target = candidate.target
        found = candidate.found
        existing = candidate.existing
        if isinstance(found, OSError):
            raise found
        if isinstance(existing, OSError):
            raise existing
        if found.kind == "link" and candidate.level and self._follows_files:
            source, found = await self._follow_link(source, found, to_folders=False)
        read_by = self._read_by.setdefault(source, NEVER)
        step = TransferStep(source, target, found, candidate.level, self._step_count, existing is not None)
        earlier = self._written_by.get(target)
        # A folder that is at its target has no step. But its entries are sources, which other steps must not replace.
        is_at_target = source == target and self._sources is self._targets
        is_repeated = earlier is not None and earlier.source == source
        is_needed = not is_at_target and not is_repeated
        if is_needed:
            self._check_others(step, earlier, read_by)
            await self._check_existing(step, existing)
        is_entered = self._merges(found) and candidate.level != plan.pair.depth
        entries = await self._entry_candidates(step, existing) if is_entered else []
        if is_needed:  # only now: a folder that cannot be listed gets no step
            self._written_by[target] = step
            self._read_by[source] = step.number
            self._step_count += 1
            plan.steps.append(step)
        return entries

    def _check_others(self, step: TransferStep, earlier: TransferStep | None, read_by: int) -> None:
        """Refuse a step whose target or source an earlier step has taken."""
        if earlier is not None and not (self._merges(step.found) and self._merges(earlier.found)):
            text = f"{step.source} and {earlier.source} have the same target, {step.target}"
            raise AlreadyExists(f"{text}; give {step.source} another target")
        if step.found.kind != "folder" and step.target in self._parent_folders:
            raise IsAFolder(
                f"cannot write the file {step.source} to {step.target}. The same operation puts other files "
                "inside that path, so it must be a folder"
            )
        if self._verb != "copy" and read_by != NEVER and not self._merges(step.found):
            raise BadPath(
                f"{step.source} is moved twice in one operation, but a file can be moved to only one place. If you "
                f"also need it at {step.target}, copy it there before the move"
            )

    async def _check_existing(self, step: TransferStep, existing: Stat | LocalStat | None) -> None:
        """Refuse a step whose target exists with a kind that the source must not replace."""
        source = step.source
        target = step.target
        kind = step.found.kind
        if existing is None or existing.kind == kind:
            return
        if existing.kind == "folder":
            # In 0.3, fsspec's copies turned a link to a folder into an empty folder. The same call must still work.
            if kind == "link" and self._follows_files and step.level and not await self._targets.entries(target):
                return
            raise IsAFolder(f"{target} is a folder, but {source} is not; remove the folder, or give another target")
        if kind == "folder":
            raise NotAFolder(f"{target} is not a folder, but {source} is; remove the target, or give another target")
        if self._verb == "copy" and "link" in (kind, existing.kind):
            link = source if kind == "link" else target
            file = target if kind == "link" else source
            raise AlreadyExists(
                f"cannot copy onto a different type of file: {link} is a link, but {file} is not; "
                f"remove {target}, or give another target"
            )
        leads_somewhere = kind == "link" and await behind_link(self._sources, source) is not None
        if leads_somewhere and await self._sources.place(source, True) == target:
            raise AlreadyExists(
                f"cannot replace a file with a link to itself: {source} is a link to {target}; give another target"
            )

    async def _entry_candidates(self, step: TransferStep, existing: Stat | LocalStat | None) -> list[_Candidate]:
        """Return the entries of a source folder, each with its target, in reverse order for the stack in `add`."""
        entries = await self._sources.entries(step.source)
        present = await self._targets.entries(step.target) if existing is not None and entries else {}
        return [
            _Candidate(join(step.source, name), join(step.target, name), found, present.get(name), step.level + 1)
            for name, found in reversed(list(entries.items()))
        ]


async def behind_link(side: TransferSide, path: str) -> Stat | LocalStat | None:
    """Return the stat of a link's target, or None if the link leads nowhere or in a circle."""
    try:
        return await side.stat(path, True)
    except (NotFound, NotAFolder, Loop, FileNotFoundError, NotADirectoryError):
        return None


class NameQueries(Protocol):
    """The two queries of `FilesClient` that `StoredSide` needs."""

    async def stat(self, path: str, follow: bool) -> Stat:
        """Return the `Stat` of a path; with `follow`, of the target of a link."""

    def list(self, path: str) -> AsyncIterator[Stat]:
        """Yield the `Stat` of each entry of a folder, sorted by name."""


class StoredSide:
    """A zactor file system as one side of a planned copy. Resolved paths are cached, so each plan needs a new side."""

    def __init__(self, names: NameQueries) -> None:
        self._names = names
        self._places = {"/": "/"}

    async def stat(self, path: str, follow: bool) -> Stat:
        """Return the `Stat` of a path; with `follow`, of the target of a link."""
        return await self._names.stat(path, follow)

    async def entries(self, folder: str) -> dict[str, Stat]:
        """Return the entries of a folder by name, sorted."""
        return {item.name: item async for item in self._names.list(folder)}

    async def place(self, path: str, follow: bool) -> str:
        """Return a path with its links resolved, as realpath(1) does. The last name is resolved only with `follow`."""
        *folders, last = path.split("/")[1:]
        place = "/"
        for name in folders:
            place = await self._place_of_entry(place, name)
        return await self._place_of_entry(place, last) if follow else join(place, last)

    async def _place_of_entry(self, folder: str, name: str) -> str:
        """Return the path of the entry `name` of a folder, with links resolved. `folder` must be resolved already."""
        path = join(folder, name)
        if path not in self._places:
            self._places[path] = await self._resolve(path)
        return self._places[path]

    async def _resolve(self, place: str) -> str:
        """Return the resolved path of a link's target. Any other path, also a missing one, is returned unchanged."""
        try:
            found = await self._names.stat(place, False)
        except NotFound:
            return place
        if found.kind != "link":
            return place
        await self._names.stat(place, True)  # refuses a circle of links, which bounds the recursion
        reached = "/" if found.target.startswith("/") else _parent(place)
        for name in found.target.split("/"):
            if name == "..":
                reached = _parent(reached)
            elif name not in ("", "."):
                reached = await self._place_of_entry(reached, name)
        return reached


def plain_path(path: str) -> str:
    """Return a path without the slashes at its end. The root stays `/`."""
    return path.rstrip("/") or path[:1]


def _parent(path: str) -> str:
    return path.rpartition("/")[0] or "/"
