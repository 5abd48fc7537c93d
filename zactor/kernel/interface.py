"""What code outside of this package may use of a `Kernel`.

The parts of the kernel reach each other through the attributes of `Kernel`, so nearly all attributes look public. If
other packages used these freely, nothing in the kernel could change without a search of the whole project. A wrapper
would add a Python call to each message. So the interface is declared as protocols, one for each role:

    KernelCore      everybody: the time, the actors, the large parts, tell and ask
    RuntimeKernel   code that runs in the name of an actor: durable actors, entities, workflows, replication
    ClientKernel    code that sends from outside of a turn: clients, and the probes of tests
    OwnedKernel     code that makes, drives or records a kernel: the worlds and the recorder

`tests/kernel/test_interface.py` holds each package to its role. Two groups of files belong to the kernel's own design,
and may use everything: the context of `Actor`, which has the fast paths, and the replays, which replace the effects.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Protocol, TypeVar

from zactor.world import Driven, World

if TYPE_CHECKING:
    import random
    from collections import Counter, deque
    from collections.abc import Callable

    from zactor.clocks.clock import Clock
    from zactor.context import Later
    from zactor.kernel.actors.left_threads import LeftThreads
    from zactor.kernel.actors.life import Lifecycle
    from zactor.kernel.actors.stopping import Stopping
    from zactor.kernel.actors.waits import Waits
    from zactor.kernel.actors.watching import Watching
    from zactor.kernel.asking.routing import Routing
    from zactor.kernel.cell import Cell, Command, Effect, Mail, RemoteAsk, Wait
    from zactor.kernel.delivery.backlogs import Backlogs
    from zactor.kernel.delivery.ledger import DeadLetterCounts
    from zactor.kernel.delivery.mailroom import Mailroom
    from zactor.kernel.delivery.peers import Peers
    from zactor.kernel.events import Level
    from zactor.kernel.scheduler import Kernel
    from zactor.kernel.streaming.streams import Streams
    from zactor.kernel.tap import Tap
    from zactor.kernel.topics.publishing import Publishing
    from zactor.kernel.topics.subscribing import Subscribing
    from zactor.message import Message, Ref

Result = TypeVar("Result")


class KernelCore(Protocol):
    """The members for all roles. `Kernel` explains each member."""

    world: World
    process: str
    incarnation: int
    boot: int
    tap: Tap | None
    observer: Callable[[str, str, str], None]
    log_debug: bool

    # The present moment.
    now_ns: int
    hlc: int
    sequence: int
    current: Mail  # only the kernel assigns this: see `RuntimeKernel.run_for`
    turning: Cell | None

    # The actors.
    cells: dict[str, Cell]
    queue: deque[Cell]
    pending: dict[int, Wait]
    handled: int

    # The parts.
    life: Lifecycle
    stopping: Stopping
    waits: Waits
    peers: Peers
    routing: Routing

    def ref(self, name: str, *, drop: bool = False) -> Ref[Any]: ...
    def tell(self, sender: Cell, target: Ref[Any], message: Message[Any]) -> None: ...
    def ask(
        self,
        cell: Cell,
        target: Ref[Any],
        message: Message[Any],
        timeout_ns: int,
        promised: Wait | None = None,
        flags: int = 0,
    ) -> Wait: ...


class RuntimeKernel(KernelCore, Protocol):
    """The kernel of code that answers, logs and sends in the name of an actor, often after a commit."""

    clock: Clock
    publishing: Publishing
    subscribing: Subscribing

    def run_for(self, mail: Mail, function: Callable[..., Result], *values: Any) -> Result: ...
    def run_each(self, effects: list[Effect]) -> None: ...
    def answer(self, cell: Cell, ask: Wait | RemoteAsk | None, value: Any, error: BaseException | None) -> None: ...
    def settle(self, wait: Wait, value: Any, error: BaseException | None) -> None: ...
    def direct(self, cell: Cell, command: Command, argument: Any) -> None: ...
    def push_due(self, cell: Cell, mail: Mail) -> None: ...
    def next_id(self) -> int: ...
    def dead_letter(self, reason: str, mail: Mail, target: str, error: BaseException | None = None) -> None: ...
    def log(self, level: Level, cell: Cell, event: str, fields: dict[str, Any], is_own: bool = False) -> None: ...
    def rng(self, cell: Cell) -> random.Random: ...


class ClientKernel(KernelCore, Protocol):
    """The kernel of a program that is no actor, and sends and reads through a cell."""

    armed: bool
    backlogs: Backlogs
    ledger: DeadLetterCounts
    streams: Streams
    subscribing: Subscribing
    watching: Watching

    def send(self, sender: Cell, target: Ref[Any], message: Message[Any], timeout_ns: int) -> Wait: ...
    def ask_soon(
        self, cell: Cell, make: Callable[[], tuple[Ref[Any], Message[Any]] | None], timeout_ns: int
    ) -> Wait: ...
    def ask_again(
        self, cell: Cell, later: Later[Any] | None, target: Ref[Any], message: Message[Any], timeout_ns: int
    ) -> Wait: ...
    def cancel_ask(self, wait: Wait, withdraws: bool = True) -> None: ...
    def free(self, cell: Cell, size: int) -> None: ...


class OwnedKernel(KernelCore, Driven, Protocol):
    """The kernel of a world or a recorder. `Driven` has the calls by which a world makes a kernel work."""

    armed: bool
    fatal: str | None
    fresh: bool

    # Reports.
    received: int
    dead: Counter[str]
    ledger: DeadLetterCounts
    left_threads: LeftThreads
    loaded_code: Callable[[], dict[str, Any]]
    warnings: dict[str, dict[str, str]]

    # The simulator adds each local message to the trace of a seed through these two.
    mail: type[Mail]
    mailroom: Mailroom

    def books(self) -> dict[str, int]: ...
    def discard(self) -> None: ...


if TYPE_CHECKING:

    def _roles(kernel: Kernel) -> tuple[RuntimeKernel, ClientKernel, OwnedKernel]:
        """Have the type checker prove that `Kernel` fits each role."""
        return kernel, kernel, kernel
