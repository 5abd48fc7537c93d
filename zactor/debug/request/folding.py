"""Chooses the rows of a request that fit a screen. A folded message and its time count for the row that hides it.

No rule hides the message that was asked for, a large part of the critical path, or the first of alike failures.
"""

from __future__ import annotations

import re
from collections import Counter
from itertools import accumulate

from zactor.debug.request.delays import DOUBT_NS
from zactor.debug.request.model import FoldSort, TracedRequest, Waterfall, WaterfallRow
from zactor.debug.request.reading import parents_of
from zactor.debug.request.sentences import call_cut, main_reasons, notable_ns
from zactor.debug.runs.run_message import RunMessage
from zactor.debug.runs.verdicts import BAD_FATES
from zactor.logs.reading.blame import ROUTINE_ERRORS

ALIKE_MIN = 8
"""So many alike branches are folded. Fewer are all shown, such as the attempts of a balancer."""

ROWS_MAX = 24
"""With the sentences above and the notes between, so many rows fill a screen of 40 lines."""

CAUSES_MAX = 5
"""The most causes that are shown between the root and the message that was asked for."""

CAUSES_SHOWN = 20
"""The most causes that are shown there when nothing else is folded."""

TICKS_MIN = 4
"""So many ticks of a timer that sets itself again are folded."""

UNFOLDED_MAX = 1_000
"""In a request with more messages, a repeating timer stays one row, so that its ticks do not push out all others."""

_NUMBER = re.compile(r"\d+")


def folded(request: TracedRequest, rows_max: int = ROWS_MAX) -> Waterfall:
    """Return the rows that a person wants to see first."""
    folds = _Folds(request)
    folds.inner()
    folds.ticks()
    folds.alike()
    folds.causes(CAUSES_MAX)
    folds.overflow(rows_max)
    return folds.waterfall()


def unfolded(request: TracedRequest) -> Waterfall:
    """Return a row for each message. Only long chains of causes above the message that was asked for are shortened."""
    folds = _Folds(request)
    folds.ticks(only_causes=len(request.messages) <= UNFOLDED_MAX)
    folds.causes(CAUSES_SHOWN)
    return folds.waterfall()


def span_of(row: WaterfallRow) -> int | None:
    """Return how long a row's message took, together with the alike ones that it counts. None means unknown."""
    message = row.message
    alike = counted_by(row)
    times_ns = [time_ns for each in alike for time_ns in (each.start_ns, each.end_ns) if time_ns is not None]
    return None if message.end_ns is None else max(times_ns) - min(times_ns)


def shared_text(row: WaterfallRow, text: str) -> str:
    """Return the `text` of a row's message. It loses its fields unless all that the row counts are known to match."""
    bodies = [each.body for each in counted_by(row)]
    return text if len(bodies) >= row.times and len(set(bodies)) == 1 else call_cut(text, 0)


def shared_answer(row: WaterfallRow) -> str | None:
    """Return the answer of all messages that a row counts, or `...` if their answers differ."""
    return row.message.answer if len({each.answer for each in counted_by(row)}) == 1 else "..."


def shared_node(row: WaterfallRow) -> str:
    """Return the target of all messages that a row counts, or a pattern such as `clerk/*`."""
    nodes = sorted({each.target for each in counted_by(row)})
    prefix = nodes[0]
    while not nodes[-1].startswith(prefix):
        prefix = prefix[:-1]
    return prefix if len(nodes) == 1 else f"{prefix}*"


def order_text(row: WaterfallRow) -> str:
    """Return whether the asks that a row counts ran one after another, or how many overlapped. Else return ""."""
    asks = [each for each in counted_by(row) if each.is_ask and each.error not in ROUTINE_ERRORS]
    spans = [(each.start_ns, each.end_ns) for each in asks if each.start_ns is not None and each.end_ns is not None]
    if len(spans) < max(2, row.times) or row.message.is_inner:
        return ""
    changes = sorted([*((start_ns, 1) for start_ns, _ in spans), *((end_ns, -1) for _, end_ns in spans)])
    if (count := max(accumulate(change for _, change in changes))) > 1:
        return "all at the same time" if count == len(spans) else f"up to {count:,} at the same time"
    if len({each.cause for each in asks}) > 1 or len({start_ns for start_ns, _ in spans}) < len(spans):
        return ""
    loop = max(filter(None, (each.loop for each in asks)), default=None)
    is_own_loop = loop is not None and loop.at_ns >= min(spans)[1]
    return f"one after another, at {loop.line}" if loop and is_own_loop else "one after another"


