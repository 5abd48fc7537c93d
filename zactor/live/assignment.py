"""The lines of JSON between a launcher and a process: first the assignment, then commands and reports."""

from __future__ import annotations

from typing import Any

import msgspec

from zactor.kernel.connections.rights import Rights
from zactor.live.book import Book
from zactor.live.faults import ProcessFault
from zactor.live.state.cow_snapshot import ImageStep
from zactor.live.state.stamps import Expected, Stamped
from zactor.topology.model import Instance
from zactor.topology.plugins.import_path import ImportPath
from zactor.values.input.words import encode

BECAUSE_LENGTH_MAX = 1000
"""Most characters of a reason in a report. The log has the whole reason."""


class CodePlace(msgspec.Struct, frozen=True):
    """The kept code of a process: its id in the release, and the path of its archive. Without one, the disk counts."""

    id: str = ""
    file: str = ""


class Assignment(msgspec.Struct, frozen=True, kw_only=True):
    """All that a new process must know to run its nodes. `socket` is the path of its inbox; paths are absolute."""

    topology: str
    cluster: str
    run: str
    process: str
    number: int
    incarnation: int
    transport: str
    socket: str
    state: str
    log: str
    recording: str
    instances: tuple[Instance, ...]
    peer_timeout_ns: int
    key: str = ""
    faults: tuple[ProcessFault, ...] = ()  # the faults that began before the process was started
    address: str = "127.0.0.1"
    port: int = 0
    """The TCP port for small messages; the next port is for bulk. 0 lets the system choose."""
    curve: str = ""
    """The secret key of the run (CURVE). Without a key, a process accepts connections only from its own computer."""
    image: int = 0
    """The number of the present snapshot of the state, or 0."""
    programs: dict[str, Rights] = {}
    """The rights of clients with key files, as in the book. Some may connect before the book comes."""
    listeners: str = ""
    """The address of the `Listeners` that lends listening sockets to the process."""
    failed: tuple[int, ...] = ()
    """The last incarnations in which the process, or one of its nodes, has failed."""
    environment: dict[str, str] = {}
    """The variables of `env` and `env_file`. Their values may be secret."""
    directory: str = ""
    """The working directory of the process, or "" for the directory of the launcher."""
    expected: dict[str, Expected] = {}
    """The launcher's record of each node's state: see `zactor.live.state.stamps`."""
    open_files: int = 0
    """The launcher's original limit of open files. The subprocesses of actors get this limit."""
    is_on_hold: bool = False
    """Whether the topology is held: see `zactor.launchers.backup.hold`."""
    code: CodePlace | None = None
    import_path: ImportPath | msgspec.UnsetType = msgspec.UNSET
    pulse: str = ""
    """In a pod, the address to which the process sends its pulse: see `zactor.live.monitoring.pulse`."""
    account: str | msgspec.UnsetType = msgspec.UNSET
    """Under `zactor chaos`, the file to which the process writes its troubles: see `zactor.account.files`.

    Each launcher sets the field, if only to "". Without it, the launcher or the agent is too old.
    """


class Command(msgspec.Struct, frozen=True, omit_defaults=True):
    """A line from the launcher: a book, a reason to stop, a node to start or to stop, faults, or a step of a snapshot.

    `faults` replace all earlier faults. The process confirms them by a report with the same `number`.
    """

    book: Book | None = None
    stop: str = ""
    start_node: Instance | None = None
    stop_node: str = ""
    is_patient: bool = False  # with `stop`: see `zactor.kernel.actors.stopping`; `stop_node` is always patient
    faults: tuple[ProcessFault, ...] = ()
    number: int = 0
    because: str = ""
    image: ImageStep | None = None
    expected: dict[str, Expected] = {}  # with `start_node`
    code: CodePlace | None = None  # for later imports; it has the same content for all that is imported already


class ProcessReport(msgspec.Struct, frozen=True, omit_defaults=True):
    """A line from a process to its launcher. `event` is one of these:

    - `bound`: the inbox listens at `endpoint`.
    - `life`: a `node` has a new `state`. `keeps`: the node has a state folder. `degraded`: why the running node lacks
      its state. If either field changes, a ready node reports `ready` again.
    - `draining`: a stopping `node` has worked off some mail, so its time begins anew. `number` messages are left.
    - `failed`: the process ends, `because` of an error.
    - `faults`: the faults of command `number` are in effect.
    - `image`: the `state` of snapshot `number` is `held`, `taken`, `ended` or `lost`.
    - `stamp`: a state folder has a new stamp.
    - `losses`: the counts of dead letters or of lost messages have changed.
    - `secret`: the process has got to know the `secret`, for good if it `keeps` it. This is not passed on.
    - `crash`: the log has a failure for which a crash report is due.
    - `repeat`: the process has received a task that a `map` sends again.
    """

    event: str
    endpoint: str = ""
    node: str = ""
    state: str = ""
    because: str = ""
    number: int = 0
    keeps: bool = False
    dead_letters: dict[str, int] = {}
    """For `losses`: the dead letters so far by reason. `lost` has what may be lost with each other process."""
    lost: dict[str, int] = {}
    degraded: str = ""
    stamped: Stamped | None = None  # for `stamp`
    secret: str = ""  # in its marked form

    def line(self) -> bytes:
        """Return one line of JSON, short enough for readers with a limit."""
        return encode_line(msgspec.structs.replace(self, because=self.because[:BECAUSE_LENGTH_MAX]))


def encode_line(value: Any) -> bytes:
    """Return a value as a line of JSON, as launcher and process send them over pipes."""
    return encode(value) + b"\n"
