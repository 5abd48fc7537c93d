"""The actor of an NTP client: it polls its servers, and steers the clock of its process by the majority's time.

The rules stand in pure parts: an `Association` for each server, and one `SystemProcess` for the choice among servers.
This actor sets the timers, moves the messages, and takes the timestamps.

In a topology with `clock: {source: NODE}`, every process has such a client. A client is also a server for other
clients, with a stratum one higher than its own server's.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterator
from functools import partial

from zactor.actor import Actor, NodeConfig, link, on
from zactor.backoff import Backoff
from zactor.clocks.clock import Steering
from zactor.clocks.status import ClockStatus, Stamps, Status
from zactor.clocks.steps import STEP_NS_MAX, check_step_max
from zactor.context import Later
from zactor.errors import UserError
from zactor.message import Envelope, Message, Refs
from zactor.system.names import addresses_of
from zactor.units import Duration, UdpAddress, format_duration

from .association import Association
from .gateway import NtpGateway, Reading
from .hosts import FORMS, NtpHost, is_remote, parse_host
from .leaps import Leap, LeapSeconds
from .messages import Measure, Request, Response, Skew
from .packet import POLL_MAX, STRATUM_MAX, identity
from .responder import Reference
from .skew import MeasureOn, SkewMeter
from .system import SystemProcess

SECOND_NS = 1_000_000_000

POLL_MIN = -4
"""The shortest poll interval that can be set, as log2 of seconds."""

POLL_NS = SECOND_NS
"""The default `poll` for a server that is an actor."""

POLL_NS_MAX = 8 * SECOND_NS
"""The default `poll_max` for a server that is an actor."""

POLL_HOST_NS = 64 * SECOND_NS
"""The default `poll` for an external server, as in ntpd."""

POLL_HOST_TIMES_MAX = 16
"""The default `poll_max` for an external server is this many times its `poll`, as in ntpd."""

POLL_REMOTE_NS_MIN = 16 * SECOND_NS
"""The shortest poll interval for a server on another machine (RFC 5905, 7.2: MINPOLL)."""

RETRY_S = 0.05
"""The first interval between polls of an actor, until there is an estimate. Each unanswered poll doubles it."""

DRIFT = "drift"
"""The drift file, which keeps the frequency error of the local clock across restarts, in parts per billion."""

SAVE_NS = 600 * SECOND_NS
"""The interval between two writes of the drift file."""

SETTLE_NS = 2 * SECOND_NS
"""The time from the start until the first `clock_steered` event, which `zactor time plot` draws."""

ANYWHERE = "udp://0.0.0.0:*"
"""The local address of a client that keeps the default `listen`, and polls IPv4 addresses of other machines.

Requests from other machines are still dropped. For all other remote servers, the world opens a connected socket.
"""

LISTEN = "udp://127.0.0.1:*"

LOOK_UP_AGAIN = Backoff(1.0, 64.0)
"""The seconds until a name without an address is looked up again."""

SILENT_MAX = 3
"""A name is looked up again after this many unanswered polls in a row, or after one if the server never answered."""


class Poll(Message[None]):
    """A client's own timer: the next poll of `server` is due."""

    server: str


