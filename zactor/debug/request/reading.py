"""Reads a request from the recordings and logs of a run: see `read_request`, and the structs in `model.py`."""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterator

from zactor.clocks.hlc import WALL_MASK
from zactor.debug.display.formatting import Contents
from zactor.debug.request.delays import DOUBT_NS
from zactor.debug.request.model import DelayReason, PathPart, TracedRequest
from zactor.debug.request.path import CriticalPath
from zactor.debug.request.processes import Located, RequestProcesses
from zactor.debug.request.summary import summary_of
from zactor.debug.request.tree import RequestTree
from zactor.debug.request.turns import RECORDS_BACK, SeenMessage, handler_place
from zactor.debug.runs.run_message import RunMessage
from zactor.debug.runs.trace import Traces
from zactor.debug.runs.verdicts import OLDER, OPEN_FATES
from zactor.logs.reading.runlog import Event, events_with, stamp_of
from zactor.message import format_id
from zactor.values.texts.phrases import counted

SHARED_MAX = 8
"""The most asks of other requests that get a row. Each needs a search."""

BECAUSE_MAX = 3
"""How many handlers are followed that each wait behind another."""


def read_request(traces: Traces, root: int, number: int, part_max: int = 0) -> TracedRequest:
    """Return the message `number` with its causes and effects. `root` is `traces.root_of(number)`.

    `RequestTree` explains `part_max`.
    """
    tree = RequestTree(traces, root, number, part_max)
    subject = _subject(traces.contents, tree)
    top = _line_to(tree, subject)
    request, shared = _read(traces, tree, top, subject.id)
    rows = {each.id: each for each in request.messages}
    # A client of a store sends the commands of several requests in one message, which has only one as its cause.
    if asks := [
        ask for ask, row in shared.items() if traces.contents.has_users_handler(rows[row].target, rows[row].kind)
    ]:
        for ask in asks[::-1][:SHARED_MAX]:
            message = RequestTree(traces, ask.root or ask.id, ask.id).asked
            message.effects = []
            message.note = message.note or "sent for another request, too"
            rows[shared[ask]].effects.append(message)
        request, _ = _read(traces, tree, top, subject.id)
    messages = request.messages
    if not subject.is_awaited and any(each.id in tree.cut_causes for each in messages if each.depth >= subject.depth):
        request.is_exact = False  # a tell lasts until its last effect has ended
    request.events = _events(traces, root, messages)
    request.left_out = tree.left_out
    return request


def _read(
    traces: Traces, tree: RequestTree, top: RunMessage, number: int
) -> tuple[TracedRequest, dict[SeenMessage, int]]:
    """Return a request with its path, and the asks that it has shared. The turns are read as far back as is needed."""
    messages = list(walk(top))
    first = next(index for index, each in enumerate(messages) if each.id == number)
    back = defaultdict[str, int](lambda: RECORDS_BACK[0])
    lacking: set[str] = set()
    for count in RECORDS_BACK:
        back.update(dict.fromkeys(lacking, count))
        processes = RequestProcesses(traces, tree.clock, tree.places(messages[first:]), back)
        for message in messages:
            _add_details(processes, message)
        request, path = _with_path(processes, messages, first, tree.asked.id)
        if not (lacking := _lacking(processes, request)):
            break
    return request, path.shared


def walk(top: RunMessage) -> Iterator[RunMessage]:
    """Yield each message before its effects, and set its depth. A tree may be too deep for recursion."""
    waiting = [top]
    while waiting:
        message = waiting.pop()
        yield message
        for each in reversed(message.effects):
            each.depth = message.depth + 1
            waiting.append(each)


def parents_of(messages: list[RunMessage]) -> list[int]:
    """Return the index of each message's cause, or -1."""
    last_at: dict[int, int] = {}
    parents = []
    for index, message in enumerate(messages):
        parents.append(last_at.get(message.depth - 1, -1))
        last_at[message.depth] = index
    return parents


def _subject(contents: Contents, tree: RequestTree) -> RunMessage:
    """Return the message that was asked for. For a balancer's attempt, return the request that the balancer got."""
    subject = tree.asked
    while (cause := tree.causes.get(subject)) and cause.wire == subject.wire and cause.id != subject.id:
        if not contents.forwards(cause.target, cause.wire):
            break
        # The other attempts belong to this one. The ticks that the balancer happened to start do not.
        cause.effects = [
            each for each in cause.effects if not each.is_timer or any(own.wire == cause.wire for own in walk(each))
        ]
        subject = cause
    return subject


