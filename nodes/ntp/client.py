"""A client: it asks its servers for the time, and knows how wrong that can be.

Every process of a topology with `clock: {source: NODE}` has one, which steers the clock that all its actors read. A
client is also a server for others, one stratum below its own (RFC 5905, 3).
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterator
from functools import partial

from zactor.actor import Actor, NodeConfig, link, on
from zactor.backoff import Backoff
from zactor.clocks.clock import STEADY, Steering
from zactor.clocks.estimator import Exchange
from zactor.clocks.status import ClockStatus, Stamps, Status
from zactor.clocks.steps import STEP_NS_MAX
from zactor.context import Later
from zactor.errors import UserError
from zactor.message import Envelope, Message, Ref, Refs
from zactor.replication.former_rules import replays_rules_of_0_3
from zactor.system.names import addresses_of
from zactor.units import Duration, UdpAddress

from .association import Association
from .gateway import NtpGateway, Reading
from .hosts import FORMS, NtpHost, is_abroad, parse_host
from .messages import ONCE, Measure, Request, Response, Skew
from .packet import POLL_MAX, identity, to_ns
from .responder import Reference
from .settings import (
    POLL_ABROAD_NS_MIN,
    POLL_HOST_NS,
    POLL_HOST_TIMES_MAX,
    POLL_MIN,
    POLL_NS,
    POLL_NS_MAX,
    SECOND_NS,
    client_errors,
    client_idle_settings,
)
from .system import System

RETRY_S = 0.05
"""The first interval between requests to an actor, until there is an estimate. It doubles with each missing answer."""

MEASURE_COUNT, MEASURE_S = 8, 0.25
"""Exchanges by which the clock of another client is measured, and how long each may take."""

DRIFT = "drift"
"""The file in which it remembers how fast its clock is."""

SAVE_NS = 600 * SECOND_NS

SETTLE_NS = 2 * SECOND_NS
"""Time from the start until the first `clock_steered` event, which `zactor time plot` draws."""

DAY_NS = 86_400 * SECOND_NS

LOOK_UP_AGAIN = Backoff(1.0, 64.0)
"""The seconds until a name without an address is looked up again."""

SILENT_MAX = 3
"""After so many polls in a row without an answer, a name is looked up again. Before its first answer, after one."""

LEAPS_NS = {1: -SECOND_NS, 2: SECOND_NS}
"""The change of the time by a leap second, for each leap indicator that announces one (RFC 5905, 7.3)."""

LEAP_S = 1.0
"""The margin after a leap second until all servers have applied it: none does at exactly the right moment."""

ANYWHERE = "udp://0.0.0.0:*"
"""The local address of a client without a `listen` that asks IPv4 addresses of other machines.

