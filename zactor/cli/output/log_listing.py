"""`zactor raft log` and `zactor paxos log`: lists the entries of one peer, or of all peers side by side."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from datetime import datetime
from pathlib import Path
from typing import Any, NamedTuple, TypeAlias, cast

import msgspec

from zactor.cli.client import TopologyClient, connect_to
from zactor.cli.commands.runs import home_of_run
from zactor.cli.common import FAILED, OK, print_json, print_table, say
from zactor.cli.group_commands import spellings
from zactor.debug.display.commands import NO_MACHINE, EntryCommands, places_of
from zactor.debug.display.formatting import plain_value, text_of_value
from zactor.debug.runs.trace import Traces
from zactor.errors import Corrupt, Failure, UserError
from zactor.live.home.folders import Home
from zactor.message import decoder
from zactor.recording.machines import MachineShapes, shapes_of
from zactor.replication.log.log_comparison import (
    COMMITTED,
    IN_SNAPSHOT,
    MISSING,
    STORED,
    ComparedEntry,
    LogWindow,
    compared,
    first_difference,
)
from zactor.replication.log.log_pages import (
    PAGE_ENTRIES_MAX,
    ListedEntry,
    LogOutline,
    LogPage,
    PageReader,
    ReadLog,
    StoredLog,
)
from zactor.replication.log.snapshots import JOURNAL, READ_SIZE, SNAPSHOT, head_in, numbers
from zactor.replication.members.identity import PeerMemory, node_of
from zactor.replication.members.identity_file import IDENTITY
from zactor.storage.journal import Journal, holds_record, origin_of, scan
from zactor.topology.groups import linked_groups
from zactor.topology.model import Instance
from zactor.topology.plugins import registry
from zactor.values.texts.phrases import cut_after
from zactor.values.texts.text import did_you_mean

BEFORE = 2
"""The number of equal entries that are shown before the first difference."""

COMMAND_LENGTH_MAX = 160
"""The most characters of a command in the table. `--json` has the whole command."""


# --- finding the logs: at peers that run, and in folders
ASK_S = 3.0

StoredReader: TypeAlias = Callable[[StoredLog], tuple[str, PageReader]]
"""Returns the name of the state machine, and the log in the files of a peer."""


class PeerLog(NamedTuple):
    """The log of one peer. `outline` is as of the first look."""

    outline: LogOutline
    machine: MachineShapes
    read: Callable[[ReadLog], Awaitable[LogPage]]

    async def window(self, indices: range) -> LogWindow:
        """Return the entries with these indices. Raises `Failure` if a peer no longer answers."""
        outline = self.outline
        entries: dict[int, ListedEntry] = {}
        first = max(indices.start, outline.first_index)
        end = min(indices.stop, outline.last_index + 1)
        while first < end:
            count = min(end - first, PAGE_ENTRIES_MAX)
            page = await self.read(ReadLog(first=first, count=count))
            entries |= {each.index: each for each in page.entries}
            first = page.entries[-1].index + 1 if page.entries else first + count
        return LogWindow(outline, entries)


def group_of(instances: Sequence[Instance], kinds: Collection[str], node: str | None) -> list[str]:
    """Return the peers of the group that has `node`, or of the only group. Raises `UserError`."""
    peers = {each.name: each for each in instances if each.kind in kinds}
    groups = linked_groups(peers.values())
    nodes = sorted({peer.node for peer in peers.values()})
    if node is not None:
        groups = [group for group in groups if any(node in (name, peers[name].node) for name in group)]
    if not nodes:
        raise UserError(f"the topology has no node of kind {' or '.join(kinds)}")
    if not groups:
        hint = did_you_mean(str(node), [*nodes, *peers]) or f" The peers are {', '.join(peers)}."
        raise UserError(
            f"{node} is neither the name of a peer (a member of a Raft or Paxos group) nor the path of a peer's log "
            f"folder.{hint}"
        )
    if len(groups) > 1:
        raise UserError(
            f"the topology has several groups of peers, each with its own log; choose one with -n: {', '.join(nodes)}"
        )
    return [name for name in peers if name in groups[0]]


async def log_of_peer(client: TopologyClient, name: str) -> PeerLog:
    """Return the log of a peer that runs. Raises `Failure`."""

    def read(asked: ReadLog) -> Awaitable[LogPage]:
        return client.ask(client.ref(name), asked, client.answer_s(ASK_S))

    await client.reach([name])
    page = await read(ReadLog())
    return PeerLog(page.outline, page.machine or NO_MACHINE, read)


def has_log(folder: Path) -> bool:
    """Return whether a path is the folder of a peer."""
    return folder.is_dir() and any(folder.glob(f"{JOURNAL}*"))


def log_in_folder(folder: Path, reader: StoredReader, algorithm: str) -> PeerLog:
    """Return the log in the folder of a peer, which is left as it is. Raises `UserError`."""
    try:
        machine, read_page = reader(_stored_log(folder))
    except msgspec.MsgspecError:
        raise UserError(f"{folder} has no log of the consensus algorithm {algorithm}") from None
    except (OSError, Failure) as problem:
        raise UserError(f"{folder} cannot be read: {problem}") from None

    async def read(asked: ReadLog) -> LogPage:
        return read_page(asked)

    return PeerLog(read_page(ReadLog()).outline, _shapes_for(machine, folder), read)


def _stored_log(folder: Path) -> StoredLog:
    """Read the files of a peer, each journal up to its first damage. Raises OSError and `Corrupt`."""
    names = [each.name for each in folder.iterdir()]
    first = max(numbers(names, SNAPSHOT), default=0)
    head = b""
    if first:
        with (folder / f"{SNAPSHOT}{first}").open("rb") as file:
            head = head_in(file.read(READ_SIZE), f"{SNAPSHOT}{first}")
    present = numbers(names, JOURNAL)
    while first - 1 in present:  # the newest journal may not have all that it has to repeat yet
        first -= 1
    journals = [_records(folder / f"{JOURNAL}{number}") for number in present if number >= first]
    identity = scan((folder / IDENTITY).read_bytes()).records
    if not any(journals) or not identity:
        raise Corrupt(
            "the log folder is incomplete: the file that identifies the peer, or the journal files with the log's "
            "entries, are missing or empty"
        )
    return StoredLog(decoder(PeerMemory)(identity[0]), head, [each for each in journals if each])


def _records(path: Path) -> list[bytes]:
    content = path.read_bytes()
    size = scan(content, origin_of(path.name)).size
    if holds_record(content[size:]):
        say(f"{path} is damaged at offset {size}: its later entries are left out")
    return Journal(cast("Any", None), path.name).records_in(content[:size], is_closed=True)


def _shapes_for(machine: str, folder: Path) -> MachineShapes:
    """Return the types of an installed machine. Those of a user's file come from a recording, and import nothing."""
    if machine and not registry.is_file(machine):
        with contextlib.suppress(UserError):  # its package is not installed here
            return shapes_of(registry.machine(machine))
    state = next((each for each in folder.resolve().parents if each.name == "state"), None)
    if not machine or state is None:
        return NO_MACHINE
    home = Home(state.parent, "")
    recordings = [path for run in home.runs()[-1:] for path in home.run_folder(run).glob("*.rec")]
    node = folder.resolve().relative_to(state).as_posix()
    return Traces(recordings).contents.machine_of([node]) if recordings else NO_MACHINE


