"""A client's search for the leader: a replica that does not lead names the leader (Raft thesis 6.2). Pure.

A replica whose attempt has failed is *suspected*, and the client asks the others. After a timeout, the suspect may hang
or be slow. The others know which: they name a leader only while they hear from it, so the client follows their hint. A
suspect that has failed in another way, as by `Overloaded`, is asked again only when it was named several times.

The first timeout follows the measured times, so that a slow group gets each request once.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from zactor.backoff import Backoff
from zactor.errors import AskTimeout, Failure
from zactor.message import Ref
from zactor.replication.messages import NotLeader

ATTEMPT_S = 10.0
"""The longest usual timeout of an attempt, in seconds. On a busy disk, a sync may wait for many others."""

FIRST_ATTEMPT_S = 0.15
FIRST_ATTEMPT_S_MAX = 2.0
"""The bounds of the first timeout if there are several replicas. A needless repetition does no harm."""

REMEMBERED_NS = 10 * 10**9
"""The time for which a slow answer prolongs the first timeout. Quick reads between slow changes do not shorten it."""

PAUSE_S_MAX = 0.5
PAUSE_S_MAX_OF_MANY = 0.04
"""The longest pause between attempts: among several replicas one leads again in less than half a second."""

SUSPECTED_TIMES = 8
"""The number of times that others must name a suspect before it is asked again, unless it has timed out."""

AVOIDED_NS = 30 * 10**9
"""The time for which a replica gets no watch after a failed watch. A hung replica holds each watch for long."""


class Route:
    """Chooses the replica for each attempt. `current` is the best guess for the leader. Others only read the fields.

    Recordings hold a route in the checkpoints of actors. So rename no attribute, and give a new one a default here.
    """

    _hangs = False  # the suspect's attempt has timed out
    _slow_ns = 0  # the longest recent wait for a first attempt
    _slow_until_ns = 0
    _vain_wait = (0, 0)

    recoveries = 0
    """The number of requests that were answered after a failed attempt."""

    def __init__(self, targets: Sequence[Ref[Any]]) -> None:
        assert targets, "there must be a replica to ask"
        self._targets = tuple(targets)
        self._suspected: Ref[Any] | None = None
        self._named = 0  # how often the suspect was named as the leader
        self._turn = 0
        self._avoided_ns: dict[str, int] = {}
        self._is_named = False  # a replica has named `current` as the leader
        self.current = self._targets[0]
        self.first_attempt_s = self.attempt_s(0)
        """The timeout of a first attempt. It is kept here, since each change and each query needs it."""

    def follow(self, targets: Sequence[Ref[Any]]) -> None:
        """Use these replicas from now on. The current replica stays current if `targets` has that replica."""
        assert targets, "there must be a replica to ask"
        self._targets = tuple(targets)
        self.first_attempt_s = self.attempt_s(0)
        if self.current not in self._targets:
            self.current = self._targets[0]
            self._is_named = False

    @property
    def is_of_many(self) -> bool:
        """Whether there are several replicas."""
        return len(self._targets) > 1

    @property
    def others(self) -> list[Ref[Any]]:
        """The replicas besides `current`."""
        return [each for each in self._targets if each != self.current]

    @property
    def pause_s_max(self) -> float:
        """The longest pause between attempts."""
        return PAUSE_S_MAX_OF_MANY if self.is_of_many else PAUSE_S_MAX

    def attempt_s(self, number: int) -> float:
        """Return the timeout of attempt `number`, which counts from 0."""
        if not self.is_of_many:
            return ATTEMPT_S
        measured_s = min(2 * self._slow_ns / 1e9, FIRST_ATTEMPT_S_MAX)
        return max(measured_s, Backoff(FIRST_ATTEMPT_S, ATTEMPT_S).at(number))

    def note_wait(self, began_ns: int, now_ns: int) -> None:
        """Note how long the answer to a first attempt was awaited."""
        waited_ns = now_ns - began_ns
        if waited_ns > self._slow_ns or now_ns > self._slow_until_ns:
            self._slow_ns = waited_ns
            self.first_attempt_s = self.attempt_s(0)
        if 2 * waited_ns >= self._slow_ns:
            self._slow_until_ns = now_ns + REMEMBERED_NS

    def note_vain_wait(self, began_ns: int, now_ns: int) -> None:
        """Note a first attempt without an answer. It counts only if the leader turns out to be slow, and not dead."""
        self._vain_wait = began_ns, now_ns

    def any(self) -> Ref[Any]:
        """Return the replicas in turn, for requests that need no leader."""
        self._turn += 1
        return self._targets[self._turn % len(self._targets)]

    def watched(self, now_ns: int) -> Ref[Any]:
        """Return the replica for the next watch. A replica that is avoided is taken only if all replicas are."""
        turns = (self.any(), *self._targets)
        return min(turns, key=lambda each: max(now_ns, self._avoided_ns.get(each.name, now_ns)))

    def avoid(self, target: Ref[Any], now_ns: int) -> None:
        """Note that a replica has not answered a watch."""
        self._avoided_ns[target.name] = now_ns + AVOIDED_NS

    def __len__(self) -> int:
        return len(self._targets)

    def keeps_timeout(self, error: Failure) -> bool:
        """Return whether the attempt after `error` gets no more time, since a follower of a silent suspect has refused.

        Followers refuse many times, and at once. If each refusal doubled the timeout, the next attempt at a leader that
        hangs would last long after the election.
        """
        return self._hangs and self._suspected is not None and isinstance(error, NotLeader)

    def note_recovery(self) -> None:
        """Note that a request was answered after a failed attempt."""
        self.recoveries += 1

    def has_recovered_since(self, recoveries: int) -> bool:
        """Return whether another request has found the leader since a first attempt that noted `recoveries`.

        A caller may begin many requests, and await them one by one. If all time out together, each later failure would
        make the leader a suspect again, although that leader has answered meanwhile.
        """
        return self.recoveries != recoveries

    def failed(self, target: Ref[Any], error: Failure) -> bool:
        """Note that an attempt failed. Return whether the next target is known, so that no pause is needed."""
        if target != self.current:
            return self._is_named  # another request has changed the guess meanwhile
        self._is_named = False
        if not isinstance(error, NotLeader):
            self._suspected = target
            self._hangs = isinstance(error, AskTimeout)
            self._named = 0
            self.current = self._next(target)
            return False
        leader = next((each for each in self._targets if each.name == error.detail), None)
        if leader is None and error.detail:
            leader = Ref(error.detail, drop=target.drop)  # the group has grown since this client began
            self._targets += (leader,)
            self.first_attempt_s = self.attempt_s(0)
        if leader is None or leader == target:
            self.current = self._next(target) if leader is None else target
            return False
        if leader == self._suspected and not self._hangs:
            self._named += 1
            if self._named % SUSPECTED_TIMES:
                self.current = self._next(target)
                return False
        elif leader == self._suspected:  # the others hear from it, so its timeout doubles the next first timeout
            self.note_wait(*self._vain_wait)
        self._suspected = None
        self._is_named = True
        self.current = leader
        return True

    def _next(self, target: Ref[Any]) -> Ref[Any]:
        following = self._targets[(self._targets.index(target) + 1) % len(self._targets)]
        if following == self._suspected and len(self._targets) > 2:  # of two, the suspect is the only other
            return self._next(following)
        return following
