"""The runtime record of an actor, and of the messages that it handles and the results that it awaits. Only kernels use
it.

The ref of an actor points to its cell, and the cell outlives the object: a restart puts a new object behind
the same mailbox. An idle cell is small: its queues are made when the first thing goes into them.
"""

from __future__ import annotations

import random
from asyncio import CancelledError
from collections import deque
from collections.abc import Callable, Coroutine, Generator, Iterator
from typing import TYPE_CHECKING, Any, ClassVar, TypeAlias

import msgspec

from zactor.actor import Actor, Handler
from zactor.kernel.formats.wire import ACCEPTANCE, INDEPENDENT, JOB, PATIENT, SHIELDED, Asking, Chain
from zactor.kernel.metrics import Measures
from zactor.message import Load, Message, Opaque, Ref
from zactor.supervision import Restarts, Supervision

if TYPE_CHECKING:
    from zactor.context import ClusterClock
    from zactor.kernel.actors.dispatcher import Dispatcher
    from zactor.kernel.addresses import Sharding
    from zactor.kernel.delivery.deferring import DeferredWork
    from zactor.kernel.runtime import DurableRuntime
    from zactor.kernel.scheduler import Kernel

MAILBOX_BYTES = 64 << 20
"""Bytes of messages from other processes in one mailbox from which on their senders are paused."""

SENT_FLAGS = PATIENT | SHIELDED | JOB | ACCEPTANCE | INDEPENDENT
"""The flags of an ask that travel with it."""

WITHDRAWN = 1 << 8
"""The flag of an ask that its asker has cancelled: see `cancelling.py`. It does not travel."""

FINISHING = 1 << 9
"""The flag of an ask whose handler must not be cancelled any more. It does not travel."""

GATEWAY = "@gateway-"
"""The beginning of the name of a gateway's client. Its tells count as shielded, which have no flags."""


class Mail(msgspec.Struct):
    """A message in a mailbox. `sender` is a cell of this process or the name of an actor elsewhere.

    Cells refer to their mail, so the collector has to know of it.
    """

    message: Any
    id: int
    cause: int
    root: int
    hlc: int
    sender: Any
    ask: Wait | RemoteAsk | None = None
    size: int = 0  # bytes of its letter; mail from within the process counts by number alone


class Published(Mail):
    """A published message in a mailbox."""


NOTHING = Mail(None, 0, 0, 0, 0, None)
"""A placeholder for the message being handled, when there is none."""

ON_STOP = Mail(None, 0, 0, 0, 0, None)
"""The same for an async `on_stop`."""

Effect: TypeAlias = tuple[Mail, Callable[..., None], tuple[Any, ...]]
"""The message that was being handled, and a function to call for it later, with its arguments."""

FAILURES = (Exception, SystemExit, CancelledError)
"""What fails an actor when its code raises it. Libraries such as argparse and click raise `SystemExit`, and the result
of a future that was cancelled is asyncio's `CancelledError`. The kernel's own cancellation is `Cancelled`."""


def sender_name(mail: Mail) -> str | None:
    """The name of the actor that sent a message."""
    return mail.sender.name if isinstance(mail.sender, Cell) else mail.sender


def without_ask(mail: Mail) -> Mail:
    """Copy mail without its ask: what it causes has its root, but not its deadline and chain."""
    return Mail(mail.message, mail.id, mail.cause, mail.root, mail.hlc, mail.sender)


class Wait(msgspec.Struct, eq=False):
    """The result that a handler awaits: an answer, a time, an operation of the world, or capacity in a mailbox.

    For an ask, `id` is that of its message, `target` the actor asked, and `parent` the ask during which it was made. So
    the chain of waiting asks is a linked list. It is written out when it has to be sent, and then kept.
    """

    cell: Cell
    id: int
    deadline_ns: int = 0
    target: Ref[Any] | None = None
    parent: Wait | RemoteAsk | None = None
    depth: int = 1  # the number of asks that wait for each other, this one included
    message: Message[Any] | None = None
    flags: int = 0
    operation: Any = None
    task: Task | None = None
    others: list[Task] | None = None  # further handlers that wait for the same result
    notify: Callable[[Wait], None] | None = None  # instead of a handler that awaits it
    mail: Mail | None = None  # the message being handled when `notify` is called
    awaited: bool = False
    done: bool = False
    value: Any = None
    error: BaseException | None = None
    chain: Chain | None = None
    reader: Any = None  # of a stream
    process: ClassVar[str] = ""  # as for a `RemoteAsk`: the asker lives in this one

    def __await__(self) -> Generator[Wait, None, Any]:
        self.awaited = True
        if not self.done:
            yield self
        if self.error is not None:
            raise self.error
        return self.value

    def leave(self, task: Task) -> None:
        """Remove a handler that no longer waits for it."""
        if self.task is task:
            self.task = None
        elif self.others is not None and task in self.others:
            self.others.remove(task)

    @property
    def is_awaited(self) -> bool:
        """Whether a handler waits for it."""
        return self.task is not None or bool(self.others)