# --- listing them
class LogAlgorithm(NamedTuple):
    """What the listing must know of Raft or Paxos. Groups of `other_kinds` count if they are named, or the only ones.

    `words` has the algorithm's words for "index", "term", `COMMITTED` and `STORED`.
    """

    name: str
    kinds: tuple[str, ...]
    other_kinds: tuple[str, ...]
    words: Mapping[str, str]
    stored_reader: StoredReader
    commands: Callable[[ListedEntry, MachineShapes], EntryCommands]

    def word(self, word: str) -> str:
        """Return the algorithm's own word for one of Raft."""
        return self.words.get(word, word)


class LogQuery(NamedTuple):
    """The arguments of the command."""

    peers: Sequence[str]
    first: int | None
    limit: int
    as_json: bool
    node: str | None
    topology: str | None
    folder: Path | None


def list_log(algorithm: LogAlgorithm, query: LogQuery) -> int:
    """Print the entries, and return the exit code. Raises `UserError`."""
    folders = [each for each in query.peers if has_log(Path(each))]
    if not folders:
        return asyncio.run(_list_of_topology(algorithm, query))
    for other in (each for each in query.peers if each not in folders):
        raise UserError(
            f"{other} is not a folder with a log; give either only log folders or only names of peers, not a mix of "
            "both"
        )
    logs = {each: log_in_folder(Path(each), algorithm.stored_reader, algorithm.name) for each in folders}
    asyncio.run(show_logs(algorithm, logs, query))
    return OK


