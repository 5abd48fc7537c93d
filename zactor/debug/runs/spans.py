"""Finds spans in the log of a run: the intervals in which a node had a role, was down, or suffered a fault."""

from __future__ import annotations

import bisect
from collections.abc import Iterable, Sequence
from typing import Any, Literal

import msgspec

from zactor.debug.request.arrival import ROUNDING_NS
from zactor.debug.runs import dead_letters
from zactor.debug.runs.coverage import RunGap
from zactor.debug.runs.sim_info import TrialNote
from zactor.values.input.words import to_json
from zactor.values.texts.event_names import BY_USER, PAUSED

Sort = Literal["lead", "role", "down", "cut", "slow", "fault", "unknown"]

LEADING = ("leader", "master")

ENDINGS = (*dead_letters.ENDINGS, "process_killed")

_SORTS: dict[str, Sort] = {"down": "down"}
_SORTS |= dict.fromkeys(("cut", "partition", "refuse", "sends", "hears", "receives"), "cut")
_SORTS |= dict.fromkeys(("far", "narrow"), "slow")
_SORTS |= dict.fromkeys(("slow", "slow_disk", "stall_disk", "busy", "slowed", "pause", PAUSED), "slow")
"""The sorts of faults, by their names, and by the first words of an event that has only a text."""


class LogMark(msgspec.Struct, gc=False):
    """A log event on the run's time axis. `node` may name a process; `message` is the id of the message being
    handled.
    """

    at_ns: int
    level: str
    node: str
    event: str
    message: str
    fields: dict[str, Any]

    @property
    def own_event(self) -> str:
        """The event's name, or "" if a user's event only has the same name as an event of zactor."""
        return "" if BY_USER in self.fields else self.event

    def texts(self) -> dict[str, str]:
        """Return the event's fields as texts: strings as they are, and other values as JSON."""
        return {key: value if isinstance(value, str) else to_json(value) for key, value in self.fields.items()}


class Span(msgspec.Struct):
    """An interval in which a node had a role, was down, or suffered a fault. `until_ns` is None while it lasts.

    For a network fault, `others` names the nodes at the other end.
    """

    node: str
    sort: Sort
    text: str
    at_ns: int
    until_ns: int | None = None
    others: list[str] = []
    cause: str = ""
    """The id of the message whose failure has begun this span, or ""."""


def _fields_in_words(text: str) -> dict[str, Any]:
    """Return the fields of a fault whose event has only a text, as that of a pause has."""
    words = text.replace(",", "").split() or [""]
    is_all = text.endswith("all others")
    return {"do": words[0], "others": [] if is_all else words[3:], "all_but": is_all}


