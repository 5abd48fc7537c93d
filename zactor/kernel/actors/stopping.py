"""The orderly stop of nodes. This file decides when a node stops, and `life.py` then calls `on_stop`.

Stopping at once would drop the waiting mail. Waiting for an empty mailbox might never end, since timers and other nodes
keep sending. So a node works off exactly the mail that was waiting when the stop began (`_Backlog`), for at most the
node's `stop_timeout`. In a *patient* stop, the default of that time begins anew whenever the backlog has got smaller.

That work may send messages to other nodes. So nodes stop in *waves*, senders before receivers, and each wave has the
full time. Nothing here is an input of an actor, so a replay needs none of this. Begin with `Stopping.stop_nodes`.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from itertools import islice
from typing import TYPE_CHECKING, Protocol

from zactor.actor import Actor
from zactor.errors import is_own_module
from zactor.kernel.cell import Cell, JobAsk, Mail, Task, is_told_by_another, mails_of
from zactor.message import is_repeated
from zactor.supervision import FAILED, STOPPED_BY_ITSELF
from zactor.units import format_duration
from zactor.values.texts.phrases import counted

if TYPE_CHECKING:
    from zactor.kernel.scheduler import Kernel

STOP_TIMEOUT_NS = 10_000_000_000
"""The default of `stop_timeout`."""

MAIL_SHARE = 0.75
"""The share of `stop_timeout` for the mail, if the rest is needed for an `on_stop`."""

LEAST_NS = 1_000_000_000
"""The time that an `on_stop` gets even after the `stop_timeout`.

A stop also waits this long for a node that restarts, and for a handler that began during the stop.
"""

LOOK_NS = 2_000_000
"""The time between two checks of a stopping node. A check in each turn would slow all actors, all the time."""

COUNT_NS = 500_000_000
"""The time between two counts of a backlog, since a count reads the whole mailbox."""

KILLED = "killed: "
"""Begins the reason of a stop that has cut off running code."""

UNFINISHED = "unfinished: "
"""Begins the reason of a stop that has left work undone."""

POSTPONED = "postponed: "
"""Begins the reason of a stop that has only cut off durable steps, which the next start makes again."""

OWN_ENDS = (STOPPED_BY_ITSELF, FAILED, KILLED)
"""Begin the reason of a node that nobody told to stop: it has called `stop`, its policy has stopped it after a failure,
or its `on_stop` was then cut off."""


class StoppingSteps(Protocol):
    """The steps of a durable node, which end before the node does: see `zactor.stateful.durable.draining`."""

    def longest_wait_ns(self) -> int:
        """Return how long the oldest step has waited to begin, for the metrics; 0 if none waits."""

    def begin_stop(self, now_ns: int) -> None:
        """Begin no more attempts."""

    def advance(self, now_ns: int) -> None:
        """Move the stop of the steps on, as far as the time allows."""

    def works(self, now_ns: int) -> bool:
        """Return whether the stop has to wait for steps."""

    def unfinished(self) -> str:
        """Return which steps were cut off, or ""."""


def waves(receivers: Mapping[str, Iterable[str]]) -> list[list[str]]:
    """Return names in groups, senders before receivers. All cycles, and the names between cycles, form one group."""
    onward = {
        name: [each for each in dict.fromkeys(targets) if each != name and each in receivers]
        for name, targets in receivers.items()
    }
    first = _peel(onward)  # also removes these names from `onward`
    backward: dict[str, list[str]] = {name: [] for name in onward}
    for name, targets in onward.items():
        for target in targets:
            backward[target].append(name)
    last = _peel(backward)
    in_cycles = [list(backward)] if backward else []  # the names that neither `_peel` has removed
    return [*first, *in_cycles, *reversed(last)]


def _peel(edges: dict[str, list[str]]) -> list[list[str]]:
    """Remove the names to which no edge leads, layer by layer, and return the layers (Kahn 1962)."""
    counts = Counter(target for targets in edges.values() for target in targets)
    found = []
    wave = [name for name in edges if not counts[name]]
    while wave:
        found.append(wave)
        wave = []
        for target in [target for name in found[-1] for target in edges.pop(name)]:
            counts[target] -= 1
            if not counts[target]:
                wave.append(target)
    return found


class _Backlog:
    """The work that one actor had at the start of a stop: waiting messages, and handlers that serve other actors."""

    def __init__(self, cell: Cell, now_ns: int) -> None:
        self.cell = cell
        self.running = [task for task in cell.tasks or () if _is_for_another(cell, task)]
        begun = [mail for task in self.running for mail in mails_of(task.mail)]
        self._mail: dict[int, Mail] = {id(mail): mail for mail in (*cell.waiting_mail(), *begun)}
        self._job_ids = {*(cell.laters or ()), *(mail.id for mail in self._mail.values())}  # those that may be jobs
        self._up_ns = now_ns  # when the actor was last seen able to work

    def jobs(self) -> Iterator[JobAsk]:
        """Yield the jobs among the messages that the actor has accepted, and not finished."""
        promised = (self.cell.laters or {}).values()
        return (ask for ask in promised if isinstance(ask, JobAsk) and ask.id in self._job_ids)

    def waits(self) -> bool:
        """Return whether some of the messages were not begun."""
        cell = self.cell
        heads = list(islice(cell.mailbox, 1))  # newer messages stand behind the backlog, so the heads are enough
        if cell.dispatcher is not None:
            heads += cell.dispatcher.heads()
        if cell.deferred is not None:  # its messages leave the mailbox and return, so they may stand anywhere
            heads += [*cell.deferred.heads(), *cell.mailbox]
        return any(id(mail) in self._mail for mail in heads)

    def tasks(self) -> list[Task]:
        """Return the handlers that work on the messages."""
        return [task for task in self.cell.tasks or () if id(mails_of(task.mail)[0]) in self._mail]

    def left(self) -> int:
        """Return the number of the messages that are not done, without those that their senders repeat."""
        begun = [mail for task in self.tasks() for mail in mails_of(task.mail)]
        unfinished = [mail for mail in (*self.cell.waiting_mail(), *begun) if id(mail) in self._mail]
        return sum(not is_repeated(mail.message) for mail in unfinished) + len(list(self.jobs()))

    def goes_on(self, now_ns: int) -> bool:
        """Return whether work is left, and the actor is able to work."""
        cell = self.cell
        if cell.state == "ready" or (cell.state == "starting" and not cell.generation):
            self._up_ns = now_ns
        is_up = cell.state != "created" and now_ns - self._up_ns < LEAST_NS
        if not is_up:
            return False
        has_handlers = any(id(mails_of(task.mail)[0]) in self._mail for task in cell.tasks or ())
        return has_handlers or self.waits() or next(self.jobs(), None) is not None


def _is_for_another(cell: Cell, task: Task) -> bool:
    """Return whether a handler serves another actor. An actor's own message may start a loop that never ends."""
    return task.mail.sender is not None and task.mail.sender is not cell


