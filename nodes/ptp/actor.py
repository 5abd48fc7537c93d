"""The actor of a PTP clock: it runs an `OrdinaryClock`, takes the timestamps, and steers the clock of its process.

A slave never adjusts the clock that it measures with. It takes t2 and t3 from the machine's raw clock, and estimates
the master's time as a function of the raw clock: a `Steering`. So no correction can disturb the next measurement.
`_on_measurement` is the way from an exchange to that estimate.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Mapping
from typing import Any, Literal

from zactor.actor import Actor, NodeConfig, describe, link, on
from zactor.clocks.bounds import DRIFT_PPM, Exchange
from zactor.clocks.clock import Status as SyncStatus
from zactor.clocks.clock import Steering
from zactor.clocks.estimator import Estimator
from zactor.clocks.status import ClockStatus, LastExchange, PtpExchange, SourceStatus, Status
from zactor.clocks.steps import STEP_NS_MAX, MachineJumps, Step, check_step_max, signed, step_between
from zactor.message import Envelope, Refs
from zactor.sansio.effects import Effect, Send
from zactor.sansio.shell import Due, Shell
from zactor.units import Duration

from .announce import DefaultDataSet
from .bmca import PRIMARY_CLASS_MAX
from .delay import DelayMeasurement
from .gateway import CHECK_S, CheckInterface, PtpGateway
from .leaps import LEAP, LEAP_OVER, PtpLeapSeconds
from .messages import INTERVAL_MAX, Announce, DelayReq, DelayResp, FollowUp, PortIdentity, PtpMessage, Sync
from .ordinary_clock import SLAVES, OrdinaryClock
from .port import State
from .servo import PiServo

IDENTITY = "identity"
"""The file in which a clock with an `interface` keeps its clockIdentity."""

IDENTITY_BYTES = 8
"""The size of a clockIdentity (7.5.2.2)."""

FRESH = 8
"""A measured time counts as `synced` for this many intervals of `Sync`."""

MEASURING_NS = 2_000_000_000
"""A busy machine gets this time beyond `FRESH` to finish an exchange, before the clock warns about its master."""

SILENCES_MAX = 2
"""A clock that never had a master warns after this many timeouts. The others need one timeout to choose a master."""

BYTES = ("priority1", "clock_class", "priority2", "domain")
"""The settings that must fit into one byte."""

INTERVALS = ("announce", "sync")
"""The settings that are log2 of seconds."""

OF_MASTERS = ("priority1", "clock_class", "priority2")
"""The settings that matter only for a clock that can become a master."""

OF_SLAVES = ("asymmetry_ns", "servo", "step_max")
"""The settings that matter only for a clock that can become a slave."""

ASYMMETRY_NS_MAX = 1_000_000_000
"""The largest `asymmetry_ns`. No real pair of paths differs by seconds."""


class PtpClock(Actor):
    """A PTP clock, which finds the best clock among its peers, and follows that clock.

    The clock has one port: messages to its `peers`, or PTPv2 over UDP on a network `interface`, where every PTP clock
    is a peer.

    - `priority1`, `clock_class`, `priority2`: compared in this order; the clock with the lowest becomes the master.
    - `announce`, `sync`: the intervals at which a master sends these messages, as log2 of seconds.
    - `asymmetry_ns`: how much longer the path from the master takes than the mean of both paths.
    - `steers`: whether the actors of the same process read this clock.
    - `servo`: the method that turns the measured offsets into one time.
    - `step_max`: the largest step that the clock makes once it has the time of a master.
    """

    peers: Refs[PtpMessage] = link(overflow="drop")
    interface: str = ""
    priority1: int = 128
    clock_class: int = 248
    priority2: int = 128
    domain: int = 0
    announce: int = 0
    sync: int = 0
    asymmetry_ns: int = 0
    slave_only: bool = False
    steers: bool = False
    servo: Literal["estimator", "pi"] = "estimator"
    step_max: Duration = STEP_NS_MAX

    @classmethod
    def check_config(cls, placed: NodeConfig) -> Iterator[tuple[str, str]]:
        """Report numbers that are out of range, and a clock with both `peers` and an `interface`."""
        return _errors(placed)

    @classmethod
    def _idle_settings(cls, placed: NodeConfig) -> Iterator[str]:
        return _idle_settings(placed, {name: each.default for name, each in describe(cls).settings.items()})

    async def on_start(self) -> None:
        """Open the port, and wait for a master. Raises `Refused` if the UDP ports may not be opened."""
        self._gateway = PtpGateway(self, self._receive, self._on_left)
        self._core = OrdinaryClock(
            DefaultDataSet(
                PortIdentity(int.from_bytes(await self._identity(), "big")),
                self.priority1,
                self.clock_class,
                priority2=self.priority2,
                domain=self.domain,
                announce=self.announce,
                sync=self.sync,
                is_slave_only=self.slave_only,
                asymmetry_ns=self.asymmetry_ns,
            ),
            [self.interface] if self.interface else [peer.name for peer in self.peers],
            self.rng.random,
        )
        self._shell = Shell(self, self.peers)
        self._estimator = Estimator()
        self._estimated_master: PortIdentity | None = None  # the master whose exchanges the estimator has
        self._measured_leap = 0  # that master's flags of a leap second at the last exchange
        self._servo = PiServo()
        self._round_trip_ns = 0  # of the last exchange
        self._steering: Steering | None = None  # the last accepted estimate of a master's time
        self._published: Steering | None = None  # the time that the actors of this process read
        self._refusal = ""  # why the master's time is not followed
        self._machine_jumps = MachineJumps()
        self._announced_ns = 0  # the raw time at which the last `Announce` of a parent came
        self._leaps = PtpLeapSeconds()
        # `_check_progress` sets these, to notice a master that announces itself but finishes no exchange.
        self._checked_ns = 0
        self._progress_ns = 0
        self._has_progress = False  # since the last check
        if self.interface:
            await self._gateway.open(self.interface)
        self._do(self._core.start())
        if self.interface:
            self._do(self._core.on_interface(self._gateway.fault))
            self.every(CHECK_S, CheckInterface())

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two turns."""
        if not hasattr(self, "_leaps"):
            return  # the clock is still reading its identity
        assert self.steers or self._published is None, "only a clock that steers gives its process a time"
        assert self._core.leap == self._leaps.flags, "a master announces the leap second that it expects"
        assert self._progress_ns <= self._checked_ns, "progress is noted only at a check"
        if self._steering is None:
            assert self._core.state != "SLAVE", "a port stays UNCALIBRATED until its clock has a master's time"
            assert not self._refusal, "the first time from a master is never refused"
            assert self._leaps.next_leap is None, "a clock learns of a leap second only with a master's time"
        else:
            assert self._estimated_master is not None, "each estimate comes from a master"
            assert not self.steers or self._published == self._steering, "the process reads the last accepted estimate"
        if self._core.state == "FAULTY":
            assert self.interface, "only an interface makes a port FAULTY"

    @on
    async def check_interface(self, message: CheckInterface) -> None:  # noqa: ARG002 - it has no fields
        """Open silent sockets again. The port is FAULTY while that fails."""
        await self._gateway.check()
        self._do(self._core.on_interface(self._gateway.fault))

    async def _identity(self) -> bytes:
        """Return the clockIdentity: a hash of the actor's name, or with an `interface` random bytes, kept on disk."""
        if not self.interface:
            return hashlib.blake2b(self.ref.name.encode(), digest_size=IDENTITY_BYTES).digest()
        identity = await self.disk.read(IDENTITY)
        if len(identity) != IDENTITY_BYTES:
            identity = self.rng.getrandbits(8 * IDENTITY_BYTES).to_bytes(IDENTITY_BYTES, "big")
            self.disk.write(IDENTITY, 0, identity)
        return identity

    def on_disk_failed(self, error: Exception) -> None:
        """Warn that the identity was not saved. The clock goes on, and gets a new identity at its next start."""
        self.log.warning("identity_not_saved", error=str(error))

    @property
    def state(self) -> State:
        """The state of the clock's port, such as `MASTER` or `SLAVE`."""
        return self._core.state

    @property
    def grandmaster(self) -> int:
        """The identity of the grandmaster that this clock follows, or the clock's own identity."""
        return self._core.grandmaster

    @property
    def is_contradicted(self) -> bool:
        """Whether the last exchange with the master contradicts the earlier ones."""
        parent = self._core.parent
        return parent is not None and parent.source == self._estimated_master and self._estimator.is_contradicted

    def status(self) -> str:
        """Return a line for `zactor ps`: the port's state, the grandmaster, and the problem if there is one."""
        state = f"{self._core.state}, grandmaster {self._core.grandmaster:016x}"
        problem = self._problem()
        return f"{state}: {problem}" if problem else state

    def early_warnings(self, down: frozenset[str]) -> dict[str, str]:  # noqa: ARG002
        """Warn while this clock should follow a master, but does not."""
        problem = self._problem()
        return {"clock_without_source": problem} if problem else {}

    def _problem(self) -> str:
        """Return why this clock follows no master although it should, or ""."""
        core = self._core
        if self._gateway.fault:
            return self._gateway.fault
        if core.state in SLAVES and self._refusal:
            return self._refusal
        if core.state in SLAVES and self._leaps.is_passing:
            return "a leap second is passing"
        if self.is_contradicted:
            return f"{core.master} contradicts its own earlier answers"
        if core.state in SLAVES and self._checked_ns - self._progress_ns > self._fresh_ns() + MEASURING_NS:
            problem = f"{core.master} announces itself, but no exchange with it ends: do Sync and Delay_Req arrive?"
        elif core.state == "LISTENING" and core.silences >= (SILENCES_MAX if self._steering is None else 1):
            problem = "no master announces itself"
        else:
            return ""
        ignored = (core.refused + self._gateway.dropped).most_common(1)
        return "; ".join([problem, *(f"it ignores messages: {because}" for because, _ in ignored)])

    @on
    def report(self, message: Status) -> ClockStatus:  # noqa: ARG002 - it has no fields
        """Return the port's state, the master and the error bound, for `zactor time status`."""
        core = self._core
        steering = self._steering
        raw_ns = self.clock.raw_ns()
        time_ns, bound_ns = self._time_and_bound_ns(raw_ns)
        steps_removed = 0 if core.parent is None else core.parent.steps_removed + 1
        problem = self._problem()
        status: SyncStatus = "unsynced"
        if core.state == "MASTER":
            status = "synced"
        elif steering is not None:
            status = "holdover" if problem else steering.interval(raw_ns).status
        has_estimate = steps_removed > 0 and self._estimator.is_ready  # a new master needs some exchanges first
        source = SourceStatus(
            name=f"{core.grandmaster:016x}" + (f" by {core.master}" if steps_removed else ""),
            state=core.state,
            stratum=steps_removed,
            reach=0xFF,
            poll_s=2.0**core.sync_interval,
            offset_ns=raw_ns + self._estimator.offset_at(raw_ns) - time_ns if has_estimate else 0,
            delay_ns=self._round_trip_ns if steps_removed else 0,
            jitter_ns=self._estimator.deviation_at(raw_ns) if has_estimate else 0,
            root_distance_ns=bound_ns,
            stamps="kernel" if self.interface else "zeromq",
            refused=dict(core.refused + self._gateway.dropped),
        )
        master = core.master if steps_removed else ""
        frequency_ppb = 0 if steering is None else steering.frequency_ppb
        return ClockStatus(status, master, bound_ns, frequency_ppb, steps_removed, (source,), problem)

    @on
    def last_exchange(self, message: LastExchange) -> PtpExchange | None:  # noqa: ARG002 - it has no fields
        """Return the four timestamps of the last exchange, with t2 and t3 converted to the slave's corrected time."""
        timestamps = self._core.timestamps
        if timestamps is None:
            return None
        t2_ns, _ = self._time_and_bound_ns(timestamps.t2_ns)
        t3_ns, _ = self._time_and_bound_ns(timestamps.t3_ns)
        return PtpExchange(self._core.master, timestamps.t1_ns, t2_ns, t3_ns, timestamps.t4_ns)

    # --- sending, with the timestamps t1 and t3
    def _do(self, effects: list[Effect]) -> None:
        """Carry out the core's effects, and take one timestamp for each `Sync` or `DelayReq`, however many get it."""
        departures: dict[int, tuple[Sync | DelayReq, int]] = {}  # by `id`: the core sends one object to all peers
        for effect in effects:
            if isinstance(effect, Send) and self.interface:
                assert isinstance(effect.message, PtpMessage)
                self._gateway.say(effect.message)  # the gateway calls `_on_left` later
                continue
            if isinstance(effect, Send) and isinstance(effect.message, Sync | DelayReq):
                departures.setdefault(id(effect.message), (effect.message, self.clock.raw_ns()))
            self._shell.do([effect])
        for message, left_ns in departures.values():
            self._on_left(message, left_ns)

    def _on_left(self, message: Sync | DelayReq, left_ns: int) -> None:
        """Tell the protocol core when a message left: a `DelayReq` by the raw clock, a `Sync` by the master's time.

        A master then sends its `FollowUp`, and with `steers` gives its own time to the clock of the process.
        """
        if isinstance(message, DelayReq):
            self._core.on_left(message, left_ns)
        elif self._core.state == "MASTER":
            t1_ns, bound_ns = self._time_and_bound_ns(left_ns)
            if self._steering is None:
                self._log_machine_jump(left_ns, t1_ns)
            self._publish(self._steering or Steering(left_ns, t1_ns, t1_ns, t1_ns, 0, self._fresh_ns()))
            self._do(self._core.on_left(message, t1_ns, bound_ns))

    def _time_and_bound_ns(self, raw_ns: int) -> tuple[int, int]:
        """Return this clock's time at a raw time, and the largest error of that time.

        A former slave goes on with the time of its old grandmaster, also as a master, so that no clock has to jump.
        A clock that never had a master uses the machine's time, which then is right by definition.
        """
        if self._steering is not None:
            bounds = self._steering.interval(raw_ns)
            guess_ns = self._steering.guess(raw_ns)
            return guess_ns, max(guess_ns - bounds.earliest, bounds.latest - guess_ns)
        now_ns, wall_ns = self.clock.machine()
        return raw_ns + wall_ns - now_ns, 0

    def _log_machine_jump(self, raw_ns: int, wall_ns: int) -> None:
        """Warn if the machine's clock was set, since this master passes the jump on to all slaves."""
        if moved_ns := self._machine_jumps.since_last(raw_ns, wall_ns):
            because = "this machine's clock was set, so the time of all slaves will change too"
            self.log.warning("machine_clock_jumped", by=signed(moved_ns), because=because)
            if self.steers:
                self.log.warning("clock_stepped", **Step(moved_ns, "this machine's clock was set").fields())

    # --- receiving, with the timestamps t2 and t4
    @on
    def due(self, message: Due) -> None:
        """Handle a due timer: pass a leap second, send a periodic message, or act on a master's silence."""
        if not self._shell.is_due(message):
            return
        if message.name == LEAP:
            self._begin_leap()
        elif message.name == LEAP_OVER:
            self._end_leap()
        else:
            parent = self._core.parent  # read first: the core may change the master
            now_ns = self.now_ns()
            self._do(self._core.on_timer(message.name, now_ns))
            self._check_progress(parent, now_ns)

    @on
    def hear(self, message: PtpMessage, envelope: Envelope) -> None:
        """Take the time at which a peer's message arrives, and pass both to the core."""
        came_ns = self.clock.raw_ns()
        if envelope.sender is not None:
            self._receive(message, envelope.sender.name, came_ns)

    def _receive(self, message: PtpMessage, source: str, came_ns: int) -> None:
        """Handle a message from a peer or from the gateway. `came_ns` is a time of the raw clock."""
        core = self._core
        match message:
            case Announce():
                parent = core.parent
                now_ns = self.now_ns()
                self._do(core.on_announce(message, source, now_ns))
                if core.parent is not None and core.parent.source == message.source:
                    self._announced_ns = came_ns
                self._check_progress(parent, now_ns)
            case Sync():
                self._do(core.on_sync(message, source, came_ns))
            case FollowUp():
                self._do(core.on_follow_up(message, source))
            case DelayReq():
                t4_ns, _ = self._time_and_bound_ns(came_ns)
                left_ns = 0  # a packet has no field for the departure of the response
                if not self.interface:
                    left_ns, _ = self._time_and_bound_ns(self.clock.raw_ns())
                self._do(core.on_delay_req(message, source, t4_ns, left_ns))
            case DelayResp():
                result = core.on_delay_resp(message, source, came_ns)
                if isinstance(result, DelayMeasurement):
                    self._on_measurement(result)
                else:
                    self._do(result)

    def _check_progress(self, parent_before: Announce | None, now_ns: int) -> None:
        """Note when this clock last finished an exchange or got a new master, so that `_problem` can report a stall."""
        parent = self._core.parent
        if parent is None or parent_before is None or parent.source != parent_before.source:
            self._refusal = ""
            self._has_progress = True
        if self._has_progress:
            self._progress_ns = now_ns
            self._has_progress = False
        self._checked_ns = now_ns

    # --- from a measurement to the clock of the process
    def _on_measurement(self, measurement: DelayMeasurement) -> None:
        """Give a finished exchange to the estimator, and steer by the new estimate."""
        parent = self._core.parent
        assert parent is not None
        if parent.source != self._estimated_master:
            # Not even the frequency is kept: it was measured against the old master, which may have been fast itself.
            self._estimated_master = parent.source
            self._estimator = Estimator()
        elif self._measured_leap and not parent.leap and not self._estimator.is_ready:
            # Only an estimate sets the timer for a leap second, so this one has passed without `_end_leap`.
            self._estimator = self._estimator.anew()
        if self._leaps.forget_missed(parent):
            self._estimator = self._estimator.anew()
            self._servo = PiServo()
        self._measured_leap = parent.leap
        self._round_trip_ns = measurement.exchange.delay_ns
        self._has_progress = True
        if self._leaps.is_near(self._steering, measurement.exchange.t1):
            return
        if self._estimator.add(measurement.exchange, measurement.bound_ns) == "jumped":
            self.log.warning(
                "source_jumped",
                source=self._core.master,
                because="the source's last four time samples disagree with its earlier samples",
            )
            self._servo = PiServo()
        if self._estimator.is_contradicted:
            self._begin_holdover()
        elif self._estimator.is_ready:
            self._steer(self._estimate(measurement.exchange), parent)

    def _estimate(self, exchange: Exchange) -> Steering:
        """Return the master's time now: the estimator's bounds, with the best guess of the chosen `servo`.

        With `servo: pi`, the servo first gets `exchange` as its next sample. The estimator's offsets are the master's
        time minus the raw clock.
        """
        raw_ns = self.clock.raw_ns()
        lowest_ns, highest_ns = self._estimator.bounds.at(raw_ns)
        earliest_ns = raw_ns + lowest_ns
        latest_ns = raw_ns + highest_ns
        if self.servo == "pi":
            self._servo.sample(exchange.middle_ns, exchange.middle_ns + exchange.offset_ns)
            time_ns = min(latest_ns, max(earliest_ns, self._servo.time_ns(raw_ns)))
            frequency_ppb = round(self._servo.frequency_ppb)
        else:
            time_ns = raw_ns + self._estimator.offset_at(raw_ns)
            frequency_ppb = round(self._estimator.frequency * 1e9)
        # A few exchanges give a poor frequency, which this clock would pass on if it became the grandmaster.
        frequency_ppb = max(-DRIFT_PPM * 1000, min(DRIFT_PPM * 1000, frequency_ppb))
        return Steering(raw_ns, time_ns, earliest_ns, latest_ns, frequency_ppb, self._fresh_ns())

    def _steer(self, new: Steering, parent: Announce) -> None:
        """Follow a new estimate of the master's time, and make the port a SLAVE. A step is logged.

        An estimate more than `step_max` from the last accepted estimate is refused, and the port becomes UNCALIBRATED.
        """
        age_ns = new.raw_ns - self._announced_ns + self._round_trip_ns
        is_widened = self._leaps.find_missed(parent, new, age_ns, is_first=self._steering is None)
        if is_widened:
            because = "the master still announces a leap second after the end of a month, so its UTC offset may be old"
            self.log.warning("leap_disputed", because=because, rule="IEEE 1588-2019 9.4")
        new = self._leaps.with_missed(new)
        step = step_between(self._steering or self._published, new)  # `_published`: its own time as a master
        was_refused = bool(self._refusal)
        self._refusal = ""
        if step is not None:
            self._servo = PiServo()  # the old servo would take the step for an error of the frequency
            if self._steering is not None:  # the first time from a master has no limit
                self._refusal = step.refusal(self._core.master, self.step_max)
            if not self._refusal:
                self.log.warning("clock_stepped", **step.fields())
            elif not was_refused:
                self.log.warning("clock_panic", **step.panic_fields(self._refusal))
        if self._refusal:
            self._begin_holdover()
            self._do(self._core.on_refused())
            return
        self._steering = new
        self._publish(new, is_step=step is not None or is_widened)
        self._do(self._core.on_calibrated())
        self._do(self._leaps.schedule(parent, new, age_ns))
        self._core.leap = self._leaps.flags
        if self._leaps.is_due(new):
            self._begin_leap()

    def _begin_holdover(self) -> None:
        """Keep the last estimate, but no longer call it `synced`."""
        if self._steering is not None:
            self._steering = self._steering.in_holdover()
        if self._published is not None:
            self._publish(self._published.in_holdover())

    def _begin_leap(self) -> None:
        """Apply the announced leap second to the estimate, which also holds without that leap second afterwards."""
        leap = self._leaps.next_leap
        assert leap is not None
        assert self._steering is not None
        event, fields = leap.event(self._core.master, "IEEE 1588-2019 9.4")
        self.log.warning(event, **fields)
        self._steering, timers = self._leaps.begin(self._steering, self.clock.raw_ns())
        self._publish(self._steering, is_step=True)
        self._do(timers)
        if leap.flag:
            self._core.on_leap_second(leap.flag)
        self._core.leap = 0

    def _end_leap(self) -> None:
        """Measure the master from the start, since its time may have moved by a second."""
        self._leaps.is_passing = False
        self._estimator = self._estimator.anew()
        self._servo = PiServo()

    def _publish(self, new: Steering, *, is_step: bool = False) -> None:
        """With `steers`, give a time to the clock of this process. A time outside the last bounds is a step."""
        if not self.steers or new is self._published:
            return
        contradicts = self._published is not None and new.contradicts(self._published)
        self.clock.steer(new, is_step=is_step or contradicts)
        self._published = new

    def _fresh_ns(self) -> int:
        return int(FRESH * 1e9 * 2.0**self._core.sync_interval)


