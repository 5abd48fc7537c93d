"""The requests of a run for the page: their list, and the waterfall of each.

All times, words and folds come from `debug/request`, as those of `zactor trace` do. The page only draws them.
"""

from __future__ import annotations

import functools
import threading
from collections.abc import Iterator
from itertools import zip_longest
from typing import Any

import msgspec

from zactor.debug.request import sentences
from zactor.debug.request.folding import folded, order_text, shared_answer, shared_node, shared_text, span_of
from zactor.debug.request.listing import requests_in
from zactor.debug.request.model import (
    DelayReason,
    ListedRequest,
    NamedMessage,
    PathPart,
    TracedRequest,
    WaterfallRow,
)
from zactor.debug.request.reading import read_request
from zactor.debug.runs.run import RunFolder
from zactor.debug.runs.trace import Traces
from zactor.debug.runs.verdicts import BAD_FATES
from zactor.errors import UserError
from zactor.message import format_id, parse_id
from zactor.values.texts.phrases import cut_after, span_text

LATEST_MAX = 20_000
NOTABLE_MAX = 1_000
"""The list has so many of the latest requests, and so many of the failed and the slowest."""

SAVED_MAX = 20
"""The most waterfalls in a saved page. Each needs a search through all recordings."""

SAVED_MESSAGES_MAX = 50_000
"""A saved page has no waterfall for a request during which more messages were sent, since all would be decoded."""

FOLDED_MAX = 200
"""The most messages in an opened fold."""

TEXT_LENGTH_MAX = 160

DAMAGE = (LookupError, TypeError, ValueError, AttributeError, OverflowError, msgspec.MsgspecError)
"""The errors that an entry causes if its checksum fits, but it makes no sense. The rest of the page is still shown."""


class PageRequests:
    """Reads the requests that began within `span`, when they are first needed. Times count from `origin_ns`."""

    def __init__(self, run: RunFolder, span: tuple[int, int], origin_ns: int) -> None:
        self._run = run
        self._span = span
        self._origin_ns = origin_ns
        self._problem = ""
        self._lock = threading.Lock()  # `Traces` keeps the state of its last tree

    def listing(self, rows: range) -> dict[str, Any]:
        """Return the list of requests, oldest first. Each has its place among `rows`, the page's messages, or -1."""
        kept = {each.id for each in self._notable()[:NOTABLE_MAX] + self._listed[-LATEST_MAX:]}
        listed = [(each, self._run.messages.find(each.id)) for each in self._listed if each.id in kept]
        passed = self._run.passed_nodes([row for _, own in listed for row in own])
        requests = [
            self._of_listed(each, own, rows) | {"passed": sorted(set().union(*(passed[row] for row in own)))}
            for each, own in listed
        ]
        return {"requests": requests, "count": len(self._listed), "savedMax": SAVED_MAX, "problem": self._problem}

    def saved_ids(self) -> list[str]:
        """Return the requests whose waterfalls a saved page has. Those of one client follow each other."""
        during = self._run.messages.sent_between
        return [
            format_id(each.id)
            for each in sorted(self._notable()[:SAVED_MAX], key=lambda each: each.id)
            if len(during(each.start_ns, each.start_ns + each.span_ns)) <= SAVED_MESSAGES_MAX
        ]

    def waterfall(self, message: str) -> dict[str, Any]:
        """Return the waterfall of the message with this id, or only the `problem` that prevents it."""
        with self._lock:
            try:
                number = parse_id(message)
                traces = self._run.traces
                if (root := traces.root_of(number)) is None:
                    return {"problem": f"The recordings have no message {message}. It may have been overwritten."}
                return _PageWaterfall(traces, read_request(traces, root, number)).whole(self._origin_ns)
            except UserError as problem:
                return {"problem": str(problem)}
            except DAMAGE as problem:
                return {"problem": f"This request cannot be read. A recording may be damaged: {problem!r}"}

    @functools.cached_property
    def _listed(self) -> list[ListedRequest]:
        since_ns, until_ns = self._span
        try:
            with self._lock:
                found = requests_in(self._run.traces, scans=self._run.scans)
        except (UserError, *DAMAGE) as problem:
            self._problem = f"The requests cannot be listed. A recording may be damaged: {problem!r}"
            return []
        if found and self._run.traces.lacks_times():
            self._problem = "An older zactor did not record the ends of turns, so requests may have taken longer."
        return [each for each in found if since_ns <= each.start_ns <= until_ns]

    def _notable(self) -> list[ListedRequest]:
        """Return failed and other requests in turns, the slowest first. So many failures do not hide a slow request."""
        slowest = sorted(self._listed, key=lambda each: -each.span_ns)
        failed = [each for each in slowest if each.outcome == "failed" or each.has_failure]
        others = [each for each in slowest if not (each.outcome == "failed" or each.has_failure)]
        return [each for pair in zip_longest(failed, others) for each in pair if each is not None]

    def _of_listed(self, request: ListedRequest, own: list[int], rows: range) -> dict[str, Any]:
        return {
            "id": format_id(request.id),
            "row": next((row - rows.start for row in own if row in rows), -1),
            "name": request.name,
            "node": request.node,
            "time": request.start_ns - self._origin_ns,
            "duration": request.span_ns,
            "took": span_text(request.span_ns) if request.is_exact else "unknown",
            "outcome": "hid a failure" if request.outcome == "ok" and request.has_failure else request.outcome,
        }


