"""Counts how each sort of work ends in a run without faults, and finds the sorts that always end badly.

Under faults, a timeout or a lost message proves nothing, and a program that catches the error looks healthy. Without
faults, work that is tried often and never succeeds is broken, whoever catches the error.
"""

from __future__ import annotations

import copy
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any, NamedTuple

from msgspec.structs import replace

from zactor.account.troubles import Trouble, detail_of, node_of
from zactor.account.witness import AWAY_REASONS, KernelWitness, Record, text_of
from zactor.errors import AskTimeout, Refused, is_own_module
from zactor.judges.workload import ANSWERED, FAILED, INVOKED, UNKNOWN
from zactor.kernel.actors.waits import timer_name
from zactor.kernel.caller import watch_inputs, watch_results
from zactor.kernel.cell import WITHDRAWN, Cell, Mail, Published, Wait, mails_of
from zactor.kernel.envelopes import shown_name
from zactor.kernel.hooks import InputPlace
from zactor.kernel.queries.holdings import all_publications, all_timers
from zactor.kernel.scheduler import Kernel
from zactor.kernel.streaming.stream_reader import StreamInflow
from zactor.kernel.topics.publishing import Reach
from zactor.message import parse_id
from zactor.sim.faultless.rest import is_users_message, message_name
from zactor.values.secrets.masking import masked_text
from zactor.values.texts.event_names import BY_USER
from zactor.values.texts.phrases import counted
from zactor.world import Call, InThread

ATTEMPTS_MIN = 10
"""Fewer bad ends in a row may be chance. Work that fails in half of its attempts has so many once in 1,000 runs."""

GONE_S_MIN = 1.0
"""Messages that are on their way when an actor stops come within this time."""

SILENT_INTERVALS = 5
"""A message has fallen silent if it is missing for so many of its mean intervals."""

CLIENTS = "the clients"

KEYS_MAX = 1000
"""The most keys of a topic whose subscribers are looked up."""


class WorkSort(NamedTuple):
    """Alike work. `what` completes the words "no ...", and `name` or `node` allows the trouble."""

    node: str
    what: str
    name: str


@dataclass(slots=True)
class _Ends:
    """The ends of one sort of work: all bad ones, the time of the last success, and the bad ones since then."""

    bad_times_s: tuple[float, ...] = ()  # the last `ATTEMPTS_MIN`
    bad_total: int = 0
    good_s: float | None = None
    bad_count: int = 0
    bad_s: float = 0.0  # of the last bad end
    first_bad_s: float = 0.0
    detail: str = ""  # of the first bad end
    may_be_meant: bool = False  # the first bad end was a choice of the program, such as a refusal

    def add_good(self, at_s: float) -> None:
        self.good_s = at_s
        self.bad_count = 0

    def add_bad(self, at_s: float, detail: str, count: int = 1, *, may_be_meant: bool = False) -> None:
        if not self.bad_count:
            self.first_bad_s = at_s
            self.detail = detail
            self.may_be_meant = may_be_meant
        self.bad_times_s = (*self.bad_times_s, *[at_s] * min(count, ATTEMPTS_MIN))[-ATTEMPTS_MIN:]
        self.bad_total += count
        self.bad_count += count
        self.bad_s = at_s


@dataclass(slots=True)
class _Traffic:
    """The messages of one class that the actors of one node have taken."""

    is_users: bool
    is_upkeep: bool  # of a shipped kind, such as heartbeats, which grow while its groups find their leaders
    count: int = 0
    last_s: float = 0.0


