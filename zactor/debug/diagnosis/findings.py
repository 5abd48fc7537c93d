"""Finds each trouble of a topology by itself: hangs, floods, crashes, failures, pauses and jumps of clocks.

A finding says only what was seen. `causes.py` decides which findings follow from others.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Literal, NamedTuple, TypeAlias

import msgspec

from zactor.debug.diagnosis.facts import RECENT_NS, TopologyFacts, group_of
from zactor.errors import (
    ActorFailed,
    ActorStopped,
    AskCycle,
    AskTimeout,
    ConnectionLost,
    DeadlineExceeded,
    Overloaded,
    WorkerLost,
    class_path,
    raised_class,
)
from zactor.kernel.formats.work import (
    A_FREE_THREAD,
    A_HOOK,
    A_RESULT,
    A_THREAD,
    A_TIMER,
    NO_HANDLER,
    ActorWork,
    OpenHandlers,
    OpenLaters,
)
from zactor.logs.reading.runlog import Event, time_ns, time_text
from zactor.message import format_id
from zactor.system.stacks import FATAL, calls_in, dumped_threads, users_calls
from zactor.units import format_size
from zactor.values.texts.event_names import ERROR_CLASS
from zactor.values.texts.phrases import counted, shortened, span_text

LONG_NS = 10**9
"""A handler that is open for longer is worth a look."""

LONG_MAILBOX = 100
NAMES_MAX = 4
STEP_MS_MIN = 100
FOLLOWS_NS = 30 * 10**9

SLACK_NS = 2 * 10**9
"""Times of different processes that are so close count as the same."""

FindingSort: TypeAlias = Literal[
    "deadlock", "silent", "hang", "crash", "flood", "failure", "down", "pause", "clock", "warning", "wait", "failed_ask"
]
"""The sorts of trouble. An earlier sort is more often a cause, and a later one a consequence."""

OF_ANOTHER = frozenset(
    map(class_path, (AskTimeout, DeadlineExceeded, Overloaded, ConnectionLost, WorkerLost, ActorFailed, ActorStopped))
)
"""The errors by which an ask tells of the trouble of another actor."""


class TroubleFinding(msgspec.Struct, eq=False):
    """One trouble of `nodes`. `since_ns` is 0 if its start is unknown, and `until_ns` is None while it lasts."""

    sort: FindingSort
    nodes: list[str]
    headline: str
    evidence: list[str] = []
    since_ns: int = 0
    until_ns: int | None = None
    message_id: str = ""
    victims: dict[str, str] = {}  # what each one suffers, the nearest first
    spans_ns: list[tuple[int, int]] = []  # start and end of each time, if the trouble came and went
    host: str = ""  # only for a process on a named host that is silent for an unknown reason
    recurs: bool = False  # it has come again and again, until just now
    waits_for: str = ""  # the actor for which a handler waits


def findings_in(facts: TopologyFacts) -> list[TroubleFinding]:
    """Return the troubles that show at single nodes."""
    finders = (_states, _hangs, _laters, _floods, _crashes, _failures, _pauses, _clocks)
    findings = [finding for finder in finders for finding in finder(facts)]
    for finding in findings:
        if facts.now_ns and finding.until_ns is not None and len(finding.spans_ns) > 2:
            usual_gap_ns = (finding.until_ns - finding.since_ns) // (len(finding.spans_ns) - 1)
            finding.recurs = facts.now_ns - finding.until_ns < 2 * usual_gap_ns + SLACK_NS
    return findings


def names_text(names: list[str]) -> str:
    """List some names, and count the others."""
    more = f" and {len(names) - NAMES_MAX} more" if names[NAMES_MAX:] else ""
    return ", ".join(names[:NAMES_MAX]) + more


def stack_lines(stack: list[str]) -> list[str]:
    """Return a line for each call, the innermost first."""
    return [f"{'called from' if index else 'at'} {call}" for index, call in enumerate(stack)]


def handler_text(handler: OpenHandlers) -> str:
    """Say what a handler awaits, and since when it is open."""
    alike = f" (and {handler.count - 1} alike)" if handler.count > 1 else ""
    if handler.is_left and handler.awaits == A_THREAD:
        return f"a thread{alike} still runs after {span_text(handler.age_ns)}, though its handler has ended"
    if handler.is_left:
        return f"a call was dropped {span_text(handler.age_ns)} ago, since no thread was free before its request ended"
    young = f", but only for the last {span_text(handler.waited_ns)}" if _has_waited_before(handler) else ""
    return f"{handler.message}{alike}, open for {span_text(handler.age_ns)}, awaits {handler.awaits}{young}"


def _has_waited_before(handler: OpenHandlers) -> bool:
    """Return whether the present wait of a handler does not explain its age."""
    return handler.age_ns >= LONG_NS and handler.waited_ns < handler.age_ns // 2


def laters_text(laters: OpenLaters) -> str:
    """Say which asks have been put off, and whether their askers still wait."""
    alike = f" (and {laters.count - 1} alike)" if laters.count > 1 else ""
    asker = "a client" if laters.asker.startswith("@") else laters.asker
    fate = "waits" if laters.expired_ns is None else "has given up"
    age = span_text(laters.age_ns)
    return f"{laters.message}{alike}, put off with self.later() {age} ago, is unanswered; {asker} {fate}"


def sender_lines(work: ActorWork) -> list[str]:
    """Return a line for each of the largest shares of a mailbox."""
    shown = work.senders[:NAMES_MAX]
    rest = work.waiting - sum(each.count for each in shown)
    lines = [f"{each.count:6} {each.message} from {each.sender}" for each in shown]
    return [*lines, f"{rest:6} others"] if rest else lines


def is_overdue(handler: OpenHandlers) -> bool:
    """Return whether a handler holds somebody up. A loop in the background or a shipped long poll does not."""
    is_producing = handler.is_stream and handler.awaits not in (A_RESULT, A_TIMER)  # else it awaits news or its reader
    if is_producing and handler.stack and handler.waited_ns >= LONG_NS:
        return True
    is_in_the_way = (
        handler.is_holding or handler.has_queue or handler.is_left or (handler.is_asked and bool(handler.stack))
    )
    return is_in_the_way and handler.age_ns >= LONG_NS


class LeaderChange(NamedTuple):
    """The last election in a group, the one before it, and the stall or the death of the old leader's process."""

    new: Event
    old: Event | None
    stall: Event | None = None
    death: Event | None = None


