"""The kernel's records: `Cell` for an actor, `Mail` for a message, `Wait` for a result, `Task` for a handler.

A failed actor is replaced by a new object, while other actors still hold refs and messages still wait. A ref that
pointed to the object would go stale at each restart. So a ref points to a *cell*, which owns the mailbox and outlives
the objects.

A process may have very many idle actors, so a cell makes each queue only at the first use.
"""

from __future__ import annotations

import random
from asyncio import CancelledError
from collections import deque
from collections.abc import Callable, Coroutine, Generator, Iterator
from contextvars import Context, ContextVar
from typing import TYPE_CHECKING, Any, ClassVar, Literal, TypeAlias

import msgspec

from zactor.actor import Actor, Handler
from zactor.kernel.formats.wire import (
    ACCEPTANCE,
    BULK,
    INDEPENDENT,
    JOB,
    PATIENT,
    REPEATED,
    SHIELDED,
    Asking,
    Chain,
    lane_of,
)
from zactor.kernel.formats.wire import GATEWAY as GATEWAY
from zactor.kernel.metrics import Measures
from zactor.message import Load, Message, Opaque, Ref
from zactor.supervision import Restarts, Supervision

if TYPE_CHECKING:
    from zactor.context import ClusterClock
    from zactor.kernel.actors.dispatcher import Dispatcher
    from zactor.kernel.addresses import Sharding
    from zactor.kernel.delivery.deferring import DeferredWork
    from zactor.kernel.hooks import Witness
    from zactor.kernel.runtime import DurableRuntime
    from zactor.kernel.scheduler import Kernel
    from zactor.kernel.streaming.stream_reader import StreamInflow
    from zactor.kernel.streaming.streams import StreamRelay
    from zactor.world import Operation

MAILBOX_BYTES = 64 << 20
"""When a mailbox holds this many bytes from other processes, the senders are told to pause."""

SENT_FLAGS = PATIENT | SHIELDED | JOB | ACCEPTANCE | INDEPENDENT | REPEATED
"""The flags that travel in the letter of an ask. The flags below stay within a process."""

WITHDRAWN = 1 << 8
"""The asker has cancelled the ask: see `asking/cancelling.py`."""

FINISHING = 1 << 9
"""The handler of the ask must not be cancelled any more, and its own asks do not inherit the deadline."""

LARGE_ASK = 1 << 10
"""The ask has taken the bulk lane because of its size."""

ABANDONED = 1 << 11
"""The asker no longer waits, while the handler of the ask is `FINISHING`."""

Command: TypeAlias = Literal["start", "stop", "leave", "cancel"]
"""An order of the kernel for an actor's next turn.

- start: call `on_start`.
- stop: begin to stop. The argument is the reason.
- leave: go on with the stop, since the last child has gone.
- cancel: end the work on a message. The argument is the id.
"""


class Mail(msgspec.Struct):
    """A message with its envelope, within a process. Between processes, the same is a `Letter`."""

    message: Any
    id: int
    cause: int  # the id of the message that the sender was handling, or 0
    root: int  # the id of the first message in the line of causes
    hlc: int  # the sender's hybrid logical clock
    sender: Any  # a `Cell` of this process, the name of an actor elsewhere, or None
    ask: Wait | RemoteAsk | None = None  # where the answer goes; None for a tell
    size: int = 0  # bytes on the wire; 0 for mail from within the process
    trace: bytes | None = None  # the W3C trace context: see `tracing.py`


class Published(Mail):
    """A published message in a mailbox."""


NOTHING = Mail(None, 0, 0, 0, 0, None)
"""The current mail while no message is handled, as in `on_start`."""

ON_STOP = Mail(None, 0, 0, 0, 0, None)
"""The current mail during an async `on_stop`."""

Effect: TypeAlias = tuple[Mail, Callable[..., None], tuple[object, ...]]
"""A call that was put off: the mail that caused the call, the function, and the arguments."""

FAILURES = (Exception, SystemExit, CancelledError, BaseExceptionGroup)
"""The exceptions that fail an actor, and not the process.

Libraries such as argparse raise `SystemExit`, and a cancelled future raises asyncio's `CancelledError`, which a
group of exceptions may hold, too. The kernel's own `Cancelled` is no failure.
"""


def sender_name(mail: Mail) -> str | None:
    """The name of the actor that sent a message."""
    return mail.sender.name if isinstance(mail.sender, Cell) else mail.sender