def _line_to(tree: RequestTree, subject: RunMessage) -> RunMessage:
    """Prune the tree to a message, its causes and its effects. Return the top.

    A request may start the ticks of one of zactor's systems, which never end. Those after the request are cut off.
    """
    own = list(walk(subject))
    until_ns = max(each.end_ns or each.start_ns or 0 for each in own if each is subject or not each.is_inner)
    for message in () if subject.is_inner else own:
        late = [each for each in message.effects if each.is_inner and each.is_timer and (each.start_ns or 0) > until_ns]
        message.effects = [each for each in message.effects if each not in late] if late else message.effects
    below = subject
    while (cause := tree.causes.get(below)) is not None:
        cause.effects = [each for each in cause.effects if each is below or each.id == subject.id]
        below = cause
    below.depth = 0
    return below


def _add_details(processes: RequestProcesses, message: RunMessage) -> None:
    """Add what only a trace shows of a message: the place of its handler, the loop that has asked, and its answer."""
    contents = processes.traces.contents
    got = processes.receiver_of(message)
    message.path_ns = 0
    message.place = handler_place(contents, got.message) if got else contents.place(message.target, message.wire)
    if got and message.fate in (*OPEN_FATES, "crashed", "failed") and message.end_ns and got.turns.running is not None:
        processes.end_of(got.turns)  # lets the turn that is still running last until the end
    sent = processes.sent(message.id) or (got if got and not got.message.peer else None)
    wait = sent.turns.waits.get(message.id) if sent else None
    if sent and wait and wait.began and (asker := sent.turns.got.get((wait.owner, wait.began.actor))):
        count = bisect_right(asker.loops, wait.began.end_ns, key=lambda each: each.at_ns)
        message.loop = asker.loops[count - 1] if count else None
    if message.answer_body is not None and message.fate in ("answered", "handled"):
        kind = got.message.kind if got else message.kind
        text = contents.answer(kind, message.answer_body, (message.target, message.sender), is_error=False)
        # Within a process, only its reader's wait for items may show that a message asked for a stream.
        is_stream = message.is_stream or (sent is not None and message.id in sent.turns.streams)
        message.answer = f"a stream of {counted(int(text), 'item')}" if is_stream and text.isdigit() else text


