"""The report of bugs in a user's policy: a log event for each bug, and an early warning while bugs are recent."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING

from zactor.account.plugin_bugs import note_bug
from zactor.errors import ActorFailed
from zactor.message import Message

from .log_limit import should_log
from .workers import SECOND_NS

if TYPE_CHECKING:
    from zactor.actor import Actor

WARNED_NS = 60 * SECOND_NS
"""The time for which a bug of the policy stays among the early warnings."""


class PolicyBugIsOld(Message[None]):
    """A timer message: the early warning of a policy's bug may end."""


class PolicyBugs:
    """Logs the bugs that `CheckedPolicy` finds. `recent` is the text of the last bug, or "" after `WARNED_NS`."""

    def __init__(self, broker: Actor) -> None:
        self._broker = broker
        self.recent = ""
        self._recent_ns = 0
        self._counts: Counter[str] = Counter()  # by method

    def report(self, method: str, error: ActorFailed) -> None:
        """Log a bug in a method of the policy, and begin or extend the early warning."""
        note_bug(self._broker, method, error.__cause__ or TypeError(str(error)))  # or it has returned the wrong thing
        if not self.recent:
            self._broker.after(WARNED_NS / 1e9, PolicyBugIsOld())
        self.recent = str(error)
        self._recent_ns = self._broker.now_ns()
        self._counts[method] += 1
        if should_log(self._counts[method]):
            self._broker.log.error(
                "policy_failed", because=str(error), traceback=error.detail, count=self._counts[method]
            )

    def on_timer(self) -> None:
        """End the early warning, unless the policy has failed again since the timer was set."""
        left_ns = self._recent_ns + WARNED_NS - self._broker.now_ns()
        if left_ns > 0:
            self._broker.after(left_ns / 1e9, PolicyBugIsOld())
        else:
            self.recent = ""