def lane_of_ask(wait: Wait) -> int:
    """Return the lane that an ask to another process has taken."""
    return BULK if wait.flags & LARGE_ASK else lane_of(wait.message)


def without_ask(mail: Mail) -> Mail:
    """Return the mail as a mere cause, from which new asks inherit no deadline and no chain."""
    return Mail(mail.message, mail.id, mail.cause, mail.root, mail.hlc, mail.sender, None, 0, mail.trace)


class Wait(msgspec.Struct, eq=False):
    """The kernel's future: an answer, the end of a sleep or of an operation, or capacity in a mailbox.

    `await` yields the `Wait` to the kernel, which drives the coroutine (`actors/tasks.py`). Within a process, the
    `Wait` of an ask is also the address for the answer: `Mail.ask`.
    """

    cell: Cell  # the actor that waits
    id: int  # the id of the ask's message, or a token of `Waits`
    deadline_ns: int = 0
    target: Ref[Any] | None = None  # the actor that was asked; None unless this is an ask
    parent: Wait | RemoteAsk | None = None  # the ask that the asker was handling
    depth: int = 1  # the number of asks that wait for each other, this one included
    message: Message[object] | None = None
    flags: int = 0
    operation: Operation | None = None  # if this waits for an operation of the world
    task: Task | None = None  # the handler that waits
    others: list[Task] | None = None  # further handlers that wait for the same result
    notify: Callable[[Wait], None] | None = None  # the callback of `Actor.then`, called if no handler waits
    mail: Mail | None = None  # the message being handled when `notify` is called
    awaited: bool = False  # whether any handler has ever awaited the result
    done: bool = False
    value: Any = None
    error: BaseException | None = None
    chain: Chain | None = None  # the line of parents, cached by `chain_of`
    reader: StreamInflow | StreamRelay | None = None  # if the answer is a stream
    routed: object = None  # if this is an attempt of the router: the router's record of the message
    put_off_ns: int = 0  # when the asked actor made a `Later` for this ask
    thread_calls: deque[int] | None = None  # the tokens of the `in_thread` calls of the handler of this ask
    process: ClassVar[str] = ""  # the asker's process, as in `RemoteAsk`; "" means this process

    def __await__(self) -> Generator[Wait, None, Any]:
        self.awaited = True
        if not self.done:
            yield self
        if self.error is not None:
            raise self.error
        return self.value

    def call_when_done(self, notify: Callable[[Wait], None] | None) -> None:
        """Replace the callback, which runs as part of the message that was being handled when the first was set."""
        self.notify = notify
        if notify is not None:
            self.mail = self.mail or self.cell.kernel.current

    def leave(self, task: Task) -> None:
        """Remove a handler that no longer waits for this result."""
        if self.task is task:
            self.task = None
        elif self.others is not None and task in self.others:
            self.others.remove(task)

    @property
    def is_pending(self) -> bool:
        """Whether a result may still come: the wait was not settled, and has not ended with its actor."""
        return self.id in self.cell.kernel.pending

    @property
    def is_awaited(self) -> bool:
        """Whether a handler waits for this result now."""
        return self.task is not None or bool(self.others)


Soon: TypeAlias = tuple[Wait, Callable[[], "tuple[Ref[Any], Message[Any]] | None"], int, Mail]
"""An ask of `ask_soon`: the `Wait`, the function that makes the message, the timeout in nanoseconds, the cause."""

WaitingSender: TypeAlias = tuple[Wait, Ref[Any], Mail]
"""A `send` that waits for capacity: the sender's `Wait`, the target, and the message."""


class RemoteAsk(msgspec.Struct, eq=False, gc=False):
    """The address for the answer to an ask from another process."""

    process: str
    id: int
    deadline_ns: int
    chain: Chain
    wants_load: bool = False
    message: type[Message[object]] | None = None  # the class, which says how the answer is encoded
    flags: int = 0
    put_off_ns: int = 0  # as in `Wait`
    thread_calls: deque[int] | None = None  # as in `Wait`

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
    """Return the messages that a handler works on: `mail` alone, or the whole batch for which `mail` stands."""
    return mail.ask.mails if isinstance(mail.ask, BatchAsk) else [mail]


