"""The protocols by which the kernel runs durable actors.

The answers of a durable actor must wait for a commit, but the kernel knows nothing of journals or shards. So the start,
the messages and the end of each turn go to a `DurableRuntime`, which calls the user's code. `zactor.stateful`
implements these protocols.
"""

from __future__ import annotations

from collections.abc import Coroutine, Mapping
from contextvars import Context
from typing import TYPE_CHECKING, Any, Protocol

from zactor.kernel.formats.reports import DurableReport

if TYPE_CHECKING:
    from zactor.actor import Actor, Handler
    from zactor.context import Later
    from zactor.cron import Cron
    from zactor.kernel.cell import Cell, Wait
    from zactor.message import Message, Opaque, Ref

HOOK_NAMES = ("before_attempt", "after_attempt")
"""The static methods of a durable class that run around the function of each step."""


class DurableClass(Protocol):
    """`Actor._durability` of a class with `durable=True`. `handlers` are its own functions, without the shell."""

    version: int
    snapshot_bytes: int
    feed_items: int
    is_keyed: bool
    is_workflow: bool
    handlers: dict[type, Handler]

    @property
    def changeable(self) -> dict[str, Any]:
        """The defaults of the settings that a handler could change in place."""

    @property
    def defaults(self) -> dict[str, Any]:
        """The tables and containers of the class body, of which each object gets its own."""

    @property
    def tensors(self) -> Any:
        """The tensors of the class body that are no settings, or None."""

    @property
    def lent_tensors(self) -> Any:
        """The tensors of which an object borrows copies for each call, or None."""

    def emit(self, actor: Actor, item: object) -> None:
        """Do `Actor.emit`."""

    def hook_objection(self, name: str) -> str:
        """Return why the class's method with one of the `HOOK_NAMES` is not called, or ""."""

    def prepare(self, cell: Cell) -> None:
        """Give a new cell the handlers that its topology needs. Raises `UserError`."""

    def runtime(self, cell: Cell, actor: Actor) -> DurableRuntime:
        """Return the runtime for a new object, which has only its settings and links so far."""


class DurableRuntime(Protocol):
    """`Cell.durable`: runs a durable node in one process. Each start of the node makes a new runtime."""

    # --- start and stop
    def start(self) -> Coroutine[Any, Any, None]:
        """Load the state. This takes the place of `on_start`."""

    def stop(self, because: str) -> None:
        """End all that waits for a commit. This takes the place of `on_stop`."""

    def relink(self, role: str, value: object) -> None:
        """Give the new targets of a link with `follow=True` to all objects of the node."""

    # --- turns
    def receive(self, handler: Handler | None, message: Message[object]) -> Later[Any]:
        """Take the current mail, and answer after the commit. `handler` is None for the message of a tool."""

    def end_turn(self) -> None:
        """Commit what the turn has changed, and send what may leave."""

    @property
    def is_syncing(self) -> bool:
        """Whether answers or messages wait for a commit."""

    # --- for the code of the user
    def transaction(self) -> Transaction:
        """Return the transaction of the object whose code runs. Raises RuntimeError if there is none."""

    def ref(self) -> Ref[Any]:
        """Return the address of the object whose code runs."""

    @property
    def key(self) -> str:
        """The key of the entity whose code runs, or ""."""

    def logged(self, level: str, event: str) -> None:
        """Note a log event, for a recording that the kernel's tap does not make."""

    # --- for `ps` and for recordings
    def shown_actor(self) -> Actor | None:
        """Return the object whose `status` and `early_warnings` stand for this process, if it has one now."""

    def active_keys(self) -> list[str]:
        """Return the keys of the entities in memory; none for an actor without keys. Any thread may call this."""

    def entity(self, key: str, /) -> Actor | None:
        """Return the object with this key, if it is in memory. An actor without keys has the key ""."""

    def shown_variables(self) -> Context:
        """Return the context variables that the `on_start` of `shown_actor` has left."""

    def status(self) -> str:
        """Return the lines of the store for `zactor top`."""

    def warnings(self) -> Mapping[str, str]:
        """Return the early warnings of shell and store."""

    def about(self) -> DurableReport:
        """Return the number of parked messages, and what holds the node up."""

    def checkpoint(self) -> object:
        """Return all that a replay needs to begin here. Raises ValueError."""

    def timer_message(self, message: Message[object], /) -> Opaque | None:
        """Return the message of the user for which a timer of the kernel comes, if it is such a timer."""

    def replace_timer_message(self, message: Message[object], replacement: Message[Any], /) -> None:
        """Give such a timer another message of the user, for a replay with other values."""

    def is_sync(self, wait: Wait, /) -> bool:
        """Return whether a wait of the kernel is for the sync of a record of this runtime's journal."""


class Transaction(Protocol):
    """One call of a durable object's code. Its timers and steps count only if the call is committed."""

    @property
    def timers(self) -> StoredTimers:
        """The timers of the object."""

    def call_outside(
        self, function: object, values: tuple[object, ...], named: dict[str, object], then: object, *options: object
    ) -> str:
        """Do `Actor.step`. `options` are its `retries`, `pause_s` and `timeout_s`."""


class StoredTimers(Protocol):
    """The timers of a durable object, which outlive its process."""

    def every(self, schedule: int | Cron, message: Message[object]) -> int:
        """Do `Actor.every`, with an interval in nanoseconds or with a `Cron`."""


def class_of(kind: type[Actor]) -> DurableClass:
    """Return the facts about a class that is known to be durable."""
    about = kind._durability
    assert about is not None, "the class is durable"
    return about


def runtime_of(cell: Cell) -> DurableRuntime:
    """Return the runtime of a durable actor that is known to run."""
    runtime = cell.durable
    assert runtime is not None, "the actor is durable, and has not stopped"
    return runtime