def _leader_change(facts: TopologyFacts, node: str) -> LeaderChange | None:
    elections = [each for each in facts.events.get("became_leader", ()) if group_of(each.get("node")) == group_of(node)]
    if not elections or "shard" in elections[-1]:
        return None
    change = LeaderChange(elections[-1], elections[-2] if elections[1:] else None)
    if (old := change.old) is None:
        return change
    at_ns = time_ns(change.new)
    for stall in facts.events.get("process_stood_still", ()):
        if stall["process"] == old.get("process") and _start_ns(stall) < at_ns < time_ns(stall) + SLACK_NS:
            change = LeaderChange(change.new, old, stall)
    for death in facts.events.get("death", ()):
        if death["node"] == old.get("process") and time_ns(old) < time_ns(death) < at_ns:
            change = LeaderChange(change.new, old, None, death)
    return change


def leader_lines(facts: TopologyFacts, node: str) -> list[str]:
    """Describe the last change of leader in a node's group, and what happened to the old leader at that time."""
    if (change := _leader_change(facts, node)) is None:
        return []
    new, old, stall, death = change
    epoch = "".join(f" ({name} {new[name]})" for name in ("term", "ballot") if name in new)
    line = f"{new['node']} was elected at {time_text(new)}{epoch}"
    if old is None:
        return [line]
    lines = [f"{line}; the leader before was {old['node']}"]
    if stall is not None:
        lines += [f"at that time the process of {old['node']} {_stall_text(stall)}:", stall["because"]]
    if death is not None:
        lines += [f"the process of {old['node']} had died at {time_text(death)}: {death['because']}"]
    return lines


def _error_class(failure: Event) -> str:
    """Return the `class_path` of a failure's exception. A log may have only the name, at the head of the text."""
    return str(failure.get(ERROR_CLASS) or f"{AskTimeout.__module__}.{raised_class(str(failure.get('error')))}")