Requests from there are dropped. For all other servers abroad, the world opens a socket that is connected to each.
"""

LISTEN = "udp://127.0.0.1:*"


class Poll(Message[None]):
    """A timer of the client itself: it is time to ask that server."""

    server: str


class Leap(Message[None]):
    """A timer of the client itself: a leap second may have begun, or is over for all servers."""

    day_ns: int
    """The end of the day that has the leap second."""
    by_ns: int
    is_over: bool = False


class MeasureOn(Message[None]):
    """A timer of the client itself: the exchange of that number with a measured clock got no answer in time."""

    of: str
    number: int


class _Measured:
    """A measurement of another clock in flight, and the answer that it will give."""

    def __init__(self, ref: Ref[Request], later: Later[Skew | None]) -> None:
        self.ref = ref
        self.later = later
        self.number = 0
        self.transmit = self.t1 = 0
        self.best: Exchange | None = None


class NtpClient(Actor):
    """Asks `servers`, which are actors, and `hosts`, which are external servers, such as `pool.example.org`.

    It asks each every `poll`, and while all is steady less often, up to `poll_max`. 0: actors every 1 s to 8 s, and
    `hosts` every 64 s to 1024 s; those on other machines are never asked more often than every 16 s. `agree`: how many
    must have the same time to be believed; by default, more than half of all. `steers`: whether the actors of its
    process read this clock. `stamps`: who takes the times of exchanges. `listen` and `rate` are as those of a server.
    `step_max`: the largest step that the clock makes once it has a time.
    """

    servers: Refs[Request] = link(overflow="drop")
    hosts: tuple[str, ...] = ()
    poll: Duration = 0
    poll_max: Duration = 0
    agree: int = 0
    steers: bool = False
    stamps: Stamps = "kernel"
    listen: UdpAddress = LISTEN
    rate: int = 100
    step_max: Duration = STEP_NS_MAX

    @classmethod
    def check_config(cls, placed: NodeConfig) -> Iterator[tuple[str, str]]:
        """Report a client without servers, and settings with which it would never get the time."""
        return client_errors(placed)

    @classmethod
    def _idle_settings(cls, placed: NodeConfig) -> Iterator[str]:
        return client_idle_settings(placed)

    async def on_start(self) -> None:
        """Remember how fast this clock is, and ask everybody."""
        saved = await self.disk.read(DRIFT)
        self._frequency = _frequency_in(saved)
        self._system = System(self.agree, self.step_max)
        self._saved_ns = self._began_ns = self.now_ns()
        self._leap_ns = 0  # the end of the last day that had a leap second
        self._leap_timer = 0
        self._is_leaping = False
        self._noted_ns = self._began_ns + SETTLE_NS
        self._refs = {ref.name: ref for ref in self.servers}
        self._measured: dict[str, _Measured] = {}
        self._timers: dict[str, int] = {}
        self._hosts = _parsed(self.hosts)
        self._looking_up: set[str] = set()
        self._failed_look_ups: Counter[str] = Counter()  # in a row
        self._sources = {name: self._association(name, "") for name in self._refs}
        self._sources |= {name: self._association(name, host.address) for name, host in self._hosts.items()}
        self._gateway = NtpGateway(self, self._read, self.rate, self._on_response, self._on_left)
        is_open = self.listen == LISTEN and any(map(_is_ipv4_abroad, self._hosts.values()))
        await self._gateway.open(ANYWHERE if is_open else self.listen, self.stamps)
        for name in self._sources:
            self._ask(name)
        self._gateway.flush()

    def _association(self, name: str, address: str) -> Association:
        is_near = name in self._refs
        poll_ns = self.poll or (POLL_NS if is_near else POLL_HOST_NS)
        poll_ns = max(poll_ns, POLL_ABROAD_NS_MIN if address and is_abroad(address) else 0)
        most_ns = self.poll_max or (POLL_NS_MAX if is_near else POLL_HOST_TIMES_MAX * poll_ns)
        return Association(
            name,
            self.rng.getrandbits,
            (_exponent(poll_ns), _exponent(max(poll_ns, most_ns))),
            is_near=is_near,
            stamps=self.stamps,
            udp=address,
            frequency=self._frequency,
            own=identity(self.ref.name),
            counts_refused=not replays_rules_of_0_3(self.disk),
        )

    @property
    def steering(self) -> Steering | None:
        """The time as this client knows it; None before it knows anything."""
        return self._system.steering

    def status(self) -> str:
        """The state of this clock in the first line, then a line for each server."""
        steering = self._system.steering
        if steering is None:
            return f"unsynced: {self._problem()}"
        bound_us = (steering.latest_ns - steering.earliest_ns) / 2e3
        first = f"synced with {self._system.source}, to {bound_us:.1f} us then; {steering.frequency_ppb / 1e3:.3f} ppm"
        if self._system.is_held:
            first = f"holdover: {self._problem()}"
        return "\n".join([first, *(f"{each.name}: {each.state}" for each in self._sources.values())])

    def early_warnings(self, down: frozenset[str]) -> dict[str, str]:  # noqa: ARG002
        """Warn while no server tells a time that can be believed."""
        problem = self._problem()
        return {"clock_without_source": problem} if problem else {}

    def _problem(self) -> str:
        """Why this clock follows no server, or ""."""
        if self._system.steering is not None and not self._system.is_held:
            return ""
        return "a leap second is passing" if self._is_leaping else self._system.problem([*self._sources.values()])

    # --- asking
    def _ask(self, name: str) -> None:
        """Begin a poll of a server, and set the timer of the next one."""
        source = self._sources[name]
        if source.is_denied:
            return
        is_silent = source.missed >= (1 if source.last is None else SILENT_MAX)
        if name in self._hosts and self._hosts[name].is_name and (is_silent or not source.udp):
            self._look_up(name)
        if not source.is_near and not source.udp:
            source.unresolved = source.unresolved or "the name server has not answered yet"
            return
        wait_s = 2.0**source.poll
        if source.is_near and not source.estimator.is_ready:
            wait_s = Backoff(RETRY_S, wait_s).at(min(source.missed, POLL_MAX))
        self._ask_after(wait_s, name)
        self._send(source, source.ask(self.clock.raw_ns()))

    def _ask_after(self, wait_s: float, name: str) -> None:
        """Set the timer of a server's next poll again."""
        if name in self._timers:
            self.cancel(self._timers[name])
        self._timers[name] = self.after(wait_s, Poll(server=name))

    def _send(self, source: Association, request: Request) -> None:
        if source.udp:
            self._gateway.say(source.udp, request)
            return
        self.tell(self._refs[source.name], request)
        source.left(request, self.clock.raw_ns())  # as the other side: when it is packed

    @on
    def ask_again(self, message: Poll) -> None:
        """Poll a server, and select again: a server that has not answered may be gone."""
        if self.steers and self._system.steering is not None and self.clock.now().status == "unsynced":
            self._system.forget()
            self.clock.steer(None)
            self._begin_again("this machine has slept")
        self._select()
        self._ask(message.server)

    # --- names of hosts
    def _look_up(self, name: str) -> None:
        if name not in self._looking_up:
            self._looking_up.add(name)
            self.then(self.in_thread(addresses_of, self._hosts[name].host), partial(self._on_addresses, name))

    def _on_addresses(self, name: str, found: tuple[list[str], str] | None, error: Exception | None) -> None:
        """Ask the next address of a name. A server that has an address keeps it while its name has none."""
        self._looking_up.discard(name)
        ips, because = found or ([], f"{type(error).__name__}: {error}")
        source, host = self._sources[name], self._hosts[name]
        if source.udp and not source.missed:  # it has answered meanwhile
            return
        taken = {each.udp: each.name for each in self._sources.values() if each is not source}
        address = host.next_address(ips, source.udp, taken)
        if address:
            del self._failed_look_ups[name]
            if address != source.udp:
                self.log.info("host_resolved", host=name, address=address)
                self._sources[name] = self._association(name, address)
                self._ask(name)
            return
        if not source.udp:
            source.unresolved = because
            source.same_as = taken[host.at(ips[0])] if ips else ""
            self._ask_after(LOOK_UP_AGAIN.at(min(self._failed_look_ups[name], POLL_MAX)), name)
        if not self._failed_look_ups[name]:
            self.log.warning("host_unresolved", host=name, because=because or "other servers have all its addresses")
        self._failed_look_ups[name] += 1

    # --- answers
    @on
    def response(self, message: Response, envelope: Envelope) -> None:
        """A server, or somebody who is measured, tells the time to an actor."""
        t4 = self.clock.raw_ns()
        name = "" if envelope.sender is None else envelope.sender.name
        if name in self._measured and message.origin == self._measured[name].transmit:
            self._on_measured(name, message, t4)
        elif name in self._refs:
            source = self._sources[name]
            if self.stamps != "zeromq" and message.udp and not source.udp:
                source.udp = message.udp
            self._on_answer(source, message, t4)

    def _on_response(self, address: str, response: Response, t4: int) -> None:
        """A server answers by UDP."""
        for source in self._sources.values():
            if source.udp == address:
                self._on_answer(source, response, t4)
                return
        self._gateway.dropped["unasked"] += 1

    def _on_left(self, address: str, request: Request, t1: int) -> None:
        for source in self._sources.values():
            if source.udp == address:
                source.left(request, t1)

    def _on_answer(self, source: Association, response: Response, t4: int) -> None:
        asks_us = source.is_near and self._gateway.is_asked_by(source.name, source.udp)
        result = source.on_response(response, t4, self.wall_ns(), asks_us=asks_us)
        if isinstance(result, Request):
            self._send(source, result)
            return
        if result == "jumped":
            self.log.warning("source_jumped", source=source.name, because="four exchanges contradict all before")
        elif result.startswith("kiss "):
            self.log.warning("kiss_of_death", source=source.name, code=result[5:], rule="RFC 5905 7.4")
        elif not result and source.is_near and not source.estimator.is_ready:
            self._ask(source.name)
            return
        was = self._system.steering
        self._select()
        self._note(was)

    def _select(self) -> None:
        """Select again from all servers. Not while some of them may have applied a leap second and others not."""
        if self._is_leaping:
            return
        now_ns = self.clock.raw_ns()
        was = self._system.steering
        is_step, events = self._system.update(now_ns, [*self._sources.values()])
        for event, fields in events:
            self.log.info(event, **fields)
        steering = self._system.steering
        if steering is None or steering is was:
            return
        if self.steers:
            self.clock.steer(steering, is_step=is_step)
        self._await_leap(steering)
        if self.now_ns() - self._saved_ns > SAVE_NS or (was is None and steering.frequency_ppb):
            self._save(steering.frequency_ppb)

    def _note(self, was: Steering | None) -> None:
        """Log `clock_steered` for pictures, less often the longer this runs: a run has some hundred of them."""
        steering, now_ns = self._system.steering, self.now_ns()
        if steering is None or was is None or now_ns < self._noted_ns:
            return
        self._noted_ns = now_ns + (now_ns - self._began_ns) // 100
        self.log.info(
            "clock_steered",
            source=self._system.source,
            correction_us=(steering.time_ns - was.guess(steering.raw_ns)) / 1e3,
            bound_us=(steering.latest_ns - steering.earliest_ns) / 2e3,
            frequency_ppm=steering.frequency_ppb / 1e3,
        )

    def _save(self, frequency_ppb: int) -> None:
        """Remember how fast this clock is: after a restart it will be known at once."""
        self._saved_ns = self.now_ns()
        if any(each.estimator.is_frequency_known for each in self._sources.values()):
            self.disk.write(DRIFT, 0, b"%-20d" % frequency_ppb)

    def on_disk_failed(self, error: Exception) -> None:
        """Log it: after a restart the frequency will have to be measured again."""
        self.log.warning("drift_not_saved", error=str(error))

    def _await_leap(self, steering: Steering) -> None:
        """Set the timer that applies an announced leap second as soon as it can have come."""
        if self._leap_timer:
            self.cancel(self._leap_timer)
            self._leap_timer = 0
        by_ns = LEAPS_NS.get(self._system.leap, 0)
        day_ns = (steering.time_ns // DAY_NS + 1) * DAY_NS
        if by_ns and day_ns > self._leap_ns:
            left_ns = day_ns - max(0, by_ns) - steering.latest_ns
            self._leap_timer = self.after(max(0, left_ns - left_ns // STEADY) / 1e9, Leap(day_ns=day_ns, by_ns=by_ns))

    @on
    def leap(self, message: Leap) -> None:
        """Widen the bounds by a second when a leap second may have come. When it is over, ask all servers again."""
        if message.is_over:
            self._is_leaping = False
            self._begin_again("a leap second")
            return
        is_new = message.day_ns > self._leap_ns
        known = self._system.apply_leap(self.clock.raw_ns(), message.by_ns) if is_new else None
        if known is None:
            return
        because = f"{self._system.source} has announced it"
        self.log.warning("leap_second", seconds=message.by_ns // SECOND_NS, because=because, rule="RFC 5905 7.3")
        self._leap_ns, self._leap_timer, self._is_leaping = message.day_ns, 0, True
        if self.steers:
            self.clock.steer(known, is_step=True)
        wait_s = (known.latest_ns - known.earliest_ns) / 1e9 + LEAP_S
        self.after(wait_s, Leap(day_ns=message.day_ns, by_ns=message.by_ns, is_over=True))

    def _begin_again(self, because: str) -> None:
        """Discard all measurements and ask every server again; external ones not too soon after the last request."""
        self.log.warning("clock_lost", because=because)
        now_ns = self.clock.raw_ns()
        for name, each in self._sources.items():
            each.forget()
            least_ns = 0 if each.is_near else min(POLL_ABROAD_NS_MIN, int(2.0**each.poll * SECOND_NS))
            self._ask_after(max(0, each.asked_ns + least_ns - now_ns) / 1e9, name)

    # --- others ask
    def _read(self) -> tuple[Reading, Reference | None]:
        steering = self._system.steering
        if steering is None:
            return lambda time_ns: time_ns, None
        return steering.guess, self._system.reference(self.clock.raw_ns())

    @on
    def request(self, message: Request, envelope: Envelope) -> None:
        """Tell another actor the time."""
        self._gateway.on_request(message, envelope)

    @on
    def report(self, message: Status) -> ClockStatus:  # noqa: ARG002 - it has no fields
        """The status of this clock and of each of its servers."""
        now_ns = self.clock.raw_ns()
        steering, reference = self._system.steering, self._system.reference(now_ns)
        raw_ns, wall_ns = self.clock.machine()
        time_ns = wall_ns + now_ns - raw_ns if steering is None else steering.guess(now_ns)
        sources = tuple(each.status(now_ns, time_ns) for each in self._sources.values())
        if steering is None or reference is None:
            return ClockStatus("unsynced", "", 0, 0, 16, sources, self._problem())
        known = steering.interval(now_ns)
        return ClockStatus(
            "holdover" if self._system.is_held else known.status,
            self._system.source,
            (known.latest - known.earliest) // 2,
            steering.frequency_ppb,
            reference.stratum,
            sources,
            self._problem(),
        )

    # --- measuring others
    @on
    def measure(self, message: Measure) -> Later[Skew | None]:
        """Ask somebody else for the time some times, and take the shortest exchange."""
        later = self.later()
        self._measured[message.of] = _Measured(Ref(message.of, drop=True), later)
        self._measure_on(message.of)
        return later

    def _measure_on(self, name: str) -> None:
        measured = self._measured[name]
        if measured.number == MEASURE_COUNT:
            del self._measured[name]
            measured.later.reply(self._skew(name, measured.best))
            return
        measured.number += 1
        measured.transmit = self.rng.getrandbits(64) | 1
        self.after(MEASURE_S, MeasureOn(of=name, number=measured.number))
        measured.t1 = self.clock.raw_ns()
        self.tell(measured.ref, Request(transmit=measured.transmit, poll=ONCE))

    @on
    def measure_again(self, message: MeasureOn) -> None:
        """No answer came in time."""
        if message.of in self._measured and self._measured[message.of].number == message.number:
            self._measure_on(message.of)

    def _on_measured(self, name: str, response: Response, t4: int) -> None:
        measured = self._measured[name]
        if 0 < response.stratum < 16:
            near_ns = self.wall_ns()
            exchange = Exchange(measured.t1, to_ns(response.receive, near_ns), to_ns(response.transmit, near_ns), t4)
            if measured.best is None or exchange.delay_ns < measured.best.delay_ns:
                measured.best = exchange
        self._measure_on(name)

    def _skew(self, name: str, best: Exchange | None) -> Skew | None:
        steering = self._system.steering
        if best is None or steering is None:
            return None
        ahead_ns = best.middle_ns + best.offset_ns - steering.guess(best.middle_ns)
        return Skew(name, ahead_ns, best.delay_ns // 2)

    def on_turn_end(self) -> None:
        """Send the requests of this turn."""
        self._gateway.flush()


def _parsed(hosts: tuple[str, ...]) -> dict[str, NtpHost]:
    """The external servers by their names in `hosts`, each once. Raises `UserError` for an entry that names none."""
    found: dict[str, NtpHost] = {}
    for written in hosts:
        host = parse_host(written)
        if host is None:
            raise UserError(f"hosts: expected {FORMS}, found {written[:200]!r}")
        if host not in found.values():
            found[written] = host
    return found


def _is_ipv4_abroad(host: NtpHost) -> bool:
    return not host.is_name and ":" not in host.host and is_abroad(host.address)


def _exponent(span_ns: int) -> int:
    return max(POLL_MIN, min(POLL_MAX, round(math.log2(max(1, span_ns) / SECOND_NS))))


def _frequency_in(saved: bytes) -> float:
    """The frequency that was saved, in seconds a second; 0.0 if there is none, or a damaged one."""
    try:
        frequency = int(saved) / 1e9
    except ValueError:
        return 0.0
    return frequency if abs(frequency) < 1e-3 else 0.0