class NtpClient(Actor):
    """An NTP client, which follows the majority of its `servers` (actors) and `hosts` (external servers).

    - `poll`, `poll_max`: the shortest and longest interval between polls. The defaults are 1 s to 8 s for actors, and
      64 s to 1024 s for `hosts`. Servers on other machines are polled at most every 16 s.
    - `agree`: how many servers must have the same time. The default is more than half of all.
    - `steers`: whether the actors of the same process read this clock.
    - `stamps`: who takes the timestamps of exchanges.
    - `listen`, `rate`: as for a server, since a client also answers requests.
    - `step_max`: the largest step that the clock makes once it has a time.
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
        """Report a client without servers, and settings with which the client would never get the time."""
        return _errors(placed)

    @classmethod
    def _idle_settings(cls, placed: NodeConfig) -> Iterator[str]:
        return _idle_settings(placed)

    async def on_start(self) -> None:
        """Read the drift file, open the UDP port, and poll every server."""
        self._saved_frequency = _frequency_in(await self.disk.read(DRIFT))
        self._began_ns = self.now_ns()
        self._saved_ns = self._began_ns
        self._next_plot_point_ns = self._began_ns + SETTLE_NS
        self._refs = {ref.name: ref for ref in self.servers}
        self._poll_timers: dict[str, int] = {}
        hosts = self._parsed_hosts = _parse_hosts(self.hosts)
        self._lookups: set[str] = set()  # the names whose lookup runs
        self._lookup_failures: Counter[str] = Counter()  # in a row
        self._sources = {name: self._new_association(name, "") for name in self._refs}
        self._sources |= {name: self._new_association(name, host.address) for name, host in hosts.items()}
        self._system = SystemProcess(self.agree, self.step_max)
        self._leap_seconds = LeapSeconds(self, self._system, steers=self.steers)
        self._skew_meter = SkewMeter(self, self._system)
        self._gateway = NtpGateway(self, self._read, self.rate, self._on_datagram, self._on_left)
        needs_network = self.listen == LISTEN and any(map(_is_remote_ipv4, hosts.values()))
        await self._gateway.open(ANYWHERE if needs_network else self.listen, self.stamps)
        for name in self._sources:
            self._poll_server(name)
        self._gateway.flush()  # `say` only queues the datagrams

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two turns."""
        if not hasattr(self, "_gateway"):
            return  # the client is still reading its drift file
        system = self._system
        assert self._sources.keys() == {*self._refs, *self._parsed_hosts}, "each server and host has one association"
        assert {*self._lookups, *self._lookup_failures} <= self._parsed_hosts.keys(), "only hosts are looked up"
        if self._poll_timers:
            assert self._sources.keys() == {*self._poll_timers, *self._lookups}, "each server is polled or looked up"
        if system.steering is None:
            assert not system.is_held, "a clock without a time has nothing to hold"
            assert system.next_leap is None, "a clock without a time expects no leap second"
        else:
            assert system.source in self._sources, "the time comes from one of the client's servers"
            assert system.is_held or not system.refusal, "a clock that refuses its servers' time is in holdover"
            assert system.is_held or not self._leap_seconds.is_passing, "a clock is in holdover during a leap second"

    def _new_association(self, name: str, address: str) -> Association:
        """Return the association for a server, with the poll intervals for an actor or for an external server."""
        is_near = name in self._refs
        poll_ns = self.poll or (POLL_NS if is_near else POLL_HOST_NS)
        if address and is_remote(address):
            poll_ns = max(poll_ns, POLL_REMOTE_NS_MIN)
        poll_ns_max = self.poll_max or (POLL_NS_MAX if is_near else POLL_HOST_TIMES_MAX * poll_ns)
        return Association(
            name,
            self.rng.getrandbits,
            (_poll_exponent(poll_ns), _poll_exponent(max(poll_ns, poll_ns_max))),
            is_near=is_near,
            stamps=self.stamps,
            udp=address,
            frequency=self._saved_frequency,
            own=identity(self.ref.name),
        )

    @property
    def steering(self) -> Steering | None:
        """The client's estimate of the time, or None until enough servers have agreed."""
        return self._system.steering

    @property
    def is_contradicted(self) -> bool:
        """Whether the last response of each measured server contradicts that server's earlier ones, for invariants."""
        measured = [each.estimator for each in self._sources.values() if each.estimator.is_ready]
        return bool(measured) and all(each.is_contradicted for each in measured)

    def status(self) -> str:
        """Return the text for `zactor ps`: the state of the clock, and then a line for each server."""
        steering = self._system.steering
        if steering is None:
            return f"unsynced: {self._problem()}"
        bound_us = (steering.latest_ns - steering.earliest_ns) / 2e3
        first = f"synced with {self._system.source}, to {bound_us:.1f} us then; {steering.frequency_ppb / 1e3:.3f} ppm"
        if self._system.is_held:
            first = f"holdover: {self._problem()}"
        return "\n".join([first, *(f"{each.name}: {each.state}" for each in self._sources.values())])

    def early_warnings(self, down: frozenset[str]) -> dict[str, str]:  # noqa: ARG002
        """Warn while the clock follows no server."""
        problem = self._problem()
        return {"clock_without_source": problem} if problem else {}

    def _problem(self) -> str:
        """Return why this clock follows no server, or ""."""
        if self._system.steering is not None and not self._system.is_held:
            return ""
        if self._leap_seconds.is_passing:
            return "a leap second is passing"
        return self._system.problem([*self._sources.values()])

    # --- polls
    @on
    def ask_again(self, message: Poll) -> None:
        """Poll a server when its timer is due. Select again first, since a silent server may have become unfit.

        If the machine has slept, the time and all measurements are discarded before that.
        """
        if self.steers and self._system.steering is not None and self.clock.now().status == "unsynced":
            # Only a suspend of the machine makes the kernel discard the time.
            self._system.forget()
            self.clock.steer(None)
            self._begin_again("this machine has slept")
        self._select()
        self._poll_server(message.server)

    def _poll_server(self, name: str) -> None:
        """Send the first request of a poll, and set the timer for the next poll.

        A named host is looked up if needed, and is not polled without an address. Nor is a server that has denied
        access.
        """
        source = self._sources[name]
        if source.is_denied:
            return
        self._look_up_if_needed(source)
        if not source.is_near and not source.udp:  # the end of the lookup begins the next poll
            source.unresolved = source.unresolved or "the name server has not answered yet"
            return
        wait_s = 2.0**source.poll
        if source.is_near and not source.estimator.is_ready:
            wait_s = Backoff(RETRY_S, wait_s).at(min(source.missed, POLL_MAX))
        self._poll_after(wait_s, name)  # set before the request, so that a lost response does not end the polls
        self._send(source, source.ask(self.clock.raw_ns()))

    def _poll_after(self, wait_s: float, name: str) -> None:
        """Replace the timer for a server's next poll."""
        if name in self._poll_timers:
            self.cancel(self._poll_timers[name])
        self._poll_timers[name] = self.after(wait_s, Poll(server=name))

    def _send(self, source: Association, request: Request) -> None:
        if source.udp:
            self._gateway.say(source.udp, request)
            return
        self.tell(self._refs[source.name], request)
        source.left(request, self.clock.raw_ns())  # after the encoding, as the server takes t3

    def _on_left(self, address: str, request: Request, t1: int) -> None:
        for source in self._sources.values():
            if source.udp == address:
                source.left(request, t1)

    # --- the names in `hosts`, which are looked up in a thread so that a slow name server delays no poll
    def _look_up_if_needed(self, source: Association) -> None:
        """Begin a lookup if the server is a named host that has no address, or is silent."""
        name = source.name
        host = self._parsed_hosts.get(name)
        if host is None or not host.is_name or name in self._lookups:
            return
        is_silent = source.missed >= (1 if source.last is None else SILENT_MAX)
        if is_silent or not source.udp:
            self._lookups.add(name)
            self.then(self.in_thread(addresses_of, host.host), partial(self._on_looked_up, name))

    def _on_looked_up(self, name: str, found: tuple[list[str], str] | None, error: Exception | None) -> None:
        """Switch to the next free address of a name. Without a free address, the server keeps its present address."""
        self._lookups.discard(name)
        ips, because = found or ([], f"{type(error).__name__}: {error}")
        source = self._sources[name]
        host = self._parsed_hosts[name]
        if source.udp and not source.missed:  # the server has answered meanwhile
            return
        taken = {each.udp: each.name for each in self._sources.values() if each is not source}
        address = host.next_address(ips, source.udp, taken)
        if address:
            del self._lookup_failures[name]  # a Counter ignores a missing key
            if address != source.udp:
                self.log.info("host_resolved", host=name, address=address)
                # Another address is another server, to which the old measurements do not apply.
                self._sources[name] = self._new_association(name, address)
                self._poll_server(name)
            return
        if not source.udp:
            source.unresolved = because
            source.same_as = taken[host.at(ips[0])] if ips else ""  # `next_address` found all of them taken
            self._poll_after(LOOK_UP_AGAIN.at(min(self._lookup_failures[name], POLL_MAX)), name)
        if not self._lookup_failures[name]:
            because = because or "other servers have all its addresses"
            self.log.warning("host_unresolved", host=name, because=because)
        self._lookup_failures[name] += 1

    # --- responses
    @on
    def response(self, message: Response, envelope: Envelope) -> None:
        """Take a response by ZeroMQ, from a server or from a node that `measure` has asked."""
        t4 = self.clock.raw_ns()
        name = "" if envelope.sender is None else envelope.sender.name
        if self._skew_meter.awaits(name, message):
            self._skew_meter.on_response(name, message, t4)
        elif name in self._refs:
            source = self._sources[name]
            if self.stamps != "zeromq" and message.udp and not source.udp:
                source.try_udp(message.udp)  # datagrams have better timestamps
            self._on_response(source, message, t4)

    def _on_datagram(self, address: str, response: Response, t4: int) -> None:
        """Take a response by UDP, if a server has that address."""
        for source in self._sources.values():
            if source.udp == address:
                source.udp_tries = 0
                self._on_response(source, response, t4)
                return
        self._gateway.dropped["unasked"] += 1

    def _on_response(self, source: Association, response: Response, t4: int) -> None:
        """Give a server's response to its association, and send the next request of the burst if there is one.

        Otherwise log a jump or a kiss-o'-death, select among the servers again, and steer the clock.
        """
        asks_us = source.is_near and self._gateway.is_asked_by(source.name, source.udp)
        knows_leap = self._system.next_leap is not None or self._leap_seconds.is_passing
        result = source.on_response(response, t4, self.wall_ns(), asks_us=asks_us, knows_leap=knows_leap)
        if isinstance(result, Request):
            self._send(source, result)
            return
        if result == "jumped":
            self.log.warning(
                "source_jumped",
                source=source.name,
                because="the source's last four time samples disagree with its earlier samples",
            )
        elif result.startswith("kiss "):
            code = result.removeprefix("kiss ")
            self.log.warning("kiss_of_death", source=source.name, code=code, rule="RFC 5905 7.4")
        elif not result and source.is_near and not source.estimator.is_ready:
            self._poll_server(source.name)  # the estimator needs several polls for its start
            return
        before = self._system.steering
        self._select()
        self._log_plot_point(before)

    # --- the time
    def _select(self) -> None:
        """Select among the servers again, and steer the clock by the result.

        During a leap second the servers disagree, so do nothing.

        Also plans an announced leap second, and writes the drift file from time to time.
        """
        if self._leap_seconds.is_passing:
            return
        before = self._system.steering
        is_step, events = self._system.update(self.clock.raw_ns(), [*self._sources.values()])
        for event in events:
            self.log.info(event.name, **event.fields)
        steering = self._system.steering
        if steering is None or steering is before:  # `update` keeps the same object if nothing has changed
            return
        if self.steers:
            self.clock.steer(steering, is_step=is_step)
        if self._system.is_held:
            return
        self._leap_seconds.schedule()
        if self.now_ns() - self._saved_ns > SAVE_NS or (before is None and steering.frequency_ppb):
            self._save_frequency(steering.frequency_ppb)

    def _log_plot_point(self, before: Steering | None) -> None:
        """Log `clock_steered` for `zactor time plot`. The gaps grow with the uptime, to keep the log small."""
        steering = self._system.steering
        now_ns = self.now_ns()
        if steering is None or before is None or now_ns < self._next_plot_point_ns:
            return
        self._next_plot_point_ns = now_ns + (now_ns - self._began_ns) // 100
        self.log.info(
            "clock_steered",
            source=self._system.source,
            correction_us=(steering.time_ns - before.guess(steering.raw_ns)) / 1e3,
            bound_us=(steering.latest_ns - steering.earliest_ns) / 2e3,
            frequency_ppm=steering.frequency_ppb / 1e3,
        )

    def _save_frequency(self, frequency_ppb: int) -> None:
        """Write the drift file if the frequency is well known, so that a restart need not measure the frequency."""
        self._saved_ns = self.now_ns()
        if any(each.estimator.is_frequency_known for each in self._sources.values()):
            self.disk.write(DRIFT, 0, b"%-20d" % frequency_ppb)  # padded, to overwrite a longer number

    def on_disk_failed(self, error: Exception) -> None:
        """Warn that the drift file was not saved. The client goes on, and measures the frequency after a restart."""
        self.log.warning("drift_not_saved", error=str(error))

    @on
    def leap(self, message: Leap) -> None:
        """Widen the bounds when a leap second may have begun, and measure all servers again when it is over."""
        if message.is_over:
            self._leap_seconds.is_passing = False
            self._begin_again("a leap second")
        else:
            self._leap_seconds.begin(message.day_ns)

    def _begin_again(self, because: str) -> None:
        """Discard all measurements, and poll every server soon. External servers still get a pause between requests."""
        self.log.warning("clock_lost", because=because)
        now_ns = self.clock.raw_ns()
        for name, source in self._sources.items():
            source.forget()
            pause_ns = 0 if source.is_near else min(POLL_REMOTE_NS_MIN, int(2.0**source.poll * SECOND_NS))
            self._poll_after(max(0, source.asked_ns + pause_ns - now_ns) / 1e9, name)

    # --- questions of other nodes
    def _read(self) -> tuple[Reading, Reference | None]:
        """Return this client's mapping from raw to true time, and its stratum and error, to serve other clients."""
        steering = self._system.steering
        if steering is None:
            return lambda time_ns: time_ns, None
        return steering.guess, self._system.reference(self.clock.raw_ns())

    @on
    def request(self, message: Request, envelope: Envelope) -> None:
        """Answer another actor's request for the time."""
        self._gateway.on_request(message, envelope)

    @on
    def report(self, message: Status) -> ClockStatus:  # noqa: ARG002 - it has no fields
        """Return the status of this clock and of each server, for `zactor time status`."""
        now_ns = self.clock.raw_ns()
        steering = self._system.steering
        reference = self._system.reference(now_ns)
        raw_ns, wall_ns = self.clock.machine()
        time_ns = wall_ns + now_ns - raw_ns if steering is None else steering.guess(now_ns)
        sources = tuple(each.status(now_ns, time_ns) for each in self._sources.values())
        if steering is None or reference is None:
            return ClockStatus("unsynced", "", 0, 0, STRATUM_MAX, sources, self._problem())
        bounds = steering.interval(now_ns)
        return ClockStatus(
            "holdover" if self._system.is_held else bounds.status,
            self._system.source,
            (bounds.latest - bounds.earliest) // 2,
            steering.frequency_ppb,
            reference.stratum,
            sources,
            self._problem(),
        )

    @on
    def measure(self, message: Measure) -> Later[Skew | None]:
        """Measure how far another node's clock is ahead of this clock."""
        later = self.later()
        self._skew_meter.begin(message.of, later)
        return later

    @on
    def measure_again(self, message: MeasureOn) -> None:
        """Go on with a measurement whose request got no response in time."""
        self._skew_meter.on_timeout(message)

    def on_turn_end(self) -> None:
        """Send the datagrams of this turn. They wait until now, so that no other work delays their responses."""
        self._gateway.flush()


