"""The lines between a launcher and an agent, and the agent's pure state: its processes, and the launcher it obeys.

After a network partition, two launchers may claim the same agent. So the agent obeys the launcher with the highest
**epoch** (the field `take`), and writes the epoch to disk before it answers. The older launcher is refused when the
network works again. Without a launcher, the processes go on for as long as the last launcher allowed.
"""

from __future__ import annotations

import sys
from collections.abc import Mapping

import msgspec

from zactor.kernel.connections.rights import Rights
from zactor.launchers.remote.stream import ReliableStream
from zactor.live.book import Book
from zactor.live.process import Assignment, Command, ProcessReport
from zactor.values.input.words import encode

PROTOCOL = 1
"""The version of this protocol. Unknown fields are ignored, so that new fields can be added."""

NEW_S = 10.0
"""Seconds for a launcher to connect to an agent that was just started."""

LINE_BYTES_MAX = 64 << 20
"""Largest line in bytes: a book of a thousand processes has a few hundred KiB, the sources of a topology some MiB."""

HOST_FILE = "hand.host"
"""The file in an agent's folder with the name of its host. It shows that two hosts have swapped their addresses."""

# The last argument of the agent's program, for tasks other than connecting to the agent.
SERVE = "--serve"
STATE_MODE = "--state"
FILES = "--files"


def agent_program(topology: str, folder: str, *task: str) -> list[str]:
    """Return the command that runs the agent's program (`hand.py`) on this computer."""
    return [sys.executable, "-P", "-m", "zactor.launchers.hand", topology, folder, *task]


class AgentHello(msgspec.Struct, frozen=True, omit_defaults=True):
    """The first line from a launcher to an agent. `take` is the launcher's epoch; with 0 the launcher only asks.

    `cluster` is the topology's id, if the launcher knows the id. `who` describes the launcher for people. `alone_s` is
    how long processes go on without a launcher; None for ever. `launcher` names a session: with another name the lines
    are counted from 0, and of two names with one epoch the greater name counts. `host` is the name of the agent's host.
    """

    protocol: int
    topology: str
    cluster: str = ""
    launcher: str = ""
    who: str = ""
    take: int = 0
    heard: int = 0
    alone_s: float | None = None
    host: str = ""


class ProcessRecord(msgspec.Struct, omit_defaults=True):
    """An agent's record of a process, which is kept until the next incarnation starts.

    `reports` has the last report of each kind. `code` is the exit code, or None while the process runs.
    """

    run: str
    incarnation: int
    pid: int = 0
    reports: dict[str, ProcessReport] = {}
    code: int | None = None
    sources: tuple[str, str] | None = None
    """The name and the `within` of the sources that the process uses, for a launcher that lacks the kept code."""

    @property
    def runs(self) -> bool:
        return self.code is None

    def note(self, event: AgentEvent) -> None:
        """Update the record with the process id, the exit code or the report of an event."""
        self.pid = event.pid or self.pid
        self.code = self.code if event.code is None else event.code
        if event.report is not None:
            subject = event.report.stamped.folder if event.report.stamped else event.report.node
            self.reports[f"{event.report.event} {subject}"] = event.report


class AgentMemory(msgspec.Struct, omit_defaults=True):
    """The data that an agent keeps for a launcher without a disk: the keys of clients, and the stamps of other pods.

    A negative stamp releases a state from all stamps up to that time.
    """

    stamps: dict[str, int] = {}
    clients: dict[str, Rights] = {}

    def learn(self, stamps: Mapping[str, int]) -> dict[str, int]:
        """Keep and return those stamps of state folders that are later than the stamps known so far."""
        news = {key: stamp for key, stamp in stamps.items() if abs(stamp) > abs(self.stamps.get(key, 0))}
        self.stamps |= news
        return news


class AgentWelcome(msgspec.Struct, frozen=True, omit_defaults=True):
    """An agent's answer to `AgentHello`, with its identity and its processes. `refused` says why it does not obey.

    `hand` is a random name for each start of the agent. A launcher of 0.9.0 needs `is_whole`, `can_hold` and
    `can_listen` to be true.
    """

    protocol: int
    hand: str
    zactor: str
    wall_ns: int
    cluster: str = ""
    take: int = 0
    launcher: str = ""
    who: str = ""
    has_launcher: bool = False
    heard: int = 0
    processes: dict[str, ProcessRecord] = {}
    book: Book | None = None
    topology: str = ""
    code: tuple[str, ...] = ()
    refused: str = ""
    is_whole: bool = False
    memory: AgentMemory = msgspec.field(default_factory=AgentMemory)
    can_hold: bool = False
    host: str = ""
    """The host that the last launcher took this folder for, also before a reboot."""
    can_listen: bool = False

    @property
    def runs(self) -> bool:
        """Whether any process runs on the agent's host."""
        return any(kept.runs for kept in self.processes.values())


