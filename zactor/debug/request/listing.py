"""Lists the requests of a run with their times and outcomes.

A run may have millions of messages. So a first pass over the scans takes only the requests themselves. A second pass
takes the effects of tells, and the messages that may have ended badly, if there are any.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence

from zactor.debug.display.formatting import short_name, wire_of
from zactor.debug.request.model import ListedRequest, RequestKind
from zactor.debug.request.summary import summary_of
from zactor.debug.runs.join import MessageJoin, link_effects
from zactor.debug.runs.run_clock import RunClock
from zactor.debug.runs.run_message import RunMessage
from zactor.debug.runs.sightings import ProcessScan, Sighting, whole_scans
from zactor.debug.runs.trace import Traces
from zactor.debug.runs.verdicts import BAD_FATES
from zactor.errors import NotBegun
from zactor.logs.reading.blame import ROUTINE_ERRORS, is_refusal
from zactor.logs.reading.where import WhereCondition
from zactor.message import BUILT_IN
from zactor.recording.scan import ASK, ATTEMPT, DEAD, ERROR, JOB, KEPT, OPEN, TIMER

OVERDUE_NS = 10**9
"""A request that has had no answer for so long counts for `failed_ones`. A younger one is merely in flight."""

VIEWER = "@viewer-"
"""The prefix of the names of the viewer's own clients, whose messages are left out."""


def requests_in(
    traces: Traces,
    name: str = "",
    conditions: Sequence[WhereCondition] = (),
    *,
    scans: Sequence[ProcessScan] | None = None,
    finds_failures: bool = True,
) -> list[ListedRequest]:
    """Return the requests that came from outside, oldest first. With `name`, return all such messages of any sender.

    `scans` must have their clocks; without them, each recording is scanned in turn.
    Only `finds_failures` sets `has_failure`.
    """
    join = MessageJoin(traces)
    sightings: list[Sighting] = []
    troubled: dict[int, int] = {}  # the root of each message that may have ended badly
    for scan in whole_scans(traces) if scans is None else scans:
        if scans is None and not traces.is_running and scan.is_damaged:  # this reads the whole file
            traces.damaged.add(scan.process)
        sightings += (scan.sighting(each, has_bodies=False) for each in _chosen(traces, scan, name, conditions))
        troubled |= _troubled(scan, join) if finds_failures else {}
    chosen = {_message_id(each) for each in sightings}
    told = {each.row.root for each in sightings if each.row.flags & (ASK | KEPT | JOB) != ASK}
    troubled = {number: root for number, root in troubled.items() if number not in chosen}
    troubled_roots = {*troubled.values(), *(join.dead_roots if finds_failures else ())}
    causes: dict[int, int] = {}
    for scan in (whole_scans(traces) if scans is None else scans) if told or troubled_roots else ():
        ids, its_causes, roots, flags = map(scan.table.column, ("id", "cause", "root", "flags"))
        for index in scan.outer(scan.table.where("root", told | troubled_roots)):
            number = its_causes[index] if flags[index] & ATTEMPT else ids[index]
            if finds_failures:
                causes[ids[index]] = its_causes[index]
            if number not in chosen and (number in troubled or (roots[index] in told and not flags[index] & TIMER)):
                sightings.append(scan.sighting(index, has_bodies=False))
        del ids, its_causes, roots, flags
    if scans is None:
        RunClock(traces, sightings)
    messages = join.messages(sightings, told | troubled_roots)
    del sightings
    if told:
        link_effects(messages)
    crashed = {each.id for each in messages if any(attempt.fate == "crashed" for attempt in each.tries[:-1])}
    bad = [each for each in messages if (each.fate in BAD_FATES or each.id in crashed) and not each.is_inner]
    hiding = _above(bad, causes) | crashed
    found = [_listed(each, has_failure=each.id in hiding) for each in messages if each.id in chosen and _counts(each)]
    if name:  # a command of a state machine counts only if no message has its name
        found = [each for each in found if each.name == short_name(name)] or found
    return sorted(found, key=lambda request: (request.start_ns, request.id))