def _parse_hosts(hosts: tuple[str, ...]) -> dict[str, NtpHost]:
    """Return the external servers by their entries in `hosts`, without duplicates. Raises `UserError`."""
    found: dict[str, NtpHost] = {}
    for written in hosts:
        host = parse_host(written)
        if host is None:
            raise UserError(f"hosts: expected {FORMS}, found {written[:200]!r}")
        if host not in found.values():
            found[written] = host
    return found


def _is_remote_ipv4(host: NtpHost) -> bool:
    return not host.is_name and ":" not in host.host and is_remote(host.address)


def _poll_exponent(span_ns: int) -> int:
    """Return the nearest allowed poll interval, as log2 of seconds."""
    return max(POLL_MIN, min(POLL_MAX, round(math.log2(max(1, span_ns) / SECOND_NS))))


def _frequency_in(saved: bytes) -> float:
    """Return the frequency in a drift file, in seconds per second, or 0.0 if the file is empty or damaged."""
    try:
        frequency = int(saved) / 1e9
    except ValueError:
        return 0.0
    return frequency if abs(frequency) < 1e-3 else 0.0


# --- the checks of the settings, for `zactor check`
def _errors(placed: NodeConfig) -> Iterator[tuple[str, str]]:
    """Yield the name of each setting with which a client would never get the time, with the allowed values."""
    settings = placed.settings
    hosts = [parse_host(each) for each in settings["hosts"]]
    count = len(placed.links.get("servers", ())) + len(set(hosts))
    if not count:
        yield "servers", "the client has no server: expected `servers`, or `hosts` for external ones"
    for written, host in zip(settings["hosts"], hosts, strict=True):
        if host is None:
            yield "hosts", f"expected {FORMS}, found {written[:200]!r}"
    if count and not 0 <= settings["agree"] <= count:
        yield "agree", f"expected a number from 1 to {count}, the number of its servers, found {settings['agree']}"
    yield from check_step_max(settings["step_max"])