class _PageWaterfall:
    """Turns a request into the values that `page/waterfall.js` draws. Times count from the request's start."""

    def __init__(self, traces: Traces, request: TracedRequest) -> None:
        self._traces = traces
        self._request = request

    def whole(self, origin_ns: int) -> dict[str, Any]:
        request = self._request
        waterfall = folded(request)
        sorts = {part.sort for part in request.parts}
        notes = list(self._traces.problems)
        if waterfall.folds:
            notes.append(f"Folded: {sentences.folds_text(waterfall.folds)}.")
        if request.left_out:
            notes.append(f"{request.left_out.total():,} further messages are left out.")
        messages = [row.message for row in waterfall.rows]
        messages += [each for each in request.messages if each.path_ns or not each.is_inner]
        return {
            "text": sentences.message_text(request.subject, self._traces.contents, TEXT_LENGTH_MAX),
            "outcome": cut_after(sentences.outcome_of(request), 2 * TEXT_LENGTH_MAX),
            "isBad": request.outcome == "failed",
            "time": request.start_ns - origin_ns,
            "duration": request.end_ns - request.start_ns,
            "reasons": list(self._reasons()),
            "rows": [self._row(row) | self._fold(row) for row in waterfall.rows],
            "legend": {sort: words for sort, words in sentences.SORT_WORDS.items() if sort in sorts},
            "notes": notes,
            "logged": sorted({str(event.get("message_id")) for event in request.events}),
            "path": list(
                dict.fromkeys(
                    (message.sender, message.target) for message in messages if message.wire and not message.is_timer
                )
            ),
        }

    def _reasons(self) -> Iterator[dict[str, Any]]:
        if (trouble := sentences.first_trouble(self._request)) is not None:
            link = [format_id(trouble.id)], trouble.target
            yield {"sort": "trouble", "text": sentences.trouble_text(trouble), "link": link}
        for reason in sentences.main_reasons(self._request):
            for lead, each in sentences.with_causes(reason):
                text = lead + sentences.reason_text(each)
                yield {"sort": each.part.sort, "text": text, "link": _link(each.part.message), "isNested": bool(lead)}

    def _row(self, row: WaterfallRow) -> dict[str, Any]:
        message = row.message
        span_ns = span_of(row)
        answer = shared_answer(row)
        note = "" if message is self._request.subject else sentences.note_of(message)  # the outcome has that note
        note = "; ".join(filter(None, (note, order_text(row))))
        return {
            "link": ([format_id(each.id) for each in (message, *reversed(message.tries))], message.target),
            "node": shared_node(row),
            "text": shared_text(row, sentences.message_text(message, self._traces.contents, TEXT_LENGTH_MAX)),
            "answer": "" if answer in (None, "null") else cut_after(str(answer), TEXT_LENGTH_MAX),
            "note": cut_after(note, 2 * TEXT_LENGTH_MAX),
            "isBad": message.fate in BAD_FATES,
            "depth": row.depth,
            "times": row.times,
            "took": "unknown" if span_ns is None else span_text(span_ns),
            "start": None if message.start_ns is None else message.start_ns - self._request.start_ns,
            "end": None if message.end_ns is None else message.end_ns - self._request.start_ns,
            "parts": [self._part(part) for part in row.parts],
        }

    def _fold(self, row: WaterfallRow) -> dict[str, Any]:
        rows = []
        depths: dict[int, int] = {}
        for message in row.folded[:FOLDED_MAX]:
            parts = [part for part in row.parts if part.row == message.id] if message.path_ns else []
            if message.is_timer and message.cause in depths:  # else a chain of ticks is a staircase
                depth = depths[message.cause]
            else:
                depth = depths.get(message.cause, row.depth) + 1
            depths[message.id] = depth
            rows.append(self._row(WaterfallRow(message, depth, parts=parts)))
        return {"folded": rows, "foldedCount": len(row.folded)}

    def _part(self, part: PathPart) -> dict[str, Any]:
        return {
            "sort": part.sort,
            "start": part.start_ns - self._request.start_ns,
            "end": part.end_ns - self._request.start_ns,
            "text": sentences.reason_text(DelayReason(part.end_ns - part.start_ns, part)),
            "link": _link(part.message),
        }


def _link(message: NamedMessage | None) -> tuple[list[str], str] | None:
    """Return the ids under which the page may have a message, and its receiver."""
    return None if message is None else ([format_id(message.id)], message.node)
