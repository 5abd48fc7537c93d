"""Joins the sightings of a message at its two ends, adds what the log knows, and stores its fate.

A message has an id that is unique in the run, and an answer has the id of its ask. A published message has one
`RunMessage` for each subscriber. A message to an entity travels as attempts, which have their own ids and the message
as their cause. Every tool gets its messages from `MessageJoin`, and only this file calls `verdict_of`.
"""

from __future__ import annotations

import contextlib
from collections.abc import Container, Iterable, Iterator
from operator import attrgetter
from typing import NamedTuple

from zactor.debug.display.formatting import unwrap
from zactor.debug.display.plain import decoded
from zactor.debug.request.arrival import ROUNDING_NS
from zactor.debug.runs.run_message import RunMessage
from zactor.debug.runs.sightings import Sighting
from zactor.debug.runs.trace import Traces
from zactor.debug.runs.verdicts import OLDER, MessageFacts, Stage, verdict_of
from zactor.errors import UserError
from zactor.logs.reading.blame import TIMEOUTS, batch_size, is_in_hook
from zactor.logs.reading.runlog import Event, time_ns
from zactor.message import BUILT_IN, parse_id
from zactor.recording import scan as rows
from zactor.values.texts.event_names import TRUE_NS
from zactor.values.texts.phrases import span_text

EVENTS = ("dead_letter", "handler_failed", "handler_cut_off", "refused", "process_crashed")
"""The log events that say how a message has ended."""

DUE = f"{BUILT_IN}Due"
"""The wire name of a durable actor's timer whose recording has only the name of the message."""


class _Attempt(NamedTuple):
    """A router's attempt: either of its sightings, that of its sender, and that of its receiver."""

    seen: Sighting
    sent: Sighting | None
    got: Sighting | None


