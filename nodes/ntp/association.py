"""An association: a client's state for one server, with the poll and peer processes of RFC 5905, 8 to 13. No I/O.

Anybody can send a datagram, and responses can come late or twice. So each request carries a random number, and the
client accepts only one response that repeats the number (8). The poll interval grows while the offset is steady.

An external server gets one request in each poll. An actor gets a *burst* of requests, since a process that was just
woken takes late timestamps: only the shortest delay of each path counts. In a burst, each response also says when the
previous response really left, which no response can know of itself (the interleaved mode of RFC 9769).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import Literal

from zactor.clocks.bounds import Exchange, shortest
from zactor.clocks.clock import STEP_NS
from zactor.clocks.estimator import Estimator
from zactor.clocks.leaps import DELETE, INSERT, LEAPS_NS, LeapSecond, end_of_day, ends_month
from zactor.clocks.status import SourceStatus, Stamps

from .clockfilter import ClockFilter
from .messages import ORDERED_LEAP, PRECISION, Request, Response
from .packet import POLL_MAX, STRATUM_MAX, UNSYNCHRONIZED, identity, letters, to_ns
from .responder import REACH_POLLS
from .selection import Candidate

PRECISION_NS = 300
"""The error of a single timestamp, which comes from reading two clocks one after the other."""

DISTANCE_NS_MAX = 1_500_000_000
"""Responses with a larger root distance are refused. This is ntpd's MAXDIST; RFC 5905, 7.2 has 1 s."""

PGATE = 4
"""An offset is steady if it moves by at most this many times the jitter (RFC 5905, 11.3)."""

HYSTERESIS_LIMIT = 30
"""The poll interval changes when the hysteresis counter passes this value (RFC 5905, 11.3: LIMIT)."""

BURST_COUNTS: dict[Stamps, int] = {"kernel": 3, "zeromq": 5, "user": 12}
"""The length of a burst for each kind of timestamps. Timestamps that vary more need more exchanges."""

MISSED_MAX = 3
"""After this many polls in a row without a response by UDP, an actor is asked by ZeroMQ again."""

UDP_TRIES_MAX = 3
"""An actor's UDP address is given up after so many tries without any datagram. It may be another machine's loopback."""

REFUSED_MAX = 3
"""A server leaves the selection after this many refused responses in a row. Eight polls could take hours."""

Tally = Literal[
    "selected", "survivor", "outlier", "falseticker", "contradicted", "unconfirmed", "too far", "loop", "unreachable"
]
"""The result of the last selection for one server. `selection.py` explains the words of RFC 5905, 11.2.

- `selected`: the server is the system peer, the best survivor.
- `contradicted`: there is no majority, and another server's interval does not overlap this server's.
- `unconfirmed`: there is no majority, although no server contradicts this server.
- `too far`: the server's time is more than `step_max` away.
- `loop`: the server has its time from this client.
"""

PROBLEMS = {
    "unreachable": "does not answer",
    "refused": "refuses this client by a kiss-o'-death",
    "kiss RATE": "wants fewer requests",
    "unsynchronized": "does not know the time itself",
    "distance": "may itself be wrong by more than 1.5s",
    "inconsistent": "contradicts its own earlier answers",
    "loop": "has its time from this client",
}
"""For each state of an unusable server, the end of a sentence that begins with the server's name."""


class _OpenRequest:
    """A request that waits for its response: the request's two random numbers, and the time at which it left."""

    __slots__ = ("receive", "t1", "transmit")

    def __init__(self, transmit: int, receive: int, t1: int) -> None:
        self.transmit = transmit
        self.receive = receive  # 0 unless the request asks for the interleaved mode
        self.t1 = t1