def kinds_of(requests: Iterable[ListedRequest]) -> list[RequestKind]:
    """Return the figures for each name and node, the most frequent first. Replicas count as one node."""
    groups: dict[tuple[str, str], list[ListedRequest]] = {}
    for request in requests:
        groups.setdefault((request.name, request.node.partition(":")[0].partition("/")[0]), []).append(request)
    kinds = []
    for (name, node), group in groups.items():
        exact = [request for request in group if request.is_exact]
        timed = sorted(exact or group, key=lambda request: request.span_ns)
        outcomes = [request.outcome for request in group]
        median, p99 = (timed[(len(timed) * percent - 1) // 100].span_ns for percent in (50, 99))
        slowest = max(reversed(timed), key=lambda request: request.open_ns)
        counts = outcomes.count("failed"), outcomes.count("refused"), outcomes.count("unanswered")
        unknowns = len(group) - len(exact), outcomes.count("unknown")
        kinds.append(RequestKind(name, node, len(group), median, p99, *counts, slowest, *unknowns))
    return sorted(kinds, key=lambda kind: (-kind.count, kind.name, kind.node))


def failed_ones(requests: list[ListedRequest]) -> list[ListedRequest]:
    """Return the requests that failed or are overdue; else those that hid a failure; else refused or cancelled ones."""
    tests: list[Callable[[ListedRequest], bool]] = [
        lambda each: each.outcome == "failed" or (each.outcome == "unanswered" and each.span_ns > OVERDUE_NS),
        lambda each: each.has_failure,
        lambda each: each.outcome == "refused",
        lambda each: each.outcome == "cancelled",
    ]
    return next(filter(None, (list(filter(test, requests)) for test in tests)), [])


def _chosen(traces: Traces, scan: ProcessScan, name: str, conditions: Sequence[WhereCondition]) -> Iterator[int]:
    """Yield the rows of the messages from outside, or those of a name."""
    contents = traces.contents
    if name:
        senders = scan.names_that(lambda each: not contents.is_balancer(each))
        kinds = scan.names_that(lambda each: contents.may_show(each, name))
    else:
        senders = scan.names_that(lambda each: each[:1] == "@" and not each.startswith(VIEWER))
        kinds = scan.names_that(lambda each: not each.startswith(BUILT_IN))
    plain = (
        scan.names_that(lambda each: not conditions and name in (wire_of(each), short_name(each))) if name else kinds
    )
    kinds = kinds | scan.envelopes
    table = scan.table
    its_senders, targets, its_kinds = map(table.column, ("sender", "target", "kind"))
    for index in table.where(*(("kind", kinds) if name else ("sender", senders))) if kinds and senders else ():
        if its_senders[index] not in senders or its_kinds[index] not in kinds:
            continue
        if not name:
            if its_senders[index] != targets[index]:  # else it is the timer of a simulated client
                yield index
        elif its_kinds[index] in plain or any(
            all(each.holds(values) for each in conditions)
            for values in traces.shown_values(name, table, table.row(index))
        ):
            yield index


def _troubled(scan: ProcessScan, join: MessageJoin) -> dict[int, int]:
    """Return the root of each message that the log names, that has no end, or whose error was no handler's choice."""
    logged = scan.table.where("id", join.logged) if join.logged else ()
    found = {}
    for index in scan.outer({*logged, *scan.flagged(ERROR | DEAD | OPEN)}):
        seen = scan.sighting(index, has_bodies=False)
        if seen.error is None or not (seen.error[0] in ROUTINE_ERRORS or is_refusal(seen.error[0])):
            found[_message_id(seen)] = seen.row.root
    return found


def _message_id(seen: Sighting) -> int:
    return seen.row.cause if seen.row.flags & ATTEMPT else seen.row.id


def _above(messages: list[RunMessage], causes: dict[int, int]) -> set[int]:
    """Return the ids of all causes of some messages."""
    found: set[int] = set()
    for message in messages:
        number = message.cause
        while number and number not in found:
            found.add(number)
            number = causes.get(number, 0)
    return found


def _counts(message: RunMessage) -> bool:
    """Return whether a message is a request. One that was only redirected or taken back is sent again."""
    return message.error != NotBegun.wire and not (message.error and message.fate == "answered")


def _listed(message: RunMessage, *, has_failure: bool) -> ListedRequest:
    outcome, start_ns, end_ns, _, is_exact = summary_of(message)
    times = start_ns, end_ns - start_ns
    return ListedRequest(
        message.id, message.name, message.target, *times, outcome, has_failure, is_exact, message.late_ns
    )
