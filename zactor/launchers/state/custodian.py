"""The custodian of a topology's state: it keeps the memory, surveys the places, and carries out a `StatePlan`.

A crash may interrupt any step. So each step changes the files first and the memory afterwards, and a moved state leaves
its old place last. After an interruption the memory still names a place that has the state, and the next `up` does the
rest.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import shlex
import time
from collections.abc import Callable, Collection, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple, TypeVar

import msgspec
from msgspec.structs import replace

from zactor.deploys.rollout.changes import listing
from zactor.errors import Corrupt, UserError
from zactor.launchers.backup.transfer import files_at
from zactor.launchers.state.files import StateJob, StateJobResult, StateSurvey, note_for
from zactor.launchers.state.memory import (
    MEMORY,
    Consent,
    Record,
    StateMemory,
    StatePlace,
    is_process_clock,
    place_of,
    read_memory,
    write_memory,
)
from zactor.launchers.state.plan import Look, StatePlan, Wish, founders_of, group_of, named, plan_state
from zactor.live.home.address_books import BOOK
from zactor.live.home.folders import Home, command_name, file_of
from zactor.live.state.stamps import Expected, Stamped
from zactor.storage.setbacks import Setback
from zactor.storage.statefolder import durable_folder
from zactor.topology.model import Instance, Process, Topology, node_name
from zactor.topology.resizes import Resize, circles_of, placed, resizes, widened
from zactor.topology.statekinds import COPIES, state_kind

T = TypeVar("T")

WRITE_S = 0.1
"""Seconds for which changes of the memory are gathered before a write."""

RENEWED_S = 0.5
"""Seconds for which renewed stamps of folders in use are gathered before a write."""

RETRY_S = 1.0
"""Seconds between two attempts to write the memory on a full disk."""

SURVEYS_MAX = 8
"""The most hosts that are surveyed at a time."""


class StateUnreadable(UserError):
    """The state in the topology's own folder cannot be read, or was written by a newer zactor."""


class Launch(NamedTuple):
    """The plan for starting a topology that is down.

    `first` is the topology that starts: the wanted topology, plus the removed actors that their kinds must still let
    go. `founders` has, for each new group with a host that is away, the peers that begin the group.
    """

    first: Topology
    resizes: dict[str, Resize]
    state: StatePlan
    founders: list[dict[str, Record]]