async def _list_of_topology(algorithm: LogAlgorithm, query: LogQuery) -> int:
    home = home_of_run(query.topology, query.folder)
    lock = home.running()
    runs = home.runs() if lock is None else [lock.run]
    if not runs:
        raise UserError(f"{home.name} has not run yet; start it, or name the log folder of a peer")
    topology = home.read_run(runs[-1])
    instances = [each for process in topology.processes for each in process.instances]
    own_kinds = spellings(topology, *algorithm.kinds)
    node = query.node or next(iter(query.peers), None)
    has_own = any(each.kind in own_kinds for each in instances)
    kinds = own_kinds if node is None and has_own else own_kinds + algorithm.other_kinds
    group = group_of(instances, kinds, node)
    named = []
    for peer in query.peers:
        own = [name for name in group if peer in (name, name.rpartition("/")[0])]
        if not own:
            raise UserError(f"{peer} is not a peer of this group; the peers are {', '.join(group)}")
        named += own
    query = query._replace(peers=named)
    if lock is None:
        return await _list_of_group(algorithm, query, home, group, None)
    async with connect_to(home) as client:
        return await _list_of_group(algorithm, query, home, group, client)


async def _list_of_group(
    algorithm: LogAlgorithm, query: LogQuery, home: Home, group: list[str], client: TopologyClient | None
) -> int:
    """Read the logs of all peers, also if only one is shown: the others prove what is committed."""

    async def log_of(name: str) -> PeerLog | None:
        is_shown = name in (query.peers or group)
        because = "the peer is not running"
        if client is not None:
            try:
                return await log_of_peer(client, name)
            except Failure as problem:
                because = str(problem)
        try:
            if not has_log(home.state / name):
                raise UserError("its log folder is not on this computer")
            log = log_in_folder(home.state / name, algorithm.stored_reader, algorithm.name)
        except UserError as problem:
            say(f"the log of the peer {name} is not shown: {because}, and {problem}")
            return None
        if client is not None and is_shown:
            say(f"the log of {name} is read from its folder, since the request to that peer failed: {because}")
        return log

    found = zip(group, await asyncio.gather(*map(log_of, group)), strict=True)
    logs = {name: log for name, log in found if log is not None}
    shown = [name for name in query.peers or group if name in logs]
    if shown:
        await show_logs(algorithm, logs, query._replace(peers=shown))
    return OK if set(query.peers or group) <= set(shown) else FAILED


