"""Reads the facts for a profile from a run's folder, within a budget of CPU time, and applies the measures to them."""

from __future__ import annotations

import contextlib
import functools
import time
from collections.abc import Iterable, Iterator, Mapping
from itertools import chain, islice
from pathlib import Path

from msgspec.structs import replace

from zactor.debug.diagnosis.facts import group_of
from zactor.debug.formatting import Contents, wire_of
from zactor.debug.profile import messages, resources, signals
from zactor.debug.profile.model import (
    SECOND_NS,
    MessageWindow,
    ProfileLine,
    ProfileSpan,
    RunProfile,
    WindowMessage,
    age_text,
)
from zactor.debug.profile.window import WindowBuilder, message_in
from zactor.debug.request.model import DelayReason
from zactor.debug.request.reading import read_request
from zactor.debug.runlog import Event
from zactor.debug.trace import Traces
from zactor.errors import UserError
from zactor.kernel.formats.work import ActorWork
from zactor.message import format_id
from zactor.recording.entities import HANDLED, HandledRow
from zactor.recording.fields import named
from zactor.recording.file import ACTOR, HEAD_PROCESS, INPUT, INPUT_TAG, INPUT_VALUES, KIND
from zactor.recording.scan import MESSAGE, RecordingScan, compiled
from zactor.recording.vitals import vitals_in
from zactor.values.phrases import counted, first_few

PRESENT_NS = 60 * SECOND_NS
BEFORE_NS = 120 * SECOND_NS

BUDGET_S = 1.3
"""After so much CPU time no further recording or path is begun. The findings and a last step have the rest of 3 s."""

READ_BYTES_MAX = 160 << 20
"""The most bytes of recordings that are read. Without the compiled scan, a twentieth takes as long."""

TREE_SIZE_MAX = 2000
MEANWHILE_MAX = 20_000
"""The path of a request is not read if it has more messages, or more came meanwhile. That would take over a second."""

ENTITY_RECORDS = 300
"""So many of the newest records of a process tell which entities get a message."""


