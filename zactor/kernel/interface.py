"""All that code outside of this package may use of a `Kernel`.

The parts of the kernel reach each other through the attributes of `Kernel`, so nearly all attributes look public. If
other packages used these freely, nothing in the kernel could change without a search of the whole project. A wrapper
would add a Python call to each message. So the interface is declared, for the two sides of a kernel:

    RuntimeKernel   above: code that works in the name of an actor, such as durability and the disk
    OwnedKernel     below: code that also makes and drives a kernel, such as a world or a client

A part such as `waits` is no open door: only its declared members may be used. A kernel calls its owner through
`hooks.py`, and a program without turns sends through `caller.py`.

`tests/kernel/test_interface.py` holds each package to its side. Four groups of files belong to the kernel's own
design, and may use everything: the context of `Actor`, which has the fast paths; the replays, which give it its
turns; `sim/holding.py`, `sim/light/links.py` and `sim/light/waits.py`, which replace the way of messages and of disk
operations; and the router of the platform, which the kernel runs as one of its parts.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Protocol, TypeVar

from zactor.world import Driven, World

if TYPE_CHECKING:
    from collections import Counter, deque
    from collections.abc import Callable, Collection, Mapping, Sequence

    from zactor.actor import Actor
    from zactor.errors import ActorFailed
    from zactor.kernel.actors.following import FollowedLinks
    from zactor.kernel.actors.stopping import StoppingSteps
    from zactor.kernel.actors.topology_stamp import TopologyStamp
    from zactor.kernel.addresses import Sharding
    from zactor.kernel.cell import Cell, Effect, Mail, RemoteAsk, Wait
    from zactor.kernel.connections.link import LocalIdentity, PeerLink
    from zactor.kernel.delivery.busy import BusyPeers
    from zactor.kernel.delivery.peers import ProcessEntry
    from zactor.kernel.events import Level
    from zactor.kernel.scheduler import Kernel
    from zactor.kernel.tap import Tap
    from zactor.kernel.topics.subscribing import SubscriptionFeed
    from zactor.message import Message, Ref
    from zactor.supervision import Supervision
    from zactor.topics import Interests, Keep, Topic
    from zactor.world import Operation

Result = TypeVar("Result")


class RuntimeKernel(Protocol):
    """The kernel of code that answers, logs and sends in the name of an actor. `Kernel` explains each member."""

    world: World
    process: str
    incarnation: int
    tap: Tap | None
    log_debug: bool
    is_on_hold: bool
    cells: dict[str, Cell]

    # The present moment.
    now_ns: int
    hlc: int
    sequence: int
    current: Mail  # only the kernel assigns this: see `run_for`
    turning: Cell | None
    queue: deque[Cell]

    def tell(self, sender: Cell, target: Ref[Any], message: Message[object]) -> None: ...
    def ask(
        self,
        cell: Cell,
        target: Ref[Any],
        message: Message[object],
        timeout_ns: int,
        promised: Wait | None = None,
        flags: int = 0,
    ) -> Wait: ...
    def answer(self, cell: Cell, ask: Wait | RemoteAsk | None, value: object, error: BaseException | None) -> None: ...
    def withdraw(self, cell: Cell, wait: Wait) -> bool: ...
    def settle(self, wait: Wait, value: object, error: BaseException | None) -> None: ...
    def log(self, level: Level, cell: Cell, event: str, fields: dict[str, Any], is_own: bool = False) -> None: ...
    def run_for(self, mail: Mail, function: Callable[..., Result], *values: object) -> Result: ...
    def run_each(self, effects: list[Effect]) -> None: ...

    # The parts.
    @property
    def life(self) -> LifeInterface: ...
    @property
    def stopping(self) -> StoppingInterface: ...
    @property
    def following(self) -> FollowingInterface: ...
    @property
    def waits(self) -> WaitsInterface: ...
    @property
    def peers(self) -> PeersInterface: ...
    @property
    def routing(self) -> RoutingInterface: ...
    @property
    def ledger(self) -> LedgerInterface: ...
    @property
    def publishing(self) -> PublishingInterface: ...
    @property
    def subscribing(self) -> SubscribingInterface: ...


class OwnedKernel(RuntimeKernel, Driven, Protocol):
    """The kernel of a world. `Driven` has the five calls by which a world makes a kernel work."""

    armed: bool
    handled: int
    shipped: int

    def discard(self) -> None: ...


class LifeInterface(Protocol):
    """Starts and ends actors: `actors/life.py`."""

    has_failed: bool

    def add(
        self,
        name: str,
        kind: type[Actor],
        given: dict[str, object] | None = None,
        links: dict[str, tuple[str, ...] | str] | None = None,
        policy: Supervision | None = None,
        *,
        mailbox_size: int | None = None,
        drops: Mapping[str, bool] | None = None,
        stop_timeout_ns: int | None = None,
        sharding: Sharding | None = None,
    ) -> Ref[Any]: ...
    def add_topics(
        self,
        name: str,
        subscriptions: Mapping[str, Interests],
        subscribers: Mapping[str, Interests],
        keep: Mapping[str, Keep],
    ) -> None: ...
    def start(self) -> None: ...
    def start_node(self, cell: Cell) -> None: ...
    def spawn(self, kind: type[Actor], name: str, **given: object) -> Ref[Any]: ...
    def spawn_child(self, parent: Cell, kind: type[Actor], name: str | None, given: dict[str, object]) -> Ref[Any]: ...
    def start_service(self, kind: type[Actor], name: str) -> None: ...
    def stop(self, name: str, because: str = "stopped") -> None: ...
    def report(
        self, cell: Cell, mail: Mail, error: BaseException, where: str, name: str = "", is_asked: bool | None = None
    ) -> ActorFailed: ...
    def report_undone(self, name: str, error: BaseException) -> None: ...
    def end(self, cell: Cell | None, because: str, cause: BaseException | None = None) -> None: ...


class StoppingInterface(Protocol):
    """Stops nodes after their work: `actors/stopping.py`."""

    def stop_node(self, name: str, because: str) -> None: ...
    def stop_nodes(self, names: Collection[str], because: str) -> None: ...
    def timeout_ns(self, node: str) -> int: ...
    def steps_of(self, cell: Cell, make: Callable[[Cell], StoppingSteps]) -> StoppingSteps: ...


class FollowingInterface(Protocol):
    """Keeps the links that follow a node's replicas: `actors/following.py`."""

    def use_stamp(self, stamp: TopologyStamp, links: FollowedLinks) -> None: ...
    def stamp_of(self, cell: Cell, roles: Collection[str], targets: Collection[str]) -> TopologyStamp | None: ...


