"""Deadlocks of asks: an ask that waits for itself fails with `AskCycle`.

A busy handler of `a` asks `b`, whose handler asks `a`. Neither can go on. The deadline would end that, but late, and
with an error that does not name the cause. The kernel finds cycles in two ways:

- Each ask carries the *chain* of the asks that wait for it. If the receiver waits for an ask of that chain, the new ask
  fails on arrival (`closes`).
- Chains miss a cycle whose asks began independently: `a` asks `b` while `b` asks `a`. So a handler that has waited
  `PROBE_NS` sends a *probe* after its ask. A receiver that is waiting, too, sends the probe after its own ask. A probe
  that meets an ask twice has found a cycle (Chandy, Misra and Haas 1983, "Distributed Deadlock Detection").

Several probes may find the same cycle. Each fails the ask with the smallest id, so only one ask of the cycle fails.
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
"""The longest pause between two probes for one ask. Probes are repeated, since a probe can overtake an ask."""

NEW_NS = 2_000_000
"""An ask has *just begun* for this long."""

LOOK_NS_BUSY = 200_000_000
"""The pause between two looks at the waiting handlers, while each look finds only asks that have just begun.

A look doubles the time of the ask that it meets. Each 20 ms, that would be one ask in a hundred.
"""


class Cycles:
    """Finds the cycles in which the actors of one kernel wait."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self.blocked: dict[Cell, tuple[Wait, int, int]] = {}  # (awaited ask, start of the pause, pause until the probe)
        self.looking = False  # whether a call of `_probe` is planned

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two passes."""
        assert self._kernel.waits.planned_count(self._probe) == self.looking, "one timer serves all probes"

    def closes(self, cell: Cell, ask: Wait | RemoteAsk) -> str | None:
        """Return the cycle that an ask to `cell` would close, as text, or None."""
        busy = cell.busy()
        if busy is None or busy.wait.target is None:
            return None
        chain = chain_of(ask)
        for position, (_, number) in enumerate(chain):
            if number == busy.wait.id:
                return _text([name for name, _ in chain[position:]])
        return None

    def suspended(self, cell: Cell, wait: Wait) -> None:
        """Fail a busy handler's ask to its own actor, and make sure that probes are planned."""
        assert wait.target is not None
        if wait.target.name == cell.name:
            self._kernel.settle(wait, None, AskCycle(_text([cell.name])))
        if not self.looking:
            self._plan_probes(self._kernel.now_ns + PROBE_NS)

    def _plan_probes(self, at_ns: int) -> None:
        self.looking = True
        self._kernel.waits.at(at_ns, self._probe)

    def _probe(self) -> None:
        self.looking = False
        now_ns = self._kernel.now_ns
        for cell, (wait, since_ns, span_ns) in list(self.blocked.items()):
            if not wait.is_awaited:  # it was answered; this is noticed only here, so that answers cost nothing
                del self.blocked[cell]
            elif since_ns + span_ns <= now_ns:
                assert wait.target is not None, "only asks are noted as blocked"
                self.blocked[cell] = (wait, now_ns, Backoff(PROBE_NS, PROBE_NS_MAX).after(span_ns))
                self._follow(wait.target, ((cell.name, wait.id),))
        if self.blocked:
            waits = self.blocked.values()
            are_all_new = all(now_ns - since_ns < NEW_NS and span_ns == PROBE_NS for _, since_ns, span_ns in waits)
            self._plan_probes(now_ns + (LOOK_NS_BUSY if are_all_new else PROBE_NS))

    def _follow(self, target: Ref[object], path: Chain) -> None:
        cell = self._kernel.cells.get(target.name)
        if cell is not None:
            self.arrive(cell, path)
        else:
            origin, _ = path[0]
            self._kernel.mailroom.control(target.name, "$probe", origin, path)

    def arrive(self, cell: Cell, path: Chain) -> None:
        """Handle a probe that reached the target of the last ask in its path."""
        _, ask_id = path[-1]
        task = self._holder(cell, ask_id)
        if task is None or task.wait.target is None or task.wait.id not in self._kernel.pending:
            return
        edge = (cell.name, task.wait.id)
        if edge in path:
            self._break(path[path.index(edge) :])
        elif len(path) < CHAIN_LENGTH_MAX:
            self._follow(task.wait.target, (*path, edge))

    def _holder(self, cell: Cell, number: int) -> Task | None:
        """Return the suspended handler that delays an ask: the ask's own handler, or an earlier busy handler."""
        serving = self._kernel.serving.get(number)
        if serving is not None:
            return serving if serving.cell is cell else None
        if any(mail.ask is not None and mail.ask.id == number for mail in cell.mailbox):
            return cell.busy()
        return None

    def _break(self, ring: Chain) -> None:
        number, name = min((number, name) for name, number in ring)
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