# --- the checks of the settings, for `zactor check`
def _errors(placed: NodeConfig) -> Iterator[tuple[str, str]]:
    """Yield the name of each invalid setting, with a text that says which values are allowed."""
    settings = placed.settings
    if settings["interface"] and placed.links.get("peers"):
        yield "interface", "an ordinary clock has one port: expected peers or an interface, found both"
    ranges = {
        **dict.fromkeys(BYTES, (0, 255)),
        **dict.fromkeys(INTERVALS, (-INTERVAL_MAX, INTERVAL_MAX)),
        "asymmetry_ns": (-ASYMMETRY_NS_MAX, ASYMMETRY_NS_MAX),
    }
    for name, (least, most) in ranges.items():
        if not least <= settings[name] <= most:
            yield name, f"expected a number from {least} to {most}, found {settings[name]}"
    yield from check_step_max(settings["step_max"])


def _idle_settings(placed: NodeConfig, defaults: Mapping[str, Any]) -> Iterator[str]:
    """Yield a sentence for each setting or link of a clock that has no effect."""
    settings = placed.settings
    changed = {name for name in (*OF_MASTERS, *OF_SLAVES) if settings[name] != defaults[name]}
    if settings["slave_only"]:
        yield from (f"its {name} has no effect, since it is slave_only" for name in OF_MASTERS if name in changed)
    elif settings["clock_class"] <= PRIMARY_CLASS_MAX:
        never = f"a clock with a clock_class up to {PRIMARY_CLASS_MAX} never follows another"
        yield from (f"its {name} has no effect, since {never}" for name in OF_SLAVES if name in changed)
    if not settings["interface"]:
        yield from _idle_links(placed)


def _idle_links(placed: NodeConfig) -> Iterator[str]:
    """Yield a sentence for each reason why a clock and its peers cannot follow each other."""
    settings = placed.settings
    peers = placed.linked.get("peers", ())
    if not peers:
        outcome = "never gets the time" if settings["slave_only"] else "only follows the clock of its computer"
        yield f"it has no peers and no interface, so it {outcome}"
        return
    if not all("slave_only" in peer.settings and "domain" in peer.settings for peer in peers):
        return  # a peer is of another kind
    same_domain = [peer for peer in peers if peer.settings["domain"] == settings["domain"]]
    if not same_domain:
        yield f"none of its peers has its domain {settings['domain']}, so they ignore each other"
    elif settings["slave_only"] and all(peer.settings["slave_only"] for peer in same_domain):
        yield f"it never gets the time: it and all its peers in domain {settings['domain']} are slave_only"
    for peer in same_domain:
        if placed.name not in [each.name for each in peer.linked.get("peers", ())]:
            yield f"its peer {peer.name} does not link back to this clock, so neither clock can follow the other"