class ProfileReader:
    """Reads the last minutes of the run in a folder. It restricts `traces`, which is None without recordings.

    `ahead_ns` says by process how far its clock is ahead of this computer's. All results have this computer's times.
    """

    def __init__(
        self,
        run: Path,
        traces: Traces | None,
        *,
        is_running: bool,
        ahead_ns: Mapping[str, int] | None = None,
        budget_s: float = BUDGET_S,
    ) -> None:
        self._deadline_s = time.process_time() + budget_s
        self._traces = traces
        self._is_running = is_running
        self._ahead_ns = ahead_ns or {}
        self._scans: list[RecordingScan] = []
        self._left_out: list[str] = []
        self.vitals = vitals_in(run)
        for process in self.vitals.keys() & self._ahead_ns.keys():
            shift_ns = self._ahead_ns[process]
            self.vitals[process] = [replace(each, wall_ns=each.wall_ns - shift_ns) for each in self.vitals[process]]
        self.span = self._span()

    def profile(
        self, processes: Mapping[str, str], work: Mapping[str, ActorWork], warnings: Iterable[Event]
    ) -> RunProfile:
        """Return the profile. `processes` is by node, `work` is by actor, and `warnings` are recent log events."""
        span = self.span
        activities = {actor: each.activity for actor, each in work.items() if each.activity is not None}
        instances = self._traces.instances() if self._traces else ()
        recorded = {each["name"] for each in instances if each.get("record") != "off"}
        sampled = {process for process, samples in self.vitals.items() if samples[-1].wall_ns >= span.middle_ns}
        trees = messages.trees_of(self.window)
        lines = [
            *self._traffic_lines(trees),
            *resources.cpu_lines(self.vitals, span),
            *self._slow_lines(trees),
            *messages.error_lines(self.window),
            *resources.size_lines(self.vitals, span),
            *signals.timer_lines(activities),
            *signals.topic_lines(activities),
            *signals.warning_lines(warnings, span),
        ]
        lacking = {
            "traffic, slow and errors{} (need a recording)": [node for node in processes if node not in recorded],
            "cpu and size{} (no samples)": [node for node, process in processes.items() if process not in sampled],
            "timers and topics{} (no report)": [node for node in processes if node not in activities],
        }
        notes = [
            text.format("" if len(nodes) == len(processes) else f" of {first_few(nodes, 2)}")
            for text, nodes in lacking.items()
            if nodes
        ]
        lengths = span.end_ns - span.middle_ns, span.middle_ns - span.start_ns
        return RunProfile(span.end_ns, *lengths, lines, notes + self._left_out)

    @functools.cached_property
    def window(self) -> MessageWindow:
        """The messages of the span."""
        traces = self._traces
        if traces is None:
            return MessageWindow([], {}, Contents())
        start_ns = self.span.start_ns + min([0, *self._ahead_ns.values()])
        traces.recordings.restrict(start_ns, READ_BYTES_MAX // (1 if compiled() else 20))
        builder = WindowBuilder(self.span, traces.contents)
        since_ns: dict[str, int] = {}  # by node
        unread = 0
        for file in traces.recordings.of():
            if self._is_late():
                unread += 1
                continue
            with contextlib.suppress(UserError):  # `trace` says what is wrong with the file
                scan = file.scan()
                self._scans.append(scan)
                ahead_ns = self._ahead_ns.get(scan.head.process, 0)
                whole_ns = traces.times.whole_since_ns(scan.head.process)
                read_ns = max(builder.add(scan, ahead_ns), whole_ns and whole_ns - ahead_ns)
                for node in (group_of(each.name) for each in scan.about.instances):
                    since_ns[node] = max(read_ns, since_ns.get(node, 0))
        if unread:
            self._left_out.append(f"{counted(unread, 'recording')} (no time)")
        if short := [node for node, at_ns in since_ns.items() if at_ns > self.span.middle_ns]:
            age = age_text(self.span.end_ns - max(since_ns.values()))
            self._left_out.append(f"messages to {first_few(short, 2)} over {age} old")
        return builder.window(since_ns)

    def _span(self) -> ProfileSpan:
        """Return the last minute and the time before. A young run is cut in halves."""
        times = [each.wall_ns for samples in self.vitals.values() for each in (samples[0], samples[-1])]
        now_ns = time.time_ns() if self._traces is None else self._traces.recordings.now_ns
        for file in self._traces.recordings.of() if self._traces else ():
            stamps = [file.began_ns(file.oldest())]
            if not self._is_running:
                with contextlib.suppress(UserError):  # `trace` says what is wrong with the file
                    stamps += memoryview(file.scan_of([len(file.segments) - 1]).turns).cast("Q")[-2:-1]
            times += (each - self._ahead_ns.get(file.head[HEAD_PROCESS], 0) for each in stamps if each)
        end_ns = now_ns if self._is_running else max(times, default=now_ns)
        age_ns = max(2 * SECOND_NS, end_ns - min(times, default=0))
        middle_ns = end_ns - min(PRESENT_NS, age_ns // 2)
        return ProfileSpan(max(end_ns - age_ns, middle_ns - BEFORE_NS), middle_ns, end_ns)

    def _is_late(self) -> bool:
        return time.process_time() > self._deadline_s

    def _traffic_lines(self, trees: Mapping[int, list[WindowMessage]]) -> Iterator[ProfileLine]:
        if not trees:
            return
        window = self.window
        yield from messages.traffic_lines(window)
        head = window.by_id[max(trees, key=lambda number: len(trees[number]))]
        if len(trees[head.id]) >= messages.COUNT_MIN:
            yield messages.root_line(self._root_of(head), [len(each) for each in trees.values()])
        busiest = window.streams[0]
        yield from messages.typical_lines(window, busiest, self._targets_of(messages.sample_of(busiest.now)))

    def _root_of(self, head: WindowMessage) -> WindowMessage:
        """Return the root of a tree whose oldest message in the window is `head`."""
        if not head.cause or head.is_timer or self._traces is None or self._is_late():
            return head
        root = self._traces.root_of(head.id) or head.id
        for scan in self._scans:
            with contextlib.suppress(ValueError):
                index = memoryview(scan.came).cast("Q")[:: MESSAGE.size // 8].tolist().index(root)
                return message_in(scan, MESSAGE.unpack_from(scan.came, index * MESSAGE.size), 0)
        return WindowMessage(root, 0, 0, "", head.target, f"{format_id(root)}, now {head.name}")

    def _targets_of(self, sample: list[WindowMessage]) -> list[str]:
        """Return the receivers of messages. A scan lacks the keys of entities, so their newest records are decoded."""
        traces = self._traces
        targets = [each.target for each in sample]
        if traces is None or not any("sharding" in each and each["name"] in targets for each in traces.instances()):
            return targets
        wire = wire_of(sample[-1].kind)
        addresses: list[str] = []
        for target in targets[:: 1 + len(targets) // 4]:  # a few instances, as often as they get messages
            for file in traces.recordings.of(traces.process_of(target))[:1]:
                for _, entry in chain.from_iterable(islice(file.find_back(wire.encode()), ENTITY_RECORDS)):
                    is_handled = entry[KIND] == INPUT and entry[INPUT_TAG] == HANDLED
                    if is_handled and wire_of(named(HandledRow, entry[INPUT_VALUES]).wire or "") == wire:
                        addresses.append(entry[ACTOR])
        return addresses

    def _slow_lines(self, trees: Mapping[int, list[WindowMessage]]) -> Iterator[ProfileLine]:
        slowest = messages.slowest_requests(self.window)
        if not slowest or self._traces is None:
            return
        yield messages.slowest_line(self.window, slowest[0])
        too_large = {each.id for tree in trees.values() if len(tree) > TREE_SIZE_MAX for each in tree}
        reasons: list[DelayReason] = []
        rate = sum(each.rate for each in self.window.streams)
        unread = len(slowest)
        for request in slowest:
            meanwhile = rate * (request.span_ns or 0) / SECOND_NS
            if request.id in too_large or meanwhile > MEANWHILE_MAX or self._is_late():
                continue
            with contextlib.suppress(KeyError):  # the ring has overwritten the request since the scan
                root = self._traces.root_of(request.id) if request.cause else request.id
                reasons += read_request(self._traces, root or request.id, request.id).reasons
                unread -= 1
        if unread:
            self._left_out.append(f"{unread} of {counted(len(slowest), 'slow path')} (no time)")
        yield from messages.reason_lines(reasons)
        yield from messages.slower_lines(self.window)