def _states(facts: TopologyFacts) -> Iterator[TroubleFinding]:
    silent = set()
    for node, now in facts.nodes.items():
        if now.state in ("hung", "paused", "no answer", "away"):
            if facts.processes[node] not in silent:
                silent.add(facts.processes[node])
                yield _silence(facts, node)
        elif now.warnings:
            handlers = facts.work.get(node, ActorWork()).handlers
            has_finding = any(each.awaits in (A_THREAD, A_FREE_THREAD) and is_overdue(each) for each in handlers)
            if warnings := [each for each in now.warnings if not (has_finding and each == now.left_threads_warning)]:
                yield TroubleFinding("warning", [node], f"{node} warns: {warnings[0]}", warnings[1:NAMES_MAX])
        elif now.state != "ready" and not any(map(is_overdue, facts.work.get(node, ActorWork()).handlers)):
            failures = [each for each in facts.events.get("failure", ()) if each.get("node") == node]
            is_of_another = now.state == "restarting" and failures and _error_class(failures[-1]) in OF_ANOTHER
            yield TroubleFinding(
                "failed_ask" if is_of_another else "down",
                [node],
                f"{node} is {now.state}",
                now.because.splitlines()[:1],
            )


def _silence(facts: TopologyFacts, node: str) -> TroubleFinding:
    """Explain a process that does not answer: by its own last words, its dumped stacks, and its recording."""
    process = facts.processes[node]
    nodes = facts.nodes_in(process)
    now = facts.nodes[node]
    subject = f"the process of {names_text(nodes)}"
    if now.state == "paused":
        return TroubleFinding("silent", nodes, f"{subject} is paused by a signal or a debugger", [now.because])
    blocked = facts.blocked.get(process, {})
    printed = facts.printed.get(process, ())
    threads = [] if any(FATAL in line for line in printed) else dumped_threads(printed)  # else a subprocess has crashed
    running = facts.running.get(process)
    stalls = [each for each in facts.events.get("process_stood_still", ()) if each["process"] == process]
    if stalls and time_ns(stalls[-1]) > facts.now_ns - LONG_NS and not (blocked or threads):  # it has gone on by now
        return TroubleFinding("silent", nodes, f"{subject} stood still while it was asked", [stalls[-1]["because"]])
    if now.state == "away" or not (blocked or threads or (running and not now.is_heard)):
        what = "works, but does not answer this command" if now.is_heard else "does not answer; the cause is unknown"
        finding = TroubleFinding("silent", nodes, f"{subject} {what}", [now.because, *_exhaustion(facts, process)])
        finding.host = "" if now.is_heard else facts.hosts.get(process, "")
        return finding
    finding = TroubleFinding("silent", nodes, f"{subject} is blocked", ["its stack is unknown"])
    others = [users_calls(each.calls) for each in threads if not each.is_main]
    main = [call for each in threads if each.is_main for call in users_calls(each.calls)]
    # Without the event `gil_held`, nothing says whether the loop waits.
    if threads and facts.gil_held.get(process, {}).get("loop_waits", not blocked and (any(others) or not main)):
        finding.evidence = ["C code holds the GIL, in one of these threads:"]
        stacks = others if process in facts.gil_held and any(others) else [*others, main]
        finding.evidence += [line for stack in stacks for line in stack_lines(stack)] or ["none runs code of yours"]
        return finding
    actor = blocked.get("node")
    message = blocked.get("message", "a handler or a hook")
    if blocked:
        finding.since_ns = time_ns(blocked) - blocked["blocked_ms"] * 10**6
        finding.message_id = blocked.get("message_id", "")
        finding.evidence = stack_lines(blocked["stack"]) or ["no code of yours is on its stack", now.because]
    elif threads:
        finding.evidence = ["C code holds the GIL", *stack_lines(main)]
    if running is not None:
        actor = running.actor
        finding.since_ns = finding.since_ns or running.since_ns
        for each in running.messages:
            if len(running.messages) == 1 or format_id(each.id) == finding.message_id:
                message = shortened(each.text, 60) + (f" ({each.place})" if each.place and not blocked else "")
                finding.message_id = format_id(each.id)
    if not (blocked or threads):
        finding.evidence.append(f"{actor} is in {message}, but may only wait for a thread that holds the GIL")
    elif actor:
        span = span_text(max(0, facts.now_ns - finding.since_ns))
        finding.headline = f"{actor} has blocked its process for {span}, in {message}"
        finding.victims = {each: f"shares the process {process}" for each in nodes if each != actor}
    return finding


