"""Counts how each sort of work ends in a run without faults, and finds the sorts that always end badly.

Under faults, a timeout or a lost message proves nothing, and a program that catches the error looks healthy. Without
faults, work that is tried often and never succeeds is broken, whoever catches the error.
"""

from __future__ import annotations

import copy
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any, NamedTuple

from zactor.account.troubles import Trouble, detail_of, node_of
from zactor.account.witness import KernelWitness, Record, text_of
from zactor.errors import AskTimeout, Refused, is_own_module
from zactor.judges.workload import ANSWERED, FAILED, INVOKED, UNKNOWN
from zactor.kernel.actors.waits import timer_name
from zactor.kernel.caller import watch_inputs, watch_results
from zactor.kernel.cell import WITHDRAWN, Cell, Mail, Wait, mails_of
from zactor.kernel.envelopes import shown_name
from zactor.kernel.hooks import InputPlace
from zactor.kernel.queries.holdings import all_publications, all_timers
from zactor.kernel.scheduler import Kernel
from zactor.kernel.streaming.stream_reader import StreamInflow
from zactor.kernel.topics.publishing import Reach
from zactor.message import parse_id
from zactor.sim.faultless.rest import message_name
from zactor.values.event_names import BY_USER
from zactor.values.phrases import counted
from zactor.world import Call, InThread

ATTEMPTS_MIN = 10
"""Fewer bad ends in a row may be chance. Work that fails in half of its attempts has so many once in 1,000 runs."""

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
    """The ends of one sort of work: the time of the last success, and the bad ends since then."""

    good_s: float | None = None
    bad_count: int = 0
    bad_s: float = 0.0  # of the last bad end
    detail: str = ""  # of the first bad end
    may_be_meant: bool = False  # the first bad end was a choice of the program, such as a refusal


