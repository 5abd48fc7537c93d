"""The memory of a topology: which nodes have state, where each state is, and how new it is at least.

The memory is the file `memory.json` beside `state/`, so that the memory survives the loss of that folder. The memory
may lag behind the disks, but is never ahead: a record is written after its state, and a stamp after its sync.
"""

from __future__ import annotations

from typing import Any

import msgspec

from zactor.errors import UserError
from zactor.live.home.folders import LOCK, Home
from zactor.storage.atomic import sync, write_whole
from zactor.storage.statefolder import DURABLE
from zactor.topology.model import CLOCK, Host, Process, Topology
from zactor.values.input.words import encode
from zactor.version import VERSION

MEMORY = "memory.json"

FORMAT = 1
"""The version of the file's format. A newer format is refused."""


class Consent(msgspec.Struct, frozen=True, omit_defaults=True):
    """The nodes of `up --discard-state` and `up --adopt-state`, as names and patterns."""

    discard: tuple[str, ...] = ()
    adopt: tuple[str, ...] = ()


NO_CONSENT = Consent()


class StatePlace(msgspec.Struct, frozen=True, omit_defaults=True):
    """A folder with state: on the `host` that the topology calls `name`, or else the topology's own folder."""

    name: str = ""
    host: Host | None = None

    @property
    def key(self) -> str:
        """The identity of the place: the host's address and folder as the topology writes them, or ""."""
        return "" if self.host is None else f"{self.host.address}:{self.host.folder}"

    def __str__(self) -> str:
        if self.host is None:
            return "the topology's own folder"
        return f"host {self.name} ({self.key.removesuffix(':')})"


def place_of(process: Process, topology: Topology) -> StatePlace:
    """Return the place in which a process keeps the state of its nodes."""
    return StatePlace(process.host, topology.hosts[process.host]) if process.host else StatePlace()


class Record(msgspec.Struct, frozen=True, omit_defaults=True):
    """The memory's entry for one node's state: the place, the folder there, and the kind that wrote the state.

    `is_active` says that the node was in the last topology. `is_released` says that the kind has let the node go, so
    nobody misses this state. `becomes` has the new name while a rename is in progress. `is_left_behind` says that
    the node's group was recovered without it: the state counts as older at the node's next start.
    """

    place: StatePlace
    folder: str
    kind: str
    is_active: bool = True
    is_released: bool = False
    becomes: str = ""
    is_left_behind: bool = False

    @property
    def is_durable(self) -> bool:
        """Whether the state lies in the journals of durable actors."""
        return self.folder.startswith(f"{DURABLE}/")

    @property
    def key(self) -> str:
        """The key of the state folder in `StateMemory.stamps`. The durable nodes of one process share a key."""
        return f"{self.place.key} {self.folder}"


class StateMemory(msgspec.Struct, kw_only=True):
    """The content of `memory.json`: a record for each node with state, and the last stamp of each folder.

    `last` is the part of the last topology that kinds are asked about (`resizes.circles_of`), and may hold secrets.
    `leaving` are the actors that their kinds were told to let go, and that have not been stopped or welcomed since.
    """

    format: int = FORMAT
    zactor: str = VERSION
    records: dict[str, Record] = {}
    stamps: dict[str, int] = {}
    last: Topology | None = None
    leaving: tuple[str, ...] = ()

    def stamp_of(self, record: Record) -> int:
        """Return the lowest stamp that a record's state folder may have without being out of date."""
        return self.stamps.get(record.key, 0)

    def copy(self) -> StateMemory:
        """Return a copy that another thread can read."""
        return StateMemory(records=dict(self.records), stamps=dict(self.stamps), last=self.last, leaving=self.leaving)


def is_process_clock(name: str) -> bool:
    """Return whether an actor is the clock that a process gets from the topology's `clock`, such as `clock/store/0`.

    Such a clock comes and goes with its process, and stores only a frequency that it can measure again. So the memory
    has no record of it. `clock/0` is a replica of a user's node.
    """
    node, _, process = name.partition("/")
    return node == CLOCK and process != "" and not process.isdecimal()


def read_memory(home: Home, file: str = MEMORY) -> StateMemory | None:
    """Return the memory of a topology, or None. Raises `UserError` if the file is damaged or from a newer zactor."""
    path = home.folder / file
    try:
        about: Any = msgspec.json.decode(path.read_bytes())
        if isinstance(about, dict) and isinstance(about.get("format"), int) and about["format"] > FORMAT:
            wrote = f"zactor {about.get('zactor')} wrote it in format {about['format']}"
            raise UserError(
                f"cannot read {path}: {wrote}, and this zactor only reads formats up to {FORMAT}; use the version "
                "that wrote the file"
            )
        memory = msgspec.convert(about, StateMemory)
        # A stored memory may have records of the clocks of processes.
        records = {name: record for name, record in memory.records.items() if not is_process_clock(name)}
        return msgspec.structs.replace(memory, zactor=VERSION, records=records)
    except (FileNotFoundError, NotADirectoryError):
        return None
    except (msgspec.MsgspecError, UnicodeDecodeError) as problem:
        hint = "if you remove this file, the nodes start with whatever state is in their folders"
        raise UserError(
            f"{path} (the record of where each node's state is stored) is damaged: {problem}; {hint}"
        ) from None


def version_of_launcher(home: Home) -> str:
    """Return the version of the running launcher, or "" unless it has written the memory since it took its lock."""
    path = home.folder / MEMORY
    try:
        is_own = path.stat().st_mtime_ns > (home.folder / LOCK).stat().st_mtime_ns
        return str(msgspec.json.decode(path.read_bytes())["zactor"]) if is_own else ""
    except (OSError, msgspec.MsgspecError, UnicodeDecodeError, LookupError, TypeError):
        return ""


def write_memory(home: Home, memory: StateMemory, file: str = MEMORY) -> None:
    """Write the memory durably, without the stamps that no record needs. Raises OSError."""
    used = {record.key for record in memory.records.values()}
    stamps = {key: stamp for key, stamp in memory.stamps.items() if key in used}
    write_whole(home.folder / file, encode(msgspec.structs.replace(memory, stamps=stamps)), mode=0o600)


def forget(home: Home) -> None:
    """Remove a topology's `memory.json`, so that the next `up` adopts whatever state is there. Raises OSError."""
    if (home.folder / MEMORY).exists():
        (home.folder / MEMORY).unlink()
        sync(home.folder)