async def show_logs(algorithm: LogAlgorithm, logs: Mapping[str, PeerLog], query: LogQuery) -> None:
    """Print the entries of the peers in `query`: those that it asks for, or the last ones, or the first that differ."""
    shown = {name: logs[name] for name in query.peers}
    oldest = min(log.outline.first_index for log in shown.values())
    last = max(log.outline.last_index for log in shown.values())
    first = query.first
    if first is None:
        first = last - query.limit + 1
        if (differs := await _first_difference(shown, last)) is not None:
            say(f"the logs differ from {algorithm.word('index')} {differs} on")
            first = min(first, differs - BEFORE)
    if first < oldest and oldest > 1:
        say(f"a snapshot has replaced all entries up to {algorithm.word('index')} {oldest - 1}")
    first = max(first, oldest)
    windows = await _windows(logs, range(first, first + query.limit))
    machine = next((log.machine for log in logs.values() if log.machine != NO_MACHINE), NO_MACHINE)
    entries = [ComparedEntry(each.entry, {name: each.states[name] for name in shown}) for each in compared(windows)]
    entries = [each for each in entries if set(each.states.values()) - {MISSING, IN_SNAPSHOT}]
    if query.as_json:
        for each in entries:
            print_json(_object(algorithm, each, machine))
    else:
        head = (algorithm.word("index").upper(), algorithm.word("term").upper(), "TIME", *shown, "COMMAND")
        print_table(head, [row for each in entries for row in _rows(algorithm, each, machine)])
    if first > last:
        say(f"the log ends at {algorithm.word('index')} {last}")
    elif first + query.limit <= last:
        say(f"the log goes on to {last}; see more with --from {first + query.limit}")


async def _windows(logs: Mapping[str, PeerLog], indices: range) -> dict[str, LogWindow]:
    return dict(zip(logs, await asyncio.gather(*(log.window(indices) for log in logs.values())), strict=True))


async def _first_difference(logs: Mapping[str, PeerLog], last: int) -> int | None:
    """Return the first index at which the logs differ. Entries that all peers know to be committed are the same."""
    if len(logs) < 2:
        return None
    for first in range(min(log.outline.committed for log in logs.values()) + 1, last + 1, PAGE_ENTRIES_MAX):
        indices = range(first, min(first + PAGE_ENTRIES_MAX, last + 1))
        if (index := first_difference(await _windows(logs, indices), indices)) is not None:
            return index
    return None


def _commands(algorithm: LogAlgorithm, entry: ListedEntry, machine: MachineShapes) -> EntryCommands:
    try:
        return algorithm.commands(entry, machine)
    except (TypeError, ValueError):  # the log is not that of a state machine, or a later version has written it
        return EntryCommands(0, [entry.body])


def _term(entry: ListedEntry) -> int | str:
    return f"{entry.term} of {node_of(entry.proposer)}" if entry.proposer else entry.term


def _object(algorithm: LogAlgorithm, each: ComparedEntry, machine: MachineShapes) -> dict[str, object]:
    time_ns, commands = _commands(algorithm, each.entry, machine)
    return {
        algorithm.word("index"): each.entry.index,
        algorithm.word("term"): _term(each.entry),
        "time_ns": time_ns or None,
        algorithm.word(COMMITTED): COMMITTED in each.states.values(),
        "peers": [name for name, state in each.states.items() if state in (COMMITTED, STORED)],
        "commands": [plain_value(command) for command in commands],
    }


def _rows(algorithm: LogAlgorithm, each: ComparedEntry, machine: MachineShapes) -> Iterator[tuple[object, ...]]:
    """Yield a row for each command of an entry."""
    time_ns, commands = _commands(algorithm, each.entry, machine)
    time = datetime.fromtimestamp(time_ns / 1e9).isoformat(" ", "milliseconds") if time_ns else "-"
    states = [algorithm.word(state) for state in each.states.values()]
    for command in commands:
        text = cut_after(text_of_value(command), COMMAND_LENGTH_MAX)
        if machine.commands.form and (place := places_of([command], machine.commands)):
            text += f" at {place}"
        yield each.entry.index, _term(each.entry), time, *states, text