def _is_lost_unseen(cell: Cell, mail: Mail) -> bool:
    """Return whether a message is another actor's tell that nobody repeats. zactor's own protocols repeat theirs."""
    is_sent_again = is_repeated(mail.message) or is_own_module(mail.message.__class__.__module__)
    return is_told_by_another(cell, mail) and not is_sent_again


def _node_of(cell: Cell) -> Cell:
    return cell if cell.parent is None else _node_of(cell.parent)


def _count_lost_unseen(cell: Cell) -> int:
    """Count such tells in the mailboxes of an actor and of its descendants."""
    own = sum(_is_lost_unseen(cell, mail) for mail in cell.waiting_mail())
    return own + sum(map(_count_lost_unseen, (cell.children or {}).values()))


class _NodeStop:
    """The stop of one node. The node's own mail comes first, then the children's, then the grandchildren's."""

    def __init__(self, cell: Cell, because: str, now_ns: int, timeout_ns: int) -> None:
        self.cell = cell
        self.because = because
        self.end_ns = now_ns + timeout_ns
        self._mail_ns = timeout_ns if cell.kind.on_stop is Actor.on_stop else int(timeout_ns * MAIL_SHARE)
        self._until_ns = now_ns + self._mail_ns
        self._generation = [cell]
        self._backlogs = [_Backlog(cell, now_ns)]
        self._given_up: list[_Backlog] = []
        self._timeout_ns = timeout_ns
        self._counted_ns = now_ns
        self.left = self._backlogs[0].left()  # the messages at the last count
        self.failure = ""  # the reason for the stop, if an `on_stop` has raised
        self.is_closed = False
        self._later_count = 0  # the tells that still waited when the mailbox was closed
        self.is_linked = False  # another node of the wave may still need this node
        self.awaits_tells = False  # nodes of this process that have stopped may have told its entities something

    def has_progressed(self, now_ns: int) -> bool:
        """Count the messages if that is due, and return whether they have got fewer since the last count."""
        if not self._backlogs or now_ns < min(self._counted_ns + COUNT_NS, self._until_ns):
            return False
        before = self.left
        self.left = sum(each.left() for each in self._backlogs)
        self._counted_ns = now_ns
        return self.left < before

    def renew(self, now_ns: int) -> None:
        """Let the time for the stop begin anew."""
        self._until_ns = now_ns + self._mail_ns
        self.end_ns = now_ns + self._timeout_ns

    def advance(self, now_ns: int) -> bool:
        """Move the stop on. Return whether mail that waited is still being worked off, or steps still run."""
        steps = self.cell.kernel.stopping.steps.get(self.cell)
        if self._advance_mail(now_ns):
            return True
        if steps is None:
            return False
        steps.advance(now_ns)
        return steps.works(now_ns)

    def _advance_mail(self, now_ns: int) -> bool:
        """Go on to the next backlog or generation that has work. Return whether there is one."""
        cell = self.cell
        if self.awaits_tells and now_ns < self._until_ns and cell.name.partition("/")[0] in cell.kernel.routing.tells():
            return True
        while self._generation and now_ns < self._until_ns:
            while self._backlogs and not self._backlogs[-1].goes_on(now_ns):
                self._given_up.append(self._backlogs.pop())
            if self._backlogs:
                self._close_early(self._backlogs[-1])
                return True
            self._generation = [child for each in self._generation for child in (each.children or {}).values()]
            self._backlogs = [_Backlog(each, now_ns) for each in self._generation if each.waiting_count() or each.tasks]
            self.left += sum(each.left() for each in self._backlogs)
        return False

    def _close_early(self, backlog: _Backlog) -> None:
        """Keep an actor that works on the last message of the backlog from beginning a newer message."""
        cell = backlog.cell
        if not (self.is_linked or cell.children or backlog.waits()) and any(task.busy for task in backlog.tasks()):
            cell.is_closed = True

    def close(self, now_ns: int) -> None:
        """Close the node's mailbox, and leave its last handlers and commits only a short time."""
        if not self.is_closed and self.cell.durable is None:
            self._later_count = _count_lost_unseen(self.cell)
        self.is_closed = True
        self.cell.is_closed = True
        self.cell.held = True
        self._until_ns = min(self._until_ns, now_ns + LEAST_NS)

    def is_quiet(self, now_ns: int) -> bool:
        """Return whether the last handlers and commits have ended, or the time is over."""
        cell = self.cell
        is_syncing = cell.durable is not None and cell.durable.is_syncing
        has_handlers = any(_is_for_another(cell, task) for task in cell.tasks or ())
        return now_ns >= self._until_ns or not (is_syncing or has_handlers)

    def reason(self) -> str:
        """Return the reason for the stop. If work was left undone, describe that work instead."""
        backlogs = (*self._backlogs, *self._given_up)
        left = sum(each.left() for each in backlogs)
        steps = self.cell.kernel.stopping.steps.get(self.cell)
        if steps is not None and (cut := steps.unfinished()):
            return f"{UNFINISHED}{_messages(left)} left, and {cut}" if left else POSTPONED + cut
        if not left and self._later_count:
            told = counted(
                self._later_count, "message that came during the stop was", "messages that came during the stop were"
            )
            return f"{UNFINISHED}{told} left; stop the senders first"
        if not left:
            return self.because
        if not self._backlogs:  # no timeout: `goes_on` has given up an actor that could not work
            return f"{UNFINISHED}it was not ready, and {_messages(left)} left"
        after = f"after {format_duration(self._mail_ns)}; raise its stop_timeout"
        for each in self._backlogs:
            for task in each.running:
                if task in (each.cell.tasks or ()):
                    return f"{KILLED}its handler of {type(task.mail.message).__name__} was cut off {after}"
        return f"{UNFINISHED}{_messages(left)} left {after}"