class MessageJoin:
    """Makes the messages of a run from their sightings. `logged` has the events that name a message, by its id."""

    def __init__(self, traces: Traces) -> None:
        self._traces = traces
        self._is_inner = traces.contents.is_inner
        self.logged: dict[int, list[Event]] = {}
        for name in EVENTS:
            for event in traces.logged(name):
                for number in event.get("batch_ids") or [event.get("id" if name == "dead_letter" else "message_id")]:
                    with contextlib.suppress(UserError):  # no message was being handled
                        self.logged.setdefault(parse_id(str(number)), []).append(event)

    @property
    def dead_roots(self) -> set[int]:
        """The roots of the dead letters that the log names."""
        return {parse_id(event["root"]) for event in self._traces.logged("dead_letter") if "root" in event}

    def messages(self, sightings: Iterable[Sighting], roots: Container[int] = ()) -> list[RunMessage]:
        """Return the messages of some sightings, and the dead letters of some `roots` that only the log has.

        Give both ends of each message, if they are recorded, and all attempts of a message to an entity.
        """
        senders: dict[tuple[int, str], Sighting] = {}
        receivers: dict[tuple[int, str], Sighting] = {}
        for seen in sightings:
            row = seen.row
            side = senders if row.flags & rows.LEFT else receivers
            key = row.id, seen.scan.names[row.target]
            if key not in side or _progress(side[key]) <= _progress(seen):  # a frame may be sent again
                side[key] = seen
        found = []
        routed: dict[int, Sighting] = {}
        attempts: dict[int, list[_Attempt]] = {}
        for key, seen in (senders | receivers).items():
            if seen.row.flags & rows.ATTEMPT:
                attempts.setdefault(seen.row.cause, []).append(_Attempt(seen, senders.get(key), receivers.get(key)))
            elif seen.row.flags & rows.FOR_ENTITY:
                routed[seen.row.id] = seen
            else:
                found.append(self._decided(self._described(seen), senders.get(key), receivers.get(key)))
        found += (self._to_entity(each, routed.get(each), attempts.get(each, [])) for each in {*routed, *attempts})
        dead = (each for each in self._dead_letters(roots) if each.id not in routed and each.cause not in attempts)
        return found + [
            each for each in dead if (key := (each.id, each.target)) not in senders and key not in receivers
        ]

    def _described(self, seen: Sighting) -> RunMessage:
        """Return a message with what both of its ends know. An envelope is replaced by the message inside."""
        row = seen.row
        names = seen.scan.names
        kind = names[row.kind]
        sender = names[row.sender]
        target = names[row.target]
        message = RunMessage(row.id, row.cause, row.root, kind, sender, target, body=seen.body)
        message.is_inner = self._is_inner(sender, target, kind)
        message.is_timer = row.flags & rows.TIMER != 0
        if row.flags & rows.ASK:
            message.is_ask = True
            message.is_awaited = not row.flags & (rows.KEPT | rows.JOB)
            message.is_stream = row.flags & rows.STREAM != 0
        if row.kind in seen.scan.envelopes and (inner := unwrap(kind, seen.body or b"")) is not None:
            message.kind = inner.wire + inner.mark
            message.body = inner.body
        elif kind == DUE and seen.body:
            message.kind = decoded(seen.body)[0]
            message.body = None
        return message

    def _to_entity(self, number: int, routed: Sighting | None, attempts: list[_Attempt]) -> RunMessage:
        """Return a message to an entity. Clients are not recorded, so theirs are known only from the attempts."""
        attempts.sort(key=lambda each: each.seen.row.id)
        tries = tuple(self._decided(self._described(seen), sent, got) for seen, sent, got in attempts)
        first = routed or attempts[0].seen
        message = self._described(first)
        message.id = number
        message.tries = tries
        if routed is None:
            message.cause = 0 if number == message.root else message.root
            message.target = message.target.partition("/")[0] + first.scan.names[first.row.place]
        elif tries:  # only a frame has the mark of the layout, and the whole of a large body
            message.kind = tries[0].kind
            message.body = tries[0].body
        got = next((each.got for each in reversed(attempts) if each.got), None)
        self._decided(message, routed, got, attempts[-1].sent if attempts else None)
        if routed is None:
            message.start_ns = message.sent_ns = tries[0].start_ns
        return message

    def _dead_letters(self, roots: Container[int]) -> Iterator[RunMessage]:
        trial = self._traces.trial
        for event in self._traces.logged("dead_letter") if roots else ():
            if "root" in event and (root := parse_id(event["root"])) in roots:
                cause = parse_id(event["cause"]) if event.get("cause") else 0
                message = RunMessage(
                    parse_id(event["id"]), cause, root, event["message"], event["sender"], event["target"]
                )
                message.is_inner = self._is_inner(message.sender, message.target, message.kind)
                message.is_ask = message.is_awaited = event.get("is_ask") is True
                message.start_ns = message.sent_ns = time_ns(event) if trial is None else trial.wall_ns + event[TRUE_NS]
                yield self._decided(message, None, None)

    # --- the facts of one message
    def _decided(
        self, message: RunMessage, sent: Sighting | None, got: Sighting | None, attempt: Sighting | None = None
    ) -> RunMessage:
        """Give a message its times and its fate. `attempt` is the sender's view of the last attempt for an entity."""
        seen = sent or got
        flags = seen.row.flags if seen else 0
        facts = MessageFacts("sent", message.is_ask, flags & rows.KEPT != 0)
        if got is not None and got.row.flags & rows.DEAD:
            facts.dead_letter = "it came, and was dropped"
        if self.logged:
            self._add_logged(message, facts, got)
        if facts.is_kept and facts.dead_letter and not message.tries:
            got = None  # only the attempt that is handled counts
        asker = sent or (got if got and not got.row.flags & rows.FAR else None)
        self._add_times(message, sent, got)
        if (message.is_ask or message.tries) and (got is not None or not facts.is_kept):
            self._add_answer(message, facts, [each for each in (asker, attempt, got) if each])
        if asker is not None and asker.row.settled:
            message.end_ns = message.answered_ns = asker.scan.clock(asker.row.settled)
        if facts.stage != "answered" or facts.error:
            if got is None:
                self._add_way(message, facts, attempt or sent)
            else:
                self._add_progress(message, facts, got)
        if got is not None and message.is_ask and got.row.flags & rows.FAR:
            self._add_deadline(message, facts, got, is_settled=bool(asker and asker.row.settled))
        if message.start_ns is not None and message.end_ns is not None:
            message.end_ns = max(message.start_ns, message.end_ns)
        message.fate, message.note = verdict_of(facts)
        message.error = facts.error
        message.failure = facts.failure
        message.dead_letter = facts.dead_letter
        if message.fate == "failed" and message.is_wasted:
            message.note += f"; the answer came {span_text(message.late_ns)} too late"
        elif message.fate in ("answered", "handled"):
            message.note = message.note or message.hook_failure
        return message

    def _add_logged(self, message: RunMessage, facts: MessageFacts, got: Sighting | None) -> None:
        last = message.tries[-1].id if message.tries else message.id
        for number in {message.id, got.row.id if got else last}:
            for event in self.logged.get(number, ()):
                name = event["event"]
                node = event.get("target" if name == "dead_letter" else "node")
                if not message.is_ask and not message.tries and not message.is_timer and node != message.target:
                    continue  # it concerns another subscriber
                error = str(event.get("error", ""))
                if name == "dead_letter":
                    facts.dead_letter = event["reason"]
                elif name == "handler_cut_off":
                    facts.dead_letter = "a stop has cut off its handler"
                elif name == "refused":
                    # Only the event of an asker has `by`. A client's tell to an entity travels as an ask.
                    facts.refusal = "" if "by" in event and not facts.is_kept else error
                elif name == "process_crashed":
                    facts.crash = "" if got else f"{event['process']} died in this handler: {event['because']}"
                elif is_in_hook(event):
                    message.hook_failure = "" if facts.failure else f"then {event['where']} failed: {error}"
                else:
                    facts.failure = f"its batch of {batch_size(event)}: {error}" if batch_size(event) > 1 else error

    def _add_times(self, message: RunMessage, sent: Sighting | None, got: Sighting | None) -> None:
        seen = sent if sent and sent.start else got
        if seen is not None and seen.start:
            is_unrecorded = seen is got and not seen.row.framed and self._traces.is_switched_off(message.sender)
            message.start_ns = seen.scan.clock((is_unrecorded and seen.row.handled) or seen.start)
        if sent is not None or (got is not None and got.row.framed):
            message.sent_ns = message.start_ns
        if got is not None:
            message.process = got.scan.process
            if got.row.handled:
                message.handled_ns = got.scan.clock(got.row.handled)
                message.start_ns = min(message.handled_ns, message.start_ns or message.handled_ns)

    def _add_answer(self, message: RunMessage, facts: MessageFacts, views: list[Sighting]) -> None:
        """Take the first result of these views. So the asker's result counts, even a timeout before the answer."""
        for seen in views:
            if seen.row.answer:
                facts.stage = "answered"
                is_timed = seen.row.flags & rows.LEFT or not self._traces.is_switched_off(message.target)
                if is_timed:
                    message.end_ns = message.answered_ns = seen.scan.clock(seen.row.settled or seen.row.answered)
                message.answer_body = None if facts.is_kept else seen.answer
                if seen.error is not None:
                    facts.error, text = seen.error
                    is_logged = facts.failure.startswith("its batch of ") and facts.error not in TIMEOUTS
                    facts.failure = facts.failure if is_logged else text
                return
        if views and views[0].row.settled:  # the frame with the answer was too large to be recorded
            facts.stage = "answered"

    def _add_way(self, message: RunMessage, facts: MessageFacts, sent: Sighting | None) -> None:
        """Add the facts of a message that no recording shows to have arrived."""
        if facts.stage == "answered" or sent is None:
            return
        traces = self._traces
        row = sent.row
        process = traces.process_of(sent.scan.names[row.target])
        left_ns = sent.scan.clock(row.framed or row.sent)
        if not row.flags & rows.FAR:
            facts.stage = "leaderless" if row.flags & rows.FOR_ENTITY else "unsent"
        if traces.trial is not None:
            facts.is_simulated = True
            facts.goes_on = not row.framed or row.id in traces.trial.in_flight.get(process, ())
        else:
            facts.goes_on = traces.is_running and (not row.framed or traces.times.restarted_ns(process) <= left_ns)
        if facts.stage == "sent" and not facts.dead_letter:
            unrecorded = f"{message.target or 'its receiver'} is not recorded"
            facts.gap = traces.times.gap_at(process, left_ns, is_over=not facts.goes_on) if process else unrecorded
        if message.end_ns is None and facts.crash:
            ids = (each.id for each in (message, *message.tries))
            message.end_ns = max(time_ns(event) for number in ids for event in self.logged.get(number, ()))
        elif message.end_ns is None and (message.is_ask or facts.goes_on) and sent.scan.end is not None:
            message.end_ns = sent.scan.end.at_ns

    def _add_progress(self, message: RunMessage, facts: MessageFacts, got: Sighting) -> None:
        """Add how far a message without a good answer has got at its receiver, and what has become of that process."""
        row = got.row
        scan = got.scan
        stage = self._stage(message, got)
        if facts.stage != "answered":
            facts.stage = stage
        if stage not in ("queued", "begun"):
            if message.end_ns is None and (ended := got.restart if stage == "abandoned" else row.ended):
                message.end_ns = scan.clock(ended)
            if stage == "returned" and not scan.has_times:
                facts.gap = OLDER
            elif stage == "returned" and scan.clock(row.handled) < self._traces.times.logged_since_ns(scan.process):
                facts.gap = f"only the log of {scan.process} could show a failure, and it lacks that time"
        elif self._traces.is_switched_off(scan.names[row.target]):
            facts.gap = f"{message.target} has `record: off`"
        elif row.flags & rows.UNSURE:
            facts.gap = "its turn was not read"
        elif (end := scan.end) is None:
            facts.gap = (
                f"the recording of {scan.process} {'is damaged' if scan.is_damaged else 'does not show its end'}"
            )
        else:
            facts.goes_on = end.is_running
            facts.is_simulated = self._traces.trial is not None
            facts.crash = end.crash and f"{scan.process} died {_moment(got)}: {end.crash}"
            message.end_ns = message.end_ns or end.at_ns

    def _stage(self, message: RunMessage, got: Sighting) -> Stage:
        """Return how far a message has got at its receiver, whatever its asker has seen."""
        row = got.row
        is_local = not row.flags & rows.FAR
        if row.answered:
            return "answered"
        if row.flags & rows.CANCELLED:
            return "cancelled"
        if row.flags & (rows.DEAD | rows.WITHDRAWN):
            return "dropped"
        if not row.ended:
            return "abandoned" if got.restart else "begun" if row.handled else "queued"
        # No recording has the answer if the asker is not recorded or is gone. A router's own results are not recorded.
        is_unheard = got.has_lost_asker or (row.flags & rows.ATTEMPT and not message.tries)
        is_unheard = is_local and (is_unheard or self._traces.is_switched_off(message.sender))
        if message.is_ask and not is_unheard and not row.settled:
            return "abandoned" if got.restart else "begun"  # the handler has left its answer for later
        return "returned"

    def _add_deadline(self, message: RunMessage, facts: MessageFacts, got: Sighting, *, is_settled: bool) -> None:
        """Add whether the deadline of an asker has passed, if its own result is not recorded."""
        row = got.row
        clock = got.scan.clock
        end_ns = message.end_ns
        if end_ns is not None and not is_settled:
            deadline_ns = clock((row.framed if row.flags & rows.RENEWED else got.start) + row.time_left)
            # A cancel at the deadline has the time of its turn.
            if deadline_ns <= end_ns + (ROUNDING_NS if row.flags & rows.CANCELLED else 0):
                facts.has_expired = True
                message.end_ns = deadline_ns
                # The answer of a handler that has outlasted its client is in no recording.
                has_outlasted = row.ended and clock(row.ended) > deadline_ns
                message.late_ns = max(0, (clock(row.ended) if has_outlasted else end_ns) - deadline_ns)
            facts.may_have_expired = deadline_ns - got.doubt_ns <= end_ns
        if row.answered and message.end_ns is not None and (facts.has_expired or facts.error in TIMEOUTS):
            message.late_ns = max(0, clock(row.answered) - message.end_ns)
            # With a timeout, the receiver has only passed on the end of the same deadline.
            message.is_wasted = bool(message.late_ns and row.handled and not (got.error and got.error[0] in TIMEOUTS))