def is_told_by_another(cell: Cell, mail: Mail) -> bool:
    """Return whether a message is another actor's tell. An actor's own message may start a loop that never ends."""
    is_from_here = isinstance(mail.sender, Cell) and mail.sender is not cell
    return mail.ask is None and (mail.size > 0 or is_from_here)  # only mail from another process has a size


def is_shielded(mail: Mail) -> bool:
    """Return whether a message stems from a balancer or a gateway. A failure on such input must not end the node."""
    if mail.ask is not None:
        return bool(mail.ask.flags & SHIELDED)
    return isinstance(mail.sender, str) and mail.sender.startswith(GATEWAY)


def asking(wait: Wait, now_ns: int) -> Asking:
    """Return the fields of `wire.Asked` for the letter of an ask. Defaults at the end are left out, to save bytes."""
    message: Any = wait.message
    left_ns = wait.deadline_ns - now_ns
    parent = wait.parent
    chain = () if parent is None else parent.chain or chain_of(parent)
    wants_load = message.__class__ is Opaque
    is_idempotent = message.is_idempotent if wants_load else message.idempotent
    if wait.flags or wait.reader is not None:
        return left_ns, chain, is_idempotent, wants_load, wait.flags & SENT_FLAGS, wait.reader is not None
    return (left_ns, chain, is_idempotent, wants_load) if wants_load or is_idempotent else (left_ns, chain)


def chain_of(ask: Wait | RemoteAsk | None) -> Chain:
    """Return (asking actor, id) for each ask that waits for `ask`, outermost first, and for `ask` itself."""
    if ask is None:
        return ()
    chain = ask.chain
    if chain is None:
        assert isinstance(ask, Wait), "a RemoteAsk comes with its chain"
        parent = ask.parent
        link = (ask.cell.name, ask.id)
        outer = () if parent is None else parent.chain or chain_of(parent)
        chain = (*outer, link)
        ask.chain = chain
    return chain


class Task(msgspec.Struct, eq=False):
    """A suspended handler: an async handler from the first `await` that has to wait, until the end."""

    cell: Cell
    coroutine: Coroutine[Any, None, object]
    mail: Mail
    busy: bool  # the actor takes no other message meanwhile; False for an interleaved handler
    wait: Wait  # the result that the handler awaits, or awaited last
    variables: Context  # the handler's own context variables
    on_end: Callable[[], None] | None = None  # called after the handler has ended, before the answer is sent
    is_handler: bool = True  # False: the kernel itself waits, in the name of a handler that has ended
    since_ns: int = 0  # the time of the turn in which the handler began
    suspensions: int = 0  # how often the handler has had to wait while it was recorded
    line_due: int = 4  # the suspension that records its line next
    calls: tuple[object, ...] = ()  # its nested coroutines when its line was last recorded
    waits_since_ns: int = 0  # the time of the turn in which it began to await `wait`


class DiskState(msgspec.Struct, eq=False):
    """The files of an actor that were not synced yet, and the waits for a sync.

    `dirty` is True for a file with writes, and False for one that only has a new name.
    """

    dirty: dict[str, bool]
    wanted: list[int | Wait]  # write ids to report, waits to settle
    in_flight: bool = False
    replacing: set[int] = msgspec.field(default_factory=set)
    cause: Mail = msgspec.field(default_factory=lambda: NOTHING)  # the message whose handler asked for the next sync
    synced_cause: Mail = msgspec.field(default_factory=lambda: NOTHING)  # the same, for the sync that began last


class Firings(msgspec.Struct, gc=False):
    """The past of an actor's timers of one type, for `zactor why`. `TimerReport` explains the fields."""

    last_ns: int
    is_shipped: bool
    root: int = 0  # of the last timer's mail
    count: int = 0
    interval_ns: int = 0
    in_a_row: int = 0


