"""Keeps the permit holders and step threads of one process, and gives a limit the facts about its own process."""

from __future__ import annotations

import zlib
from functools import partial
from typing import Any, NamedTuple

from zactor.actor import Actor, describe
from zactor.kernel.cell import Cell
from zactor.kernel.formats.reports import DurableReport
from zactor.kernel.interface import RuntimeKernel
from zactor.message import Ref
from zactor.stateful.durable.library_errors import read_body
from zactor.stateful.limits.background import background_of
from zactor.stateful.limits.holder import ANSWER_NS, PermitHolder
from zactor.stateful.limits.messages import ExchangePermits, HolderOrigin, PermitsWait
from zactor.stateful.limits.threads import StepThreads
from zactor.system.thread_names import step_pool_name
from zactor.world import Threads

POOL_SETTING = "thread_pool_size"

THREADS_UNBOUNDED = 1 << 20
"""The size of a pool in which no attempt has to wait. Threads are made on demand, and permits bound their number."""


class _HolderName(NamedTuple):
    limit: str
    needs_threads: bool


class NodePermits:
    """The holders of one node in this process. `pool` runs the functions that had to wait for a permit or a thread."""

    def __init__(self, cell: Cell) -> None:
        self._name = cell.name
        self.background = background_of(cell)
        self.threads: StepThreads | None = None
        self.resize(pool_size_of(cell))
        self.holders: dict[_HolderName, PermitHolder] = {}
        self.last_since_ns = 0
        self.left_calls: dict[int, str] = {}  # the names of the functions that nobody waits for, by token
        self._loading: set[object] = set()

    def resize(self, size: int) -> None:
        """Take the node's `thread_pool_size`, or 0. `up` may restart a node with another size in the same process."""
        self.size = size
        self.pool = Threads(step_pool_name(self._name), size or THREADS_UNBOUNDED, shares_loop=True, on_error=read_body)
        if self.threads is not None:
            self.threads.resize(size or THREADS_UNBOUNDED)
        elif size:
            self.threads = StepThreads(self.background, size)

    def holder(self, limit: str, *, is_async: bool) -> PermitHolder:
        """Return the holder for a step. An `async def` needs no thread, so it does not wait behind a `def`."""
        threads = None if is_async else self.threads
        name = _HolderName(limit, threads is not None)
        if name not in self.holders:
            holder = PermitHolder(self.background, self._name, limit, threads)
            holder.hold_offers(is_held=bool(self._loading))
            self.background.kernel.routing.on_change[f"{self._name} {name}"] = holder.end_sleep
            self.holders[name] = holder
        return self.holders[name]

    def note_loading(self, shard: object, *, is_loading: bool) -> None:
        """Note whether a shard is reading its queued steps. Meanwhile no new permit is requested.

        The most urgent step may be the last step that the shard reads.
        """
        if is_loading:
            self._loading.add(shard)
        else:
            self._loading.discard(shard)
        for holder in self.holders.values():
            holder.hold_offers(is_held=bool(self._loading))


def pool_size_of(cell: Cell) -> int:
    """Return the `thread_pool_size` of a node, or 0."""
    size = cell.given.get(POOL_SETTING, getattr(cell.kind, POOL_SETTING, None))
    return max(size, 0) if isinstance(size, int) else 0


def _nodes_of(cell: Cell) -> dict[str, NodePermits]:
    nodes: dict[str, NodePermits] = vars(cell.kernel).setdefault("node_permits", {})
    return nodes


def permits_of(cell: Cell) -> NodePermits:
    """Return the holders of a node. A node that starts again in the same process finds the permits of its threads."""
    nodes = _nodes_of(cell)
    if cell.name not in nodes:
        nodes[cell.name] = NodePermits(cell)
    elif nodes[cell.name].size != (size := pool_size_of(cell)):
        nodes[cell.name].resize(size)
    return nodes[cell.name]


def linked_limits(cell: Cell) -> dict[str, str]:
    """Return the node of each `Limit` link of an actor, by the name of the link."""
    links = describe(cell.kind).links.values()
    given = {link.name: cell.given.get(link.name) for link in links if link.is_limit}
    return {name: ref.name for name, ref in given.items() if ref is not None}


def limit_warnings(cell: Cell) -> dict[str, str]:
    """Return the early warnings of a node: a limit does not answer, or functions outlive their attempts."""
    node = _nodes_of(cell).get(cell.name)
    if node is None:
        return {}
    found = {}
    texts = [holder.warning() for holder in node.holders.values()]
    if any(texts):
        found["limit_unreachable"] = "; ".join(filter(None, texts))
    if node.left_calls:
        names = ", ".join(sorted(set(node.left_calls.values())))
        what = f"{names} still runs for {len(node.left_calls):,} ended attempts, and keeps their permits and threads"
        found["steps_left"] = f"{what}; give that call a timeout of its own"
    return found


def limit_counts(actor: Actor | None) -> DurableReport:
    """Return the part of `ps` with the permits, waiters and pauses of a limit, or nothing for another actor."""
    if actor is None or ExchangePermits not in actor._handlers:
        return {}
    limit: Any = actor
    pauses = limit.shown_pauses()
    report: DurableReport = {"limit": limit.limit_counts()}
    if pauses:
        report["pauses"] = pauses
    return report


def permits_wait(actor: Actor, message: PermitsWait) -> None:
    """Handle `PermitsWait`: have the actor's holders ask the limit. The actor's own code and state take no part."""
    for name, holder in permits_of(actor._cell).holders.items():
        if name.limit == message.limit:
            holder.ask_soon()


class LimitProcess:
    """Gives a handler of a limit the facts about its process.

    Each fact is recorded, so that a replay reads the same.
    """

    def __init__(self, actor: Actor) -> None:
        self._cell = actor._cell
        self._kernel: RuntimeKernel = actor._cell.kernel

    def clock(self) -> int:
        """Return a number that stays the same as long as `now_ns` is the same clock."""
        return self._recorded(zlib.crc32(f"{self._kernel.process} {self._kernel.world.boot}".encode()))

    def has_ended(self, origin: HolderOrigin) -> bool:
        """Return whether the address book says that the process of a holder has ended."""
        peers = self._kernel.peers
        has_ended = origin.topology_run != peers.us.topology_run or peers.has_ended(origin.process, origin.incarnation)
        return bool(self._recorded(int(has_ended)))

    def call(self, actor: str) -> None:
        """Have the holders of an actor ask this limit. A told message would wait in the outbox for a dead actor."""
        background = background_of(self._cell)
        message = PermitsWait(limit=self._cell.name.partition("/")[0])
        background.soon(partial(background.ask, Ref(actor), message, ANSWER_NS, lambda _answer: None))

    def _recorded(self, value: int) -> int:
        tap = self._kernel.tap
        return value if tap is None else int(tap.reading(self._cell, value))