def counted_by(row: WaterfallRow) -> list[RunMessage]:
    """Return a row's message, and the alike ones that were folded into the row."""
    others = row.folded if row.times > 1 else []
    return [row.message, *(each for each in others if _likeness(each) == _likeness(row.message))]


class _Folds:
    """The messages of a request by their indices, and which of them are hidden."""

    def __init__(self, request: TracedRequest) -> None:
        self._request = request
        self._messages = messages = request.messages
        self._parents = parents_of(messages)
        self._first = next(index for index, each in enumerate(messages) if each is request.subject)
        self._hidden: dict[int, FoldSort] = {}
        self._stand_ins: dict[int, int] = {}  # the sibling that is shown in the place of a branch
        self._times: Counter[int] = Counter()
        large_ns = notable_ns(request)
        self._failures: dict[tuple[str, ...], int] = {}
        for index, each in enumerate(messages):
            if each.fate in BAD_FATES:
                self._failures.setdefault(_likeness(each), index)
        self._asked = {self._first, next(i for i, each in enumerate(messages) if each.id == request.asked)}
        self._large = {index for index, each in enumerate(messages) if each.path_ns >= large_ns}
        named = (each.part.message for each in request.reasons if each.count == 1 and each.span_ns >= large_ns)
        culprits = {(each.id, each.node) for each in named if each}  # the path may have waited behind a sibling
        self._large |= {index for index, each in enumerate(messages) if (each.id, each.target) in culprits}
        named_rows = {
            each.part.row for each in main_reasons(request) if each.part.end_ns - each.part.start_ns > DOUBT_NS
        }
        self._large |= {index for index, each in enumerate(messages) if each.path_ns and each.id in named_rows}
        self._needed = self._asked | self._large | set(self._failures.values())
        self._leads_to_needed = set(self._needed)
        for index in reversed(range(len(messages))):
            if index in self._leads_to_needed:
                self._leads_to_needed.add(self._parents[index])

    def _shown(self) -> list[int]:
        return [index for index in range(len(self._messages)) if index not in self._hidden]

    def ticks(self, *, only_causes: bool = False) -> None:
        """Let the last tick of each chain stand for the earlier ticks, and for their other effects."""
        messages = self._messages[: self._first if only_causes else None]
        following = self._next_ticks(len(messages))
        later = set(following.values())
        earlier_ticks = set()
        for index in range(len(messages)):
            chain = [] if index in later else [index]
            while chain and chain[-1] in following:
                chain.append(following[chain[-1]])
            count = sum(1 + messages[each].earlier for each in chain)
            if count >= TICKS_MIN:
                earlier_ticks.update(chain[:-1])
                self._times[chain[-1]] += count - 1
        folded = set(earlier_ticks)
        for index, parent in enumerate(self._parents[: len(messages)]):
            if parent in folded and (parent not in earlier_ticks or index != following[parent]):
                folded.add(index)
            if index in folded and (index < self._first or index not in self._needed):
                self._hidden.setdefault(index, "ticks")

    def _next_ticks(self, count: int) -> dict[int, int]:
        """Return the next firing of each timer that has set itself once again, and has caused no trouble."""
        again: dict[int, list[int]] = {}
        troubled = set()  # the messages that have ended badly, or whose effects have, apart from their next ticks
        for index in reversed(range(count)):
            message = self._messages[index]
            parent = self._parents[index]
            if message.fate in BAD_FATES:
                troubled.add(index)
            if parent >= 0 and _is_tick_of(message, self._messages[parent]):
                again.setdefault(parent, []).append(index)
            elif index in troubled:
                troubled.add(parent)
        single = {index: ticks[0] for index, ticks in again.items() if len(ticks) == 1 and index not in troubled}
        return {index: tick for index, tick in single.items() if self._first not in (index, tick)}

    def inner(self) -> None:
        wanted = self._request.subject.wire
        for index in self._shown():
            message = self._messages[index]
            if message.is_inner and index > self._first and index not in self._needed and message.wire != wanted:
                self._hidden[index] = "inner"
                if message.fate in BAD_FATES:
                    self._times[self._failures[_likeness(message)]] += 1

    def alike(self) -> None:
        groups: dict[tuple[object, ...], list[int]] = {}
        above = self._rows_above()
        for index in self._shown():
            groups.setdefault((above[index], *_likeness(self._messages[index])), []).append(index)
        for group in groups.values():
            sample = self._messages[group[0]]
            cause = self._messages[self._parents[group[0]]]
            is_attempt = sample.wire == cause.wire and sample.body == cause.body
            is_counted = sample.error in ROUTINE_ERRORS or (sample.fate in BAD_FATES and not is_attempt)
            if len(group) < (2 if is_counted else ALIKE_MIN):
                continue
            kept = max(group, key=lambda index: self._messages[index].path_ns)
            if sample.fate in BAD_FATES and group[0] not in self._asked | self._large:
                self._leads_to_needed.discard(group[0])  # `kept` shows this failure
                self._needed.add(kept)
            others = [index for index in group if index != kept and index not in self._leads_to_needed]
            is_outlier = sum(self._messages[index].path_ns for index in others) < self._messages[kept].path_ns
            if is_outlier and not is_counted and others:  # the slow branch keeps a row of its own
                kept = others.pop(0)
            self._stand_ins |= dict.fromkeys(others, kept)
            self._times[kept] += len(others)
        for index, parent in enumerate(self._parents):
            if parent in self._stand_ins:
                self._stand_ins[index] = self._stand_ins[parent]
                message = self._messages[index]
                if message.fate in BAD_FATES and self._failures[_likeness(message)] != index:
                    self._times[self._failures[_likeness(message)]] += index not in self._hidden
            if index in self._stand_ins:
                self._hidden.setdefault(index, "alike")

    def causes(self, count_max: int) -> None:
        for index in [index for index in self._shown() if index < self._first][1:-count_max]:
            self._hidden[index] = "causes"

    def overflow(self, rows_max: int) -> None:
        own_ns = Counter({index: each.path_ns for index, each in enumerate(self._messages)})
        for index, parent in enumerate(self._parents):
            own_ns[parent] -= self._messages[index].path_ns
        musts = {*self._asked, max(range(len(self._messages)), key=own_ns.__getitem__)}

        def rank(index: int) -> tuple[bool, bool, bool, int, int]:
            message = self._messages[index]
            is_failure = index in self._needed and message.fate in BAD_FATES
            return index in musts, is_failure, index in self._leads_to_needed, message.path_ns, -message.depth

        room = rows_max
        for index in sorted(self._shown(), key=rank, reverse=True):
            if room <= 0 and index not in musts:
                self._hidden[index] = "more"
            message = self._messages[index]
            has_note = message.note or (self._times[index] and message.is_ask)
            room -= 2 if has_note and message.error not in ROUTINE_ERRORS else 1

    def _rows_above(self) -> list[int]:
        """Return the nearest shown cause of each message, or -1."""
        above: list[int] = []
        for parent in self._parents:
            above.append(above[parent] if parent in self._hidden else parent)
        return above

    def waterfall(self) -> Waterfall:
        above = self._rows_above()
        rows: dict[int, WaterfallRow] = {}
        for index in self._shown():
            depth = rows[above[index]].depth + 1 if above[index] in rows else 0
            rows[index] = WaterfallRow(self._messages[index], depth, 1 + self._times[index])
        by_id: dict[int, WaterfallRow] = {}
        for index, message in enumerate(self._messages):
            hosts = (index, self._stand_ins.get(index), above[index], *self._asked)
            row = next(rows[host] for host in hosts if host in rows)
            if row.message is not message:
                row.folded.append(message)
            if message.path_ns:
                by_id[message.id] = row
        for part in self._request.parts:
            by_id[part.row].parts.append(part)
        return Waterfall(list(rows.values()), dict(Counter(self._hidden.values())))


def _is_tick_of(message: RunMessage, cause: RunMessage) -> bool:
    return message.is_timer and cause.is_timer and (message.wire, message.target) == (cause.wire, cause.target)


def _likeness(message: RunMessage) -> tuple[str, ...]:
    """Return what alike messages share. Their numbers may differ: replicas, ids, and the values in an error."""
    node = message.target.partition(":")[0].partition("/")[0]
    note = ROUTINE_ERRORS.get(message.error) or message.note.replace(message.target, "")
    return message.wire, _NUMBER.sub("", node), message.fate, _NUMBER.sub("", note)
