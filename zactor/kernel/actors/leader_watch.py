"""Watches a node with `copies`, which is up while one of its processes leads it.

One hidden actor does that for all watchers in a process. It watches the node's processes, so it hears at once when the
leader ends. It also asks them who leads, since a leader can lose its majority or hand over while its process goes on.
Another leader is a restart of the actor: watchers get a `Down` that is not final, and then an `Up`.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any

from zactor.actor import Actor, Down, Up, assemble, on
from zactor.kernel.addresses import Leaders, WhoLeads
from zactor.kernel.cell import NOTHING, Cell, Wait
from zactor.message import Ref

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel

LOOK_NS, SEARCH_NS = 500_000_000, 50_000_000
"""The pause between two questions: with a leader or after a long search, and while one is expected soon."""

ANSWER_NS = 1_000_000_000

FIRST_LEADER_NS = 3_000_000_000
"""The time after which a node that has not had a leader yet counts as down. Before, it is only starting."""


class LeaderWatch(Actor):
    """The watch of one node. `watchers` are the actors here that get its notices, and `down` is the last `Down`."""

    def __init__(self) -> None:
        self.node = ""
        self.watchers: dict[str, None] = {}
        self.down: Down | None = None
        self._leader = ""
        self._term = 0
        self._lost_ns = self._cell.kernel.now_ns  # since when there is no leader
        self._downs: dict[str, Down] = {}  # of its processes
        self._asked: set[str] = set()

    def on_start(self) -> None:
        """Begin to ask."""
        self._look(None)

    @on
    def process_down(self, notice: Down) -> None:
        """Note that a process of the node cannot be reached."""
        name = notice.ref.name
        self._downs[name] = notice
        instances = self._cell.kernel.routing.instances(self.node)
        if all(each in self._downs for each in instances):
            self._lose_leader(notice.reason, final=all(self._downs[each].final for each in instances))
        elif name == self._leader:
            self._lose_leader(notice.reason)

    @on
    def process_up(self, notice: Up) -> None:
        """Note that a process of the node is back."""
        self._downs.pop(notice.ref.name, None)
        if not self._leader:
            self._lost_ns = self._cell.kernel.now_ns

    def _look(self, _pause: Wait | None) -> None:
        cell = self._cell
        kernel = self._cell.kernel
        instances = kernel.routing.instances(self.node)
        for name in sorted((cell.watching or set()).difference(instances)):
            self.unwatch(Ref(name))
            self._downs.pop(name, None)
        if not instances:
            self._lose_leader(f"{self.node} is no part of the topology any more", final=True)
        elif self._leader and self._leader not in instances:
            self._lose_leader(f"{self._leader} is no part of the topology any more")
        for name in instances:
            if name not in (cell.watching or ()):
                self.watch(Ref(name))
            if name not in self._asked and name not in self._downs:
                self._asked.add(name)
                asked = kernel.run_for(NOTHING, kernel.ask, cell, Ref(name), WhoLeads(), ANSWER_NS)
                asked.notify = partial(self._heard, name)
        is_expected = not self._leader and kernel.now_ns < self._lost_ns + FIRST_LEADER_NS
        if not self._leader and not is_expected and self.down is None:
            self._lose_leader(f"{self.node} has no leader")
        kernel.waits.sleep(cell, SEARCH_NS if is_expected else LOOK_NS).notify = self._look

    def _heard(self, name: str, asked: Wait) -> None:
        """Take the answer of a process. Silence means nothing: a leader may be in a slow handler."""
        self._asked.discard(name)
        if asked.error is not None or name in self._downs:
            return
        leaders: Leaders = asked.value
        term = leaders.terms.get(0)
        if leaders.is_keyed:
            self._announce(Down(ref=Ref(self.node), reason=not_watchable(self._cell.kernel, self.node), final=True))
        elif term is None:
            if name == self._leader:
                self._lose_leader(leaders.troubles.get(0) or f"{name} leads it no longer")
        elif not self._leader or term > self._term:
            if self._leader:
                self._lose_leader(f"{name} has taken over")
            self._leader = name
            self._term = term
            self._announce(Up(ref=Ref(self.node)))

    def _lose_leader(self, because: str, *, final: bool = False) -> None:
        if self._leader:
            self._leader = ""
            self._lost_ns = self._cell.kernel.now_ns
        self._announce(Down(ref=Ref(self.node), reason=because, final=final))

    def _announce(self, notice: Down | Up) -> None:
        self.down = notice if isinstance(notice, Down) else None
        for watcher in self.watchers:
            self._cell.kernel.watching.notice(watcher, notice)


def begin_watch(kernel: Kernel, node: str, number: int) -> LeaderWatch:
    """Start the watch of a node. Nobody sees or records its actor, whose name has a number of its own."""
    # A client with a key may send only under its own name.
    is_client = kernel.process[:1] == "@"
    name = f"{kernel.process}/@leader-{number}" if is_client else f"@leader-{number}/{kernel.process}"
    cell = kernel.cells[name] = Cell(kernel, name, LeaderWatch, {})
    watch: Any = assemble(LeaderWatch, cell, {})
    watch.node = node
    cell.recorded = False
    cell.state = "starting"
    cell.actor = watch
    kernel.direct(cell, "start", None)
    assert isinstance(watch, LeaderWatch)
    return watch


def not_watchable(kernel: Kernel, name: str) -> str:
    """Return why a keyed node, or one of its entities, cannot be watched."""
    processes = ", ".join(kernel.routing.instances(name.partition(":")[0]))
    return f"{name} cannot be watched; watch the processes: {processes}"
