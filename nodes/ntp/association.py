"""One server as its client sees it, pure: when to ask it, which answers to accept, and what time they tell.

RFC 5905: an association has a register of the last eight polls (`reach`, 13), a poll interval that adapts to how steady
all is (13), and accepts only answers to its own requests (8). Each request has a random number, so that only a server
that has seen the request can answer it.

A server that `is_near`, an actor, is asked several times in a row. Only the shortest delay in each direction counts,
since a process that was just woken is late. Each answer says when the one before had really left (interleaved mode,
RFC 9769).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import Literal

from zactor.clocks.estimator import Estimator, Exchange, shortest
from zactor.clocks.status import SourceStatus, Stamps

from .clockfilter import ClockFilter
from .messages import Request, Response
from .packet import POLL_MAX, STRATUM_MAX, UNSYNCHRONIZED, identity, letters, to_ns
from .responder import REACHED
from .selection import Candidate

PRECISION_NS = 300
"""The error of a timestamp: clocks are read one after the other."""

DISTANCE_NS_MAX = 1_500_000_000
"""Answers of a larger root distance are refused: MAXDIST of ntpd. That of RFC 5905, 7.2 is 1 s."""

STEADY = 4
"""An offset that moves by no more than so many times the jitter is steady (RFC 5905, 13: PGATE)."""

PATIENCE = 30
"""The poll interval changes when the counter of steady polls has passed this (RFC 5905, 13: LIMIT)."""

BURST_COUNTS: dict[Stamps, int] = {"kernel": 3, "zeromq": 5, "user": 12}
"""Exchanges in a row with an actor, by who takes the timestamps: the more these vary, the more exchanges it takes."""

MISSED_MAX = 3
"""After more polls in a row without an answer by UDP, an actor is asked by ZeroMQ again."""

REFUSED_MAX = 3
"""After so many refused answers in a row, a server is not followed any more. Eight polls may take hours."""

Tally = Literal[
    "selected", "survivor", "outlier", "falseticker", "contradicted", "unconfirmed", "too far", "loop", "unreachable"
]
"""The result of the last selection for one server (RFC 5905, 11.2).

