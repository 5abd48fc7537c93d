"""The log of a member's elections, which stays short while a majority is away.

A member without a majority runs for leader several times a second, for as long as the others are away. Each attempt
logs the same events, which would push the cause out of the log. So only the first attempts since the last leader are
logged as usual, and then each doubling of their number. The events of the other attempts have the level debug.

A voter likewise logs each vote or promise that it gives or refuses, unless the event only repeats the last one for that
candidate. After `LOUD_ANSWERS` in a row for one candidate, most of these events have the level debug, too.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from zactor.replication.members.identity import node_of

if TYPE_CHECKING:
    from zactor.actor import Actor

LOUD_ATTEMPTS = 8
"""This many attempts in a row are logged. An election among members that all run needs two or three."""

LOUD_ANSWERS = LOUD_ATTEMPTS
"""This many votes or promises in a row are logged for each candidate."""

ROW_GAP_NS = 10_000_000_000
"""A pause of this length ends a row of answers. A Paxos acceptor may never learn that an election has ended."""


class VoterReason(NamedTuple):
    """Why a voter gives or refuses its vote or promise, and the rule that says so."""

    is_granted: bool
    because: str
    rule: str


# The events of `nodes/raft/actions.py` and `nodes/paxos/actions.py`. An answer has the field `to`, the candidate.
_ANSWERS = ("vote_granted", "vote_refused", "promise_given", "promise_refused")
_ATTEMPT_BEGINS = ("became_pre_candidate", "became_scout")
_DURING_ATTEMPT = (*_ATTEMPT_BEGINS, "became_candidate", "became_follower", "preempted")


class ElectionLog:
    """Logs the events of a Raft or Paxos core for its member, and counts the attempts that have found no leader."""

    def __init__(self, member: Actor) -> None:
        self._member = member
        self._attempts = 0
        self._answers: dict[str, tuple[int, int]] = {}  # by the candidate's node: how many in a row, and until when
        self._last_answers: dict[str, dict[str, object]] = {}  # by the candidate's node

    def note(self, event: str, fields: dict[str, object]) -> None:
        """Log an event of the core. After `LOUD_ATTEMPTS`, an event of an attempt has the field `attempts`."""
        if event in _ANSWERS:
            self._note_answer(event, fields)
            return
        if event == "became_leader" or (event == "became_follower" and fields["leader"]):
            self._answers.clear()
            self._attempts = 0
        elif event in _ATTEMPT_BEGINS:
            self._attempts += 1
        log = self._member.log
        if self._attempts <= LOUD_ATTEMPTS or event not in _DURING_ATTEMPT:
            log.info(event, **fields)
        elif self._attempts.bit_count() == 1:
            log.info(event, **fields, attempts=self._attempts)
        else:
            log.debug(event, **fields, attempts=self._attempts)

    def _note_answer(self, event: str, fields: dict[str, object]) -> None:
        candidate = node_of(str(fields["to"]))
        fields = fields | {"to": candidate}
        if self._last_answers.get(candidate) == fields:
            return
        self._last_answers[candidate] = fields
        now_ns = self._member.now_ns()
        before, last_ns = self._answers.get(candidate, (0, now_ns))
        count = before + 1 if now_ns - last_ns < ROW_GAP_NS else 1
        self._answers[candidate] = (count, now_ns)
        if count <= LOUD_ANSWERS:
            self._member.log.info(event, **fields)
        elif count.bit_count() == 1:
            self._member.log.info(event, **fields, answers=count)
        else:
            self._member.log.debug(event, **fields, answers=count)