class StateCustodian:
    """Keeps the memory of where a topology's state is, and plans and carries out moves of that state.

    A launcher or a dry run creates the custodian. Raises `UserError` if the memory cannot be read.
    """

    def __init__(self, home: Home) -> None:
        self._home = home
        found = read_memory(home)
        self._is_new = found is None  # until the first write of `memory.json`
        self.memory = found or StateMemory()
        # by key: the inodes of the stamps of processes that have not stopped in order
        self._inodes: dict[str, int] = {}
        self._timer: asyncio.TimerHandle | None = None

    # --- plans, which may wait for hosts
    def plan_launch(self, wanted: Topology, consent: Consent, away: Mapping[str, str]) -> Launch:
        """Plan the start of a topology that is down. Without a `memory.json`, first record the states on the disks.

        Raises `UserError`.
        """
        look = self._looker(away)
        if self._is_new:
            self._adopt(wanted, look)
        records = self.memory.records
        last = self.memory.last or wanted
        _surveyed(look, [records[name].place for name in placed(wanted) if name in records])
        self._note_second_states(look)
        there = placed(wanted)
        discarded = self.named(consent.discard, wanted)
        found = {
            node: Resize(tuple(each for each in resize.going if each in records), resize.coming)
            for node, resize in resizes(last, wanted, self.memory.leaving).items()
        }
        going = dict.fromkeys(name for resize in found.values() for name in resize.going)
        asked = [node for node, resize in found.items() if resize.going]
        guests = [name for name in going if name not in there and name not in discarded]
        first = widened(wanted, last, set(guests), asked) if asked else wanted
        before = last_run(self._home) if any(name not in there for name in records) else wanted
        new = wanted.nodes.keys() - (before.nodes.keys() if before else ())
        plan = plan_state(self.memory, first, Wish(consent, self.command(wanted), None, going, new), look)
        if self._is_new and not records:
            plan.notes += _former_names(self._home, wanted)
        if guests:
            plan.notes.append(
                f"{listing(guests)}: no longer in the topology file, but started once more, until "
                f"{listing(asked)} has finished the removal"
            )
        founders = self._founders(first, away) if away else []
        for group in founders:
            plan.notes.append(
                f"{listing(list(group))}: these nodes will form a new group if they are a majority of its members"
            )
        return Launch(first, {node: resize for node, resize in found.items() if any(resize)}, plan, founders)

    def _founders(self, first: Topology, away: Mapping[str, str]) -> list[dict[str, Record]]:
        remembered = set(self.memory.records)
        if self._is_new and (forgotten := last_run(self._home)) is not None:  # that run's nodes may have had state
            remembered |= forgotten.nodes.keys()
        return list(founders_of(first, remembered, away))

    async def plan(self, wanted: Topology, wish: Wish, away: Mapping[str, str]) -> StatePlan:
        """Return the plan for the nodes' state in a change of a running topology. Raises `UserError`."""
        return await asyncio.to_thread(plan_state, self.memory.copy(), wanted, wish, self._looker(away))

    def named(self, words: Collection[str], *topologies: Topology) -> set[str]:
        """Return the nodes that match names and patterns. Raises `UserError` if a name matches none."""
        if not words:
            return set()
        return set(named(words, self.memory, (name for each in topologies for name in placed(each))))

    def command(self, wanted: Topology) -> str:
        """Return the command that brings a topology up in this folder."""
        is_usual = self._home.folder.parent == (Path(wanted.folder) / ".zactor").resolve()
        folder = [] if is_usual else ["--dir", str(self._home.folder.parent)]
        return shlex.join([command_name(), "up", "FILE" if wanted.file[:1] == "<" else wanted.file, *folder])

    def _looker(self, away: Mapping[str, str]) -> Look:
        """Return a caching function that lists the stored states in a `StatePlace`, or says why it cannot."""
        found: dict[str, StateSurvey | str] = {}

        def look(place: StatePlace) -> StateSurvey | str:
            if place.key not in found:
                try:
                    found[place.key] = away.get(place.key) or self._do(place, StateJob("survey")).survey or "no survey"
                except UserError as problem:
                    if place.host is None:
                        raise StateUnreadable(str(problem)) from None
                    found[place.key] = str(problem)
            return found[place.key]

        return look

    def _adopt(self, wanted: Topology, look: Look) -> None:
        """Build the first `StateMemory` from the states on the disks. The last run shows which states were in use."""
        there = placed(wanted)
        last = last_run(self._home)
        active = there if last is None else placed(last)
        hosts = [*(last.hosts.items() if last else ()), *wanted.hosts.items()]
        surveys = _surveyed(look, [*(StatePlace(name, host) for name, host in hosts), StatePlace()])
        cluster = self._home.known_cluster() or max((survey.cluster for _, survey in surveys), default="")
        for place, survey in surveys:
            if survey.cluster not in ("", cluster):  # the state of another topology
                continue
            for name, found in (survey.plain | survey.durable).items():
                if name in there and not there[name].instance.durable:
                    found = survey.plain.get(name, found)
                own = place_of(there[name].process, wanted) if name in there else None
                if name not in self.memory.records or (own is not None and own.key == place.key):
                    is_active = name in active
                    self.memory.records[name] = Record(place, found.folder, found.kind, is_active, not is_active)
        if last is not None and self.memory.records:
            asked = {name for name, node in wanted.nodes.items() if node.asked}  # a stored run may lack that
            nodes = {name: replace(node, asked=name in asked) for name, node in last.nodes.items()}
            self.memory.last = circles_of(replace(last, nodes=nodes))

    def _note_second_states(self, look: Look) -> None:
        """Add to `memory.records` the state of a durable actor `NODE` that lies in the place of a copy `NODE/N`.

        A process that knew no copies may have begun such a state next to theirs. With a record of both, the plan
        refuses to start until the operator gives one up by `--discard-state`, unless one is empty.
        """
        records = self.memory.records
        for name, record in list(records.items()):
            node = node_name(name)
            survey = look(record.place) if record.kind == COPIES and record.is_active else ""
            if isinstance(survey, StateSurvey) and node in survey.durable:
                records.setdefault(node, Record(record.place, survey.durable[node].folder, ""))

    # --- steps
    async def carry_out(self, plan: StatePlan, wanted: Topology) -> None:
        """Discard, rename, import, move and adopt states as the plan says, and record that in `memory.json`.

        The plan's nodes must not run meanwhile. Raises `UserError`.
        """
        there = placed(wanted)
        kinds = {name: state_kind(instance) for name, (_, instance) in there.items()}
        await self._discard(plan, there)  # from here on, in the order of the fields of `StatePlan`
        await self._rename(plan.renames, kinds)
        for old, new in plan.imports.items():
            await self._import(old, new, kinds[new], plan.relocations.get(new, self.memory.records[old].place))
        for name, place in plan.relocations.items():
            self._put(name, replace(self.memory.records[name], place=place), self.memory.records[name])
        for name in plan.adopts:
            self.memory.stamps.pop(self.memory.records[name].key, None)
            self._inodes.pop(self.memory.records[name].key, None)
        batches: dict[tuple[str, ...], list[str]] = {}  # durable states share their journals, which are read once
        for name, place in plan.moves.items():
            record = self.memory.records[name]
            batches.setdefault((record.place.key, place.key, "" if record.is_durable else name), []).append(name)
        for names in batches.values():
            await self._move(tuple(names), plan.moves[names[0]])
        setback = Setback("restored", time.time_ns())
        for name in plan.adopts:
            if not (record := self.memory.records[name]).is_durable:
                await asyncio.to_thread(self._do, record.place, StateJob("mark", (name,), setback=setback))
        if plan.adopts or plan.relocations:
            self._commit()

    async def name_founders(self, groups: Iterable[Mapping[str, Record]]) -> None:
        """Create and record the state folders of the peers that may begin new groups without their absent peers.

        Raises `UserError`.
        """
        for founders in groups:
            setback = Setback("new", time.time_ns(), tuple(sorted(founders)))
            for name, record in founders.items():
                job = StateJob("found", (name,), note_for(name, record.kind, self._home.cluster()), setback=setback)
                with contextlib.suppress(UserError):  # the group then waits for all its peers, and says so
                    await asyncio.to_thread(self._do, record.place, job)
                    self.memory.records[name] = record
            self._commit()

    async def _discard(self, plan: StatePlan, starting: Collection[str]) -> None:
        jobs: dict[str, tuple[StatePlace, list[str]]] = {}
        for name, places in plan.discards.items():
            for place in places:
                _, names = jobs.setdefault(place.key, (place, []))
                names.append(name)
        for place, names in jobs.values():
            try:
                await asyncio.to_thread(self._do, place, StateJob("discard", tuple(names)))
            except UserError:
                if any(plan.discards[name][-1].key == place.key and name in starting for name in names):
                    raise  # else only a former place is out of reach
        for name in plan.discards:
            record = self.memory.records.pop(name)
            self._inodes.pop(record.key, None)
            if name in plan.repairing:  # the process finds the folder missing, and tells the actor
                self.memory.records[name] = replace(record, place=plan.repairing[name])
        if plan.discards:
            used = {record.key for record in self.memory.records.values()}
            self.memory.stamps = {key: stamp for key, stamp in self.memory.stamps.items() if key in used}
            self._commit()

    async def _rename(self, renames: Mapping[str, str], kinds: Mapping[str, str]) -> None:
        records = self.memory.records
        if not renames:
            return
        # The intent is written first. After a crash, the planner accepts only a file that finishes this rename.
        records |= {old: replace(records[old], becomes=new) for old, new in renames.items()}
        self._commit()
        durable = {old: new for old, new in renames.items() if records[old].is_durable}
        after = {old: replace(records[old], becomes="", is_released=False) for old in renames}
        for old in renames.keys() - durable.keys():
            new = renames[old]
            note = note_for(new, kinds[new], self._home.cluster())
            await asyncio.to_thread(self._do, records[old].place, StateJob("rename", (old,), note))
            after[old] = replace(after[old], folder=new, kind=kinds[new])
        places = {record.place.key: record.place for record in records.values() if record.is_durable and durable}
        for key, place in places.items():  # all places: each durable actor may know the former name
            actors = tuple(name for name, record in records.items() if record.is_durable and record.place.key == key)
            result = await asyncio.to_thread(self._do, place, StateJob("rename_durable", actors, renames=durable))
            after |= {old: replace(after[old], folder=found.folder) for old, found in result.written.items()}
        for old, new in renames.items():
            before = records.pop(old)
            self._put(new, after[old], None if before.is_durable else before)
        self._commit()

    async def _import(self, old: str, new: str, kind: str, place: StatePlace) -> None:
        """Turn the state of a durable actor into the state of its first copy, in the same place."""
        records = self.memory.records
        records[old] = replace(records[old], becomes=new)  # the intent is written first, as in `_rename`
        self._commit()
        await asyncio.to_thread(self._do, place, StateJob("import", (old,), note_for(new, kind, self._home.cluster())))
        del records[old]
        records[new] = Record(place, new, kind)
        self.memory.stamps.pop(records[new].key, None)
        self._commit()

    async def _move(self, names: tuple[str, ...], place: StatePlace) -> None:
        """Copy one node's folder, or several durable states, to `place`; record that, and remove the originals."""
        records = self.memory.records
        first = records[names[0]]
        export = StateJob("export", names, is_durable=first.is_durable)
        receive = StateJob("receive", note=note_for(names[0], first.kind, self._home.cluster()))

        def copy() -> StateJobResult:
            return files_at(place, self._home).do(receive, files_at(first.place, self._home).export(export))

        written = (await asyncio.to_thread(_explained, copy)).written
        for name, found in written.items():
            moved = replace(records[name], place=place, folder=found.folder)
            self._put(name, moved, None if first.is_durable else first)
        self._commit()
        # A copy that stays behind is older, and goes to `aside/` if the node returns.
        with contextlib.suppress(UserError):
            await asyncio.to_thread(self._do, first.place, StateJob("leave", names, generation=written[names[0]].order))

    def _put(self, name: str, record: Record, before: Record | None) -> None:
        """Record where a node's state is. The new folder must have at least the stamp of the record `before`."""
        self.memory.records[name] = record
        if before is not None:
            known = self.memory.stamp_of(record) if record.is_durable else 0
            self.memory.stamps[record.key] = max(known, self.memory.stamp_of(before))
            self._inodes.pop(record.key, None)

    def _do(self, place: StatePlace, job: StateJob) -> StateJobResult:
        return _explained(functools.partial(files_at(place, self._home).do, job))

    def _commit(self) -> None:
        _explained(self._write)

    # --- processes
    def expected(self, process: Process, instances: Iterable[Instance], topology: Topology) -> dict[str, Expected]:
        """Return the state folders, with their lowest stamps, that must be on disk before these nodes start."""
        found = {}
        records = self.memory.records
        journals = Record(place_of(process, topology), durable_folder(process.name), "")
        for instance in instances:
            record = records.get(instance.name)
            node = topology.nodes.get(instance.node)
            if record is not None and record.is_durable == bool(instance.durable):
                inode = self._inodes.get(record.key, 0) if record.folder == instance.name else 0
                repairs = node is not None and node.repairs and self._has_peers(instance.name, topology)
                stamp = self.memory.stamp_of(record)
                found[instance.name] = Expected(record.folder, stamp, inode, repairs, "", record.is_left_behind)
            if instance.durable and (stamp := self.memory.stamp_of(journals)):
                found[journals.folder] = Expected(journals.folder, stamp, self._inodes.get(journals.key, 0))
        return found

    def _has_peers(self, name: str, topology: Topology) -> bool:
        group = group_of(topology.nodes[node_name(name)])
        nodes = (node for node in topology.nodes.values() if node.repairs and group_of(node) == group)
        return any(each != name and each in self.memory.records for node in nodes for each in node.instances())

    def stamped(self, stamped: Stamped, process: Process, instance: Instance | None, topology: Topology) -> None:
        """Record a stamp that a process has written: into the folder of `instance`, or with None into its journals."""
        record = Record(place_of(process, topology), stamped.folder, "")
        if stamped.stamp < self.memory.stamp_of(record) and record.key in self._inodes and not stamped.setback:
            return  # a report from a thread was overtaken
        is_renewed = stamped.inode and self._inodes.get(record.key) == stamped.inode
        self.memory.stamps[record.key] = stamped.stamp
        self._inodes[record.key] = stamped.inode
        if instance is not None:
            self.keeps(instance, process, topology)
            if stamped.setback:  # the folder itself says so from now on
                self._mark([instance.name], is_left_behind=False)
        self._changed(RENEWED_S if is_renewed else WRITE_S)

    def keeps(self, instance: Instance, process: Process, topology: Topology) -> None:
        """Record that a node has state in the place of its process. For a durable node, call this when it is ready."""
        if is_process_clock(instance.name):
            return
        folder = durable_folder(process.name) if instance.durable else instance.name
        record = Record(place_of(process, topology), folder, state_kind(instance))
        known = self.memory.records.get(instance.name)
        if known is None or (known.place, known.folder, known.kind) != (record.place, folder, record.kind):
            self.memory.records[instance.name] = record
            self._changed()

    def use(self, topology: Topology, released: Collection[str] = ()) -> None:
        """Record the topology that runs from now on. `released` are removed nodes whose state nobody needs any more."""
        there = placed(topology)
        records = self.memory.records
        before = self.memory.copy()
        for name, record in records.items():
            is_released = name not in there and (record.is_released or name in released)
            records[name] = replace(record, is_active=name in there, is_released=is_released)
        self.memory.last = circles_of(topology)
        if self._is_new or self.memory != before:
            self._changed()

    def let_go(self, names: Collection[str], *, are_leaving: bool) -> None:
        """Record on disk that these actors are about to be removed from their groups, or are no longer leaving."""
        others = [name for name in self.memory.leaving if name not in names]
        leaving = (*others, *(names if are_leaving else ()))
        if leaving != self.memory.leaving:
            self.memory.leaving = leaving
            self._changed()
            self.flush()

    def leave_behind(self, names: Collection[str]) -> None:
        """Record on disk that the group of these actors was recovered without them. Raises `UserError`."""
        self._mark(names, is_left_behind=True)
        self._commit()

    def _mark(self, names: Collection[str], *, is_left_behind: bool) -> None:
        records = self.memory.records
        records |= {name: replace(records[name], is_left_behind=is_left_behind) for name in names if name in records}

    # --- the file
    def _changed(self, delay_s: float = WRITE_S) -> None:
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(delay_s, self.flush)

    def flush(self) -> None:
        """Write `memory.json` now if it has changed. On a full disk, retry later: an older file does no harm."""
        if self._timer is not None:  # a pending timer is the only mark of a change
            try:
                self._write()
            except OSError:
                self._changed(RETRY_S)

    def _write(self) -> None:
        self.close()  # first, so that `flush` can set a new timer after a failure
        write_memory(self._home, self.memory)
        self._is_new = False

    def close(self) -> None:
        """Cancel the pending write of `memory.json`. Call `flush` first to keep the changes."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None


def erase_on_hosts(home: Home) -> None:
    """Remove the state of a stopped topology from its hosts. Raises `UserError` if a host does not answer."""
    try:
        records = (read_memory(home) or StateMemory()).records
    except UserError:  # the memory is damaged, and is removed with the state
        return
    for place in {record.place.key: record.place for record in records.values() if record.place.host}.values():
        _explained(functools.partial(files_at(place, home).do, StateJob("erase")))


def _explained(work: Callable[[], T]) -> T:
    """Call `work`, and turn its file errors into `UserError`."""
    try:
        return work()
    except (OSError, Corrupt) as problem:
        raise UserError(str(problem)) from None


def _surveyed(look: Look, places: Iterable[StatePlace]) -> list[tuple[StatePlace, StateSurvey]]:
    """List the stored states of these places in parallel. Return each place that answers, with its `StateSurvey`."""
    distinct = list({place.key: place for place in places}.values())
    with ThreadPoolExecutor(SURVEYS_MAX) as pool:
        found = list(pool.map(look, distinct) if len(distinct) > 1 else map(look, distinct))
    return [(place, survey) for place, survey in zip(distinct, found, strict=True) if isinstance(survey, StateSurvey)]


def _former_names(home: Home, wanted: Topology) -> list[str]:
    """Return a note for each state that the same topology file left under another `name`."""
    notes = []
    for path in sorted(home.folder.parent.glob(f"*/{MEMORY}")):
        with contextlib.suppress(UserError, OSError):
            memory = read_memory(Home(path.parent, path.parent.name))
            if memory and memory.records and memory.last and file_of(memory.last) == file_of(wanted):
                notes.append(
                    f"{wanted.name} starts empty; the state from when this topology was called {memory.last.name} is "
                    "kept"
                )
    return notes


def last_run(home: Home) -> Topology | None:
    """Return the topology of the last run that got as far as an address book."""
    for run in reversed(home.runs()):
        with contextlib.suppress(OSError, msgspec.MsgspecError):
            if (home.run_folder(run) / BOOK).exists():
                return home.read_run(run)
    return None
