"""Tells causes from victims, by following who waits for whom, and whose asks have failed.

A link of the topology proves nothing, so only a real wait or a real failure makes a victim. And the times must fit: a
trouble explains no ask that failed before it began, or long after it ended.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from typing import NamedTuple, get_args

from zactor.debug.diagnosis.facts import RECENT_NS, TopologyFacts
from zactor.debug.diagnosis.findings import (
    LONG_NS,
    SLACK_NS,
    FindingSort,
    TroubleFinding,
    findings_in,
    handler_text,
    is_overdue,
)
from zactor.debug.diagnosis.history import is_within
from zactor.kernel.formats.work import A_FREE_THREAD, A_THREAD
from zactor.logs.reading.runlog import time_ns

CONSEQUENCES = ("wait", "failed_ask")
"""The sorts of findings that are left out once their cause is known."""

RESTART_NS = 5 * 10**9
"""The time within which a failure counts as one of the restart after an earlier failure."""


class _Dependency(NamedTuple):
    actor: str
    target: str
    text: str
    failed_ns: int | None = None  # None while the actor waits
    error: str = ""
    is_brief: bool = False  # a wait that has only just begun


def diagnose(facts: TopologyFacts) -> list[TroubleFinding]:
    """Return the troubles of a topology with their victims: present ones first, and causes before consequences."""
    dependents: defaultdict[str, list[_Dependency]] = defaultdict(list)
    for dependency in _dependencies(facts):
        for target in facts.actors_at(dependency.target):
            dependents[target].append(dependency)
    findings = [*_deadlocks(facts), *findings_in(facts)]
    for finding in findings:
        if finding.sort != "clock":
            _add_victims(finding, dependents)
    kept = [each for each in findings if not any(_explains(other, each) for other in findings)]
    fatal = []  # a node that is down has passed the trouble of its last failure on
    for down in (each for each in kept if each.sort == "down"):
        ends = [each for each in kept if each.sort in ("crash", "failure") and down.nodes[0] in each.nodes]
        if ends and facts.nodes[down.nodes[0]].state in ("gone", "restarting"):
            last = max(ends, key=lambda each: each.until_ns or 0)
            last.victims |= down.victims
            # An end just before has led to the restarts that failed.
            fatal += [each for each in ends if each is last or 0 < last.since_ns - (each.until_ns or 0) < RESTART_NS]

    def rank(finding: TroubleFinding) -> tuple[bool, bool, int, int]:
        if finding.until_ns is not None and finding not in fatal:
            return True, finding.sort in CONSEQUENCES, -finding.until_ns, 0
        is_victim = any(node in other.victims for other in kept if other.until_ns is None for node in finding.nodes)
        return False, is_victim, get_args(FindingSort).index(finding.sort), finding.since_ns

    return sorted(kept, key=rank)


def concerns(finding: TroubleFinding, nodes: list[str]) -> bool:
    """Return whether one of some nodes, or a child of theirs, has a trouble, is waited for, or suffers from it."""
    actors = (*finding.nodes, finding.waits_for, *finding.victims)
    return any(is_within(actor, node) for actor in actors for node in nodes)


def wait_chain(facts: TopologyFacts, node: str) -> list[str]:
    """Return the node for which a node keeps its mailbox shut, the node for which that one does so, and so on."""
    targets = {name: now.waits_for for name, now in facts.nodes.items()}
    for name in targets.keys() & facts.work.keys():
        targets[name] = next((each.target for each in facts.work[name].handlers if each.is_holding), "")
    return _followed(node, targets)[1:]


def _followed(first: str, targets: dict[str, str]) -> list[str]:
    """Follow waits from an actor, until a target is no key of `targets`, or closes a circle."""
    chain = [first]
    while (target := targets.get(chain[-1], "")) in targets and target not in chain:
        chain.append(target)
    return chain


def _explains(cause: TroubleFinding, finding: TroubleFinding) -> bool:
    if finding.sort not in CONSEQUENCES or not _was_present(cause, finding.until_ns):
        return False
    if cause.sort in CONSEQUENCES and any(node in finding.victims for node in cause.nodes):
        return False
    members = cause.nodes if cause.sort == "deadlock" else []
    return all(node in cause.victims or node in members for node in finding.nodes)


def _was_present(finding: TroubleFinding, at_ns: int | None) -> bool:
    """Return whether a trouble was there at a time. None means now."""
    if at_ns is None:
        return finding.until_ns is None
    spans = finding.spans_ns or [(finding.since_ns, finding.until_ns or at_ns)]
    return any(start_ns - SLACK_NS <= at_ns <= end_ns + SLACK_NS for start_ns, end_ns in spans)


def _add_victims(finding: TroubleFinding, dependents: dict[str, list[_Dependency]]) -> None:
    reached = list(finding.nodes)
    for target in reached:
        for each in dependents.get(target, ()):
            if each.actor in reached or not _was_present(finding, each.failed_ns):
                continue
            if target not in finding.nodes or _can_cause(finding, each):
                reached.append(each.actor)
                finding.victims.setdefault(each.actor, each.text)


def _can_cause(finding: TroubleFinding, dependency: _Dependency) -> bool:
    """Return whether a trouble of this sort makes its direct askers wait or fail in this way."""
    has_raised = dependency.error == "ActorFailed"
    if finding.sort in ("failure", "failed_ask"):
        return has_raised
    if finding.sort == "crash":
        return not has_raised and dependency.error != "AskTimeout"
    if finding.sort in ("hang", "wait", "warning") and dependency.is_brief:
        return False
    return not has_raised or finding.sort == "deadlock"


def _dependencies(facts: TopologyFacts) -> Iterator[_Dependency]:
    for actor, work in facts.work.items():
        if actor.startswith("@"):
            continue
        for handler in work.handlers:
            if handler.target:
                place = f" ({handler.stack[0].partition(' in ')[0]})" if handler.stack else ""
                yield _Dependency(
                    actor, handler.target, handler_text(handler) + place, is_brief=handler.waited_ns < LONG_NS // 4
                )
            elif handler.awaits == A_FREE_THREAD:
                for holder, _ in facts.in_pool_of(actor, A_THREAD):
                    yield _Dependency(actor, holder, handler_text(handler))
        for target, message in work.asks.items():
            yield _Dependency(actor, target, f"awaits the answer of {target} to {message}")
        for ask in work.failed_asks:
            if ask.age_ns < RECENT_NS:
                text = f"asked {ask.target} for {ask.message}, which ended with {ask.error}"
                yield _Dependency(actor, ask.target, text, facts.now_ns - ask.age_ns, ask.error)
    for event in reversed(facts.recent("dead_letter")):
        if event.get("sender") in facts.processes:
            text = f"could not deliver {event.get('message')} to {event.get('target')} ({event.get('reason')})"
            yield _Dependency(event["sender"], str(event.get("target")), text, time_ns(event))
    for node, now in facts.nodes.items():
        for peer in facts.instances_of(node) if now.warnings else ():
            if peer in facts.nodes and facts.nodes[peer].state not in ("ready", "degraded"):
                yield _Dependency(node, peer, f"lacks its peer {peer}")


def _deadlocks(facts: TopologyFacts) -> Iterator[TroubleFinding]:
    """Yield each circle of actors that wait only for each other, while a message of the circle cannot begin."""
    waits = {}
    for actor, work in facts.work.items():
        handlers = [each for each in work.handlers if each.is_holding or each.has_queue] or work.handlers
        if len({each.target for each in handlers}) == 1 and is_overdue(handlers[0]):
            waits[actor] = handlers[0]
    targets = {actor: handler.target for actor, handler in waits.items()}
    for first, handler in waits.items():
        circle = _followed(first, targets)
        if targets[circle[-1]] == first == min(circle) and any(facts.work[each].waiting for each in circle):
            evidence = [
                ", at ".join([f"{each}: {handler_text(waits[each])}", *waits[each].stack[:1]]) for each in circle
            ]
            headline = f"deadlock: {' -> '.join([*circle, first])} wait for each other"
            yield TroubleFinding(
                "deadlock", circle, headline, evidence, facts.now_ns - handler.age_ns, None, handler.id
            )