def _lacking(processes: RequestProcesses, request: TracedRequest) -> set[str]:
    """Return the processes in which an earlier start of the reading may explain much more."""
    process_of = processes.traces.process_of
    handled = (processes.receiver_of(each) for each in request.messages if each.handled_ns and not each.is_inner)
    found = {got.turns.process for got in handled if got and got.message.began is None and got.turns.is_unsure}
    read = {turns.process for turns in processes.read.values() if turns.has_times}
    nameless = [part for part in request.parts if _is_nameless(part) and process_of(part.node) in (*read, "")]
    unknown_ns = sum(part.end_ns - part.start_ns for part in nameless)
    if unknown_ns > max(DOUBT_NS, (request.end_ns - request.start_ns) // 5):
        rows = {part.row for part in nameless}
        messages = [each for each in request.messages if each.id in rows]
        found |= {process_of(part.node) for part in nameless}
        found |= {each for message in messages for each in (message.process, process_of(message.sender))}
    return found & {turns.process for turns in processes.read.values() if turns.start != (0, 0)}


def _is_nameless(part: PathPart) -> bool:
    return part.sort == "unknown" or part.is_unread


def _with_path(
    processes: RequestProcesses, messages: list[RunMessage], first: int, asked: int
) -> tuple[TracedRequest, CriticalPath]:
    subject = messages[first]
    parents = parents_of(messages)
    summary = summary_of(subject)
    line = [messages.index(summary.last)]
    while line[-1] > first:
        line.append(parents[line[-1]])
    start_ns = summary.start_ns
    end_ns = summary.end_ns
    rows = {each.id: message.id for message in messages[first:] for each in (message, *message.tries)}
    path = CriticalPath(processes, start_ns, end_ns, subject.id, rows)
    effect = None
    is_older = not all(turns.has_times for turns in processes.read.values())
    for index in () if is_older else line:
        _follow(processes, path, messages[index], effect, start_ns)
        effect = messages[index]
    path.add(start_ns, "unknown", "" if is_older else subject.target, detail=OLDER if is_older else "")
    spent: Counter[int] = Counter()
    for part in path.parts:
        spent[part.row] += part.end_ns - part.start_ns
    for index in (*line, *range(first, len(messages))):  # of a published message, the copy on the path comes first
        messages[index].path_ns += spent.pop(messages[index].id, 0)
    for index in reversed(range(1, len(messages))):
        messages[parents[index]].path_ns += messages[index].path_ns
    reasons = _reasons(processes, path, BECAUSE_MAX)
    request = TracedRequest(messages, subject, asked, start_ns, end_ns, path.parts[::-1], reasons, [])
    request.is_exact = summary.is_exact and not is_older
    request.outcome = summary.outcome
    request.uncounted = _uncounted(processes, request, processes.receiver_of(subject))
    return request, path


def _uncounted(processes: RequestProcesses, request: TracedRequest, got: Located | None) -> DelayReason | None:
    """Return the longest way of a request that may be only the difference of two clocks."""
    subject = request.subject
    ways = [
        (abs(shift_ns), f"to or from the host {host}") for host, shift_ns in processes.clock.guessed.items() if host
    ]
    ways += [(abs(processes.clock.guessed.get("", 0)), "to or from this host")]
    if got and got.message.stamp and processes.traces.trial is None and processes.sent(subject.id) is None:
        ways.append((request.start_ns - (got.message.stamp & WALL_MASK), f"to {subject.target}"))
    span_ns, way = max(ways)
    detail = f"not counted; the way {way} was slow, or the clocks differ"
    return DelayReason(span_ns, PathPart("unknown", 0, span_ns, subject.id, "", detail=detail)) if span_ns > 0 else None


def _follow(
    processes: RequestProcesses, path: CriticalPath, message: RunMessage, effect: RunMessage | None, floor_ns: int
) -> None:
    """Explain a message up to its end, or up to the turn in which it has sent `effect`."""
    floor_ns = max(floor_ns, message.start_ns or 0)
    got = processes.receiver_of(message)
    sent = processes.sent(message.id)
    if effect is None and sent is not None and (got is None or sent.message.is_ask):
        path.asked(*sent, floor_ns)
    elif got is not None:
        answer = got.turns.answer_to(got.message)
        if effect is not None:
            turn = got.turns.sender_of(effect.id)
        elif got.message.is_ask:
            turn = answer.turn if answer else None
        else:
            turn = got.message.last_turn
        if turn is None and answer is None and got.turns.now_ns < path.now_ns:
            path.after_end(got.turns, floor_ns, message.target)
        path.served(got, floor_ns, turn)
    path.gap(floor_ns, message.target)


def _reasons(processes: RequestProcesses, path: CriticalPath, depth_left: int) -> list[DelayReason]:
    groups: dict[tuple[str, ...], list[PathPart]] = {}
    for part in path.parts:
        handler = (part.message.name, part.message.node) if part.message else ()
        is_small_way = part.sort == "way" and part.end_ns - part.start_ns <= DOUBT_NS
        key = (part.sort,) if is_small_way else (part.sort, part.node, part.detail, part.line, *handler)
        groups.setdefault(key, []).append(part)
    reasons = sorted(map(_summed, groups.values()), key=lambda reason: -reason.span_ns)
    for reason in reasons[:1] if depth_left else ():
        part = reason.part
        blocker = path.blockers.get((part.message.id, part.node)) if part.message and part.sort == "mailbox" else None
        if blocker is not None:
            inner = CriticalPath(processes, part.start_ns, part.end_ns, part.row, {})
            ended = blocker.message.ended
            inner.handled(blocker, part.start_ns, ended if ended and ended.at_ns <= part.end_ns else None)
            found = _reasons(processes, inner, depth_left - 1)
            if found and 2 * found[0].span_ns > part.end_ns - part.start_ns > reason.span_ns // 20:
                reason.because = found[0]
    return reasons


def _summed(parts: list[PathPart]) -> DelayReason:
    longest = max(parts, key=lambda part: part.end_ns - part.start_ns)
    reason = DelayReason(sum(part.end_ns - part.start_ns for part in parts), longest)
    spent: Counter[int] = Counter()
    senders: Counter[str] = Counter()
    for part in parts:
        if part.message is not None:
            spent[part.message.id] += part.end_ns - part.start_ns
            senders[part.message.sender] += part.end_ns - part.start_ns
    if longest.message is None:
        reason.count = len({part.node for part in parts})
    elif spent[longest.message.id] < 0.9 * reason.span_ns:  # else the others are not worth a word
        reason.count = len(spent)
        ((sender, its_ns),) = senders.most_common(1)
        reason.sender = sender if 2 * its_ns > reason.span_ns else ""
    return reason


def _events(traces: Traces, root: int, messages: list[RunMessage]) -> list[Event]:
    ids = {format_id(each.id) for message in messages for each in (message, *message.tries)}
    found = []
    for content in traces.logs():
        for event in events_with(content, f'"root_id":"{format_id(root)}"'.encode()):
            if event.get("level") in ("warning", "error") and str(event.get("message_id")) in ids:
                found.append(event)
    return sorted(found, key=stamp_of)
