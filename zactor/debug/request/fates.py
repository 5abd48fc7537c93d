"""Decides the fate of a message, from its hop and from the turns at both of its ends. `traced_message` does."""

from __future__ import annotations

from zactor.debug.blame import ROUTINE_ERRORS, is_refusal
from zactor.debug.formatting import short_name
from zactor.debug.hops import Hop, encoded_body, wall_ns_of
from zactor.debug.request.model import Fate, TracedMessage
from zactor.debug.request.processes import ROUNDING_NS, Located, ProcessEnd, RequestProcesses, handler_place
from zactor.debug.request.turns import SeenAnswer, SeenWait
from zactor.errors import ActorFailed, AskCancelled, AskTimeout, DeadlineExceeded, NotBegun
from zactor.values.phrases import counted

CANCELLATIONS = (AskCancelled.wire, NotBegun.wire)
TIMEOUTS = (AskTimeout.wire, DeadlineExceeded.wire)


def receiver_of(processes: RequestProcesses, hop: Hop) -> Located | None:
    """Return a message at its receiver. For an entity, return the last attempt that arrived."""
    found = (processes.received(each.id, each.target) for each in reversed(hop.tries or [hop]))
    return next(filter(None, found), None)


def traced_message(processes: RequestProcesses, hop: Hop, depth: int) -> TracedMessage:
    """Return a message with its fate, its answer and its times."""
    contents = processes.traces.contents
    got = receiver_of(processes, hop)
    sent = processes.sent(hop.id) or (processes.origin(got) if got and not got.message.peer else None)
    wait = sent.turns.waits.get(hop.id) if sent else None
    if sent and wait:
        sent.turns.read_while(lambda: wait.settled is None)
    given = got.turns.answer_to(got.message) if got else None
    answer = (wait.answer if wait else None) or given  # the asker's result counts, even a timeout before the answer
    end = None
    if got and given is None and _is_unfinished(got):
        end = processes.end_of(got.turns)
    elif got is None and sent and answer is None and (hop.is_ask or hop.is_under_way):
        end = processes.end_of(sent.turns)
    traced = TracedMessage(hop, depth, *_fate(hop, got, answer, end))
    if answer is not None and answer.error is None and not hop.is_kept:
        kind = got.message.kind if got else hop.wire
        traced.answer = contents.answer(kind, encoded_body(answer.body), (hop.target, hop.sender), is_error=False)
        if traced.answer.isdigit() and _is_stream(hop, sent):
            traced.answer = f"a stream of {counted(int(traced.answer), 'item')}"
    traced.error = answer.error[0] if answer and answer.error else hop.error
    traced.place = handler_place(contents, got.message) if got else contents.place(hop.target, hop.wire)
    traced.is_inner = contents.is_inner(hop.sender, hop.target, hop.wire)
    traced.start_ns = _start_ns(processes, hop, sent, got)
    if traced.start_ns is not None and (end_ns := _end_ns(got, wait, given, end)) is not None:
        traced.end_ns = max(traced.start_ns, end_ns)
    return traced


def _is_stream(hop: Hop, sent: Located | None) -> bool:
    """Return whether a message asked for a stream. Within a process, only its reader's wait for items may show that."""
    return hop.is_stream or (sent is not None and hop.id in sent.turns.streams)


def _is_running(got: Located) -> bool:
    return got.turns.has_times and (got.message.batch or got.message).id in (got.turns.running or ())


def _is_unfinished(got: Located) -> bool:
    message = got.message
    return _is_running(got) or (message.dropped_ns is None and (message.is_ask or message.last_turn is None))


