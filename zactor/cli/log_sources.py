"""Finds the logs that `zactor raft log` and `zactor paxos log` show: at peers that run, and in folders."""

from __future__ import annotations

import contextlib
from collections.abc import Awaitable, Callable, Collection, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple, TypeAlias, cast

import msgspec

from zactor.cli.common import say
from zactor.debug.commands import NO_MACHINE
from zactor.debug.trace import Traces
from zactor.errors import Corrupt, Failure, UserError
from zactor.home.folders import Home
from zactor.message import decoder
from zactor.plugins import registry
from zactor.recording.machines import MachineShapes, shapes_of
from zactor.replication.identity import IDENTITY, PeerMemory
from zactor.replication.log_comparison import LogWindow
from zactor.replication.log_pages import (
    PAGE_ENTRIES_MAX,
    ListedEntry,
    LogOutline,
    LogPage,
    PageReader,
    ReadLog,
    StoredLog,
)
from zactor.replication.snapshots import JOURNAL, READ_SIZE, SNAPSHOT, head_in, numbers
from zactor.storage.journal import Journal, holds_record, origin_of, scan
from zactor.topology.model import Instance
from zactor.values.text import did_you_mean

if TYPE_CHECKING:
    from zactor.cli.client import TopologyClient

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
    groups: list[set[str]] = []
    for name, peer in peers.items():
        linked = {name} | {each for names in peer.links.values() for each in names if each in peers}
        touching = [group for group in groups if group & linked]
        groups = [group for group in groups if not group & linked]
        groups.append(linked.union(*touching))
    nodes = sorted({peer.node for peer in peers.values()})
    if node is not None:
        groups = [group for group in groups if any(node in (name, peers[name].node) for name in group)]
    if not nodes:
        raise UserError(f"the topology has no node of kind {' or '.join(kinds)}")
    if not groups:
        hint = did_you_mean(str(node), [*nodes, *peers]) or f" There are {', '.join(peers)}."
        raise UserError(f"there is no peer {node}, and no such folder with a log.{hint}")
    if len(groups) > 1:
        raise UserError(f"there are several groups; choose one with -n: {', '.join(nodes)}")
    return [name for name in peers if name in groups[0]]


async def log_of_peer(client: TopologyClient, name: str) -> PeerLog:
    """Return the log of a peer that runs. Raises `Failure`."""

    def read(asked: ReadLog) -> Awaitable[LogPage]:
        return client.ask(client.ref(name), asked, ASK_S)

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
        raise UserError(f"{folder} has no log of {algorithm}") from None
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
        raise Corrupt("it has no identity, or no journal with a record")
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