def link_effects(messages: list[RunMessage]) -> dict[RunMessage, RunMessage]:
    """Fill the `effects` of messages, in the order of their ids. Return the cause of each message that has one here.

    The effect of an attempt becomes that of its message to an entity.
    """
    by_id = {each.id: message for message in messages for each in (message, *message.tries)}
    copies = {(each.id, each.target): each for each in messages if by_id[each.id] is not each}
    effects: dict[RunMessage | None, list[RunMessage]] = {}
    for message in sorted(messages, key=attrgetter("id", "target")):
        cause = copies.get((message.cause, message.sender)) or by_id.get(message.cause)
        effects.setdefault(None if message.id == message.root else cause, []).append(message)
    causes = {}
    reached = effects.get(None, [])
    for cause in reached:  # from the top down, since damage may make a circle of causes
        cause.effects = effects.get(cause, [])
        reached += cause.effects
        for message in cause.effects:
            message.cause = cause.id
            causes[message] = cause
    return causes


def _progress(seen: Sighting) -> tuple[bool, bool, int]:
    row = seen.row
    return bool(row.answer), bool(row.handled), row.framed


def _moment(got: Sighting) -> str:
    scan = got.scan
    if not scan.has_times:
        return "before it had ended"
    if got.row.id not in scan.running:
        return "while this handler waited" if got.row.handled else "before it began this message"
    return "in this handler" if len(scan.running) == 1 else f"in one of {len(scan.running)} handlers of this turn"