def _exhaustion(facts: TopologyFacts, process: str) -> Iterator[str]:
    for signs in facts.vitals.get(process, [])[-1:]:
        if signs.files and signs.files_max and signs.files >= signs.files_max:
            yield f"it has {signs.files} of {signs.files_max} files open, so it can take no new connection"


def _hangs(facts: TopologyFacts) -> Iterator[TroubleFinding]:
    for actor, work in facts.work.items():
        holders = [each for each in work.handlers if each.awaits == A_THREAD and each.waited_ns >= LONG_NS]
        queued = [each for _, each in facts.in_pool_of(actor, A_FREE_THREAD)] if holders else []
        for handler in work.handlers:
            holds_up = handler in holders and any(map(is_overdue, queued))
            if not (holds_up or is_overdue(handler)) or handler in queued:  # the finding of a holder counts that one
                continue
            evidence = stack_lines(handler.stack)
            if holds_up:
                calls = counted(sum(each.count for each in queued), "call has waited", "calls have waited")
                evidence.append(f"all threads of its pool are taken: {calls} for a free one")
            if handler.is_holding:
                evidence.append(f"{actor} takes no other message meanwhile: {work.waiting} waiting")
            elif handler.has_queue:
                evidence.append(f"all places of its `concurrency` are taken: {work.waiting} waiting")
            if (handler.is_holding or handler.has_queue) and work.waiting >= LONG_MAILBOX:
                evidence += sender_lines(work)
            if _has_waited_before(handler):
                evidence.append("most of its time has gone into earlier waits, which `trace` shows")
            elif handler.target in facts.work and (laters := facts.work[handler.target].laters):
                evidence.append(f"{handler.target} has put off {laters} of its answers with self.later()")
            for writer in facts.work.get(handler.target, ActorWork()).handlers:
                if writer.is_stream:
                    evidence.append(", at ".join([f"{handler.target}: {handler_text(writer)}", *writer.stack[:1]]))
            sort: FindingSort = "wait" if handler.target or handler.awaits in (A_RESULT, A_FREE_THREAD) else "hang"
            since_ns = facts.now_ns - handler.age_ns
            headline = f"{actor}: {handler_text(handler)}"
            yield TroubleFinding(
                sort, [actor], headline, evidence, since_ns, None, handler.id, waits_for=handler.target
            )


def _laters(facts: TopologyFacts) -> Iterator[TroubleFinding]:
    for actor, work in facts.work.items():
        for laters in work.open_laters:
            if laters.age_ns >= LONG_NS and (laters.expired_ns or 0) < RECENT_NS:
                headline = f"{actor}: {laters_text(laters)}"
                evidence = [f"{actor} awaits the answer of {target} to {each}" for target, each in work.asks.items()]
                until_ns = None if laters.expired_ns is None else facts.now_ns - laters.expired_ns
                sort: FindingSort = "wait" if work.asks else "hang"
                yield TroubleFinding(
                    sort, [actor], headline, evidence, facts.now_ns - laters.age_ns, until_ns, laters.id
                )