class Spans:
    """Builds the spans of a run from its log. `nodes` and `starts` give each process's nodes and start times.

    A start within one of the `gaps` is not known. So no downtime lasts through a gap.
    """

    def __init__(self, nodes: dict[str, list[str]], starts: dict[str, list[int]], gaps: Sequence[RunGap] = ()) -> None:
        self._gaps = gaps
        self._nodes = nodes
        self._starts = starts
        self._found: list[Span] = []
        self._open: dict[tuple[str, str], Span] = {}  # by node and key: a word like "role", or a fault's text

    def read(self, lines: Sequence[LogMark], note: TrialNote) -> list[Span]:
        """Return all spans, in the order in which they began."""
        for line in lines:
            self._take(line)
        for hit in note.hits:
            times = note.wall_ns + hit.at_ns, note.wall_ns + hit.until_ns
            for node in self._of(hit.processes):
                self._found.append(Span(node, _SORTS.get(hit.do, "fault"), hit.text, *times, self._of(hit.others)))
        for gap in self._gaps:
            since_ns = gap.since_ns or min(lines[0].at_ns if lines else gap.until_ns, gap.until_ns)
            for node in self._of([gap.process]):
                self._found.append(Span(node, "unknown", "unknown (not recorded)", since_ns, gap.until_ns))
        self._found.sort(key=lambda span: span.at_ns)
        roles: dict[str, Span] = {}
        for span in self._found:  # a role ends with its actor
            if span.sort in ("lead", "role") and span.text != "draining":
                roles[span.node] = span
            elif span.sort == "down" and (role := roles.pop(span.node, None)) is not None:
                role.until_ns = min(role.until_ns or span.at_ns, span.at_ns)
        return self._found

    def _take(self, line: LogMark) -> None:
        event = line.own_event
        fields = line.fields
        if event.startswith("became_") or event == "port_state":
            role = (str(fields.get("state")) if event == "port_state" else event.removeprefix("became_")).lower()
            text = ", ".join([role, *(f"{key} {fields[key]}" for key in ("term", "ballot") if key in fields)])
            self._begin("role", Span(line.node, "lead" if role in LEADING else "role", text, line.at_ns))
        elif event == "worker_drained":
            self._begin("drain", Span(str(fields.get("worker")), "role", "draining", line.at_ns))
        elif event == "worker_undrained":
            self._end(str(fields.get("worker")), "drain", line.at_ns)
        elif event in ("fault_begun", "fault_ended"):
            self._fault(line, str(fields.get("fault") or fields.get("because")).partition(";")[0])
        elif event == "supervised" and fields.get("directive") == "restart" and type(fields.get("delay_ns")) is int:
            back_ns = line.at_ns + fields["delay_ns"]
            self._found.append(Span(line.node, "down", "restarting", line.at_ns, back_ns, cause=line.message))
        elif event == "supervised" and fields.get("directive") == "stop":
            process = next((name for name, nodes in self._nodes.items() if line.node in nodes), "")
            self._down(line, process, [line.node], "stopped")
        elif event in ("process_blocked", "process_stood_still"):
            self._stall(line)
        elif event in ENDINGS:
            self._down(line, line.node, self._of([line.node]), event.removeprefix("process_"))

    def _stall(self, line: LogMark) -> None:
        """Add the time in which a process stood still. Both of its events say how long ago that time began."""
        process = next((name for name, nodes in self._nodes.items() if line.node in nodes), line.node)
        length_ms = line.fields.get("blocked_ms", line.fields.get("still_ms"))
        since_ns = line.at_ns - (length_ms * 10**6 if type(length_ms) is int else 0)
        for node in self._of([process]):
            if line.event == "process_blocked":
                self._begin("blocked", Span(node, "slow", "blocked", since_ns, self._next_start(process, line.at_ns)))
            elif (node, "blocked") in self._open:
                self._end(node, "blocked", line.at_ns)
            else:
                self._found.append(Span(node, "slow", "stalled", since_ns, line.at_ns))

    def _next_start(self, process: str, after_ns: int) -> int | None:
        starts = self._starts.get(process, [])
        return next(iter(starts[bisect.bisect(starts, after_ns) :]), None)

    def _down(self, line: LogMark, process: str, nodes: list[str], state: str) -> None:
        starts = self._starts.get(process, [])
        back_ns = self._next_start(process, line.at_ns)
        gaps = (gap for gap in self._gaps if gap.process == process and not gap.is_cut)
        is_in_gap = any(gap.since_ns - ROUNDING_NS <= line.at_ns < gap.until_ns for gap in gaps)
        if is_in_gap or (state == "restarting" and not starts):  # only the planned delay is known
            delay_ns = line.fields.get("delay_ns")
            back_ns = line.at_ns + (delay_ns if type(delay_ns) is int else 0)
        for node in nodes:
            self._end(node, "blocked", line.at_ns)
            self._begin("down", Span(node, "down", state, line.at_ns, back_ns, cause=line.message))

    def _fault(self, line: LogMark, text: str) -> None:
        about = line.fields if "do" in line.fields else _fields_in_words(text)
        listed = [str(each) for each in about["others"]] if isinstance(about.get("others"), list) else []
        others = self._of([each for each in self._nodes if each not in listed] if about.get("all_but") else listed)
        for node in self._of([line.node]):
            self._end(node, text, line.at_ns)
            if line.event == "fault_begun":
                far = [each for each in others if each not in self._of([line.node])]
                self._begin(text, Span(node, _SORTS.get(str(about["do"]), "fault"), text, line.at_ns, None, far))

    def _of(self, processes: Iterable[str]) -> list[str]:
        return [node for process in processes for node in self._nodes.get(process, ())]

    def _begin(self, key: str, span: Span) -> None:
        self._end(span.node, key, span.at_ns)
        self._open[span.node, key] = span
        self._found.append(span)

    def _end(self, node: str, key: str, at_ns: int) -> None:
        if (span := self._open.pop((node, key), None)) is not None:
            span.until_ns = min(span.until_ns or at_ns, at_ns)  # `_down` may have set an end already
