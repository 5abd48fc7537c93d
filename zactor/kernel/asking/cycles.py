"""Detection of cycles: an ask that waits for itself fails, instead of waiting for its deadline.

There are two kinds of cycles. If all asks have one root, each ask has the chain of those before it. So the one that
closes the cycle fails at once. Cycles of several roots have no such chain: a asks b while b asks a. For these, a
handler that has waited `PROBE_NS` for an answer sends a probe along its ask. An actor that delays this ask, since it
waits itself, forwards the probe. A probe that returns to its sender has found a cycle (Chandy, Misra and Haas 1983,
"Distributed Deadlock Detection", the AND model with one resource). Every finder fails the ask with the smallest id, so
exactly one ask of a cycle fails.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from zactor.backoff import Backoff
from zactor.errors import AskCycle
from zactor.kernel.actors.tasks import PROBE_NS
from zactor.kernel.cell import Cell, RemoteAsk, Task, Wait, chain_of
from zactor.kernel.formats.wire import CHAIN_LENGTH_MAX, Chain
from zactor.message import Ref

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel

PROBE_NS_MAX = 1_280_000_000
"""The longest time between two probes. It doubles each time: the last probe may have missed an ask in flight."""


class Cycles:
    """The waiting asks of one kernel's actors."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self.blocked: dict[Cell, tuple[Wait, int, int]] = {}  # wait, start, time until the next probe
        self.looking = False

    def closes(self, cell: Cell, ask: Wait | RemoteAsk) -> str | None:
        """Return the cycle as text, if `cell` waits for something that this ask is a part of."""
        busy = cell.busy()
        if busy is None or busy.wait.target is None:
            return None
        chain = chain_of(ask)
        for position, (_, number) in enumerate(chain):
            if number == busy.wait.id:
                return _text([name for name, _ in chain[position:]])
        return None

    def suspended(self, cell: Cell, wait: Wait) -> None:
        """Note that a handler which keeps messages waiting now awaits an answer: its own, or it is the first in
        `blocked`.
        """
        assert wait.target is not None
        if wait.target.name == cell.name:
            self._kernel.settle(wait, None, AskCycle(_text([cell.name])))
        if not self.looking:
            self._look(self._kernel.now_ns)

    def _look(self, now_ns: int) -> None:
        self.looking = True
        self._kernel.waits.at(now_ns + PROBE_NS, self._probe)

    def _probe(self) -> None:
        self.looking = False
        now_ns = self._kernel.now_ns
        for cell, (wait, since_ns, span_ns) in list(self.blocked.items()):
            if not wait.is_awaited:  # it was answered; this is noticed only here, so that answers cost nothing
                del self.blocked[cell]
            elif since_ns + span_ns <= now_ns and wait.target is not None:
                self.blocked[cell] = (wait, now_ns, Backoff(PROBE_NS, PROBE_NS_MAX).after(span_ns))
                self._follow(wait.target, ((cell.name, wait.id),))
        if self.blocked:
            self._look(now_ns)

    def _follow(self, target: Ref[object], path: Chain) -> None:
        cell = self._kernel.cells.get(target.name)
        if cell is not None:
            self.arrive(cell, path)
        else:
            self._kernel.mailroom.control(target.name, "$probe", path[0][0], path)

    def arrive(self, cell: Cell, path: Chain) -> None:
        """Handle a probe that reached the target of the last ask in its path."""
        task = self._holder(cell, path[-1][1])
        if task is None or task.wait.target is None or task.wait.id not in self._kernel.pending:
            return
        edge = (cell.name, task.wait.id)
        if edge in path:
            self._break(path[path.index(edge) :])
        elif len(path) < CHAIN_LENGTH_MAX:
            self._follow(task.wait.target, (*path, edge))

    def _holder(self, cell: Cell, number: int) -> Task | None:
        """Return the suspended handler that keeps this ask waiting: the one that serves it, or the one before it."""
        serving = self._kernel.serving.get(number)
        if serving is not None:
            return serving if serving.cell is cell else None
        if any(mail.ask is not None and mail.ask.id == number for mail in cell.mailbox):
            return cell.busy()
        return None

    def _break(self, ring: Chain) -> None:
        name, number = min(ring, key=lambda edge: edge[1])
        text = _text([name for name, _ in ring])
        if name in self._kernel.cells:
            self.broken(number, text)
        else:
            self._kernel.mailroom.control(name, "$break", "", (number, text))

    def broken(self, number: int, text: str) -> None:
        """Fail an ask of this process that was chosen to break a cycle."""
        wait = self._kernel.pending.get(number)
        if wait is not None and wait.target is not None:
            self._kernel.settle(wait, None, AskCycle(text))


def _text(names: list[str]) -> str:
    return " -> ".join([*names, names[0]])