Without a majority, a server that answers is `contradicted` if the time of another one cannot be right beside its own,
else `unconfirmed`. `loop`: the server has its time from this client. `too far`: its time is more than `step_max` away.
"""

PROBLEMS = {
    "unreachable": "does not answer",
    "refused": "refuses this client by a kiss-o'-death",
    "kiss RATE": "wants fewer requests",
    "unsynchronized": "does not know the time itself",
    "distance": "may itself be wrong by more than 1.5s",
    "loop": "has its time from this client",
}
"""The states of a server that is of no use, in words."""


class _Asked:
    """A request in flight."""

    __slots__ = ("receive", "t1", "transmit")

    def __init__(self, transmit: int, receive: int, t1: int) -> None:
        self.transmit = transmit
        self.receive = receive
        self.t1 = t1


class Association:
    """A client's state for one server. `is_near`: the server is an actor, and no external server.

    `bits(n)` draws n random bits. `polls`: binary logarithms of the shortest and longest poll interval. `missed`: polls
    in a row without an answer. `stamps`: who takes the timestamps of datagrams. `udp`: the server's UDP address, if it
    is known. `frequency`: the error of our clock's frequency as measured before a restart. `own`: our reference id.
    `counts_refused`: whether `REFUSED_MAX` holds.
    """

    # Checkpoints of 0.3.0 lack these two attributes.
    _counts_refused = False
    _refused_count = 0  # answers in a row that had a `_problem`

    def __init__(
        self,
        name: str,
        bits: Callable[[int], int],
        polls: tuple[int, int],
        *,
        is_near: bool,
        stamps: Stamps = "kernel",
        udp: str = "",
        frequency: float = 0.0,
        own: int = 0,
        counts_refused: bool = True,
    ) -> None:
        self._counts_refused = counts_refused
        self.name = name
        self.reference_id = identity(udp or name)
        self.is_near = is_near
        self.stamps = stamps
        self.udp = udp
        self.tally: Tally = "unreachable"
        self.is_loop = False
        self.unresolved = ""
        """Why its name has no address, while it has none."""
        self.same_as = ""
        """Another server of this client that has the only address of this one."""
        self._problem = ""  # why its last answer was refused
        self.contradicts: tuple[str, ...] = ()
        """Servers whose time cannot be right if this one's is."""
        self.estimator = Estimator(frequency) if is_near else Estimator(frequency, least=1)
        self.filter = ClockFilter()
        self.reach = 0
        self.refused: Counter[str] = Counter()
        self.is_denied = False
        self.last: Response | None = None
        self._own = own
        self._bits = bits
        self._polls = polls
        self.poll = polls[0]
        self._steady_count = 0
        self._asked: _Asked | None = None
        self._open: list[Exchange] = []  # those of this poll, as their own answers have them
        self._complete: list[Exchange] = []  # and as the answers after them do
        self.missed = 0
        self.asked_ns = 0
        """When it was asked last, by our clock."""

    # --- asking
    def ask(self, now_ns: int) -> Request:
        """Begin the next poll."""
        self.asked_ns = now_ns
        if self._asked is not None:
            self._problem = ""  # it did not answer
        self.missed += 1
        if self.missed > MISSED_MAX and self.is_near:
            self.udp = ""
        self.reach = self.reach << 1 & 0xFF
        if not self.reach and self.is_near:
            self.poll = self._polls[0]
        elif self.missed > REACHED:  # RFC 5905, 13: asked less often, the longer it is silent
            self.poll = min(self._polls[1], self.poll + 1)
        self._open, self._complete = [], []
        return self._request(now_ns, None)

    def _request(self, now_ns: int, last: Response | None) -> Request:
        transmit = self._bits(64) | 1
        origin, receive = (0, 0) if last is None else (last.receive, self._bits(64) | 1)
        self._asked = _Asked(transmit, receive, now_ns)
        return Request(transmit=transmit, origin=origin, receive=receive, poll=self.poll)

    def left(self, request: Request, t1: int) -> None:
        """Note when a request really left."""
        if self._asked is not None and self._asked.transmit == request.transmit:
            self._asked.t1 = t1

    # --- answers
    def on_response(self, response: Response, t4: int, near_ns: int, *, asks_us: bool = False) -> Request | str:
        """Handle an answer. Returns the request that has to follow at once, or else the result as a text.

        The result is "" for a complete exchange, `acquired` or `jumped` if the estimator says so, or the reason why the
        answer is refused. `asks_us`: the server asks this client for the time, too.
        """
        asked = self._asked
        if asked is None:
            return self._refuse("duplicate")
        if response.origin not in (asked.transmit, asked.receive or asked.transmit):
            return self._refuse("bogus")
        self._asked = None
        # Its time is partly ours: each of the two would add the other's error to its own, again and again.
        self.is_loop = asks_us or (response.stratum > 1 and response.reference_id == self._own != 0)
        self._problem = "loop" if self.is_loop else self._check(response)
        if self._problem:
            self._refused_count += 1
            return self._refuse(self._problem)
        t2, t3 = to_ns(response.receive, near_ns), to_ns(response.transmit, near_ns)
        if asked.receive and response.origin == asked.receive:
            self._complete.append(self._open[-1]._replace(t3=t3))
        self._open.append(Exchange(asked.t1, t2, t3, t4))
        if self.is_near and len(self._open) < BURST_COUNTS[self.stamps if self.udp else "zeromq"]:
            self.last = response
            return self._request(t4, response)
        exchange = shortest(self._complete or self._open)
        if exchange.delay_ns < -2 * PRECISION_NS or exchange.t4 < exchange.t1:
            return self._refuse("delay")
        return self._take(response, exchange)

    def _check(self, response: Response) -> str:
        """The reason to refuse an answer, or "" (RFC 5905, 8 and 7.4)."""
        if response.stratum == 0:
            kiss = letters(response.reference_id)
            if kiss in ("DENY", "RSTR"):
                self.is_denied = True
            elif kiss == "RATE":
                self.poll = min(self.poll + 1, POLL_MAX)
                self._polls = self.poll, max(self._polls[1], self.poll)
            else:  # it asks nothing of a client
                return "unsynchronized" if response.leap == UNSYNCHRONIZED else "kiss"
            return f"kiss {kiss}"
        if response.leap == UNSYNCHRONIZED or response.stratum >= STRATUM_MAX:
            return "unsynchronized"
        if not response.receive or not response.transmit:
            return "header"
        if _distance_ns(response) > DISTANCE_NS_MAX:
            return "distance"
        return ""

    def _refuse(self, because: str) -> str:
        self.refused[because] += 1
        return because

    def _take(self, response: Response, exchange: Exchange) -> str:
        self.last = response
        if not self.reach:
            self.poll = self._polls[0]
        self.reach |= 1
        self.missed = 0
        self._refused_count = 0
        before = self.estimator.offset_at(exchange.t4) if self.estimator.is_ready else None
        self.filter.add(exchange, PRECISION_NS)
        event = self.estimator.add(exchange, _distance_ns(response) + PRECISION_NS)
        if event == "jumped":
            self.filter.clear()
            self.poll, self._steady_count = self._polls[0], 0
        elif before is not None:
            self._adapt(abs(self.estimator.offset_at(exchange.t4) - before) <= STEADY * self.filter.jitter_ns)
        return event

    def _adapt(self, is_steady: bool) -> None:
        """Ask less often while nothing happens (RFC 5905, 13)."""
        self._steady_count += self.poll + 4 if is_steady else -2 * (self.poll + 4)
        if abs(self._steady_count) > PATIENCE:
            step = 1 if self._steady_count > 0 else -1
            self.poll = min(self._polls[1], max(self._polls[0], self.poll + step))
            self._steady_count = 0

    def forget(self) -> None:
        """Discard all measurements: our own clock stood still, or a leap second has come."""
        self.estimator = self.estimator.anew()
        self.filter.clear()
        self.poll, self._steady_count = self._polls[0], 0

    # --- its time
    @property
    def is_fit(self) -> bool:
        """Whether it takes part in the selection: its answers are accepted, and its time was measured."""
        if self._counts_refused and self._refused_count >= REFUSED_MAX:
            return False
        return bool(self.reach) and self.estimator.is_ready and not self.is_denied

    def root_distance_ns(self, now_ns: int) -> int:
        """The most that its time can be wrong by, as it reports itself and as was measured (RFC 5905, 11.1)."""
        if self.last is None:
            return DISTANCE_NS_MAX
        own = self.filter.delay_ns // 2 + self.filter.dispersion_ns(now_ns) + self.filter.jitter_ns
        return _distance_ns(self.last) + own

    def candidate(self, now_ns: int) -> Candidate:
        """The candidate that takes part in the selection for this server."""
        assert self.last is not None
        lowest_ns, highest_ns = self.estimator.bounds.at(now_ns)
        return Candidate(
            self.name,
            self.estimator.offset_at(now_ns),
            lowest_ns,
            highest_ns,
            self.filter.jitter_ns,
            self.root_distance_ns(now_ns),
            self.last.stratum,
            self.estimator.frequency,
        )

    def status(self, now_ns: int, time_ns: int) -> SourceStatus:
        """The status of this server. `time_ns` is what its client takes for the time now."""
        offset_ns = 0
        if self.estimator.is_ready:
            offset_ns = now_ns + self.estimator.offset_at(now_ns) - time_ns
        return SourceStatus(
            self.name,
            self.state,
            0 if self.last is None else self.last.stratum,
            self.reach,
            2.0**self.poll,
            offset_ns,
            self.filter.delay_ns,
            self.filter.jitter_ns,
            self.root_distance_ns(now_ns),
            self.stamps if self.udp else "zeromq",
            dict(self.refused),
            self.contradicts,
        )

    @property
    def state(self) -> str:
        """Its `tally`, or the reason why it takes no part in the selection."""
        if self.is_denied:
            return "refused"
        if self.same_as:
            return "duplicate"
        if self.unresolved:
            return "unresolved"
        return self.tally if self.is_fit else self._problem or "unreachable"

    def problem(self, least: int) -> str:
        """Why it is not followed, where `least` servers have to agree: the rest of a sentence after its name."""
        if self.same_as:
            return f"is the same server as {self.same_as}"
        if self.unresolved:
            return f"cannot be looked up: {self.unresolved}"
        if self.contradicts:
            return f"contradicts {', '.join(self.contradicts)}"
        if self.is_fit:
            return f"answers, but {least} must agree" if least > 1 else "is being measured"
        return PROBLEMS.get(self.state, f"gives answers that are refused ({self.state})")


def _distance_ns(response: Response) -> int:
    return response.root_delay_ns // 2 + response.root_dispersion_ns