def _idle_settings(placed: NodeConfig) -> Iterator[str]:
    """Yield a sentence for each setting of a client that has no effect."""
    settings = placed.settings
    hosts = [host for host in map(parse_host, settings["hosts"]) if host]
    for host, count in Counter(hosts).items():
        if count > 1:
            yield f"`hosts` lists {host.host} {count} times, but it counts as only one server"
    poll_ns = settings["poll"] or (POLL_HOST_NS if hosts else POLL_NS)
    if 0 < settings["poll_max"] < poll_ns:
        yield f"its poll_max has no effect on servers whose poll interval is already {format_duration(poll_ns)}"
    remote = [host.host for host in hosts if is_remote(host.at(host.host))]
    if remote and poll_ns < POLL_REMOTE_NS_MIN:
        yield f"its poll has no effect on {remote[0]}: other computers are asked at most every 16s"
    least_ns = SECOND_NS >> -POLL_MIN
    most_ns = SECOND_NS << POLL_MAX
    for name in ("poll", "poll_max"):
        if settings[name] and not least_ns <= settings[name] <= most_ns:
            limits = f"{format_duration(least_ns)} to {format_duration(most_ns)}"
            yield f"its setting `{name}` is outside of the supported range, {limits}, so the nearest limit applies"
    if settings["stamps"] == "zeromq" and hosts:
        yield "`stamps: zeromq` has no effect on its hosts, which are asked by UDP"
    if settings["rate"] <= 0:
        yield f"with a rate of {settings['rate']} it stops answering each of its own clients after a few requests"
    for server in placed.linked.get("servers", ()):
        if server.settings.get("stratum") == 15 and "offset" in server.settings:
            yield f"it cannot pass on the time of {server.name}, whose stratum 15 is the highest that NTP allows"