def _messages(count: int) -> str:
    return counted(count, "message was", "messages were")


class Stopping:
    """Stops nodes of one kernel in order. `timeouts_ns` has each `stop_timeout` that a user has written."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self.timeouts_ns: dict[str, int] = {}
        self.stops: dict[Cell, _NodeStop] = {}  # of the nodes that have begun to stop
        self.steps: dict[Cell, StoppingSteps] = {}
        self._waves: deque[tuple[list[str], str]] = deque()

    def stop_node(self, name: str, because: str) -> None:
        """Stop one node, while the others go on."""
        self._begin([name], because)

    def stop_nodes(self, names: Collection[str], because: str) -> None:
        """Stop nodes, senders before their receivers."""
        cells = self._kernel.cells
        receivers = {name: list(self._receivers(cells[name])) for name in names if name in cells}
        self._waves += [(wave, because) for wave in waves(receivers)]
        self._begin_next_wave()

    def timeout_ns(self, node: str) -> int:
        """Return the `stop_timeout` of a node."""
        return self.timeouts_ns.get(node, STOP_TIMEOUT_NS)

    def steps_of(self, cell: Cell, make: Callable[[Cell], StoppingSteps]) -> StoppingSteps:
        """Return the steps of a node, for which each stop waits. The first call makes that record."""
        if cell not in self.steps:
            self.steps[cell] = make(cell)
            if cell in self.stops:
                self.steps[cell].begin_stop(self._kernel.world.now_ns())
        return self.steps[cell]

    def left_ns(self, cell: Cell) -> int:
        """Return the time for an `on_stop` that begins now. A child uses up the time of the node."""
        node = _node_of(cell)
        if node not in self.stops:
            return self.timeout_ns(node.name)
        return max(self.stops[node].end_ns - self._kernel.world.now_ns(), LEAST_NS)

    def note_failure(self, cell: Cell, what: str) -> None:
        """Note what has gone wrong in the `on_stop` of an actor. If its node is stopping, that stop is unfinished."""
        node = _node_of(cell)
        if node in self.stops:
            whose = "its on_stop" if node is cell else f"the on_stop of {cell.name}"
            self.stops[node].failure = f"{UNFINISHED}{whose} {what}"

    def gone(self, cell: Cell) -> None:
        """Note that a node has stopped. The last node of a wave starts the next wave."""
        del self.stops[cell]
        self.steps.pop(cell, None)
        self._begin_next_wave()

    def _begin_next_wave(self) -> None:
        while self._waves and not self.stops:
            self._begin(*self._waves.popleft(), is_wave=True)

    def _receivers(self, cell: Cell) -> Iterator[str]:
        for name in cell.linked or ():
            yield from self._kernel.routing.instances(name) if self._kernel.routing.owns(name) else (name,)
        yield from self._kernel.publishing.subscribers_of(cell.name)

    def _begin(self, names: list[str], because: str, *, is_wave: bool = False) -> None:
        kernel = self._kernel
        now_ns = self._kernel.world.now_ns()
        cells = [kernel.cells[name] for name in names if name in kernel.cells and kernel.cells[name] not in self.stops]
        linked = {name for cell in cells for name in self._receivers(cell) if name != cell.name}
        for cell in cells:
            stop = _NodeStop(cell, because, now_ns, self.timeout_ns(cell.name))
            self.stops[cell] = stop
            stop.is_linked = cell.name in linked
            stop.awaits_tells = is_wave and cell.sharding is not None
            if cell in self.steps:
                self.steps[cell].begin_stop(now_ns)
            if cell.mailbox:
                kernel.slow.watched.add(cell)  # its turns end in time, however slow its handlers are
        self._check([self.stops[cell] for cell in cells], [])

    def _may_renew(self, stop: _NodeStop) -> bool:
        return self._kernel.hooks.is_stop_patient and stop.cell.name not in self.timeouts_ns and not stop.is_closed

    def _check(self, working: list[_NodeStop], idle: list[_NodeStop]) -> None:
        """Stop the nodes that are done. A node to which others of the wave link serves until all are done."""
        kernel = self._kernel
        now_ns = self._kernel.world.now_ns()
        still_working = []
        for stop in working:
            if self._may_renew(stop) and stop.has_progressed(now_ns):
                kernel.hooks.on_draining(stop.cell.name, stop.left)
                for each in (stop, *idle):  # the others keep the time for their `on_stop`
                    if self._may_renew(each):
                        each.renew(now_ns)
            if stop.advance(now_ns):
                still_working.append(stop)
        done = set(working) - set(still_working)
        waiting = []
        for stop in (*idle, *(each for each in working if each in done)):
            if stop.cell.state == "stopped":
                continue
            if stop.is_linked and still_working:
                waiting.append(stop)
                continue
            stop.close(now_ns)
            if stop.is_quiet(now_ns):
                kernel.direct(stop.cell, "stop", stop.reason())
            else:
                waiting.append(stop)
        if still_working or waiting:
            kernel.waits.at(now_ns + LOOK_NS, lambda: self._check(still_working, waiting))
