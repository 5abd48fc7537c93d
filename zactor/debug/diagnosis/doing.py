"""Says what a node has been doing: its timers, its topics, its warnings, and its last restart."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

from zactor.debug.diagnosis.excerpt import EVENTS_MAX
from zactor.debug.diagnosis.facts import TopologyFacts
from zactor.debug.diagnosis.findings import names_text
from zactor.debug.diagnosis.history import DECISIVE, is_within
from zactor.kernel.formats.work import ActorActivity, PublicationReport, TimerReport
from zactor.logs.reading.event_text import text_of
from zactor.logs.reading.runlog import time_text
from zactor.values.texts.event_names import FAILURE_EVENTS, PRINTED, own_name
from zactor.values.texts.phrases import span_text

TOLD_APART = (*FAILURE_EVENTS, *DECISIVE, PRINTED, "process_crashed")
"""The warnings and errors that a node's history shows."""

IDS = ("id", "root", "message_id")
"""These fields would crowd out the cause in a warning's line. `logs` shows them."""


def doing_of(facts: TopologyFacts, node: str) -> dict[str, list[str]]:
    """Return lines by their label. `node` may also be the name of several instances."""
    instances = [each for each in facts.processes if is_within(each, node)]
    found: dict[str, list[str]] = {"restart": [], "timers": [], "subscribes": [], "published": []}
    for instance in instances:
        found["restart"] += _restart_lines(facts, instance, "" if instance == node else f"{instance} ")
    for actor, work in facts.work.items():
        if work.activity is not None and is_within(actor, node):
            head = "" if actor == node else f"{actor}: "
            found["timers"] += [head + _timer_text(each) for each in work.activity.timers]
            found["subscribes"] += [head + each for each in _subscription_lines(work.activity)]
            found["published"] += [head + _publication_text(each) for each in work.activity.publications]
    if facts.nodes and any(each not in facts.work or facts.work[each].activity is None for each in instances):
        found["unknown"] = ["its timers and topics"]
    return found | {"warnings": _warning_lines(facts, node, instances)}


def _timer_text(timer: TimerReport) -> str:
    state = "STOPPED" if timer.has_stopped else "not set"
    if timer.next_in_ns is not None:
        state = f"{timer.set_count} set, next" if timer.set_count > 1 else "next"
        state += f" in {span_text(timer.next_in_ns)}"
    elif timer.may_go_on:
        state = "in work"
    if not timer.fired_count:
        return f"{timer.message}: {state}; has not fired yet"
    interval = f", {span_text(timer.interval_ns)} after the one before" if timer.fired_count > 1 else ""
    return f"{timer.message}: {state}; fired {timer.fired_count:,} x, last {span_text(timer.age_ns)} ago{interval}"


def _subscription_lines(activity: ActorActivity) -> Iterator[str]:
    keys: dict[str, list[str]] = {}
    for each in activity.subscriptions:
        source = f"{each.publisher}.{each.topic}" if each.topic else each.publisher
        keys.setdefault(f"{each.message} of {source}" if each.message else source, []).append(each.key)
    for source, patterns in keys.items():
        yield source if "*" in patterns else f"{source}, keys {', '.join(patterns)}"


def _publication_text(report: PublicationReport) -> str:
    keys = f" with keys {_some(report.keys, report.key_count)}" if report.keys else ""
    reached = "unknown subscribers"
    if report.subscriber_count is not None:
        reached = _some(report.subscribers, report.subscriber_count) or "nobody"
    return f"{report.count:,} {report.message} on {report.topic}{keys}, for {reached}"


def _some(names: list[str], count: int) -> str:
    return ", ".join(names) + (f" and {count - len(names)} more" if count > len(names) else "")


def _restart_lines(facts: TopologyFacts, node: str, head: str) -> list[str]:
    """Describe the last restart of a node or of its process, and what the node has lost by it."""
    process = facts.processes[node]
    subjects = {"supervised": node, "process_restarting": process}
    restarts = [each for each in facts.events.get("restart", ()) if each.get("node") == subjects[each["event"]]]
    if not restarts:
        return []
    lost = "what it had not stored" if node in facts.durable else "its attributes and timers"
    line = f"{head}{time_text(restarts[-1])}, which has reset {lost}"
    if own_name(restarts[-1]) == "supervised":
        return [line]
    others = [each for each in facts.nodes_in(process) if each != node]
    return [f"{line}, and emptied its mailbox", *([f"{names_text(others)} restarted with it"] if others else [])]


def _warning_lines(facts: TopologyFacts, node: str, instances: list[str]) -> list[str]:
    """Return the last warning of each name, of a node or of its whole process. The newest comes first."""
    processes = {facts.processes[each] for each in instances}
    own = [
        each
        for each in facts.events.get("warning", ())
        if (is_within(each["node"], node) if each.get("node") else each.get("process") in processes)
        and own_name(each) not in TOLD_APART
    ]
    counts = Counter(str(each.get("event")) for each in own)
    lines = []
    for event in reversed(own):
        if count := counts.pop(str(event.get("event")), 0):
            times = f" ({'at least ' if count >= EVENTS_MAX else ''}{count:,} times)" if count > 1 else ""
            fields = {name: value for name, value in event.items() if name not in IDS}
            _, _, words = text_of(fields).partition("] ")  # without time, node and level
            lines.append(f"{time_text(event)}{times} {words.splitlines()[0] if words else ''}")
    return lines