Soon: TypeAlias = tuple[Wait, Callable[[], "tuple[Ref[Any], Message[Any]] | None"], int, Mail]
"""An ask for the end of a turn: its `Wait`, the function that makes it, its timeout in nanoseconds, its cause."""


class RemoteAsk(msgspec.Struct, eq=False, gc=False):
    """An ask from another process; its answer goes back by `process`."""

    process: str
    id: int
    deadline_ns: int
    chain: Chain
    wants_load: bool = False
    message: type[Message[Any]] | None = None  # its type, which says how an answer is encoded
    flags: int = 0

    @property
    def depth(self) -> int:
        """The number of asks that wait for each other, this one included."""
        return len(self.chain)


class BatchAsk(RemoteAsk, kw_only=True, gc=True):
    """Stands for all asks of a batch while its handler runs. Its answer is a list, with an element for each message."""

    mails: list[Mail]
    waiting: dict[int, Wait | RemoteAsk]  # the asks that nobody has given up, by their ids
    has_tells: bool = False


class JobAsk(RemoteAsk, kw_only=True, gc=True):
    """Stands for the asker of a job, which has none. An error makes a dead letter of `mail`: see `jobs.py`."""

    NOBODY: ClassVar[str] = "$nobody"

    mail: Mail


def mails_of(mail: Mail) -> list[Mail]:
    """Return the messages that a handler works on: that one, or all of its batch."""
    return mail.ask.mails if isinstance(mail.ask, BatchAsk) else [mail]


def is_shielded(mail: Mail) -> bool:
    """Return whether a message came through a balancer or a gateway, or was asked for one that did."""
    if mail.ask is not None:
        return bool(mail.ask.flags & SHIELDED)
    return isinstance(mail.sender, str) and mail.sender.startswith(GATEWAY)


def asking(wait: Wait, now_ns: int) -> Asking:
    """Return the fields that only the letter of an ask has: its remaining time, its chain and its flags."""
    message: Any = wait.message
    left_ns = wait.deadline_ns - now_ns
    parent = wait.parent
    chain = () if parent is None else parent.chain or chain_of(parent)
    wants_load = message.__class__ is Opaque
    twice = message.is_idempotent if wants_load else message.idempotent
    if wait.flags or wait.reader is not None:
        return left_ns, chain, twice, wants_load, wait.flags & SENT_FLAGS, wait.reader is not None
    return (left_ns, chain, twice, wants_load) if wants_load or twice else (left_ns, chain)


def chain_of(ask: Wait | RemoteAsk | None) -> Chain:
    """Return the asks that wait for each other up to this one, outermost first: (asking actor, id)."""
    if ask is None:
        return ()
    chain = ask.chain
    if chain is None:
        wait: Any = ask  # the chain of a `RemoteAsk` came with it
        parent = wait.parent
        link = (wait.cell.name, wait.id)
        chain = wait.chain = (link,) if parent is None else (*(parent.chain or chain_of(parent)), link)
    return chain


class Task(msgspec.Struct, eq=False):
    """A handler that has waited for something. `busy`: its actor handles no other message until it ends."""

    cell: Cell
    coroutine: Coroutine[Any, Any, Any]
    mail: Mail
    busy: bool
    wait: Wait  # the result that it awaits, or awaited last
    on_end: Callable[[], None] | None = None  # called when it has ended, before its answer is sent
    is_handler: bool = True  # False: the kernel itself waits, in the name of a handler that has ended


class DiskState(msgspec.Struct, eq=False):
    """The files of an actor that were not synced yet, and the waits for a sync.

    `dirty` is True for a file with writes, and False for one that only has a new name.
    """

    dirty: dict[str, bool]
    wanted: list[int | Wait]  # write ids to report, waits to settle
    in_flight: bool = False
    replacing: set[int] = msgspec.field(default_factory=set)
    # The message during which the last commit was requested, and the same for the sync that is in progress or just
    # done.
    cause: Mail = msgspec.field(default_factory=lambda: NOTHING)
    synced_cause: Mail = msgspec.field(default_factory=lambda: NOTHING)