@dataclass(slots=True)
class _Traffic:
    """The messages of one class that the actors of one node have taken."""

    is_users: bool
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
        self._ends: dict[WorkSort, _Ends] = {}
        self._traffic: dict[tuple[str, str], _Traffic] = {}  # by node and message
        self._handled: dict[tuple[str, int], tuple[str, float]] = {}  # by actor and id: the message, and its time
        self._errors: dict[tuple[str, int], str] = {}  # by actor and id: the first error that its handler has logged
        self._functions: dict[tuple[str, int], str] = {}  # of the open operations, by client and id
        self._runs: dict[str, WorkSort] = {}  # the runs of workflows that only a signal can wake

    def watch(self, kernel: Kernel) -> None:
        """Count the work of a kernel, too."""
        self._kernels.append(kernel)
        watch_inputs(kernel, self._on_input)
        watch_results(kernel, self._on_result)

    # --- counting
    def _on_input(self, cell: Cell, mail: Mail, _place: InputPlace) -> None:
        for each in mails_of(mail):
            if each.id and each.message is not None and (cell.name, each.id) not in self._handled:
                name = message_name(each.message)
                self._handled[cell.name, each.id] = name, self._now_s()
                traffic = self._traffic.setdefault((node_of(cell.name), name), _Traffic(_is_users(cell, each, name)))
                traffic.count += 1
                traffic.last_s = self._now_s()
                _add_good(self._ends, _delivery(cell.name, name), self._now_s())

    def _on_result(self, wait: Wait) -> None:
        node = _node_or_clients(wait.cell.name)
        is_refusal = isinstance(wait.error, Refused)
        if wait.target is not None:
            name = shown_name(wait.message)
            is_internal = getattr(wait.message, "wire", "").startswith("$")
            if is_internal or (is_refusal and node == CLIENTS):  # a workload judges its refusals itself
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
            _add_good(self._ends, sort, self._now_s())
        elif is_timeout or not wait.flags & WITHDRAWN:  # else the result was no longer needed
            detail = f"{type(wait.error).__name__}: {text_of(wait.error)}"
            _add_bad(self._ends, sort, self._now_s(), detail, may_be_meant=is_refusal or wait.target is None)

    def hear(self, level: str, actor: str, event: str, fields: dict[str, Any]) -> None:
        """Take a log event: an operation of a client, an error, or the refusal of a message that nobody has asked."""
        is_own = BY_USER not in fields
        if is_own and event == INVOKED:
            self._functions[actor, fields["operation"]] = fields["function"]
        elif is_own and event in (ANSWERED, FAILED, UNKNOWN):
            function = self._functions.pop((actor, fields["operation"]), "")
            sort = WorkSort(CLIENTS, f"{function} was answered", str(function))
            if event == ANSWERED:
                _add_good(self._ends, sort, self._now_s())
            else:
                _add_bad(self._ends, sort, self._now_s(), fields["because"])
        elif "message_id" in fields and (level in ("error", "critical") or (is_own and event == "refused")):
            self._errors.setdefault((actor, parse_id(fields["message_id"])), f"{event} {fields.get('error', '')}")

    def undelivered(self, reason: str, message: str, sender: str, target: str, count: int, detail: str = "") -> None:
        """Count dead letters, whatever their reason."""
        super().undelivered(reason, message, sender, target, count, detail)
        if target[:1] != "@":
            _add_bad(self._ends, _delivery(target, message), self._now_s(), f"dead letter ({reason})", count=count)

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
            _add_good(self._ends, sort, self._now_s())

    # --- judging
    def awaits_more_attempts(self) -> bool:
        """Return whether some work has failed lately and never succeeded, but was tried too seldom for a verdict."""
        unsure = (each for each in self._all_ends().values() if each.good_s is None and each.bad_count < ATTEMPTS_MIN)
        return any(each.bad_s > self._now_s() / 2 for each in unsure)

    def failing_work(self, half_s: float) -> Iterator[Trouble]:
        """Yield the sorts of work that have not succeeded since `half_s`, the middle of the clients' time.

        Work that has succeeded before may end by the program's choice, as sales do with the stock. That is a remark.
        """
        for sort, ends in self._all_ends().items():
            if ends.bad_count < ATTEMPTS_MIN or ends.bad_s < half_s or (ends.good_s or 0) >= half_s:
                continue
            since = "" if ends.good_s is None else f" after {ends.good_s:.1f} s"
            yield Trouble(
                sort="remark" if since and ends.may_be_meant else "failing_work",
                kind=f"no {sort.what}",
                what=f"no {sort.what}{since}, in {counted(ends.bad_count, 'attempt')} without faults",
                allow=(sort.name, sort.node),
                actor=sort.node,
                detail=detail_of(ends.detail),
            )

    def silent_paths(self, began_s: float, half_s: float, ended_s: float) -> Iterator[Trouble]:
        """Yield a remark for each message of the user that a node got only in the first half of the clients' time."""
        timers = (each for kernel in self._kernels for each in all_timers(kernel))
        planned = {(node_of(cell.name), timer_name(message)) for cell, message, _ in timers}
        for (node, message), traffic in self._traffic.items():
            interval_s = (traffic.last_s - began_s) / traffic.count
            is_silent = traffic.last_s < half_s and ended_s - traffic.last_s > SILENT_INTERVALS * interval_s
            if is_silent and traffic.is_users and (node, message) not in planned:
                kind = f"{node} got no {message}"
                what = f"{kind} after {traffic.last_s:.1f} s, although the clients worked until {ended_s:.1f} s"
                yield Trouble(sort="remark", kind=kind, what=what, allow=(message,), actor=node)

    def _all_ends(self) -> dict[WorkSort, _Ends]:
        """Return the counted ends, and those of the work whose end has no moment of its own."""
        found = {sort: copy.copy(ends) for sort, ends in self._ends.items()}
        for (actor, number), (message, at_s) in self._handled.items() if self._errors else ():
            node = _node_or_clients(actor)
            sort = WorkSort(node, f"{message} was handled by {node} without an error", message)
            if (error := self._errors.get((actor, number))) is None:
                _add_good(found, sort, at_s)
            else:
                _add_bad(found, sort, at_s, f"it logged {error}", may_be_meant=True)
        for actor, sort in self._runs.items():
            _add_bad(found, sort, self._now_s(), f"{actor} still waits", may_be_meant=True)
        for sort, reach in self._publications():
            if reach.subscribers != []:
                _add_good(found, sort, self._now_s())
            elif found.get(sort, _Ends()).good_s is None:
                key = "" if reach.key is None else f"one had the key {reach.key!r}"
                _add_bad(found, sort, self._now_s(), key, count=reach.count)
        return found

    def _publications(self) -> Iterator[tuple[WorkSort, Reach]]:
        """Yield what the nodes have published. A shipped kind publishes its own messages for whoever may want them."""
        for kernel in self._kernels:
            for name, reach in all_publications(kernel, KEYS_MAX):
                if not is_own_module(reach.kind.__module__):
                    message = reach.kind.__name__
                    what = f"{message} on {node_of(name)}.{reach.topic} reached a subscriber"
                    yield WorkSort(node_of(name), what, message), reach


def _add_good(found: dict[WorkSort, _Ends], sort: WorkSort, at_s: float) -> None:
    found[sort] = _Ends(good_s=at_s)


def _add_bad(
    found: dict[WorkSort, _Ends],
    sort: WorkSort,
    at_s: float,
    detail: str,
    count: int = 1,
    *,
    may_be_meant: bool = False,
) -> None:
    ends = found.setdefault(sort, _Ends())
    if not ends.bad_count:
        ends.detail = detail
        ends.may_be_meant = may_be_meant
    ends.bad_count += count
    ends.bad_s = at_s


def _delivery(target: str, message: str) -> WorkSort:
    return WorkSort(node_of(target), f"{message} reached {node_of(target)}", message)


def _node_or_clients(actor: str) -> str:
    return CLIENTS if actor[0] == "@" else node_of(actor)


def _is_users(cell: Cell, mail: Mail, name: str) -> bool:
    """Return whether a node of the user takes a message of the user, which may be wrapped in one of zactor."""
    kind = type(mail.message)
    is_wrapped = name != kind.__name__
    return (
        cell.name[0] != "@"
        and not is_own_module(cell.kind.__module__)
        and (is_wrapped or not is_own_module(kind.__module__))
    )
