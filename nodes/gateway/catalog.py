"""The catalog of a gateway has a route for each message that the gateway serves.

A gateway does not have the classes of its nodes' messages. So each node describes its messages in a *contract*, and the
catalog builds the routes from the contracts. The catalog asks again whenever the address book changes, and so follows
new code and new replicas. A node that is away keeps its last contract. Begin with `Catalog.follow`.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
from collections import deque
from collections.abc import Collection, Iterator, Sequence
from fnmatch import fnmatchcase
from typing import Any, TypeVar

import msgspec

from zactor.errors import ActorStopped, AskTimeout, ConnectionLost, Failure, Refused, UserError
from zactor.kernel.contracts.model import FailureContract, GetContract, MessageContract, NodeContract
from zactor.message import Message
from zactor.servers.sidecar import GatewayClient, Layout
from zactor.servers.stateful_routes import OWN_PREFIX
from zactor.topology.model import GET_RESULT, node_name

from .declared_fields import DeclaredFields
from .exposure import FEED, Exposure, is_about
from .mirror import mirror_of

DESCRIBE_S = 5.0
"""Seconds for a process to give a contract. A process that is blocked by a handler is asked again later."""

AGAIN_S = 1.0
"""Seconds after which the nodes are asked again, after a change or a missing answer."""

A = TypeVar("A")

NEXT_S = 0.25
"""Seconds without an answer after which the next replica is asked, too."""

AVOID_S = 10.0
"""Seconds for which a replica that was slow or gone is asked last."""


class MessageRoute:
    """How a gateway serves one message at `node`: its contract, its target, and the `mirror` that decodes bodies.

    `kind_at` is the node that has the message's class: behind a balancer, a worker. `address` is the target: the node,
    or one of its entities.
    """

    __slots__ = (
        "address", "contract", "declared", "decode_json", "is_published", "is_stream", "kind_at", "layout", "mirror",
        "name", "node",
    )  # fmt: skip

    def __init__(self, node: str, kind_at: str, contract: MessageContract, mirror: Any, *, is_published: bool) -> None:
        self.node = node
        self.kind_at = kind_at
        self.contract = contract
        self.is_published = is_published
        self.name = contract.name
        self.is_stream = contract.is_stream
        self.mirror = mirror
        self.layout = Layout(*contract.layout)
        self.decode_json = None if mirror is None else msgspec.json.Decoder(mirror).decode
        self.address = node
        self.declared = DeclaredFields(node, contract)

    @property
    def label(self) -> str:
        """The route in the metrics, such as `orders/Place`. It never has the key of an entity."""
        return f"{self.node}/{self.name}"

    def to(self, address: str) -> MessageRoute:
        """Return a copy of this route that leads to an entity. Each request pays for it, so `__init__` is skipped."""
        route = MessageRoute.__new__(MessageRoute)  # each name in `__slots__` must be set below
        route.node = self.node
        route.kind_at = self.kind_at
        route.contract = self.contract
        route.is_published = self.is_published
        route.name = self.name
        route.is_stream = self.is_stream
        route.mirror = self.mirror
        route.layout = self.layout
        route.decode_json = self.decode_json
        route.declared = self.declared
        route.address = address
        return route


class ReplicaQueries:
    """Asks the kernel of any replica. One may be silent for long, so the next is asked, too: the first answer wins."""

    def __init__(self, client: GatewayClient) -> None:
        self._client = client
        self._turns = itertools.count()
        self._avoided_until_s: dict[str, float] = {}

    async def ask(self, nodes: Collection[str], query: Message[A], timeout_s: float) -> A:
        """Ask any replica of these nodes. Raises `Failure`."""
        loop = asyncio.get_running_loop()
        waiting = self._in_order(nodes, loop.time())
        deadline_s = loop.time() + timeout_s
        if len(waiting) == 1:
            return await self._ask_one(waiting[0], query, timeout_s)
        failure: Failure = ActorStopped(f"{', '.join(nodes)} has no replica")
        asked: set[asyncio.Task[A]] = set()
        try:
            while waiting or asked:
                if waiting:
                    name = waiting.popleft()
                    asked.add(loop.create_task(self._ask_one(name, query, deadline_s - loop.time())))
                    if deadline_s - loop.time() <= NEXT_S:
                        waiting.clear()
                pause_s = NEXT_S if waiting else None
                done, _ = await asyncio.wait(asked, timeout=pause_s, return_when=asyncio.FIRST_COMPLETED)
                if not done:
                    self._avoided_until_s[name] = loop.time() + AVOID_S  # `name` is the replica that was asked last
                for task in done:
                    asked.remove(task)
                    try:
                        return task.result()
                    except (ActorStopped, AskTimeout, ConnectionLost) as problem:
                        failure = problem
            raise failure
        finally:
            for task in asked:
                if not task.cancel() and not task.cancelled():
                    task.exception()  # else asyncio logs the exception

    async def _ask_one(self, name: str, query: Message[A], timeout_s: float) -> A:
        addressed: Any = msgspec.structs.replace(query, node=name)  # type: ignore[type-var]
        try:
            answer: A = await self._client.ask_kernel(name, addressed, max(timeout_s, 0.001))
        except (ActorStopped, ConnectionLost):
            self._avoided_until_s[name] = asyncio.get_running_loop().time() + AVOID_S
            raise
        return answer

    def _in_order(self, nodes: Collection[str], now_s: float) -> deque[str]:
        """Return the running replicas, or all if none runs. The first place rotates, and slow replicas come last."""
        book = self._client.book
        replicas = [name for name in book.nodes if name.partition("/")[0] in nodes]
        running = [name for name in replicas if name not in book.stopped and book.processes[book.nodes[name]].endpoint]
        avoided = self._avoided_until_s = {name: end for name, end in self._avoided_until_s.items() if end > now_s}
        order = deque(name for name in running or replicas if name not in avoided)
        order.rotate(-next(self._turns))
        order += (name for name in running or replicas if name in avoided)
        return order


class Catalog:
    """The routes to the `linked` actors, by actor and message: `routes` for asks, and `topics` for subscriptions."""

    def __init__(self, client: GatewayClient, linked: Sequence[str], exposure: Exposure) -> None:
        self.linked = tuple(linked)
        self.exposure = exposure
        self.routes: dict[tuple[str, str], MessageRoute] = {}
        self.topics: dict[tuple[str, str], MessageRoute] = {}
        self.failures: dict[str, FailureContract] = {}
        self.queries = ReplicaQueries(client)
        self._client = client
        self._contracts: dict[str, NodeContract] = {}  # by node, without the number of a replica
        self._behind: dict[str, tuple[str, ...]] = {}  # the nodes to which a node, such as a balancer, passes messages
        self._refusals: dict[str, str] = {}  # why a node gave no contract
        self._mirrors: dict[bytes, Any] = {}  # by schema
        self._is_stale = asyncio.Event()
        self._is_fresh = asyncio.Event()

    def refresh(self) -> None:
        """Mark the routes as outdated, so that the task `follow` asks the nodes again which messages they handle."""
        self._is_fresh.clear()
        self._is_stale.set()

    async def settled(self) -> None:
        """Wait until the routes are up to date after the last `refresh`, for `DESCRIBE_S` at most."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(DESCRIBE_S):
                await self._is_fresh.wait()

    async def follow(self) -> None:
        """Keep the routes up to date, until cancelled."""
        while True:
            was_stale = self._is_stale.is_set()
            self._is_stale.clear()  # before the asks, so that a `refresh` meanwhile causes another round
            seen = set(map(node_name, self.linked))
            is_whole = all(await asyncio.gather(*(self._describe(node, seen) for node in list(seen))))
            self._build()
            if not self._is_stale.is_set():
                self._is_fresh.set()
            with contextlib.suppress(TimeoutError):
                # Once more after a change: a balancer may have got its new links later than we got the book.
                async with asyncio.timeout(AGAIN_S if was_stale or not is_whole else None):
                    await self._is_stale.wait()

    def instances(self) -> list[str]:
        """Return the linked actors and the workers behind them. A sharded node is replaced by its instances."""
        book = self._client.book
        sharded = book.sharded.keys() & self.linked
        whole = sharded | {node for each in self.linked for node in self._reached(node_name(each))[1:]}
        plain = [each for each in self.linked if each not in sharded]
        return plain + [name for name in book.nodes if node_name(name) in whole]

    def not_ready(self, up: Collection[str]) -> list[str]:
        """Return the linked nodes that cannot serve while only the instances `up` run. A pool needs a worker."""
        nodes = set(map(node_name, up))

        def serves(node: str, within: tuple[str, ...]) -> bool:
            behind = [each for each in self._behind.get(node, ()) if each not in within]
            is_up = node in nodes and node in self._contracts
            return is_up and (not behind or any(serves(each, (*within, each)) for each in behind))

        linked = sorted(set(map(node_name, self.linked)))
        return [each for each in linked if not serves(each, (each,))]

    def is_described(self, actor: str) -> bool:
        """Return whether the contracts of a node, and of all nodes behind it, are known."""
        return all(node in self._contracts for node in self._reached(node_name(actor)))

    def why_not_described(self, actor: str) -> str:
        """Return why the contract of a node, or of a node behind it, is not known."""
        refusals = (self._refusals.get(node) for node in self._reached(node_name(actor)) if node not in self._contracts)
        return next(filter(None, refusals), f"the gateway has not yet received the message schemas of {actor}")

    def left_out(self, actor: str, message: str) -> str:
        """Return why no gateway can serve a message of a node, or "" if no such reason is known."""
        if message == FEED and not self.has_feed(actor):
            return "only durable actors, entities and workflows have feeds"
        own = node_name(actor)
        contracts = {node: self._contracts[node] for node in self._reached(own) if node in self._contracts}
        workers = (each for each in contracts.values() if not each.passes_on and message in each.handled)
        wires = sorted({each.handled[message].wire for each in workers})
        if len(wires) > 1:
            return f"it may mean {wires[0]} or {wires[1]}; rename one of these classes"
        return next((each.left_out[message] for each in contracts.values() if message in each.left_out), "")

    def starts_run(self, route: MessageRoute) -> bool:
        """Return whether a message begins the run of a workflow, and has its result as the answer."""
        contract = self._contracts.get(route.kind_at)
        own = route.contract
        result = None if contract is None else contract.handled.get(GET_RESULT.removeprefix(OWN_PREFIX))
        is_workflow = result is not None and result.wire == GET_RESULT
        return is_workflow and own.output is not None and not own.wire.startswith(OWN_PREFIX)

    def has_feed(self, actor: str) -> bool:
        """Return whether an actor is durable or sharded, and so has a feed. The setting `expose` is not considered.

        A feed needs no contract, so it is served while its node is away.
        """
        book = self._client.book
        return actor in book.sharded or actor in book.durable

    def serves_feed(self, actor: str) -> bool:
        """Return whether the feed of an actor, or of each of its entities, is served."""
        return actor in self.linked and self.has_feed(actor) and FEED in self.exposure.messages_at(actor)

    def is_pooled(self, route: MessageRoute) -> bool:
        """Return whether a message goes through a balancer."""
        node = node_name(route.node)
        contract = self._contracts.get(node)
        if contract is None or route.kind_at == node:
            return False
        return any(each.wire.startswith("balancer.") for each in contract.handled.values())

    def nodes_with_class(self, route: MessageRoute) -> list[str]:
        """Return the nodes that can check the message of a route: behind a balancer, all with the same contract."""
        reached = self._reached(node_name(route.node))
        if route.is_published or len(reached) <= 2:
            return [route.kind_at]
        contracts = {node: self._contracts[node].handled.get(route.name) for node in reached if node in self._contracts}
        return [node for node, each in contracts.items() if each == route.contract] or [route.kind_at]

    def unmatched(self) -> Iterator[tuple[str, str]]:
        """Yield each pattern of `expose` that serves nothing although its nodes have answered, with one such node."""
        for pattern in self.exposure.patterns:
            actors = [each for each in self.linked if is_about(pattern, each)]
            names = (name for node, name in (*self.routes, *self.topics) if node in actors)
            is_used = any(fnmatchcase(name, pattern.rpartition(".")[2]) for name in names)
            is_used |= pattern.endswith(f".{FEED}") and any(map(self.has_feed, actors))
            if actors and not is_used and all(map(self.is_described, actors)):
                yield pattern, actors[0]

    def names_at(self, actor: str) -> list[str]:
        """Return the names of all messages that a node, or a node behind it, handles or publishes, exposed or not."""
        contracts = filter(None, map(self._contracts.get, self._reached(node_name(actor))))
        return sorted({name for each in contracts for name in (*each.handled, *each.published)})

    async def _describe(self, node: str, seen: set[str]) -> bool:
        """Fetch and store the contracts of a node and of the nodes behind it, and rebuild the routes after a change.

        Return whether all have answered.
        """
        try:
            contract = await self.queries.ask((node,), GetContract(node=""), DESCRIBE_S)
        except (Failure, UserError) as problem:  # also for a process that has just left the book
            self._refusals[node] = str(problem) if isinstance(problem, Refused) else ""
            return False
        if contract.behind:  # a pool without workers keeps its messages
            self._behind[node] = tuple(dict.fromkeys(map(node_name, contract.behind)))
        if contract != self._contracts.get(node):
            self._contracts[node] = contract
            self.failures |= contract.failures  # never shrinks, so a late failure of an old replica keeps its status
            self._build()  # at once: another node may take long
        further = [each for each in self._behind.get(node, ()) if each not in seen]
        seen.update(further)
        return all(await asyncio.gather(*(self._describe(each, seen) for each in further)))

    def _reached(self, node: str) -> list[str]:
        """Return a node, followed by all nodes to which it passes messages, directly or not."""
        found = [node]
        for each in found:  # the list grows during the loop
            found += [other for other in self._behind.get(each, ()) if other not in found]
        return found

    def _build(self) -> None:
        """Make all routes anew from the nodes' contracts. The decoding structs of unchanged schemas are reused."""
        known = self._mirrors
        former = (self.routes, self.topics)
        self._mirrors = {}
        self.routes = {}  # a new dict: `WebGateway._document` notices a change by its identity
        self.topics = {}
        for actor in self.linked:
            own = node_name(actor)
            for node in reversed(self._reached(own)):  # the nearest node comes last, and wins
                contract = self._contracts.get(node)
                if contract is None:
                    continue
                for name, message in contract.handled.items():
                    if self._serves(actor, contract, message) and (node == own or not self.left_out(actor, name)):
                        mirror = self._mirror(message, known)
                        self.routes[actor, name] = MessageRoute(actor, node, message, mirror, is_published=False)
                self._add_former_names(actor, node, contract, known)
            published = self._contracts[own].published if own in self._contracts else {}
            is_whole = all(each in self.linked for each in self._client.book.nodes if node_name(each) == own)
            for name, message in published.items():
                for place in {actor, own if is_whole else actor}:  # the node's name means all its replicas
                    if self.exposure.covers(place, name):
                        self.topics[place, name] = MessageRoute(place, own, message, None, is_published=True)
        for before, now in zip(former, (self.routes, self.topics), strict=True):
            for key, route in now.items():
                if key in before and before[key].contract == route.contract:
                    route.declared = before[key].declared  # it knows which warnings were given

    def _add_former_names(self, actor: str, node: str, contract: NodeContract, known: dict[bytes, Any]) -> None:
        """Serve a message that has kept its wire name also by the last part of that name, which its callers know."""
        for message in contract.handled.values():
            former = message.wire.rpartition(".")[2]
            is_free = former not in contract.handled and (actor, former) not in self.routes
            is_of_user = not message.wire.startswith((OWN_PREFIX, "balancer."))
            is_hidden = message.name.startswith("_") and not self.exposure.covers(actor, message.name)
            if is_free and is_of_user and not is_hidden and self.exposure.covers(actor, former):
                mirror = self._mirror(message, known)
                self.routes[actor, former] = MessageRoute(actor, node, message, mirror, is_published=False)

    def _serves(self, actor: str, contract: NodeContract, message: MessageContract) -> bool:
        if contract.passes_on and message.wire.startswith("balancer."):  # a balancer's own messages are for operators
            return message.name == "Status" and "Status" in self.exposure.messages_at(actor)
        return self.exposure.covers(actor, message.name)

    def _mirror(self, message: MessageContract, known: dict[bytes, Any]) -> Any:
        if not message.has_plain_fields:
            return None
        key = msgspec.json.encode(message.fields)
        if key not in self._mirrors:
            self._mirrors[key] = known[key] if key in known else mirror_of(message.fields)
        return self._mirrors[key]