def _fate(hop: Hop, got: Located | None, answer: SeenAnswer | None, end: ProcessEnd | None) -> tuple[Fate, str]:
    error, text = answer.error if answer and answer.error else (hop.error, hop.failure)
    is_repeated = hop.is_kept and not hop.came
    has_raised = bool(hop.failure) and hop.error in ("", ActorFailed.wire)
    if got and end and end.crash and error not in TIMEOUTS and not has_raised:
        return "crashed", f"{got.turns.process} died {_moment(got)}: {end.crash}"
    if error in CANCELLATIONS:
        return "cancelled", ""
    if hop.lost and (answer is None or answer.error) and error not in TIMEOUTS:
        return "lost", hop.lost
    if error in ROUTINE_ERRORS:
        return "answered", hop.remark or f"{ROUTINE_ERRORS[error]}: {text}"
    if is_refusal(error) or (hop.refusal and hop.failure in ("", hop.refusal)):
        return "refused", hop.refusal or text
    if error in TIMEOUTS and not is_repeated:
        return "failed", f"{short_name(error)}: no answer in time"
    if text and not is_repeated:
        return "failed", hop.failure if has_raised or not error else _with_name(error, text)
    if is_repeated and not hop.is_uncovered:
        return "waiting", "not delivered yet: its sender keeps it"
    if answer is not None or hop.answered_ns is not None:
        return "answered" if hop.is_ask and not hop.is_kept else "handled", _after_handler(hop)
    if hop.attempts == 0:
        return "waiting", "not delivered: its shard had no leader"
    if got is None:
        return "waiting" if hop.is_under_way else "unknown", hop.remark
    return _fate_without_answer(hop, got, end)


def _after_handler(hop: Hop) -> str:
    """Return the remark on a handled message. If the hop lacks the turn, its remark only says so."""
    return "" if hop.handled_ns is None else hop.remark


def _with_name(error: str, text: str) -> str:
    return text if error == ActorFailed.wire else f"{short_name(error)}: {text}"


def _fate_without_answer(hop: Hop, got: Located, end: ProcessEnd | None) -> tuple[Fate, str]:
    message = got.message
    if message.is_cancelled:
        is_late = (message.deadline_ns or 0) <= (message.dropped_ns or 0) + ROUNDING_NS
        return ("failed", "no answer before its deadline") if is_late else ("cancelled", "")
    if message.is_abandoned:
        return "lost", "a restart of its actor has ended its handler"
    if message.dropped_ns is not None:
        return "lost", "it came, and was dropped"
    if not _is_unfinished(got) or (message.entity and not hop.is_ask and not _is_running(got)):
        return "handled" if got.turns.has_times else "unknown", _after_handler(hop)
    if end is None or not end.is_running:
        return "unknown", hop.remark or f"the recording of {got.turns.process} does not show its end"
    return ("waiting", "in the mailbox") if message.began is None else ("running", "")


def _moment(got: Located) -> str:
    if not got.turns.has_times:
        return "before it had ended"
    if not _is_running(got):
        return "while this handler waited" if got.message.began else "before it began this message"
    count = len(set(got.turns.running or ()))
    return "in this handler" if count == 1 else f"in one of {count} handlers of this turn"


def _start_ns(processes: RequestProcesses, hop: Hop, sent: Located | None, got: Located | None) -> int | None:
    if sent and not hop.is_timer and (turn := sent.turns.sender_of(hop.id)):
        began = got.message.began if got else None
        return min(turn.end_ns, began.at_ns) if began else turn.end_ns
    if got is None:
        return hop.sent_ns or hop.handled_ns
    message = got.message
    if message.frame_ns is None:
        return message.began.at_ns if message.began else None
    if processes.traces.trial is not None:  # a simulated clock is wrong on purpose
        return message.frame_ns
    return min(message.frame_ns, hop.sent_ns or wall_ns_of(message.stamp))


def _end_ns(got: Located | None, wait: SeenWait | None, given: SeenAnswer | None, end: ProcessEnd | None) -> int | None:
    if wait and wait.settled:
        return wait.settled.at_ns
    if given is not None:
        return given.frame_ns
    if end is not None:
        return end.at_ns
    if got is None:
        return None
    last = got.message.last_turn
    if got.message.dropped_ns is not None or last is None:
        return got.message.dropped_ns
    return last.end_ns
