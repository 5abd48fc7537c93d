"""An ordinary clock as an actor: it sends, takes the times, and steers the clock of its process if it is told to."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from typing import Literal

from zactor.actor import Actor, NodeConfig, describe, link, on
from zactor.clocks.clock import Status as Known
from zactor.clocks.clock import Steering
from zactor.clocks.estimator import DRIFT_PPM, Estimator
from zactor.clocks.status import ClockStatus, LastExchange, PtpExchange, SourceStatus, Status
from zactor.clocks.steps import STEP_NS_MAX, MachineJumps, Step, signed, step_between
from zactor.message import Envelope, Refs
from zactor.sansio.effects import Effect, Send
from zactor.sansio.shell import Due, Shell
from zactor.units import Duration

from .announce import Defaults
from .delay import DelayMeasurement
from .gateway import PtpGateway
from .messages import Announce, DelayReq, DelayResp, FollowUp, PortIdentity, PtpMessage, Sync
from .ordinary_clock import SLAVES, OrdinaryClock
from .port import State
from .servo import PiServo
from .settings import clock_errors, clock_idle_settings

IDENTITY, IDENTITY_BYTES = "identity", 8
"""The file with the clock's identity, and the size of that (7.5.2.2)."""

FRESH = 8
"""Intervals of `Sync` after which a time that was measured is not called synchronized any more."""

MEASURING_NS = 2_000_000_000
"""The time that a busy machine gets for an exchange, beyond `FRESH`, before its master counts as silent."""

SILENCES_MAX = 2
"""A clock that never had a master warns after it has waited so often in vain: others need one wait to elect theirs."""


