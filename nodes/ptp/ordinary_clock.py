"""An ordinary clock, pure: one port, master or slave of the best clock (IEEE 1588-2019, 9.2 to 9.5 and 11.3).

Its methods take messages and due timers, and return effects in their order. The actor that sends and receives also
tells when a `Sync` or a `DelayReq` left or came.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Sequence

from zactor.message import Message
from zactor.sansio.effects import CancelTimer, Effect, Note, Send, SetTimer

from .announce import Defaults, announcement, data_set
from .bmca import DataSet, decide, is_better
from .delay import Delay, DelayMeasurement
from .foreign_master import ForeignMasters
from .messages import INTERVAL_MAX, SEQUENCE_MAX, Announce, DelayReq, DelayResp, FollowUp, PortIdentity, Sync
from .port import RECOMMENDED, Event, State, following

MASTERS = ("PRE_MASTER", "MASTER")
SLAVES = ("UNCALIBRATED", "SLAVE")

ASK_NS = 30_000_000
"""The least delay between a `Sync` and the request that follows it; the most is twice as long. By then both processes
sleep again, as they did before the `Sync`: one that is awake sends a microsecond faster, and both paths have to take
equally long. A longer wait would add drift."""

RECEIPT, QUALIFICATION, ANNOUNCE, SYNC, DELAY = "announce_receipt", "qualification", "announce", "sync", "delay"
"""Timers."""


class OrdinaryClock:
    """One clock. `peers` are the names of all others. `refused` counts messages that are ignored, by their reason.

    `draw` returns a number below 1. It sets the first sequence number, so that answers to a former incarnation are not
    mistaken, and the delay of each request, so that not all slaves ask at once (9.5.11.2).
    """

    def __init__(self, defaults: Defaults, peers: Sequence[str], draw: Callable[[], float]) -> None:
        self.defaults = defaults
        self.state: State = "INITIALIZING"
        self.parent: Announce | None = None
        self.refused: Counter[str] = Counter()
        self.silences = 0
        """How often a clock that is slave only has waited for a master in vain."""
        self._peers = peers
        self._own = data_set(defaults)
        self._superior: PortIdentity | None = None  # the master that keeps this port from leading, as slave or passive
        self._masters = ForeignMasters()
        self._draw = draw
        self._first = int(draw() * SEQUENCE_MAX)
        self._sequences: dict[str, int] = {}
        self.master = ""  # the name or host from which the parent's messages come
        self.sync_interval = defaults.sync
        """The interval between two `Sync`, log2 of seconds: that of the master if it is longer than our own."""
        self._delay = self._measuring()
        self._is_asking = False  # whether the timer `DELAY` runs

    # --- its own data
    @property
    def grandmaster(self) -> int:
        """The identity of the clock whose time it has: its own if it is the master."""
        return self.defaults.identity.clock if self.parent is None else self.parent.grandmaster

    @property
    def timestamps(self) -> tuple[int, int, int, int] | None:
        """The four timestamps of its last exchange with its present master: see `Delay.timestamps`."""
        return self._delay.timestamps if self.state in SLAVES else None

    def _measuring(self) -> Delay:
        return Delay(self.defaults.asymmetry_ns, self.refused)

    # --- what happens
    def start(self) -> list[Effect]:
        """Listen whether there is a master."""
        return self._on_event("INITIALIZED", "it was started", "9.2.5")

    def on_timer(self, name: str, now_ns: int) -> list[Effect]:
        """A timer is due."""
        if name == ANNOUNCE:
            return [
                *self._tell(announcement(self.defaults, self._next(ANNOUNCE))),
                SetTimer(ANNOUNCE, _span_ns(self.defaults.announce)),
            ]
        if name == SYNC:
            own = self.defaults
            sync = Sync(source=own.identity, sequence=self._next(SYNC), interval=own.sync, domain=own.domain)
            return [*self._tell(sync), SetTimer(SYNC, _span_ns(own.sync))]
        if name == DELAY:
            self._is_asking = False
            return self._ask() if self._delay.may_ask() else []
        if name == QUALIFICATION:
            return self._on_event("QUALIFICATION_TIMEOUT_EXPIRES", "no better master has come meanwhile", "9.2.6.11")
        if self._superior is not None:
            self._masters.forget(self._superior)
            self._superior = None
        if self._best(now_ns) is not None:  # another one is there already
            return self._decide(now_ns) or [SetTimer(RECEIPT, self._receipt_timeout_ns(self.parent))]
        if self.defaults.is_slave_only:
            self.silences += 1
            self.parent, self.state = None, "LISTENING"
            return [SetTimer(RECEIPT, self._receipt_timeout_ns(self.parent))]
        return self._on_event("ANNOUNCE_RECEIPT_TIMEOUT_EXPIRES", "no master announces itself", "9.2.6.12")

    def on_announce(self, message: Announce, source: str, now_ns: int) -> list[Effect]:
        """A clock announces itself as master (9.5.3)."""
        if not self._is_ours(message.source, message.domain):
            return []
        refused = self._masters.add(message, source, now_ns)
        if refused:
            self.refused[refused] += 1
            return []
        effects = self._decide(now_ns)
        if self.parent is not None and message.source == self.parent.source:
            self.parent = self._masters.last(message.source)
        if message.source == self._superior or self.state == "LISTENING":  # which may qualify by its next one
            effects.append(SetTimer(RECEIPT, self._receipt_timeout_ns(message)))
        return effects

    def on_left(self, message: Sync | DelayReq, left_ns: int, bound_ns: int = 0) -> list[Effect]:
        """A message of ours has left. A master sends the time of its `Sync`; a slave remembers that of its request."""
        if isinstance(message, DelayReq):
            self._delay.on_left(message.sequence, left_ns)
            return []
        own = self.defaults
        told = FollowUp(
            source=own.identity,
            sequence=message.sequence,
            origin_ns=left_ns,
            bound_ns=bound_ns,
            interval=own.sync,
            domain=own.domain,
        )
        return self._tell(told)

    def on_sync(self, message: Sync, source: str, came_ns: int) -> list[Effect]:
        """A `Sync` has come, at `came_ns` of our clock (9.5.4)."""
        parent = self._parent_of(message.source, source, message.domain)
        if parent is None:
            return []
        if abs(message.interval) <= INTERVAL_MAX:
            self.sync_interval = max(self.defaults.sync, message.interval)
        return self._ask_soon() if self._delay.on_sync(message, came_ns, parent) else []

    def on_follow_up(self, message: FollowUp, source: str) -> list[Effect]:
        """The master reports when its `Sync` had left (9.5.5)."""
        parent = self._parent_of(message.source, source, message.domain)
        return self._ask_soon() if parent is not None and self._delay.on_follow_up(message, parent) else []

    def _ask_soon(self) -> list[Effect]:
        if self._is_asking:
            return []
        self._is_asking = True
        return [SetTimer(DELAY, int((1 + self._draw()) * ASK_NS))]

    def _ask(self) -> list[Effect]:
        own = self.defaults
        return [Send(self.master, DelayReq(source=own.identity, sequence=self._next(DELAY), domain=own.domain))]

    def on_delay_req(self, message: DelayReq, source: str, came_ns: int, left_ns: int = 0) -> list[Effect]:
        """A slave asks; `came_ns` is by the master's time (9.5.6). `left_ns`: when the answer leaves, if it says so."""
        own = self.defaults
        if not self._is_ours(message.source, message.domain) or self.state != "MASTER":
            return []  # by multicast every clock gets every request
        answer = DelayResp(
            source=own.identity,
            sequence=message.sequence,
            requester=message.source,
            received_ns=came_ns,
            left_ns=left_ns,
            correction_ns=message.correction_ns,
            interval=own.sync,
            domain=own.domain,
        )
        return [Send(source, answer)]

    def on_delay_resp(self, message: DelayResp, source: str, came_ns: int) -> DelayMeasurement | list[Effect]:
        """The master answers (9.5.7). Returns the finished measurement, or the next request of it."""
        if self._parent_of(message.source, source, message.domain) is None:
            return []
        is_ours = message.requester == self.defaults.identity
        done = is_ours and self._delay.on_delay_resp(message, came_ns)
        if not done:
            self.refused["a Delay_Resp for somebody else (9.5.7)"] += 1
        if isinstance(done, DelayMeasurement):
            return done
        return self._ask() if done else []

    def on_calibrated(self) -> list[Effect]:
        """The master's time was measured: the clock is its slave now."""
        return self._on_event("MASTER_CLOCK_SELECTED", "its time is known", "9.2.6.13")

    def on_refused(self) -> list[Effect]:
        """The master's time is not followed: the clock is not calibrated."""
        return self._on_event("SYNCHRONIZATION_FAULT", "the time of its master is refused", "9.2.5, figure 30")

    # --- who is master
    def _is_ours(self, source: PortIdentity, domain: int) -> bool:
        if domain != self.defaults.domain:
            self.refused["another domain (7.1)"] += 1
        elif source.clock == self.defaults.identity.clock:
            self.refused["its own identity (9.3.2.5)"] += 1
        else:
            return True
        return False

    def _parent_of(self, identity: PortIdentity, source: str, domain: int) -> Announce | None:
        """The parent if the message is from it; None if it is from another clock, or if this clock is no slave."""
        if not self._is_ours(identity, domain) or self.state not in SLAVES or self.parent is None:
            return None
        if (identity, source) != (self.parent.source, self.master):
            self.refused["not of its master (9.5.4)"] += 1
            return None
        return self.parent

    def _best(self, now_ns: int) -> Announce | None:
        best: Announce | None = None
        own = self.defaults.identity
        for each in self._masters.qualified(now_ns):
            if best is None or is_better(DataSet.of(each, own), DataSet.of(best, own)):
                best = each
        return best

    def _decide(self, now_ns: int) -> list[Effect]:
        """The state decision (9.3.3). With one port, the best master known there is the best of all."""
        best = self._best(now_ns)
        found = None if best is None else DataSet.of(best, self.defaults.identity)
        is_listening = self.state == "LISTENING"
        decision = decide(self._own, found, found, is_listening=is_listening)
        if decision == "LISTENING" or (self.defaults.is_slave_only and decision != "S1"):
            return []
        if decision == "S1" and self.state in SLAVES and self.parent is not None and best is not None:
            if best.source == self.parent.source:
                return []
            self.state = "LISTENING"  # of another master it is a slave again
        self.parent = None
        self._superior = None if best is None or decision in ("M1", "M2", "M3") else best.source
        if decision == "S1" and best is not None:
            self.parent, self.master = best, self._masters.sources[best.source]
        return self._on_event(RECOMMENDED[decision], f"decision {decision}", "9.3.3, figure 33")

    def _on_event(self, event: Event, because: str, section: str) -> list[Effect]:
        before, self.state = self.state, following(self.state, event)
        if self.state == before:
            return []
        if self.state in MASTERS or self.state == "PASSIVE":
            self.parent, self.sync_interval = None, self.defaults.sync
        grandmaster = f"{self.grandmaster:016x}"
        rule = f"IEEE 1588-2019 {section}"
        fields = {"state": self.state, "before": before, "grandmaster": grandmaster, "because": because, "rule": rule}
        return [Note("port_state", fields), *self._timers(before)]

    def _timers(self, before: State) -> Iterable[Effect]:
        """The timers of the new state."""
        if self.state == "MASTER":
            return (CancelTimer(RECEIPT), SetTimer(ANNOUNCE, 0), SetTimer(SYNC, 0))
        if self.state == "PRE_MASTER":
            # One interval for each step from the grandmaster, and one more (9.2.6.11); here that is the clock itself.
            return (CancelTimer(RECEIPT), SetTimer(QUALIFICATION, _span_ns(self.defaults.announce)))
        self._delay = self._measuring()
        stopped = (CancelTimer(ANNOUNCE), CancelTimer(SYNC), CancelTimer(QUALIFICATION)) if before in MASTERS else ()
        return (
            stopped if self.state == "SLAVE" else (*stopped, SetTimer(RECEIPT, self._receipt_timeout_ns(self.parent)))
        )

    def _receipt_timeout_ns(self, master: Announce | None) -> int:
        """How long to wait for the next `Announce`: by the longer interval of both, and a random part of one more.

        That part keeps clocks from becoming master all at once.
        """
        interval = self.defaults.announce if master is None else max(self.defaults.announce, master.interval)
        return int((self.defaults.receipt_timeout + self._draw()) * _span_ns(interval))

    # --- speaking
    def _next(self, kind: str) -> int:
        self._sequences[kind] = number = (self._sequences.get(kind, self._first) + 1) % SEQUENCE_MAX
        return number

    def _tell(self, message: Message[None]) -> list[Effect]:
        return [Send(peer, message) for peer in self._peers]


def _span_ns(interval: int) -> int:
    return int(1_000_000_000 * 2.0**interval)