class Cell:
    """An actor in its kernel. `state` is created, starting, ready, restarting, stopping or stopped."""

    __slots__ = (
        "actor",
        "ask_flags",
        "busy_ns",
        "bytes",
        "came",
        "capacity",
        "children",
        "commands",
        "deferred",
        "disk",
        "dispatcher",
        "due",
        "durable",
        "generation",
        "given",
        "handled",
        "handlers",
        "has_turn_end",
        "held",
        "inputs",
        "is_closed",
        "kernel",
        "kind",
        "last_error",
        "laters",
        "limit",
        "linked",
        "mailbox",
        "must_defer",
        "name",
        "outstanding",
        "parent",
        "paused",
        "policy",
        "queued",
        "recorded",
        "reference",
        "restarts",
        "sharding",
        "soon",
        "spawned",
        "state",
        "stream",
        "tasks",
        "time",
        "timers",
        "track",
        "turn_messages",
        "waiters",
        "watching",
        "wires",
    )

    def __init__(self, kernel: Kernel, name: str, kind: type[Actor], given: dict[str, Any]) -> None:
        self.kernel = kernel
        self.name = name
        self.kind = kind
        self.given = given
        self.actor: Actor | None = None
        # Kept here, since it is looked up for each message, and access through the class is slow.
        self.handlers: dict[type, Handler] = kind._handlers
        self.wires: dict[str, Handler] = kind._wires
        self.turn_messages = kind.turn_messages
        self.has_turn_end = kind._has_turn_end
        self.policy: Supervision = kind.supervision
        self.state = "created"
        self.generation = 0
        self.handled = 0
        self.busy_ns = 0  # the time of its turns
        self.last_error: str | None = None
        # An empty tuple until the first message: `limit` 0 sends the first one by the slow way.
        self.mailbox: Any = ()
        self.limit = 0
        self.capacity = kind.mailbox_size  # less the messages in the queues of its dispatcher
        self.dispatcher: Dispatcher | None = None
        self.deferred: DeferredWork | None = None  # while it waits for a process that is behind with its answers
        self.must_defer = False  # it has just found such a process, so its turn ends
        self.ask_flags = 0  # of all its asks
        self.bytes = 0
        self.came = 0  # the count of messages from other processes, ever
        self.recorded = True
        self.track: Any = None  # the tap's own data about it
        self.queued = False
        self.held = True  # mail waits: not ready yet, or a handler awaits
        self.is_closed = False  # it stops, and takes no more mail
        self.tasks: dict[Task, None] | None = None  # in the order in which they began
        self.commands: deque[tuple[str, Any]] | None = None  # start, stop, cancel
        self.inputs: deque[tuple[Wait | None, Any, BaseException | None]] | None = None
        self.due: deque[Mail] | None = None  # timers and notices
        self.soon: deque[Soon] | None = None
        self.waiters: deque[tuple[Wait, Ref[Any], Mail]] | None = None
        self.paused: set[str] | None = None  # processes that hold their messages for this actor
        self.laters: dict[int, Wait | RemoteAsk] | None = None
        self.outstanding = 0
        self.timers: set[int] | None = None
        self.parent: Cell | None = None
        self.spawned = 0  # the count of children, which numbers those without a name
        self.children: dict[str, Cell] | None = None
        self.watching: set[str] | None = None
        self.linked: tuple[str, ...] | None = None  # the names that a node links to; None: it is no node
        self.restarts: Restarts | None = None
        self.disk: DiskState | None = None
        self.stream: random.Random | None = None
        self.reference: Ref[Any] | None = None
        self.durable: DurableRuntime | None = None
        self.sharding: Sharding | None = None  # of a node with keys or copies: see `zactor.entities`
        self.time: ClusterClock | None = None  # the clock of its actor

    @property
    def folder(self) -> str:
        """Return the path of its files. A child's folder is below its parent's."""
        return self.name if self.parent is None else f"{self.parent.folder}/@{self.name.rpartition('/')[2]}"

    def ref(self) -> Ref[Any]:
        """A ref to this cell."""
        if self.reference is None:
            self.reference = Ref(self.name, self)
        return self.reference

    def measured(self) -> Measures:
        """Return the counters and histograms of its node, which children share."""
        if self.parent is not None:
            return self.parent.measured()
        known: dict[str, Measures] = self.kernel.measures
        return known.get(self.name) or known.setdefault(self.name, Measures())

    def empty(self) -> None:
        """Drop all queues, tasks and promises of its actor."""
        self.mailbox = ()
        self.dispatcher = None
        self.deferred = None
        self.tasks = self.inputs = self.laters = self.commands = self.waiters = self.due = self.soon = self.disk = None

    def load(self) -> Load:
        """The load of the actor, for a balancer: waiting mail, handled messages, busy time."""
        return Load(self.waiting_count(), self.handled, self.busy_ns)

    def waiting_count(self) -> int:
        """Return the number of messages that wait: in the mailbox, in the queues of handlers, and deferred ones."""
        count = len(self.mailbox)
        if self.dispatcher is not None:
            count += self.dispatcher.count
        if self.deferred is not None:
            count += self.deferred.count
        return count

    def waiting_mail(self) -> Iterator[Mail]:
        """Yield these messages."""
        if self.dispatcher is not None:
            yield from self.dispatcher
        yield from self.mailbox
        if self.deferred is not None:
            yield from self.deferred

    def busy(self) -> Task | None:
        """The suspended handler that keeps mail waiting."""
        if self.tasks is not None:
            for task in self.tasks:
                if task.busy:
                    return task
        return None