class Cell:
    """All that the kernel knows of one actor. `actors/life.py` explains the values of `state`."""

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
        "firings",
        "generation",
        "given",
        "given_folder",
        "handled",
        "handlers",
        "has_turn_end",
        "held",
        "inputs",
        "is_closed",
        "is_timed",
        "kernel",
        "kind",
        "last_error",
        "laters",
        "limit",
        "linked",
        "machine",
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
        "spans",
        "spawned",
        "state",
        "stream",
        "tasks",
        "time",
        "timers",
        "track",
        "turn_messages",
        "turn_ns",
        "variables",
        "waiters",
        "watching",
        "wires",
    )

    def __init__(self, kernel: Kernel, name: str, kind: type[Actor], given: dict[str, Any]) -> None:
        self.kernel = kernel
        self.name = name
        self.kind = kind
        self.reference: Ref[Any] | None = None
        self.linked: tuple[str, ...] | None = None  # the names that a node links to; None if the actor is no node
        self.machine: Any = None  # for a peer that runs a user's state machine: its `MachineWatch`

        # Facts of the class that each turn needs. Reading them from the class would be slower.
        self.handlers: dict[type, Handler] = kind._handlers  # by the class of the message
        self.wires: dict[str, Handler] = kind._wires  # by the wire name of the message
        self.turn_messages = kind.turn_messages
        self.turn_ns = 0  # the time for the mail of one turn; 0 is the usual one
        self.has_turn_end = kind._has_turn_end

        # Life and family.
        self.actor: Actor | None = None  # the user's object; None between a failure and the restart
        self.variables: Context = kernel.variables.copy()  # what `on_start` has left; each handler gets a copy
        self.given = given  # settings and links, for each new object
        self.state = "created"
        self.generation = 0  # the number of restarts
        self.policy: Supervision = kind.supervision
        self.restarts: Restarts | None = None
        self.is_closed = False  # the actor stops, and begins no further message
        self.parent: Cell | None = None
        self.children: dict[str, Cell] | None = None
        self.spawned = 0  # the number for the next child without a name
        self.watching: set[str] | None = None  # the names of the actors that this actor watches

        # The four queues, in the order in which a turn takes them.
        self.commands: deque[tuple[Command, Any]] | None = None
        self.inputs: deque[tuple[Wait | None, Any, BaseException | None]] | None = None  # (wait, value, error)
        self.due: deque[Mail] | None = None  # timers and notices
        self.mailbox: Any = ()  # a `deque[Mail]` from the first message on
        self.queued = False  # the cell is in `Kernel.queue`, or has its turn now
        self.held = True  # `due` and `mailbox` have to wait: the actor is not ready, or a busy handler is suspended
        self.dispatcher: Dispatcher | None = None  # only for handlers with `concurrency` or `batch`

        # Back-pressure.
        self.capacity = kind.mailbox_size  # minus the messages in the queues of the dispatcher
        self.limit = 0  # `capacity` while a sender may append without checks; 0 closes that fast path
        self.bytes = 0  # the size of the waiting messages from other processes
        self.waiters: deque[WaitingSender] | None = None  # senders in this process that wait for capacity
        self.paused: set[str] | None = None  # processes that were told to hold their messages for this actor
        self.deferred: DeferredWork | None = None  # work for processes that do not read their answers fast enough
        self.must_defer = False  # this turn has found such a process, and ends early

        # Work in progress, which ends with the object.
        self.tasks: dict[Task, None] | None = None  # suspended handlers, oldest first
        self.laters: dict[int, Wait | RemoteAsk] | None = None  # by id: the asks that a `Later` is to answer
        self.soon: deque[Soon] | None = None
        self.outstanding = 0  # the number of the actor's entries in `Kernel.pending`
        self.timers: set[int] | None = None  # tokens

        # Services.
        self.spans = kernel.hooks.spans  # None unless the process exports spans
        self.ask_flags = 0  # set on each ask of this actor
        self.disk: DiskState | None = None
        self.given_folder = ""  # the folder of a child that is replayed without its parent
        self.stream: random.Random | None = None  # `Actor.rng`
        self.time: ClusterClock | None = None  # `Actor.clock`
        self.durable: DurableRuntime | None = None
        self.sharding: Sharding | None = None  # only for a node with keys or copies

        # For `ps` and the tap.
        self.handled = 0  # the number of inputs: messages, and also timers and the results of waits
        self.busy_ns = 0  # the time of all turns
        self.is_timed = False  # see `actors/timing.py`
        self.last_error: str | None = None
        self.came = 0  # the number of messages that ever came from other processes
        self.firings: dict[str, Firings] | None = None  # by the name of the timers' message; outlasts a restart
        self.recorded = True
        self.track: Any = None  # belongs to the tap

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two passes."""
        if self.state == "stopped":
            assert self.limit == 0, "a ref to a stopped actor has no fast path"
            assert not any((self.mailbox, self.waiters, self.tasks, self.laters)), "a stopped actor has no work"
            assert not self.paused, "no process holds its messages back for a stopped actor"
            return
        if self.state in ("starting", "ready"):
            assert self.actor is not None, "a running actor has an object"
        if self.state == "restarting":
            assert self.actor is None, "a restart throws the object away"
            assert not any((self.tasks, self.laters, self.timers, self.watching)), "work ends with its object"
        for child in (self.children or {}).values():
            assert child.parent is self, "a child knows its parent"
        self._assert_turns()
        self._assert_back_pressure()

    def _assert_turns(self) -> None:
        is_free = self.state == "ready" and self.busy() is None
        assert self.held or is_free, "mail waits while the actor is not ready, or a busy handler is suspended"
        if is_free and self.durable is None and not self.is_closed:  # a durable actor also waits for its commits
            assert not self.held, "nothing else holds the mail of a plain actor"
        has_mail = self.mailbox if self.dispatcher is None else self.dispatcher.has_work()
        if self.commands or self.inputs or ((has_mail or self.due) and not self.held):
            assert self.queued, "an actor that could take an input is queued for a turn"
        for task in self.tasks or ():
            assert task.wait.task is task or task in (task.wait.others or ()), "a wait knows the handlers that await it"
        if self.disk is not None and self.disk.wanted:
            assert self.disk.in_flight or self in self.kernel.waits.commits, "a sync follows each commit"

    def _assert_back_pressure(self) -> None:
        assert self.limit in (0, self.capacity), "the fast path is closed, or ends at the capacity"
        if self.waiters or self.mailbox.__class__ is tuple:
            assert self.limit == 0, "the fast path needs a mailbox, and must not overtake waiting senders"
        assert self.bytes == sum(mail.size for mail in self.waiting_mail()), "`bytes` is the size of the waiting mail"
        if self.waiters or self.paused:
            assert self.waiting_count() or self.queued, "no sender waits for an empty mailbox"
        assert self.deferred is not None or not self.must_defer, "only deferred work ends a turn early"

    @property
    def folder(self) -> str:
        """The folder of the actor's files. A child's folder is below the parent's folder."""
        if self.parent is None:
            return self.given_folder or self.name
        return f"{self.parent.folder}/@{self.name.rpartition('/')[2]}"

    def ref(self) -> Ref[Any]:
        """A ref to this cell."""
        if self.reference is None:
            self.reference = Ref(self.name, self)
        return self.reference

    def rng(self) -> random.Random:
        """Return the actor's own random generator. With a shared generator, no actor could be replayed alone."""
        if self.stream is None:
            self.stream = self.kernel.world.random(f"actor/{self.name}/{self.generation}")
            self.kernel.observers.input(self, "chance", self.stream)
        return self.stream

    def own_variables(self) -> dict[ContextVar[Any], object]:
        """Return the context variables that `__init__` and `on_start` have set, beyond those of the program."""
        left = self.variables if self.durable is None else self.durable.shown_variables()
        inherited = self.kernel.variables
        return {each: value for each, value in left.items() if each not in inherited or inherited[each] is not value}

    def measured(self) -> Measures:
        """Return the counters and histograms of the actor's node. Children share the metrics of their parent."""
        if self.parent is not None:
            return self.parent.measured()
        known: dict[str, Measures] = self.kernel.measures
        return known.get(self.name) or known.setdefault(self.name, Measures())

    def open_mailbox(self) -> None:
        """Make the mailbox for the first message, and open the fast path of senders."""
        self.mailbox = deque()
        self.limit = self.capacity

    def empty(self) -> None:
        """Drop all queues and all work in progress, without telling anybody."""
        self.mailbox = ()
        self.dispatcher = None
        self.deferred = None
        self.tasks = None
        self.inputs = None
        self.laters = None
        self.commands = None
        self.waiters = None
        self.due = None
        self.soon = None
        self.disk = None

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
        """Yield the messages that `waiting_count` counts."""
        if self.dispatcher is not None:
            yield from self.dispatcher
        yield from self.mailbox
        if self.deferred is not None:
            yield from self.deferred

    @property
    def witness(self) -> Witness | None:
        """The witness of the actor's process. Only a process of a trial or a test has one."""
        return self.kernel.hooks.witness

    def busy(self) -> Task | None:
        """The suspended handler that keeps mail waiting."""
        if self.tasks is not None:
            for task in self.tasks:
                if task.busy:
                    return task
        return None