class WaitsInterface(Protocol):
    """Timers, and operations of the world: `actors/waits.py`."""

    token: int

    def wait(self, cell: Cell) -> Wait: ...
    def wait_beside(self, operation: Wait) -> Wait: ...
    def until_announced(self, cell: Cell) -> tuple[Wait, Callable[[], None]]: ...
    def forget(self, wait: Wait) -> None: ...
    def wake(self, cell: Cell, notify: Callable[[Wait], None]) -> None: ...

    # Timers.
    def at(self, when_ns: int, action: int | Callable[[], object]) -> None: ...
    def sleep(self, cell: Cell, span_ns: int) -> Wait: ...
    def after(self, cell: Cell, span_ns: int, message: Message[object]) -> int: ...
    def on_demand(self, cell: Cell, message: Message[object]) -> Callable[[], None]: ...
    def hold_until(self, token: int, wall_ns: int) -> None: ...
    def cancel_timer(self, cell: Cell, token: int) -> bool: ...

    # Operations.
    def operate(self, cell: Cell, operation: Operation, dirty: str | None) -> Wait: ...
    def commit(self, cell: Cell, write_id: int, wait: Wait | None) -> None: ...
    def synced(self, cell: Cell) -> Wait: ...
    def replacing(self, cell: Cell) -> set[int]: ...
    def cell_of(self, token: int) -> Cell: ...
    def on_thread_freed(self) -> None: ...


class PeersInterface(Protocol):
    """The other processes: `delivery/peers.py`."""

    us: LocalIdentity
    nodes: dict[str, str]
    links: dict[str, PeerLink]
    busy: BusyPeers
    has_heartbeats: bool

    def process_of(self, name: str) -> str: ...
    def link_to(self, name: str) -> PeerLink | None: ...
    def runs(self, process: str) -> bool: ...
    def has_ended(self, process: str, incarnation: int) -> bool: ...

    # For the world.
    def on_book(
        self,
        nodes: dict[str, str],
        entries: dict[str, ProcessEntry],
        links: FollowedLinks | None = None,
        changed: Sequence[str] | None = None,
    ) -> None: ...
    def note_rejection(self, source: str, reason: str, detail: str) -> None: ...
    def mend(self, process: str, because: str) -> None: ...
    def leave(self) -> None: ...
    def left(self) -> bool: ...
    def give_up(self) -> None: ...
    def flush(self) -> None: ...


class RoutingInterface(Protocol):
    """Brings messages to entities: `asking/routing.py`."""

    on_change: dict[str, Callable[[], None]]

    @property
    def is_searching(self) -> bool: ...
    def instances(self, node: str) -> list[str]: ...
    def is_routed(self, name: str) -> bool: ...
    def ask(self, cell: Cell, target: Ref[Any], message: Message[object], timeout_ns: int) -> Wait: ...
    def tells(self) -> Counter[str]: ...
    def give_up(self, because: str) -> int: ...
    def end_topology_run(self, because: str) -> None: ...


class LedgerInterface(Protocol):
    """Accounts for each message: `delivery/ledger.py`."""

    def lose(self, sender: Cell, reason: str, target: str, message: Message[object]) -> None: ...
    def refuse(self, reason: str, mail: Mail, target: str, error: BaseException | None = None) -> None: ...
    def refuse_many(self, reason: str, kind: str, sender: str, target: str, number: int, count: int) -> None: ...
    def remember(self, cell: Cell, change: int) -> None: ...
    def count_fed(self, cell: Cell) -> int: ...
    def flush(self) -> None: ...
    def close(self) -> None: ...


class PublishingInterface(Protocol):
    """The sending end of topics: `topics/publishing.py`."""

    def publish(self, cell: Cell, topic: Topic[Any], message: Message[object]) -> None: ...
    def forget_kept(self, publisher: str) -> None: ...


class SubscribingInterface(Protocol):
    """The receiving end of topics: `topics/subscribing.py`."""

    feeds: dict[tuple[str, str], SubscriptionFeed]

    def subscribe(self, cell: Cell, publisher: str, interests: Interests) -> SubscriptionFeed: ...
    def unsubscribe(self, cell: Cell, publisher: str) -> None: ...
    def read(self, cell: Cell, count_max: int) -> list[Mail]: ...


if TYPE_CHECKING:

    def _fits(kernel: Kernel) -> OwnedKernel:
        """Have the type checker prove that `Kernel` has all of this interface."""
        return kernel