class OutcomeWitness(KernelWitness):
    """A witness that also counts the ends of operations, asks, calls, handlers, messages and waits for signals."""

    def __init__(
        self,
        note: Callable[[Record], None],
        now_s: Callable[[], float],
        note_unread: Callable[[Trouble, Callable[[], bool]], None],
    ) -> None:
        super().__init__(note, now_s, note_unread)
        self._kernels: list[Kernel] = []
        self._ends: defaultdict[WorkSort, _Ends] = defaultdict(_Ends)
        self._traffic: dict[tuple[str, str], _Traffic] = {}  # by node and message
        self._handled: dict[tuple[str, int], tuple[str, float]] = {}  # by actor and id: the message, and its time
        self._errors: dict[tuple[str, int], str] = {}  # by actor and id: the first error that its handler has logged
        self._functions: dict[tuple[str, int], str] = {}  # of the open operations, by client and id
        self._published: set[str] = set()  # the classes that a subscriber has taken, which may have gone since
        self._gone: defaultdict[str, _Ends] = defaultdict(_Ends)  # the dead letters of each actor that is away
        self._runs: dict[str, WorkSort] = {}  # the runs of workflows that only a signal can wake

    def watch(self, kernel: Kernel) -> None:
        """Count the work of a kernel, too, in place of the earlier incarnation of its process."""
        self._kernels = [*(each for each in self._kernels if each.process != kernel.process), kernel]
        watch_inputs(kernel, self._on_input)
        watch_results(kernel, self._on_result)

    # --- counting
    def _on_input(self, cell: Cell, mail: Mail, _place: InputPlace) -> None:
        for each in mails_of(mail):
            if each.id and each.message is not None and (cell.name, each.id) not in self._handled:
                name = message_name(each.message)
                self._handled[cell.name, each.id] = name, self._now_s()
                key = node_of(cell.name), name
                traffic = self._traffic.get(key) or self._traffic.setdefault(key, _new_traffic(cell, each.message))
                self._gone.pop(cell.name, None)
                if isinstance(each, Published):
                    self._published.add(name)
                traffic.count += 1
                traffic.last_s = self._now_s()
                self._ends[_delivery(cell.name, name)].add_good(self._now_s())

    def _on_result(self, wait: Wait) -> None:
        node = _node_or_clients(wait.cell.name)
        is_refusal = isinstance(wait.error, Refused)
        if wait.target is not None:
            name = shown_name(wait.message)
            is_internal = getattr(wait.message, "wire", "").startswith("$")
            if (
                is_internal or wait.target.name[0] == "@" or (is_refusal and node == CLIENTS)
            ):  # a workload judges its refusals itself
                return
            target = node_of(wait.target.name)
            sort = WorkSort(target, f"ask of {name} from {node} to {target} succeeded", name)
        elif isinstance(wait.operation, Call | InThread):
            name = f"{getattr(wait.operation.function, '__name__', 'call')}()"
            sort = WorkSort(node, f"call of {name} in {node} succeeded", name)
        else:
            return
        is_timeout = isinstance(wait.error, AskTimeout)
        has_items = isinstance(wait.reader, StreamInflow) and wait.reader.has_got_items
        if wait.error is None or (has_items and not is_timeout):  # a reader may close its stream early
            self._ends[sort].add_good(self._now_s())
        elif is_timeout or not wait.flags & WITHDRAWN:  # else the result was no longer needed
            detail = f"{type(wait.error).__name__}: {text_of(wait.error)}"
            self._ends[sort].add_bad(self._now_s(), detail, may_be_meant=is_refusal or wait.target is None)

    def hear(self, level: str, actor: str, event: str, fields: dict[str, Any]) -> None:
        """Take a log event: an operation of a client, an error, or the refusal of a message that nobody has asked."""
        is_own = BY_USER not in fields
        if is_own and event == INVOKED:
            self._functions[actor, fields["operation"]] = fields["function"]
        elif is_own and event in (ANSWERED, FAILED, UNKNOWN):
            function = self._functions.pop((actor, fields["operation"]), "")
            sort = WorkSort(CLIENTS, f"{function} was answered", str(function))
            if event == ANSWERED:
                self._ends[sort].add_good(self._now_s())
            else:
                self._ends[sort].add_bad(self._now_s(), fields["because"])
        elif "message_id" in fields and (level in ("error", "critical") or (is_own and event == "refused")):
            self._errors.setdefault((actor, parse_id(fields["message_id"])), f"{event} {fields.get('error', '')}")

    def undelivered(self, reason: str, message: str, sender: str, target: str, count: int, detail: str = "") -> None:
        """Count dead letters, whatever their reason."""
        super().undelivered(reason, message, sender, target, count, detail)
        if target[:1] != "@":
            self._ends[_delivery(target, message)].add_bad(self._now_s(), f"dead letter ({reason})", count=count)
        if target[:1] != "@" and reason in AWAY_REASONS:
            self._gone[target].add_bad(self._now_s(), message, count)

    def run_waits(self, actor: str, signals: str | None, place: str) -> None:
        """Count the last wait of a run as ended, and note its next one."""
        super().run_waits(actor, signals, place)
        self._end_wait(actor)
        if signals:
            node = node_of(actor)
            self._runs[actor] = WorkSort(node, f"run of {node} got the signal {signals} that it awaits", node)

    def run_ended(self, actor: str) -> None:
        """Count the last wait of a run as ended."""
        super().run_ended(actor)
        self._end_wait(actor)

    def _end_wait(self, actor: str) -> None:
        if (sort := self._runs.pop(actor, None)) is not None:
            self._ends[sort].add_good(self._now_s())

    # --- judging
    def awaits_more_attempts(self) -> bool:
        """Return whether some work has failed lately and never succeeded, but was tried too seldom for a verdict."""
        unsure = (each for each in self._all_ends().values() if each.good_s is None and each.bad_count < ATTEMPTS_MIN)
        return any(each.bad_s > self._now_s() / 2 for each in unsure)

    def failing_work(self, half_s: float, *, is_whole: bool = False) -> Iterator[Trouble]:
        """Yield the sorts of work that have not succeeded since `half_s`, the middle of the clients' time.

        Work that has succeeded before may end by the program's choice, as sales do with the stock. That is a remark.
        So is work that often fails, if the load `is_whole`: a shorter one may end before a group has its first leader.
        """
        for sort, ends in self._all_ends().items():
            kind = f"no {sort.what}"
            trouble = Trouble(
                sort="remark",
                kind=kind,
                what="",
                allow=(sort.name, sort.node),
                actor=sort.node,
                detail=detail_of(ends.detail),
            )
            if ends.bad_count >= ATTEMPTS_MIN and ends.bad_s >= half_s > (ends.good_s or 0):
                since = "" if ends.good_s is None else f" after {ends.good_s:.1f} s"
                what = f"{kind}{since}, in {counted(ends.bad_count, 'attempt')}"
                yield replace(trouble, sort="remark" if since and ends.may_be_meant else "failing_work", what=what)
            elif (
                is_whole and ends.bad_total >= ATTEMPTS_MIN and ends.bad_times_s[0] >= half_s and not ends.may_be_meant
            ):
                what = f"not each {sort.what}: {ends.bad_total:,} ended badly"
                yield replace(trouble, kind=f"not each {sort.what}", what=what)
        for actor, ends in self._gone.items():
            if ends.bad_count >= ATTEMPTS_MIN and ends.bad_s >= max(half_s, ends.first_bad_s + GONE_S_MIN):
                yield Trouble(
                    sort="failing_work",
                    kind=f"messages go to an actor of {node_of(actor)} that has gone",
                    what=f"messages began to go to {masked_text(actor)}, which has gone,",
                    allow=(ends.detail, node_of(actor)),
                    actor=actor,
                    at_s=ends.first_bad_s,
                    detail=f"{ends.detail}, and {ends.bad_count - 1} more in {ends.bad_s - ends.first_bad_s:.1f} s",
                )

    def message_counts(self) -> Counter[tuple[str, str]]:
        """Return how many messages of each class each node has taken, without zactor's own upkeep."""
        return Counter({key: each.count for key, each in self._traffic.items() if not each.is_upkeep})

    def silent_paths(self, began_s: float, half_s: float, ended_s: float) -> Iterator[Trouble]:
        """Yield a remark for each message of the user that a node did not get in the second half of the load."""
        timers = (each for kernel in self._kernels for each in all_timers(kernel))
        planned = {(node_of(cell.name), timer_name(message)) for cell, message, _ in timers}
        tasks = (task for kernel in self._kernels for cell in kernel.cells.values() for task in cell.tasks or ())
        planned |= {(node_of(task.cell.name), message_name(task.mail.message)) for task in tasks}
        for (node, message), traffic in self._traffic.items():
            interval_s = (traffic.last_s - began_s) / traffic.count
            is_silent = traffic.last_s < half_s and ended_s - traffic.last_s > SILENT_INTERVALS * interval_s
            kind = f"{node} got no {message}"
            if is_silent and traffic.is_users and (node, message) not in planned:
                what = f"{kind} after {traffic.last_s:.1f} s, although the clients worked until {ended_s:.1f} s"
                yield Trouble(sort="remark", kind=kind, what=what, allow=(message,), actor=node)

    def _all_ends(self) -> dict[WorkSort, _Ends]:
        """Return the counted ends, and those of the work whose end has no moment of its own."""
        found = defaultdict(_Ends, {sort: copy.copy(ends) for sort, ends in self._ends.items()})
        for (actor, number), (message, at_s) in self._handled.items() if self._errors else ():
            node = _node_or_clients(actor)
            sort = WorkSort(node, f"{message} was handled by {node} without an error", message)
            if (error := self._errors.get((actor, number))) is None:
                found[sort].add_good(at_s)
            else:
                found[sort].add_bad(at_s, f"it logged {error}", may_be_meant=True)
        for actor, sort in self._runs.items():
            found[sort].add_bad(self._now_s(), f"{actor} still waits", may_be_meant=True)
        for sort, reach in self._publications():
            if reach.subscribers != [] or sort.name in self._published:
                found[sort].add_good(self._now_s())
            elif found[sort].good_s is None:
                key = "" if reach.key is None else f"one had the key {reach.key!r}"
                found[sort].add_bad(self._now_s(), key, count=reach.count)
        return found

    def _publications(self) -> Iterator[tuple[WorkSort, Reach]]:
        """Yield what the nodes have published. A shipped kind publishes its own messages for whoever may want them."""
        for kernel in self._kernels:
            for name, reach in all_publications(kernel, KEYS_MAX):
                if not is_own_module(reach.kind.__module__):
                    message = reach.kind.__name__
                    what = f"{message} on {node_of(name)}.{reach.topic} reached a subscriber"
                    yield WorkSort(node_of(name), what, message), reach


def _delivery(target: str, message: str) -> WorkSort:
    return WorkSort(node_of(target), f"{message} reached {node_of(target)}", message)


def _node_or_clients(actor: str) -> str:
    return CLIENTS if actor[0] == "@" else node_of(actor)


def _new_traffic(cell: Cell, message: Any) -> _Traffic:
    is_users = is_users_message(message)
    is_of_users_node = cell.name[0] != "@" and not is_own_module(cell.kind.__module__)
    return _Traffic(is_users and is_of_users_node, is_upkeep=not (is_users or is_of_users_node))