def _floods(facts: TopologyFacts) -> Iterator[TroubleFinding]:
    refused = {
        each.get("target"): time_ns(each) for each in facts.recent("dead_letter") if each.get("reason") == "full"
    }
    full = {each["node"]: each for each in facts.recent("mailbox_full")}
    for actor in {**facts.work, **full}:
        work = facts.work.get(actor, ActorWork())
        if any((each.is_holding or each.has_queue) and is_overdue(each) for each in work.handlers):
            continue  # its senders are not to blame
        past = []
        if event := full.get(actor):
            share = f"{event['count']} of {event['waiting']} were {event['message']} from {event['largest_sender']}"
            past = [f"the mailbox of {actor} was full at {time_text(event)}: {share}"]
        is_long = work.waiting >= min(LONG_MAILBOX, max(2, work.capacity // 2))
        asker = _held_up_by_mailbox(facts, actor)
        if work.senders and (is_long or asker):
            largest = work.senders[0]
            since_ns = min((time_ns(each) for each in facts.recent("mailbox_full") if each["node"] == actor), default=0)
            most = f", most of them from {largest.sender}" if largest.count > 0.6 * work.waiting else ""
            evidence = [
                *sender_lines(work),
                *past,
                *(f"its handler of {handler_text(each)}" for each in work.handlers[:1]),
            ]
            if most:
                evidence.append(f"to learn why {largest.sender} sends them, use `trace {largest.message}`")
            headline = f"{actor} has {counted(work.waiting, 'waiting message')}{most}"
            if is_long or asker is None:
                yield TroubleFinding("flood", [actor], headline, evidence, since_ns)
            else:
                yield TroubleFinding("wait", [actor], headline, evidence, facts.now_ns - asker.age_ns, None, asker.id)
        elif past and actor in refused:
            yield TroubleFinding("flood", [actor], past[0], [], time_ns(full[actor]), refused[actor])


def _held_up_by_mailbox(facts: TopologyFacts, actor: str) -> OpenHandlers | None:
    """Return a handler that has long waited for an actor, if only the mailbox of that actor can explain it."""
    work = facts.work.get(actor, ActorWork())
    if work.laters or any(map(is_overdue, work.handlers)):
        return None
    handlers = (each for share in work.senders for each in facts.work.get(share.sender, ActorWork()).handlers)
    overdue = filter(is_overdue, handlers)
    return next((each for each in overdue if each.target == actor and not _has_waited_before(each)), None)


def _crashes(facts: TopologyFacts) -> Iterator[TroubleFinding]:
    crashes = facts.recent("process_crashed")
    explained = {each["process"] for each in crashes}
    deaths = [each | {"process": each["node"]} for each in facts.recent("death") if each["node"] not in explained]
    alike: dict[object, list[Event]] = {}
    for event in crashes + deaths:
        alike.setdefault((group_of(event["node"]), event.get("signal"), event.get("running")), []).append(event)
    for events in alike.values():
        last = events[-1]
        running = last.get("message") or last.get("running")
        unblamed = {NO_HANDLER: "while no handler ran", "unknown": "and what it ran is unknown", None: ""}
        what = f"{last.get('signal') or last['because']} {unblamed.get(running, f'in {running}')}"
        finding = _repeated(
            "crash", events, "crashed" if running else "died", what.strip(), stack_lines(last.get("stack", []))
        )
        if isinstance(last.get("memory_bytes"), int):
            finding.evidence.append(f"the process had {format_size(last['memory_bytes'])} of memory")
        if last.get("signal") in ("SIGKILL", "SIGTERM"):
            finding.evidence.append("this signal comes from outside: a person, a program, or a lack of memory")
        if len(events) > 1 and last.get("root_id") and all(each.get("root_id") == last["root_id"] for each in events):
            finding.evidence.append(f"all {len(events)} crashes belong to one request")
        finding.nodes = sorted({node for each in events for node in facts.nodes_in(each["process"])})
        yield finding


def _failures(facts: TopologyFacts) -> Iterator[TroubleFinding]:
    alike: dict[tuple[str, bool, tuple[str, ...]], list[Event]] = {}
    for event in facts.recent("failure"):
        last_traceback = str(event.get("traceback")).rpartition("Traceback (most")[2]
        calls = tuple(users_calls(reversed(calls_in(last_traceback.splitlines()))))
        is_of_another = _error_class(event) in OF_ANOTHER
        alike.setdefault((group_of(event.get("node")), is_of_another, calls), []).append(event)
    for (_, is_of_another, stack), events in alike.items():
        last = events[-1]
        error = str(last.get("error") or last["event"]).removeprefix(f"{last.get('node')}: ").partition("\n")[0]
        during = last.get("message") if last.get("where") == "handler" else last.get("where", last["event"])
        evidence = [
            f"in {during}" + (f", for the key {last['key']}" if "key" in last else ""),
            *stack_lines(list(stack[:3])),
        ]
        if _error_class(last) == class_path(AskCycle):
            yield _repeated("deadlock", events, "ran into a deadlock", error, evidence)
        else:
            yield _repeated("failed_ask" if is_of_another else "failure", events, "failed", error, evidence)


def _repeated(sort: FindingSort, events: list[Event], verb: str, what: str, evidence: list[str]) -> TroubleFinding:
    nodes = sorted({str(each.get("node")) for each in events})
    last = events[-1]
    times = f" {len(events)} times, last" if len(events) > 1 else ""
    headline = f"{names_text(nodes)} {verb}{times} at {time_text(last)}: {what}"
    spans = [(time_ns(each), time_ns(each)) for each in events]
    number = last.get("message_id", "")
    return TroubleFinding(sort, nodes, headline, evidence, time_ns(events[0]), time_ns(last), number, spans_ns=spans)


def _pauses(facts: TopologyFacts) -> Iterator[TroubleFinding]:
    stalls = [each for each in facts.recent("process_stood_still") if each["still_ms"] * 10**6 >= LONG_NS]
    stalls = [each for each in stalls if each.get("message") != A_HOOK]  # a slow start is no trouble
    longest = {each["process"]: each for each in sorted(stalls, key=lambda each: each["still_ms"])}
    for process, stall in longest.items():
        nodes = facts.nodes_in(process)
        own = [each for each in stalls if each["process"] == process]
        evidence = [stall["because"], *stack_lines(stall.get("stack", []))]
        if len(own) > 1:
            evidence.append(f"that is the longest of {len(own)} times; last it {_stall_text(own[-1])}")
        peers: dict[str, str] = {}
        for node in nodes:
            change = _leader_change(facts, node)
            if change is not None and change.old is not None and change.stall is stall and change.old["node"] == node:
                evidence.append(f"meanwhile {leader_lines(facts, node)[0]}")
                peers |= {each: "lost their leader" for each in facts.instances_of(node) if each not in nodes}
        spans = [(_start_ns(each), time_ns(each)) for each in own]
        headline = f"the process of {names_text(nodes) or process} {_stall_text(stall)}"
        number = stall.get("message_id", "")
        yield TroubleFinding(
            "pause", nodes, headline, evidence, _start_ns(own[0]), time_ns(own[-1]), number, peers, spans
        )


def _start_ns(stall: Event) -> int:
    return time_ns(stall) - int(stall["still_ms"]) * 10**6


def _stall_text(stall: Event) -> str:
    return f"stood still for {span_text(int(stall['still_ms']) * 10**6)}, until {time_text(stall)}"


def _clocks(facts: TopologyFacts) -> Iterator[TroubleFinding]:
    """Yield the jumps of clocks. A step soon after the jump of a master is told together with that jump."""
    jumps = []
    for node, event in {str(each.get("node")): each for each in facts.recent("machine_clock_jumped")}.items():
        at_ns = time_ns(event)
        headline = f"the machine's clock of {node} was set by {event.get('by')} at {time_text(event)}"
        jumps.append(TroubleFinding("clock", [node], headline, [], at_ns, at_ns))
    steps = [each for each in facts.recent("clock_stepped") if isinstance(each.get("by_ms"), float)]
    for event in {each.get("node"): each for each in steps if abs(each["by_ms"]) >= STEP_MS_MIN}.values():
        at_ns = time_ns(event)
        nodes = facts.nodes_in(event.get("process"))
        text = f"{event.get('node')} stepped the clock of {names_text(nodes)} by {event['by_ms'] / 1000:+.1f} s"
        near_ns = FOLLOWS_NS + abs(event["by_ms"]) * 1e6  # the jump has moved the time of its own event
        jump = next((each for each in jumps if abs(at_ns - each.since_ns) < near_ns), None)
        if jump is None:
            yield TroubleFinding(
                "clock", nodes, f"{text} at {time_text(event)}", [str(event.get("because"))], at_ns, at_ns
            )
        else:
            jump.nodes += nodes
            jump.evidence.append(f"then {text}")
    yield from jumps