class AgentCommand(msgspec.Struct, frozen=True, omit_defaults=True):
    """An order to an agent: a process to start, a command or signal for a process, a book, or addresses to test.

    `readers` are the processes that get `book`. `topology` is the whole topology as JSON, which the agent keeps for the
    next launcher. `files` are the topology's own sources, and `code` names the set of sources that the process uses;
    `within`, `programs` and `fixed` are as in `Sources`. With `end`, all processes stop, and then the agent. With
    `forget`, the agent also removes the state of its nodes.
    """

    process: str = ""
    start: Assignment | None = None
    output: str = ""
    command: Command | None = None
    signal: int = 0
    book: Book | None = None
    readers: tuple[str, ...] = ()
    topology: str = ""
    reach: tuple[str, ...] = ()
    code: str = ""
    files: Mapping[str, bytes] = {}
    end: bool = False
    forget: bool = False
    within: str = ""
    programs: tuple[str, ...] = ()
    fixed: Mapping[str, str] = {}
    stamps: Mapping[str, int] = {}
    """For the agent's `AgentMemory`."""


class AgentEvent(msgspec.Struct, frozen=True, omit_defaults=True):
    """A line from an agent: the id, a report, the exit or the failed start of a process; or unreachable addresses."""

    process: str = ""
    pid: int = 0
    report: ProcessReport | None = None
    code: int | None = None
    failed: str = ""
    reached: dict[str, str] | None = None
    refused: str = ""
    """In the last line to a replaced launcher: who has taken over."""
    ended: bool = False
    """In the last line of an agent that was told to end: the processes have ended, and `forget` was carried out."""


class AgentState:
    """An agent's record of its processes and its launcher. `take` is the epoch on disk; `hand` names this start."""

    def __init__(
        self,
        hand: str,
        zactor: str,
        topology: str,
        cluster: str,
        take: int,
        now_s: float,
        first_s: float | None = NEW_S,
    ) -> None:
        self._agent = hand
        self._zactor = zactor
        self._name = topology
        self.cluster = cluster
        self.take = take
        self._launcher = self.who = self.host = ""
        self.session = ReliableStream()
        self.processes: dict[str, ProcessRecord] = {}
        self.book: Book | None = None
        self.memory = AgentMemory()
        self.topology = ""
        self.code: tuple[str, ...] = ()
        self._alone_s = first_s
        self._left_s: float | None = now_s  # when the last launcher left; None while there is one
        self.is_wanted = True

    # --- launchers
    def greet(self, greet: AgentHello, wall_ns: int) -> AgentWelcome:
        """Answer a launcher. Unless the launcher is refused or only asks, the agent obeys that launcher from now on."""
        refused = self._refusal(greet)
        if not refused and greet.take:
            if greet.launcher != self._launcher:
                self.session = ReliableStream()  # a new session: the answer has all that the last launcher missed
            self.take = greet.take
            self._launcher = greet.launcher
            self.who = greet.who
            self.host = greet.host
            self.cluster = self.cluster or greet.cluster
            self._alone_s = greet.alone_s
            self._left_s = None
            self.is_wanted = True
        return AgentWelcome(
            protocol=PROTOCOL,
            hand=self._agent,
            zactor=self._zactor,
            wall_ns=wall_ns,
            cluster=self.cluster,
            take=self.take,
            launcher=self._launcher,
            who=self.who,
            has_launcher=bool(self._launcher) and self._left_s is None,
            heard=self.session.heard,
            processes=self.processes,
            book=self.book,
            topology=self.topology,
            code=self.code,
            refused=refused,
            is_whole=True,
            can_hold=True,
            host=self.host,
            can_listen=True,
            memory=self.memory,
        )

    def _refusal(self, greet: AgentHello) -> str:
        if greet.protocol != PROTOCOL:
            return (
                f"this agent speaks protocol {PROTOCOL}, but the launcher speaks protocol {greet.protocol}; "
                "install the same version of zactor on both computers"
            )
        if greet.topology != self._name or (greet.cluster and self.cluster and greet.cluster != self.cluster):
            return f"the host's folder belongs to another topology {self._name!r}: name another folder for this host"
        if greet.take and (greet.take, greet.launcher) < (self.take, self._launcher):
            return self.taken_over()
        return ""

    def taken_over(self) -> str:
        """Return the refusal for a launcher with an older epoch."""
        return f"{self.who or 'another launcher'} has taken over"

    def left(self, now_s: float) -> None:
        """Note that the launcher has left."""
        self._left_s = now_s

    def is_alone(self, now_s: float) -> bool:
        """Return whether the launcher has been away for longer than processes may go on alone."""
        return self._left_s is not None and self._alone_s is not None and now_s - self._left_s >= self._alone_s

    # --- processes
    def began(self, process: str, run: str, incarnation: int, sources: tuple[str, str] | None = None) -> None:
        """Note that a process is being started, and forget its previous incarnation."""
        self.processes[process] = ProcessRecord(run, incarnation, sources=sources)

    def say(self, event: AgentEvent) -> bytes:
        """Record an event, and return the line that reports the event to the launcher."""
        if event.failed:
            del self.processes[event.process]
        elif event.process:
            self.processes[event.process].note(event)
        return self.session.say(encode(event))
