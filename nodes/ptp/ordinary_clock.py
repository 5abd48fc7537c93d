"""An ordinary clock: one port, which is the master or a slave of the best clock (IEEE 1588-2019, 9.2 to 9.5). No I/O.

PTP has no vote. Each master sends `Announce`, and each clock compares the announced masters with itself (`bmca.py`). A
clock that finds a better master becomes a slave.

If a master sends no `Announce` for three to four intervals, its slaves forget it (`_on_receipt_timeout`). A clock that
knows no better master then becomes a master, unless it is slave-only. So several masters may exist for a moment, until
each worse master has received the announcements of the best. A former slave goes on with the time of its old
grandmaster, so that no clock has to jump (`_time_and_bound_ns` in `actor.py`).

The methods take messages and due timers, and return effects in order. The actor also reports when a `Sync` or a
`DelayReq` left or arrived, and `delay.py` makes measurements of those timestamps.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence

import msgspec

from zactor.clocks.leaps import LEAPS_NS
from zactor.message import Message
from zactor.sansio.effects import CancelTimer, Effect, Note, Send, SetTimer

from .announce import DefaultDataSet, announcement, data_set
from .bmca import DataSet, decide, is_better
from .delay import FOR_SOMEBODY_ELSE, DelayMeasurement, DelayMechanism, PtpTimestamps
from .foreign_master import ForeignMasters
from .messages import (
    INTERVAL_MAX,
    SEQUENCE_MAX,
    Announce,
    DelayReq,
    DelayResp,
    FollowUp,
    PortIdentity,
    Sync,
    interval_ns,
)
from .port import RECOMMENDED, Event, State, next_state

MASTERS = ("PRE_MASTER", "MASTER")
SLAVES = ("UNCALIBRATED", "SLAVE")

ASK_NS = 30_000_000
"""A slave sends its `DelayReq` between one and two times this long after a `Sync`.