class Association:
    """A client's state for one server. All local times are times of the raw clock.

    - `bits(n)` draws n random bits.
    - `polls` are the shortest and the longest poll interval, as log2 of seconds.
    - `is_near` says that the server is an actor of this topology, and no external server.
    - `stamps` says who takes the timestamps of datagrams.
    - `udp` is the server's UDP address. While it is "", an actor is asked by ZeroMQ.
    - `frequency` is the frequency error of the local clock, as saved before a restart.
    - `own` is this client's reference id, by which a loop is found.
    """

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
    ) -> None:
        self.name = name
        self.reference_id = identity(udp or name)
        self.is_near = is_near
        self.stamps = stamps
        self.udp = udp
        self.udp_tries = 0  # changes from ZeroMQ to `_offered_udp` since the last datagram
        self._offered_udp = ""
        self._own_reference_id = own
        self._bits = bits

        # The poll process (13).
        self._poll_min, self._poll_max = polls
        self.poll = self._poll_min
        self.reach = 0  # a bit for each of the last eight polls: 1 if the poll gave an exchange
        self.missed = 0  # polls in a row without an exchange, the open poll included
        self.asked_ns = 0  # when the last poll began
        self._hysteresis = 0
        self._open_request: _OpenRequest | None = None
        self._burst: list[Exchange] = []  # the exchanges of this poll, with t3 as each response states it
        self._interleaved: list[Exchange] = []  # the same exchanges, with the exact t3 from the next response
        self._burst_distance_ns = 0  # the largest root distance that the server has reported in this poll

        # The peer process (9 and 10).
        self.last: Response | None = None  # the last accepted response
        self._last_offset_ns = 0  # of the last accepted poll
        self._last_error_ns = 0  # the server's own error in that poll
        self.estimator = Estimator(frequency) if is_near else Estimator(frequency, least=1)
        self.filter = ClockFilter()
        self.refused: Counter[str] = Counter()  # responses, by reason
        self._problem = ""  # why the last response was refused
        self._refused_count = 0  # responses in a row that had a `_problem`
        self.is_denied = False  # the server has sent the kiss code DENY or RSTR
        self.is_loop = False  # the server has its time from this client

        # The system process and the client's lookups set these.
        self.tally: Tally = "unreachable"
        self.contradicts: tuple[str, ...] = ()  # the servers whose intervals do not overlap this server's
        self.unresolved = ""  # why the server's name has no address
        self.same_as = ""  # another server of this client that has this server's only address

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two turns."""
        assert self._poll_min <= self.poll <= self._poll_max, "the poll interval stays within its limits"
        assert abs(self._hysteresis) <= HYSTERESIS_LIMIT, "the counter begins again when it has changed the interval"
        assert self.reach % (1 << min(self.missed, REACH_POLLS)) == 0, (
            "each missed poll has a zero in the reach register"
        )
        if self.reach or self.estimator.is_ready:
            assert self.last is not None, "a server that is reachable or measured has given a response"
        assert len(self._interleaved) < max(1, len(self._burst)), "only the next response makes an exchange interleaved"
        assert self.is_near or len(self._burst) <= 1, "an external server gets one request in each poll"
        if self._open_request is not None:
            assert self.missed, "an open poll counts as missed"
            assert bool(self._open_request.receive) == bool(self._burst), "each request but the first is interleaved"
        assert self.udp_tries <= UDP_TRIES_MAX, "an address from which no datagram comes is given up"

    # --- requests
    def ask(self, now_ns: int) -> Request:
        """Begin the next poll, and return its first request (13.2).

        The poll counts as missed until a response is accepted. After `MISSED_MAX`, an actor is asked by ZeroMQ again.
        """
        self.asked_ns = now_ns
        if self._open_request is not None:
            self._problem = ""  # the server is silent now, whatever was wrong with its last response
        self.missed += 1
        if self.missed > MISSED_MAX and self.is_near:
            self.udp = ""
        self.reach = (self.reach << 1) & 0xFF
        if not self.reach and self.is_near:
            self.poll = self._poll_min
        elif self.missed > REACH_POLLS:  # 13.2: back off from an unreachable server
            self.poll = min(self._poll_max, self.poll + 1)
        return self._begin_burst(now_ns)

    def _begin_burst(self, now_ns: int) -> Request:
        self._burst = []
        self._interleaved = []
        self._burst_distance_ns = 0
        return self._request(now_ns, None)

    def try_udp(self, address: str) -> None:
        """Ask an actor at the UDP address that it has named by ZeroMQ, unless no datagram ever comes from there."""
        if address != self._offered_udp:
            self._offered_udp = address
            self.udp_tries = 0
        if self.udp_tries < UDP_TRIES_MAX:
            self.udp_tries += 1
            self.udp = address

    def _request(self, now_ns: int, last: Response | None) -> Request:
        """Return a new request, which becomes the only one whose response is accepted.

        After a `last` response, the request also asks when that response really left.
        """
        transmit = self._bits(64) | 1  # never 0, which in a packet means "no timestamp"
        origin = 0
        receive = 0
        if last is not None:
            origin = last.receive
            receive = self._bits(64) | 1
        self._open_request = _OpenRequest(transmit, receive, now_ns)
        return Request(transmit=transmit, origin=origin, receive=receive, poll=self.poll)

    def left(self, request: Request, t1: int) -> None:
        """Correct t1, the send time of the open request, to the time at which the request really left."""
        if self._open_request is not None and self._open_request.transmit == request.transmit:
            self._open_request.t1 = t1

    # --- responses
    def on_response(
        self, response: Response, t4: int, near_ns: int, *, asks_us: bool = False, knows_leap: bool = False
    ) -> Request | str:
        """Handle a response that arrived at `t4`. Return the next request of the burst, or else the poll's result.

        The result is that of `Estimator.add`, which is usually "", or the reason why the response is refused. `near_ns`
        is the approximate time, which gives timestamps their era. `asks_us` says that the server polls this client.
        `knows_leap` says that the client has a timer for a leap second, which will discard the measurements.
        """
        request = self._open_request
        if request is None:
            return self._refuse("duplicate")  # 9.2, test 1
        is_interleaved = request.receive != 0 and response.origin == request.receive
        if response.origin != request.transmit and not is_interleaved:
            return self._refuse("bogus")  # 9.2, test 2
        self._open_request = None  # also if the response is refused below: a second copy is then a duplicate
        # In a loop, each of the two clocks would add the other's error to its own, again and again.
        names_us = self._own_reference_id != 0 and response.reference_id == self._own_reference_id
        self.is_loop = asks_us or (response.stratum > 1 and names_us)
        self._problem = "loop" if self.is_loop else self._check(response, near_ns)
        if self._problem:
            self._refused_count += 1
            return self._refuse(self._problem)

        t2 = to_ns(response.receive, near_ns)
        t3 = to_ns(response.transmit, near_ns)
        if not knows_leap and self._has_leapt(response, t2):
            self.forget()  # the earlier bounds would stay, since they lie within the server's widened bounds
            self.last = response
            if self._burst:
                return self._begin_burst(t4)
        if is_interleaved:  # t3 is when the previous response left
            self._interleaved.append(self._burst[-1]._replace(t3=t3))  # a first request never asks for this mode
        self._burst.append(Exchange(request.t1, t2, t3, t4))
        self._burst_distance_ns = max(self._burst_distance_ns, _distance_ns(response))
        if self.is_near and len(self._burst) < BURST_COUNTS[self.stamps if self.udp else "zeromq"]:
            self.last = response
            return self._request(t4, response)
        exchange = shortest(self._interleaved or self._burst)
        if not exchange.is_possible(PRECISION_NS) or exchange.t4 < exchange.t1:
            return self._refuse("delay")
        return self._accept(response, exchange)

    def _check(self, response: Response, near_ns: int) -> str:
        """Return why a response is refused, or "" (9.2, figure 22).

        A kiss-o'-death (7.4) also takes effect: DENY and RSTR end all polls, and RATE doubles the poll interval.
        """
        if response.stratum == 0:
            kiss = letters(response.reference_id)
            if kiss in ("DENY", "RSTR"):
                self.is_denied = True
            elif kiss == "RATE":
                self.poll = min(self.poll + 1, POLL_MAX)
                self._poll_min = self.poll
                self._poll_max = max(self._poll_max, self.poll)
            else:  # 7.4: other codes demand nothing of a client
                return "unsynchronized" if response.leap == UNSYNCHRONIZED else "kiss"
            return f"kiss {kiss}"
        if response.leap == UNSYNCHRONIZED or response.stratum >= STRATUM_MAX:
            return "unsynchronized"
        if (
            not response.receive
            or not response.transmit
            or min(response.root_delay_ns, response.root_dispersion_ns) < 0
        ):
            return "header"
        # In the interleaved mode, `transmit` is of the response before, and `receive` is the later time.
        answered_ns = max(to_ns(response.receive, near_ns), to_ns(response.transmit, near_ns))
        if response.reference and to_ns(response.reference, near_ns) > answered_ns:
            return "header"  # the server claims a correction that is still to come
        if _distance_ns(response) > DISTANCE_NS_MAX:
            return "distance"
        return ""

    def _has_leapt(self, response: Response, time_ns: int) -> bool:
        """Return whether the server has passed the leap second of its last response. `time_ns` is the server's time."""
        leap = None if self.last is None else self.announced_leap(time_ns)
        if leap is None or self._leap_in(response, time_ns) == leap:
            return False
        return time_ns + _distance_ns(response) >= leap.day_ns + LEAPS_NS[INSERT]  # earlier, the flag was withdrawn

    def _refuse(self, because: str) -> str:
        self.refused[because] += 1
        return because

    def _accept(self, response: Response, exchange: Exchange) -> str:
        """Give the exchange of a poll to the clock filter and the estimator, and adapt the poll interval."""
        self.last = response
        if not self.reach:
            self.poll = self._poll_min
        self.reach |= 1
        self.missed = 0
        self._refused_count = 0
        error_ns = self._server_error_ns(response, exchange)
        self._forget_if_corrected(exchange.offset_ns, error_ns)
        # Read before `add` below, which moves the estimate.
        before_ns = self.estimator.offset_at(exchange.t4) if self.estimator.is_ready else None
        self.filter.add(exchange, PRECISION_NS)
        event = self.estimator.add(exchange, error_ns + PRECISION_NS)
        if event == "jumped":
            self._reset_filter_and_poll()
        elif self.estimator.is_contradicted:  # only further exchanges can tell a jump from a wrong timestamp
            self.poll = self._poll_min
        elif before_ns is not None:
            self._adapt_poll(self.estimator.offset_at(exchange.t4) - before_ns)
        return event

    def _server_error_ns(self, response: Response, exchange: Exchange) -> int:
        """Return how wrong the server's timestamps in the exchange of a poll can be. `response` has ended the poll.

        A response reports the error of its own t2, but the exchange has timestamps of earlier responses. If that t2
        does not fit them, the server has corrected its time meanwhile, and its new, smaller error does not cover them.
        """
        last = self._burst[-1]
        lowest_ns, highest_ns = exchange.confines(PRECISION_NS)
        is_same_time = last.t1 + lowest_ns <= last.t2 <= last.t4 + highest_ns
        return _distance_ns(response) if is_same_time else self._burst_distance_ns

    def _forget_if_corrected(self, offset_ns: int, error_ns: int) -> None:
        """Measure from the start if the server has ended a large error by a step, as after a disputed leap second.

        Such a step stays within the bounds, so the estimator would see no jump, and take the step for drift.
        """
        has_stepped = abs(offset_ns - self._last_offset_ns) > STEP_NS
        if has_stepped and self._last_error_ns - error_ns > STEP_NS:
            self.forget()
        self._last_offset_ns = offset_ns
        self._last_error_ns = error_ns

    def _adapt_poll(self, moved_ns: int) -> None:
        """Poll less often after many steady offsets, and more often after a few offsets that moved (11.3)."""
        weight = self.poll + 4  # a longer interval counts for more; the shortest interval has the exponent -4
        if abs(moved_ns) <= PGATE * self.filter.jitter_ns:
            self._hysteresis += weight
        else:
            self._hysteresis -= 2 * weight
        if abs(self._hysteresis) > HYSTERESIS_LIMIT:
            step = 1 if self._hysteresis > 0 else -1
            self.poll = min(self._poll_max, max(self._poll_min, self.poll + step))
            self._hysteresis = 0

    def forget(self) -> None:
        """Discard all measurements, after a suspend of the machine, a leap second, or a step of the server."""
        self.estimator = self.estimator.anew()
        self._reset_filter_and_poll()

    def _reset_filter_and_poll(self) -> None:
        self.filter.clear()
        self.poll = self._poll_min
        self._hysteresis = 0

    # --- for the selection, and for people
    @property
    def is_fit(self) -> bool:
        """Whether the server takes part in the selection: it is reachable and measured, and its responses are good."""
        if self._refused_count >= REFUSED_MAX or self.estimator.is_contradicted:
            return False
        return bool(self.reach) and self.estimator.is_ready and not self.is_denied

    def root_distance_ns(self, now_ns: int) -> int:
        """Return the root distance: the error that the server reports, plus the error of the path (10)."""
        if self.last is None:
            return DISTANCE_NS_MAX
        peer_distance_ns = self.filter.delay_ns // 2 + self.filter.dispersion_ns(now_ns) + self.filter.jitter_ns
        return _distance_ns(self.last) + peer_distance_ns

    def candidate(self, now_ns: int) -> Candidate:
        """Return the server's offset and correctness interval at a raw time, for the selection."""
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

    def announced_leap(self, time_ns: int) -> LeapSecond | None:
        """Return the leap second that the last response announces for its own day. `time_ns` is the approximate time.

        The flag of an external server means the end of the month (7.3), and many servers set it weeks before.
        """
        assert self.last is not None
        return self._leap_in(self.last, time_ns)

    def _leap_in(self, response: Response, time_ns: int) -> LeapSecond | None:
        disputed = response.precision - PRECISION
        if not (self.is_near and 0 <= disputed <= INSERT | DELETE):
            disputed = 0
        if not response.leap and not disputed:
            return None
        day_ns = end_of_day(to_ns(response.receive, time_ns))
        if self.is_near or letters(response.reference_id) == ORDERED_LEAP or ends_month(day_ns):
            return LeapSecond(day_ns, response.leap, disputed)
        return None

    def status(self, now_ns: int, time_ns: int) -> SourceStatus:
        """Return the server's row for `zactor time status`. `time_ns` is the client's own time at `now_ns`."""
        offset_ns = 0
        if self.estimator.is_ready:
            offset_ns = now_ns + self.estimator.offset_at(now_ns) - time_ns
        return SourceStatus(
            name=self.name,
            state=self.state,
            stratum=0 if self.last is None else self.last.stratum,
            reach=self.reach,
            poll_s=2.0**self.poll,
            offset_ns=offset_ns,
            delay_ns=self.filter.delay_ns,
            jitter_ns=self.filter.jitter_ns,
            root_distance_ns=self.root_distance_ns(now_ns),
            stamps=self.stamps if self.udp else "zeromq",
            refused=dict(self.refused),
            contradicts=self.contradicts,
        )

    @property
    def state(self) -> str:
        """The server's role in the last selection, such as `survivor` or `falseticker`, or why it takes no part."""
        if self.is_denied:
            return "refused"
        if self.same_as:
            return "duplicate"
        if self.unresolved:
            return "unresolved"
        if self.is_fit:
            return self.tally
        if self.reach and self.estimator.is_contradicted:
            return self._problem or "inconsistent"
        return self._problem or "unreachable"

    def problem(self, least: int) -> str:
        """Return why the server is not followed, as words to follow its name. `least` servers have to agree."""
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
    """Return the server's own root distance, as the server reports it."""
    return response.root_delay_ns // 2 + response.root_dispersion_ns
