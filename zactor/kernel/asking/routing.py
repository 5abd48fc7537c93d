"""The kernel's side of messages to entities: which addresses need a router, and the seam that gives one.

An entity has no fixed process, so its messages go to a `Router`, which finds the leader of the entity's shard. The
router belongs to the platform. A kernel makes its router when the first message needs one, so a process with plain
actors never loads the platform.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Protocol, TypeAlias

from zactor.actor import Actor, Down
from zactor.errors import ActorStopped
from zactor.kernel.addresses import instances_of
from zactor.kernel.cell import Cell, Mail, Wait, WaitingSender
from zactor.kernel.connections.link import PeerLink
from zactor.kernel.formats.wire import Letter
from zactor.message import Message, Ref
from zactor.seams import Seam

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel

TakeLetter: TypeAlias = Callable[[PeerLink, list[str], Letter, int, tuple[bytes, ...]], object]
"""Takes in one letter. The arguments are the link, the names of the frame, the letter, its size and its blobs."""


class Router(Protocol):
    """Keeps each message for an entity until the message has an outcome, and repeats it after a failover."""

    def take(self, target: Ref[Any], mail: Mail, wait: Wait | None) -> str | None:
        """Take a message for an address. Return why there is no capacity for the message, or None."""

    def ask(self, cell: Cell, target: Ref[Any], message: Message[object], timeout_ns: int) -> Wait:
        """Do a `Kernel.ask` for a client, which has checked the address."""

    def waiters(self, target: Ref[Any]) -> deque[WaitingSender]:
        """Return the queue of the senders that wait for capacity, after `take` has found none."""

    def waiters_count(self) -> int:
        """Return the number of all senders that wait for capacity."""

    def expire(self, wait: Wait) -> None:
        """Fail an ask whose time is over."""

    def take_bundle(self, link: PeerLink, names: list[str], letter: Letter, take_letter: TakeLetter) -> None:
        """Take a letter that has several calls to a shard, or several answers of a shard."""

    def begin_watch(self, node: str, number: int) -> NodeWatch:
        """Start the hidden actor that watches a node with copies. `number` makes the actor's name unique."""

    def tells(self) -> Counter[str]:
        """Return for each node how many tells wait."""

    @property
    def is_searching(self) -> bool:
        """Whether a message waits for a leader."""

    def give_up(self, because: str) -> int:
        """End all messages that wait, since this process ends. Return how many tells have become dead letters."""

    def end_topology_run(self, because: str) -> None:
        """Fail all messages that wait, since this client's topology run is over."""


class NodeWatch(Protocol):
    """The watch of a node with copies. `watchers` are the local actors that get notices; `down` is the last `Down`."""

    watchers: dict[str, None]
    down: Down | None

    @property
    def ref(self) -> Ref[Any]:
        """The hidden actor that watches."""


class DueRoute(Protocol):
    """A router's route to one shard, while the route has calls to send."""

    def send(self) -> None:
        """Send the calls."""


ROUTERS: Seam[Callable[[Kernel], Router]] = Seam("routers")


class Routing:
    """The addresses of entities in one kernel, and the kernel's router. Without a router no message waits."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        # A client with a key may send only under its own name.
        name = f"{kernel.process}/@routing" if kernel.process[:1] == "@" else f"@routing/{kernel.process}"
        self.cell = Cell(kernel, name, Actor, {})  # owns the router's attempts; nobody can address this cell
        self.cell.recorded = False
        self.on_change: dict[str, Callable[[], None]] = {}  # called for each new book, and for each lost process
        self.ended_because = ""  # why the topology run of a client is over, once it is
        self.due: dict[DueRoute, None] = {}  # the routes that send at the end of this pass
        self.routed_nodes: set[str] = set()  # the nodes for which the router has taken messages
        self._router: Router | None = None

    # --- addresses
    def instances(self, node: str) -> list[str]:
        """Return the processes of a node."""
        kernel = self._kernel
        return instances_of(node, list(kernel.peers.nodes or kernel.cells))

    def owns(self, name: str) -> bool:
        """Return whether a name that no actor has is an address for the router.

        Examples are an entity such as `orders:17`, and the bare name of a node whose processes are `orders/0` and up.
        """
        node = name.partition(":")[0].partition("#")[0]
        if node != name:
            return node in self.routed_nodes or bool(self.instances(node))
        first = f"{name}/0"
        return "/" not in name and (first in self._kernel.peers.nodes or first in self._kernel.cells)

    def is_routed(self, name: str) -> bool:
        """Return `owns` for code that runs in an actor's turn, and so in a replay, too."""
        return self._kernel.surroundings.is_routed(name)

    def not_watchable(self, name: str) -> str:
        """Return why a keyed node or an entity cannot be watched."""
        processes = ", ".join(self.instances(name.partition(":")[0].partition("#")[0]))
        return f"{name} cannot be watched; watch the processes: {processes}"

    # --- the router
    def has_router(self) -> bool:
        """Return whether the platform is installed, so that `router` succeeds. This loads the platform."""
        return ROUTERS.find() is not None

    def router(self) -> Router:
        """Return the router, which the first call makes. Raises `UserError` if the platform is not installed."""
        if self._router is None:
            self._router = ROUTERS.get("A message to an entity")(self._kernel)
        return self._router

    def take(self, target: Ref[Any], mail: Mail, wait: Wait | None) -> str | None:
        """Give a message to the router. Return why there is no capacity for the message, or None.

        Without the platform, the message becomes a dead letter, and an ask fails with `ActorStopped`.
        """
        if self._router is None and not self.has_router():
            error = ActorStopped(f"there is no actor {target.name}, and entities need zactor's platform")
            self._kernel.dead_letter("unknown", mail, target.name, error)
            return None
        return (self._router or self.router()).take(target, mail, wait)

    def ask(self, cell: Cell, target: Ref[Any], message: Message[object], timeout_ns: int) -> Wait:
        """Do `Router.ask`. Raises `UserError` if the platform is not installed."""
        return (self._router or self.router()).ask(cell, target, message, timeout_ns)

    def take_bundle(self, link: PeerLink, names: list[str], letter: Letter, take_letter: TakeLetter) -> None:
        """Do `Router.take_bundle`. Without the platform this process has no shard, and so refuses the letter."""
        if self._router is None and not self.has_router():
            self._kernel.peers.note_rejection(link.name, "bad letter", "a bundle, which needs zactor's platform")
            return
        (self._router or self.router()).take_bundle(link, names, letter, take_letter)

    def report_change(self) -> None:
        """Call the functions of `on_change`."""
        for function in list(self.on_change.values()):
            function()

    def flush(self) -> None:
        """Send the calls of this pass."""
        routes = list(self.due)
        self.due.clear()
        for route in routes:
            route.send()

    # --- the messages that wait
    def waiters_count(self) -> int:
        """Return the number of all senders that wait for capacity."""
        return 0 if self._router is None else self._router.waiters_count()

    def tells(self) -> Counter[str]:
        """Return for each node how many tells wait."""
        return Counter() if self._router is None else self._router.tells()

    @property
    def is_searching(self) -> bool:
        """Whether a message waits for a leader."""
        return self._router is not None and self._router.is_searching

    def give_up(self, because: str) -> int:
        """Do `Router.give_up`."""
        return 0 if self._router is None else self._router.give_up(because)

    def end_topology_run(self, because: str) -> None:
        """Fail all messages that wait, and all that come later: this client's topology run is over."""
        self.ended_because = because
        if self._router is not None:
            self._router.end_topology_run(because)
