"""The log of a member's elections, which stays short while a majority is away.

A member without a majority runs for leader several times a second, for as long as the others are away. Each attempt
logs the same events, which would push the cause out of the log. So only the first attempts since the last leader are
logged as usual, and then each doubling of their number. The events of the other attempts have the level debug.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from .former_rules import replays_rules_of_0_3

if TYPE_CHECKING:
    from zactor.actor import Actor

LOUD_ATTEMPTS = 8
"""This many attempts in a row are logged. An election among members that all run needs two or three."""

_ATTEMPT_BEGINS = ("became_pre_candidate", "became_scout")
_DURING_ATTEMPT = (*_ATTEMPT_BEGINS, "became_candidate", "became_follower", "preempted")


class ElectionLog:
    """Logs the events of a Raft or Paxos core for its member, and counts the attempts that have found no leader."""

    def __init__(self, member: Actor) -> None:
        self._member = member
        self._attempts = 0

    def note(self, event: str, fields: dict[str, object]) -> None:
        """Log an event of the core. After `LOUD_ATTEMPTS`, an event of an attempt has the field `attempts`."""
        if event == "became_leader" or (event == "became_follower" and fields["leader"]):
            self._attempts = 0
        elif event in _ATTEMPT_BEGINS:
            self._attempts += 1
        log = self._member.log
        if self._attempts <= LOUD_ATTEMPTS or event not in _DURING_ATTEMPT or replays_rules_of_0_3(self._member.disk):
            log.info(event, **fields)
        elif self._attempts.bit_count() == 1:
            log.info(event, **fields, attempts=self._attempts)
        else:
            log.debug(event, **fields, attempts=self._attempts)