class PtpClock(Actor):
    """A PTP clock, which finds the best clock among its peers, and follows it.

    It has one port: messages to and from its `peers`, or PTPv2 over UDP on an `interface` of this machine, where any
    PTP clock is a peer. `priority1`, `clock_class` and `priority2`: the least one wins, in this order. `announce`,
    `sync`: how often a master sends these messages, logarithms of seconds. `asymmetry_ns`: by how much the path from
    the master takes longer than the mean of both paths. `steers`: whether the actors of its process read this clock.
    `servo`: what makes one time of all that is measured. `step_max`: the largest step that the clock makes once it has
    the time of a master.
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
        """A clock of two ports would have to be a boundary clock; and numbers have to fit into their fields."""
        return clock_errors(placed)

    @classmethod
    def _idle_settings(cls, placed: NodeConfig) -> Iterator[str]:
        return clock_idle_settings(placed, {name: each.default for name, each in describe(cls).settings.items()})

    async def on_start(self) -> None:
        """Open the port, and wait for a master. Raises `Refused` if the interface cannot be used."""
        self._gateway = PtpGateway(self, self._receive, self._on_left)
        self._core = OrdinaryClock(
            Defaults(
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
        self._steering: Steering | None = None  # what it knows from masters
        self._shown: Steering | None = None  # what the actors of its process read
        self._estimator = Estimator()
        self._servo = PiServo()
        self._measured_from: PortIdentity | None = None
        self._delay_ns = 0
        self._jumps = MachineJumps()
        self._refusal = ""  # why it refuses the time of its master
        self._heard_ns = self._measured_ns = 0  # when its master last announced itself, and was last measured
        self._is_measured = False  # since it last announced itself
        if self.interface:
            await self._gateway.open(self.interface)
        self._do(self._core.start())

    async def _identity(self) -> bytes:
        """The clock's identity: a hash of the actor's name. On a network, where names may repeat, a random one."""
        if not self.interface:
            return hashlib.blake2b(self.ref.name.encode(), digest_size=IDENTITY_BYTES).digest()
        identity = await self.disk.read(IDENTITY)
        if len(identity) != IDENTITY_BYTES:
            identity = self.rng.getrandbits(8 * IDENTITY_BYTES).to_bytes(IDENTITY_BYTES, "big")
            self.disk.write(IDENTITY, 0, identity)
        return identity

    def on_disk_failed(self, error: Exception) -> None:
        """Log it: after a restart the identity will be another one."""
        self.log.warning("identity_not_saved", error=str(error))

    @property
    def state(self) -> State:
        """The state of its port."""
        return self._core.state

    @property
    def grandmaster(self) -> int:
        """The identity of the clock whose time it has."""
        return self._core.grandmaster

    def status(self) -> str:
        """The state of its port, its grandmaster, and why it does not follow that."""
        state, problem = f"{self._core.state}, grandmaster {self._core.grandmaster:016x}", self._problem()
        return f"{state}: {problem}" if problem else state

    def early_warnings(self, down: frozenset[str]) -> dict[str, str]:  # noqa: ARG002
        """Warn while it follows no master, and is none itself."""
        problem = self._problem()
        return {"clock_without_source": problem} if problem else {}

    def _problem(self) -> str:
        """Why this clock follows no master although it should, or ""."""
        core = self._core
        if core.state in SLAVES and self._refusal:
            return self._refusal
        if core.state in SLAVES and self._heard_ns - self._measured_ns > self._fresh_ns() + MEASURING_NS:
            problem = f"{core.master} announces itself, but no exchange with it ends: do Sync and Delay_Req arrive?"
        elif core.state == "LISTENING" and core.silences >= (SILENCES_MAX if self._steering is None else 1):
            problem = "no master announces itself"
        else:
            return ""
        ignored = (core.refused + self._gateway.dropped).most_common(1)
        return "; ".join([problem, *(f"it ignores messages: {because}" for because, _ in ignored)])

    @on
    def report(self, message: Status) -> ClockStatus:  # noqa: ARG002 - it has no fields
        """The state of its port, its grandmaster and its parent, and what its time can be wrong by."""
        core, raw_ns, steering = self._core, self.clock.raw_ns(), self._steering
        time_ns, bound_ns = self._time_ns(raw_ns)
        steps = 0 if core.parent is None else core.parent.steps_removed + 1
        known: Known = "synced" if core.state == "MASTER" else "unsynced"
        problem = self._problem()
        offset_ns = jitter_ns = 0
        if core.state != "MASTER" and steering is not None:
            known = "holdover" if problem else steering.interval(raw_ns).status
        if steps and self._estimator.is_ready:  # not yet, of a new master
            offset_ns = raw_ns + self._estimator.offset_at(raw_ns) - time_ns
            jitter_ns = self._estimator.deviation_at(raw_ns)
        source = SourceStatus(
            name=f"{core.grandmaster:016x}" + (f" by {core.master}" if steps else ""),
            state=core.state,
            stratum=steps,
            reach=0xFF,
            poll_s=2.0**core.sync_interval,
            offset_ns=offset_ns,
            delay_ns=self._delay_ns if steps else 0,
            jitter_ns=jitter_ns,
            root_distance_ns=bound_ns,
            stamps="kernel" if self.interface else "zeromq",
            refused=dict(core.refused + self._gateway.dropped),
        )
        frequency_ppb = 0 if steering is None else steering.frequency_ppb
        return ClockStatus(known, core.master if steps else "", bound_ns, frequency_ppb, steps, (source,), problem)

    @on
    def last_exchange(self, message: LastExchange) -> PtpExchange | None:  # noqa: ARG002 - it has no fields
        """The four timestamps of its last exchange. Its own two are given by the time that it knows now."""
        if self._core.timestamps is None:
            return None
        t1_ns, came_ns, asked_ns, t4_ns = self._core.timestamps
        t2_ns, _ = self._time_ns(came_ns)
        t3_ns, _ = self._time_ns(asked_ns)
        return PtpExchange(self._core.master, t1_ns, t2_ns, t3_ns, t4_ns)

    # --- time
    def _time_ns(self, raw_ns: int) -> tuple[int, int]:
        """The time as this clock knows it, and how far that can be from the last grandmaster's.

        A new grandmaster goes on with the time that it had from the old one, so that nobody has to leap.
        """
        if self._steering is not None:
            known, guess = self._steering.interval(raw_ns), self._steering.guess(raw_ns)
            return guess, max(guess - known.earliest, known.latest - guess)
        now_ns, wall_ns = self.clock.machine()
        return raw_ns + wall_ns - now_ns, 0

    def _do(self, effects: list[Effect]) -> None:
        """Carry out effects. The core learns when a `Sync` or `DelayReq` left: once, however many peers get it."""
        stamped: dict[int, tuple[Sync | DelayReq, int]] = {}
        for effect in effects:
            if isinstance(effect, Send) and self.interface:
                assert isinstance(effect.message, PtpMessage)
                self._gateway.say(effect.message)
                continue
            if isinstance(effect, Send) and isinstance(effect.message, Sync | DelayReq):
                stamped.setdefault(id(effect.message), (effect.message, self.clock.raw_ns()))
            self._shell.do([effect])
        for message, left_ns in stamped.values():
            self._on_left(message, left_ns)

    def _on_left(self, message: Sync | DelayReq, left_ns: int) -> None:
        if isinstance(message, DelayReq):
            self._core.on_left(message, left_ns)
        elif self._core.state == "MASTER":
            time_ns, bound_ns = self._time_ns(left_ns)
            if self._steering is None:
                self._note_jump(left_ns, time_ns)
            self._show(self._steering or Steering(left_ns, time_ns, time_ns, time_ns, 0, self._fresh_ns()))
            self._do(self._core.on_left(message, time_ns, bound_ns))

    def _note_jump(self, raw_ns: int, wall_ns: int) -> None:
        """Log it if the clock of this machine was set, whose time this master gives."""
        if moved_ns := self._jumps.since_last(raw_ns, wall_ns):
            because = "this machine's clock was set, and with it the time of all slaves"
            self.log.warning("machine_clock_jumped", by=signed(moved_ns), because=because)
            if self.steers:
                self.log.warning("clock_stepped", **Step(moved_ns, "this machine's clock was set").fields())

    # --- messages
    @on
    def due(self, message: Due) -> None:
        """Pass a due timer to the core."""
        if self._shell.is_due(message):
            parent, now_ns = self._core.parent, self.now_ns()
            self._do(self._core.on_timer(message.name, now_ns))
            self._note_parent(parent, now_ns)

    @on
    def hear(self, message: PtpMessage, envelope: Envelope) -> None:
        """A message of another clock has come."""
        came_ns = self.clock.raw_ns()
        if envelope.sender is not None:
            self._receive(message, envelope.sender.name, came_ns)

    def _receive(self, message: PtpMessage, source: str, came_ns: int) -> None:
        core = self._core
        match message:
            case Announce():
                parent, now_ns = core.parent, self.now_ns()
                self._do(core.on_announce(message, source, now_ns))
                self._note_parent(parent, now_ns)
            case Sync():
                self._do(core.on_sync(message, source, came_ns))
            case FollowUp():
                self._do(core.on_follow_up(message, source))
            case DelayReq():
                time_ns, _ = self._time_ns(came_ns)
                left_ns = 0 if self.interface else self._time_ns(self.clock.raw_ns())[0]
                self._do(core.on_delay_req(message, source, time_ns, left_ns))
            case DelayResp():
                done = core.on_delay_resp(message, source, came_ns)
                if isinstance(done, DelayMeasurement):
                    self._follow(done)
                else:
                    self._do(done)

    def _note_parent(self, before: Announce | None, now_ns: int) -> None:
        """Note the time, by which a master is found that is never measured. A new master gets a new chance."""
        parent = self._core.parent
        if parent is None or before is None or parent.source != before.source:
            self._refusal = ""
            self._is_measured = True
        if self._is_measured:
            self._measured_ns = now_ns
            self._is_measured = False
        self._heard_ns = now_ns

    def _follow(self, measured: DelayMeasurement) -> None:
        """Take an exchange with the master into the estimate, and steer by that."""
        parent = self._core.parent
        assert parent is not None
        if parent.source != self._measured_from:
            # How fast our clock is was measured by the last one's time, which may have been fast itself.
            self._measured_from, self._estimator = parent.source, Estimator()
        exchange = measured.exchange
        self._delay_ns = exchange.delay_ns
        self._is_measured = True
        if self._estimator.add(exchange, measured.bound_ns) == "jumped":
            self.log.warning("source_jumped", source=self._core.master, because="four exchanges contradict all before")
            self._servo = PiServo()
        if not self._estimator.is_ready:
            return
        raw_ns = self.clock.raw_ns()
        lowest, highest = self._estimator.bounds.at(raw_ns)
        time_ns, frequency_ppb = raw_ns + self._estimator.offset_at(raw_ns), round(self._estimator.frequency * 1e9)
        if self.servo == "pi":
            self._servo.sample(exchange.middle_ns, exchange.middle_ns + exchange.offset_ns)
            time_ns = min(raw_ns + highest, max(raw_ns + lowest, self._servo.time_ns(raw_ns)))
            frequency_ppb = round(self._servo.frequency_ppb)
        # A few exchanges give a poor estimate, which a later grandmaster would pass on to others.
        frequency_ppb = max(-DRIFT_PPM * 1000, min(DRIFT_PPM * 1000, frequency_ppb))
        times = (time_ns, raw_ns + lowest, raw_ns + highest)
        self._steer(Steering(raw_ns, *times, frequency_ppb, self._fresh_ns()))

    def _steer(self, new: Steering) -> None:
        """Follow the time of the master, unless it is more than `step_max` from that of a master before."""
        step, was_refused = step_between(self._steering or self._shown, new), bool(self._refusal)
        self._refusal = ""
        if step is not None:
            self._servo = PiServo()  # it would take the step for an error of the frequency
            if self._steering is not None:
                self._refusal = step.refusal(self._core.master, self.step_max)
            if not self._refusal:
                self.log.warning("clock_stepped", **step.fields())
            elif not was_refused:
                self.log.warning("clock_panic", **step.panic_fields(self._refusal))
        if self._refusal:
            self._do(self._core.on_refused())
            return
        self._steering = new
        self._show(new, is_step=step is not None)
        self._do(self._core.on_calibrated())

    def _show(self, new: Steering, *, is_step: bool = False) -> None:
        """Steer the clock that the actors of this process read. A time outside its last bounds is a step."""
        if not self.steers or new is self._shown:
            return
        self.clock.steer(new, is_step=is_step or (self._shown is not None and new.contradicts(self._shown)))
        self._shown = new

    def _fresh_ns(self) -> int:
        return int(FRESH * 1e9 * 2.0**self._core.sync_interval)
