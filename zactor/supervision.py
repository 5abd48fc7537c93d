"""Supervision decides what follows a failure: resume, restart, stop or escalate. Pure, for actors and processes alike.

The words are those of Erlang's supervisors and Akka's directives, and the strategy is one-for-one. By default, a
restart waits 0.1 s, doubling up to 10 s, with jitter. After five restarts in 60 s, the next failure *escalates*: from
an actor to its parent, from the topmost actor to the process, and from the process to its launcher. The launcher uses
this module, too.

An actor that cannot start because another actor is away has not failed. Its start is retried until the other actor is
there.

A `map` repeats a task that has killed its worker, so zactor itself turns one crash into three. No order of the repeats
keeps all good tasks within the limit. So a process that has lately received a repeated task has *spare* restarts beyond
its limit. They are bounded, so that a worker which dies of every task is still given up.
"""

from __future__ import annotations

import random
import re
from typing import Literal

import msgspec

from zactor.backoff import Backoff

Directive = Literal["resume", "restart", "stop", "escalate"]

SECOND_NS = 1_000_000_000

STOPPED_BY_ITSELF = "stopped by itself"
"""The reason of an actor that has called `stop`."""

FAILED = "failed: "
"""Begins the reason of an actor that its policy has stopped after a failure."""

SPARES_PER_RESTART = 4
"""The spare restarts for each restart of the limit. That covers two killers in each crash, with two repeats each."""


class Supervision(msgspec.Struct, frozen=True, kw_only=True):
    """The policy for an actor that fails. Set it as the attribute `supervision` of the actor's class.

        supervision = Supervision(directives=((ZeroDivisionError, "resume"),))

    With this policy, the actor continues with its next message after a `ZeroDivisionError`, instead of restarting.

    This policy does not apply when a node (an actor that the topology file lists) stops itself on purpose. To restart
    the node in that case too, set "always" under `restart` in the topology file.

    Args:
        when: When to restart the actor: "failure" (after a failure), "always" or "never".
        backoff_min_ns: The pause before the first restart. The pause doubles up to `backoff_max_ns`.
        limit_count: The maximum number of restarts within `limit_window_ns`. Beyond that, the failure is passed up
            (escalated): first to the parent actor, then to the process, and then to the launcher.
        directives: Pairs of an exception class and the action to take for it: "resume", "restart", "stop" or
            "escalate".
    """

    when: Literal["failure", "always", "never"] = "failure"
    backoff_min_ns: int = SECOND_NS // 10
    backoff_max_ns: int = 10 * SECOND_NS
    limit_count: int = 5
    limit_window_ns: int = 60 * SECOND_NS
    directives: tuple[tuple[type[Exception], Directive], ...] = ()


class Decision(msgspec.Struct, frozen=True):
    """The consequence of a failure: the directive, the pause before a restart, and the reason in words."""

    directive: Directive
    delay_ns: int
    because: str


class Restarts:
    """Counts the restarts of one actor or process, and decides by a policy what follows each end."""

    __slots__ = ("_repeated_ns", "_spares_used", "count", "times_ns")

    def __init__(self) -> None:
        self.times_ns: list[int] = []  # the restarts that count towards the policy's limit
        self.count = 0  # all restarts
        self._repeated_ns: int | None = None  # when the process last received a repeated task
        self._spares_used = 0  # since `times_ns` was last empty

    def note_repeated_task(self, now_ns: int) -> None:
        """Allow spare restarts from now on, for as long as the policy's window lasts."""
        self._repeated_ns = now_ns

    def decide(
        self,
        policy: Supervision,
        error: BaseException | None,
        now_ns: int,
        rng: random.Random,
        *,
        needs_others: bool = False,
        resumes: bool = False,
        is_shielded: bool = False,
    ) -> Decision:
        """Decide what follows an end with `error`, or a normal end if `error` is None. A restart is counted.

        Args:
            needs_others: The actor did not start because another actor was away. Restarts then have no limit.
            resumes: The handler has `concurrency` or `batch`, so only its request fails, unless a directive applies.
            is_shielded: The request came through a balancer or a gateway. A restart then has no pause and no limit.
        """
        if error is None and policy.when != "always":
            return Decision("stop", 0, "it ended by itself")
        for kind, directive in policy.directives:
            if isinstance(error, kind) and directive != "restart":
                return Decision(directive, 0, f"its policy for {kind.__name__}")
        if resumes and not any(isinstance(error, kind) for kind, _ in policy.directives):
            return Decision("resume", 0, "its handler has concurrency or batch")
        if is_shielded:
            self.count += 1
            return Decision("restart", 0, "the request came through a balancer or a gateway")
        if policy.when == "never":
            return Decision("stop", 0, "its policy is never to restart")
        self.times_ns = [at for at in self.times_ns if at > now_ns - policy.limit_window_ns]
        recent = len(self.times_ns)
        if not recent:
            self._spares_used = 0
        if recent < policy.limit_count or needs_others:
            self.times_ns.append(now_ns)
            step = recent
            because = f"restart {recent + 1}"
        elif self._has_spare(policy, now_ns):
            self._spares_used += 1
            step = recent - 1  # the pause grows no further, since good tasks wait
            because = f"spare restart {self._spares_used}"
        else:
            window_s = policy.limit_window_ns / SECOND_NS
            return Decision("escalate", 0, f"{recent} restarts in {window_s:g} s")
        self.count += 1
        delay_ns = Backoff(policy.backoff_min_ns, policy.backoff_max_ns).at(step)
        # Jitter upwards by at most a quarter: replicas that failed together do not come back together.
        return Decision("restart", delay_ns + rng.randrange(delay_ns // 4 + 1), because)

    def _has_spare(self, policy: Supervision, now_ns: int) -> bool:
        is_repeating = self._repeated_ns is not None and self._repeated_ns > now_ns - policy.limit_window_ns
        return is_repeating and self._spares_used < SPARES_PER_RESTART * policy.limit_count

    def leaves_room(self, policy: Supervision, now_ns: int, ends: int) -> bool:
        """Return whether the policy would still allow a restart after `ends` further failures now."""
        since_ns = now_ns - policy.limit_window_ns
        recent = [at for at in self.times_ns if at > since_ns]
        return policy.when != "never" and len(recent) + ends < policy.limit_count


def is_given_up(reason: str) -> bool:
    """Return whether the reason of a final `Down` says that supervision has given the actor up.

    An actor that an operator has stopped is expected back. A launcher ends its reason with the words of a `Decision`.
    """
    is_decided = re.search(r"; (\d+ restarts in \S+ s|its policy .*|it ended by itself)$", reason) is not None
    return is_decided or reason == STOPPED_BY_ITSELF or reason.startswith(FAILED)