By then both processes sleep again, as they did before the `Sync`. A process that is still awake sends a microsecond
faster, which would make the paths unequal. A longer wait would add drift.
"""

# The names of the timers.
RECEIPT = "announce_receipt"  # no `Announce` has come in time
QUALIFICATION = "qualification"  # a PRE_MASTER has waited long enough
ANNOUNCE = "announce"  # a master sends its next `Announce`
SYNC = "sync"  # a master sends its next `Sync`
DELAY = "delay"  # a slave sends its next `DelayReq`


class OrdinaryClock:
    """The protocol state of one clock. `peers` are the names to which the clock sends as a master.

    `draw` returns a random number from 0 to 1. The first sequence number is random, so that a response to a request
    from before a restart does not match. Timers are random, so that not all slaves ask at once (9.5.11.2).

    In the methods, `source` is the actor or host that sent a message, and `message.source` is the sender's identity.
    """

    _last_of_tai: Announce | None = None  # the last `Announce` of a parent with TAI, which may be gone at a leap second

    def __init__(self, defaults: DefaultDataSet, peers: Sequence[str], draw: Callable[[], float]) -> None:
        self.defaults = defaults
        self.state: State = "INITIALIZING"
        self.parent: Announce | None = None
        """The latest `Announce` of the master that this clock follows: the standard's parentDS."""
        self.master = ""
        """The actor or host from which the parent's messages come."""
        self.sync_interval = defaults.sync
        """The interval between two `Sync`, as log2 of seconds: the longer of the master's and this clock's own."""
        self.refused: Counter[str] = Counter()
        """The number of ignored messages, by reason."""
        self.silences = 0
        """How often the announce receipt timeout has found a slave-only clock without a master."""
        self.leap = 0
        """The flags of a leap second that the clock announces as a master."""
        self._before_leap: Announce | None = None  # a master's `Announce` at a leap second, until it changes
        self._peers = peers
        self._own_data_set = data_set(defaults)
        self._foreign_masters = ForeignMasters()
        self._better_master: PortIdentity | None = None  # keeps this port a slave, or passive
        self._draw = draw
        self._first_sequence = int(draw() * SEQUENCE_MAX)
        self._sequences: dict[str, int] = {}  # the last sequence number of each type of message
        self._delay_mechanism = DelayMechanism(defaults.asymmetry_ns, self.refused)
        self._is_delay_timer_set = False

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two turns."""
        if self.state in SLAVES:
            assert self.parent is not None, "a slave has a master"
        if self.state in (*MASTERS, "PASSIVE"):
            assert self.parent is None, "a master or a passive port follows nobody"
            assert not self.defaults.is_slave_only, "a slave-only clock becomes neither a master nor passive"
            assert self.sync_interval == self.defaults.sync, "a clock without a master uses its own interval"
        assert self.sync_interval >= self.defaults.sync, "a master cannot shorten the interval of a slave"
        assert self.defaults.is_slave_only or not self.silences, "any other clock ends a silence by becoming the master"

    @property
    def grandmaster(self) -> int:
        """The identity of the clock at the top of the hierarchy. A clock without a parent is its own grandmaster."""
        return self.defaults.identity.clock if self.parent is None else self.parent.grandmaster

    @property
    def timestamps(self) -> PtpTimestamps | None:
        """The four timestamps of the last exchange with the present master, if this clock is a slave."""
        return self._delay_mechanism.timestamps if self.state in SLAVES else None

    def start(self) -> list[Effect]:
        """Put the port into the state LISTENING. Return the effects: a log event, and the timer for an `Announce`."""
        return self._on_event("INITIALIZED", "it was started", "9.2.5")

    def on_timer(self, name: str, now_ns: int) -> list[Effect]:
        """Handle the due timer `name`: send an `Announce`, a `Sync` or a `DelayReq`, or act on a port's timeout."""
        own = self.defaults
        if name == ANNOUNCE:
            announce = announcement(own, self._next_sequence(ANNOUNCE), self.leap)
            return [*self._to_all(announce), SetTimer(ANNOUNCE, interval_ns(own.announce))]
        if name == SYNC:
            sync = Sync(source=own.identity, sequence=self._next_sequence(SYNC), interval=own.sync, domain=own.domain)
            return [*self._to_all(sync), SetTimer(SYNC, interval_ns(own.sync))]
        if name == DELAY:
            self._is_delay_timer_set = False
            return self._send_delay_req() if self._delay_mechanism.begin_burst() else []
        if name == QUALIFICATION:
            return self._on_event("QUALIFICATION_TIMEOUT_EXPIRES", "no better master has come meanwhile", "9.2.6.11")
        return self._on_receipt_timeout(now_ns)

    # --- the choice of the master (9.3)
    def on_announce(self, message: Announce, source: str, now_ns: int) -> list[Effect]:
        """Remember an announced master, and decide the state of the port again (9.5.3)."""
        if not self._accepts(message.source, message.domain):
            return []
        refusal = self._foreign_masters.add(message, source, now_ns)
        if refusal:
            self.refused[refusal] += 1
            return []
        effects = self._decide(now_ns)
        if self.parent is not None and message.source == self.parent.source:
            self.parent = self._after_leap(self._foreign_masters.last(message.source))
            self.master = source  # the master may have another address now
        # A listening clock waits for any sender, since the sender may qualify with its next `Announce`.
        if message.source == self._better_master or self.state == "LISTENING":
            effects.append(self._receipt_timer(message))
        return effects

    def _on_receipt_timeout(self, now_ns: int) -> list[Effect]:
        """Forget the silent master. Turn to the next best master, or become the master (9.2.6.12).

        A slave-only clock without another master goes back to LISTENING.
        """
        if self._better_master is not None:
            self._foreign_masters.forget(self._better_master)
            self._better_master = None
        if self._best_master(now_ns) is not None:
            return self._decide(now_ns) or [self._receipt_timer(self.parent)]
        if self.defaults.is_slave_only:
            self.silences += 1
            self.parent = None
            self.state = "LISTENING"
            return [self._receipt_timer(None)]
        return self._on_event("ANNOUNCE_RECEIPT_TIMEOUT_EXPIRES", "no master announces itself", "9.2.6.12")

    def _best_master(self, now_ns: int) -> Announce | None:
        """Return the `Announce` of the best qualified foreign master: Erbest of 9.3.2."""
        best: Announce | None = None
        own = self.defaults.identity
        for each in self._foreign_masters.qualified(now_ns):
            if best is None or is_better(DataSet.of(each, own), DataSet.of(best, own)):
                best = each
        return best

    def _decide(self, now_ns: int) -> list[Effect]:
        """Run the state decision (9.3.3), choose the parent, and change the state of the port."""
        best = self._best_master(now_ns)
        best_data_set = None if best is None else DataSet.of(best, self.defaults.identity)
        # With a single port, Erbest is also Ebest.
        decision = decide(self._own_data_set, best_data_set, best_data_set, is_listening=self.state == "LISTENING")
        if decision == "LISTENING" or (self.defaults.is_slave_only and decision != "S1"):
            return []
        new_parent = best if decision == "S1" else None
        if new_parent is not None and self.parent is not None and self.state in SLAVES:
            if new_parent.source == self.parent.source:
                return []
            self.state = "LISTENING"  # so the port becomes UNCALIBRATED, and measures the new master from the start
        event = RECOMMENDED[decision]
        self._better_master = None if best is None or event == "BMC_MASTER" else best.source
        self.parent = None if new_parent is None else self._after_leap(new_parent)
        if new_parent is not None:
            self.master = self._foreign_masters.sources[new_parent.source]
        return self._on_event(event, f"decision {decision}", "9.3.3, figure 33")

    # --- one exchange, in the order of its messages (11.3)
    def on_left(self, message: Sync | DelayReq, left_ns: int, bound_ns: int = 0) -> list[Effect]:
        """Take the time at which a message left. A master sends t1 in a `FollowUp`, and a slave notes t3.

        t1 is the master's own time, which may be wrong by `bound_ns`. t3 is a time of the raw clock.
        """
        if isinstance(message, DelayReq):
            self._delay_mechanism.on_left(message.sequence, left_ns)
            return []
        own = self.defaults
        follow_up = FollowUp(
            source=own.identity,
            sequence=message.sequence,
            origin_ns=left_ns,
            bound_ns=bound_ns,
            interval=own.sync,
            domain=own.domain,
        )
        return self._to_all(follow_up)

    def on_sync(self, message: Sync, source: str, came_ns: int) -> list[Effect]:
        """As a slave, note t2: the raw time `came_ns` at which the parent's `Sync` arrived (9.5.4)."""
        parent = self._parent_if_sender(message.source, source, message.domain)
        if parent is None:
            return []
        if abs(message.interval) <= INTERVAL_MAX:
            self.sync_interval = max(self.defaults.sync, message.interval)
        return self._set_delay_timer() if self._delay_mechanism.on_sync(message, came_ns, parent) else []

    def on_follow_up(self, message: FollowUp, source: str) -> list[Effect]:
        """As a slave, note t1 from the parent's `FollowUp`, and plan the `DelayReq` (9.5.5)."""
        parent = self._parent_if_sender(message.source, source, message.domain)
        if parent is None:
            return []
        return self._set_delay_timer() if self._delay_mechanism.on_follow_up(message, parent) else []

    def _set_delay_timer(self) -> list[Effect]:
        if self._is_delay_timer_set:
            return []
        self._is_delay_timer_set = True
        return [SetTimer(DELAY, int((1 + self._draw()) * ASK_NS))]

    def _send_delay_req(self) -> list[Effect]:
        own = self.defaults
        request = DelayReq(source=own.identity, sequence=self._next_sequence(DELAY), domain=own.domain)
        return [Send(self.master, request)]

    def on_delay_req(self, message: DelayReq, source: str, came_ns: int, left_ns: int = 0) -> list[Effect]:
        """As the master, answer with t4: the master's time `came_ns` at which the request arrived (9.5.6).

        Between actors, `left_ns` is the master's time at which the response leaves.
        """
        own = self.defaults
        if not self._accepts(message.source, message.domain) or self.state != "MASTER":
            return []  # by multicast, slaves get the requests of other slaves
        response = DelayResp(
            source=own.identity,
            sequence=message.sequence,
            requester=message.source,
            received_ns=came_ns,
            left_ns=left_ns,
            correction_ns=message.correction_ns,
            interval=own.sync,
            domain=own.domain,
        )
        return [Send(source, response)]

    def on_delay_resp(self, message: DelayResp, source: str, came_ns: int) -> DelayMeasurement | list[Effect]:
        """As a slave, note t4 (9.5.7). Return the finished measurement, or effects such as the burst's next request."""
        if self._parent_if_sender(message.source, source, message.domain) is None:
            return []
        if message.requester != self.defaults.identity:
            self.refused[FOR_SOMEBODY_ELSE] += 1
            return []
        result = self._delay_mechanism.on_delay_resp(message, came_ns)
        if isinstance(result, DelayMeasurement):
            return result
        return self._send_delay_req() if result else []

    def on_calibrated(self) -> list[Effect]:
        """Go from UNCALIBRATED to SLAVE, since the actor now follows the master's time."""
        return self._on_event("MASTER_CLOCK_SELECTED", "its time is known", "9.2.6.13")

    def on_refused(self) -> list[Effect]:
        """Go from SLAVE to UNCALIBRATED, since the master's time is more than `step_max` away."""
        return self._on_event("SYNCHRONIZATION_FAULT", "the time of its master is refused", "9.2.5, figure 30")

    # --- leap seconds (9.4)
    def on_leap_second(self, flag: int) -> None:
        """Note that the leap second of this flag has begun, so that the master's UTC offset must change."""
        if self._last_of_tai is not None and self._last_of_tai.leap == flag:
            self._before_leap = self._last_of_tai
            if self.parent is not None:
                self.parent = self._after_leap(self.parent)

    def _after_leap(self, announce: Announce) -> Announce:
        """Correct an `Announce` of TAI that still has the flag and the UTC offset from before the last leap second."""
        if not announce.utc_offset_s:
            return announce  # a master with UTC may only stand in for one with TAI
        self._last_of_tai = announce
        before = self._before_leap
        if before is None or (announce.leap, announce.utc_offset_s) != (before.leap, before.utc_offset_s):
            self._before_leap = None
            return announce
        utc_offset_s = before.utc_offset_s - LEAPS_NS[before.leap] // 1_000_000_000
        return msgspec.structs.replace(announce, leap=0, utc_offset_s=utc_offset_s)  # type: ignore[type-var]

    # --- the state of the port (9.2)
    def on_interface(self, fault: str) -> list[Effect]:
        """Make the port FAULTY while its interface has a `fault`, and start the port again afterwards (9.2.5)."""
        if fault:
            return self._on_event("FAULT_DETECTED", fault, "9.2.5, figure 30")
        if self.state != "FAULTY":
            return []
        self.state = next_state(self.state, "FAULT_CLEARED")
        return self._on_event("INITIALIZED", "its interface is back", "9.2.5, figure 30")

    def _on_event(self, event: Event, because: str, section: str) -> list[Effect]:
        """Apply an event to the port's state machine. Log a new state with its reason, and set the state's timers."""
        before = self.state
        self.state = next_state(before, event)
        if self.state == before:
            return []
        if self.state in (*MASTERS, "PASSIVE", "FAULTY"):
            self.parent = None
            self.sync_interval = self.defaults.sync
        grandmaster = f"{self.grandmaster:016x}"
        rule = f"IEEE 1588-2019 {section}"
        fields = {"state": self.state, "before": before, "grandmaster": grandmaster, "because": because, "rule": rule}
        return [Note("port_state", fields), *self._enter_state(before)]

    def _enter_state(self, before: State) -> list[Effect]:
        """Set and cancel the timers for the new state. A port that is no master also drops its open exchange."""
        if self.state == "MASTER":
            return [CancelTimer(RECEIPT), SetTimer(ANNOUNCE, 0), SetTimer(SYNC, 0)]
        if self.state == "PRE_MASTER":
            # 9.2.6.11: one interval for each step from the grandmaster, plus one. An ordinary master is 0 steps away.
            return [CancelTimer(RECEIPT), SetTimer(QUALIFICATION, interval_ns(self.defaults.announce))]
        self._delay_mechanism = DelayMechanism(self.defaults.asymmetry_ns, self.refused)
        effects: list[Effect] = []
        if before in MASTERS:
            effects += [CancelTimer(ANNOUNCE), CancelTimer(SYNC), CancelTimer(QUALIFICATION)]
        if self.state == "FAULTY":
            effects.append(CancelTimer(RECEIPT))
        elif self.state != "SLAVE":  # a new SLAVE keeps the timer that it had while UNCALIBRATED
            effects.append(self._receipt_timer(self.parent))
        return effects

    def _receipt_timer(self, master: Announce | None) -> SetTimer:
        """Return the timer for the next `Announce`, by the longer of the master's interval and this clock's own.

        A random part of one more interval keeps the clocks from all becoming masters at once.
        """
        interval = self.defaults.announce if master is None else max(self.defaults.announce, master.interval)
        return SetTimer(RECEIPT, int((self.defaults.receipt_timeout + self._draw()) * interval_ns(interval)))

    # --- senders and receivers
    def _accepts(self, identity: PortIdentity, domain: int) -> bool:
        """Return whether a message is from another clock of this domain. Count every other message as refused."""
        if domain != self.defaults.domain:
            self.refused["another domain (7.1)"] += 1
            return False
        if identity.clock == self.defaults.identity.clock:
            self.refused["its own identity (9.3.2.5)"] += 1
            return False
        return True

    def _parent_if_sender(self, identity: PortIdentity, source: str, domain: int) -> Announce | None:
        """Return the `Announce` of this slave's master if that master has sent the message, and else None."""
        if not self._accepts(identity, domain) or self.state not in SLAVES or self.parent is None:
            return None
        if identity != self.parent.source or source != self.master:
            self.refused["not of its master (9.5.4)"] += 1
            return None
        return self.parent

    def _next_sequence(self, kind: str) -> int:
        self._sequences[kind] = (self._sequences.get(kind, self._first_sequence) + 1) % SEQUENCE_MAX
        return self._sequences[kind]

    def _to_all(self, message: Message[None]) -> list[Effect]:
        return [Send(peer, message) for peer in self._peers]
