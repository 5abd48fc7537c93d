"""One heartbeat between two processes, for all groups that sleep in both. `sleeping.py` is the side of a copy.

A heartbeat names each sleeping group that its sender leads, and counts as a heartbeat of each. It repeats the whole
list, so a message that is lost or late does no harm: a follower sleeps only while its leader's process says so.

A process that only follows sends empty heartbeats, and fewer, since no failover waits for them. They tell a leader that
its followers are still there.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Protocol, TypeAlias

from zactor.actor import Actor
from zactor.message import Message, Ref
from zactor.replication.consensus.coretimer import TICK_NS
from zactor.stateful.entities.store import ELECTION_TIMEOUT_NS, HEARTBEAT_NS, wake
from zactor.storage.statefolder import PLACEMENT_NAME

from .census import Census
from .delays import READING_NS

BEAT_NS = 2 * HEARTBEAT_NS
"""The time between two heartbeats. It is on the grid of the leaders that are awake, so all share their frames."""

ANSWER_NS = 3 * BEAT_NS
"""The time between two heartbeats to a process whose sleeping groups only have followers here."""

ANSWER_NS_MAX = ANSWER_NS + 2 * BEAT_NS
"""The silence of a follower's process after which a leader wakes."""

SleepingGroups: TypeAlias = dict[int, tuple[int, str]]
"""The term and the identity of the leader, by shard."""


class SharedHeartbeat(Message[None], wire="entities.SharedHeartbeat", repeated=True):
    """Says that the process `number` lives, and leads these sleeping groups with a copy in the receiver."""

    number: int
    groups: SleepingGroups


class StayAwake(Message[None], wire="entities.StayAwake", repeated=True):
    """Answers a `SharedHeartbeat`: the copies of these shards cannot sleep, and need their leaders."""

    shards: tuple[int, ...]


class SendHeartbeats(Message[None]):
    """A timer message: send the heartbeats that are due, and look for silent processes."""


class Sleeper(Protocol):
    """The sleep of one copy. Both methods are called in turns of the placement."""

    def follow(self, term: int, leader: str) -> bool:
        """Sleep as a follower of this leader, if possible, and return whether it does. This calls nothing back."""

    def interrupt(self, *, has_lost_leader: bool = False) -> None:
        """Wake. Before it returns, this reads `heard_ns` or `present_until_ns`, and then calls `forget`."""


class SharedHeartbeats:
    """The heartbeats of one process. `heard_ns` has the time of the last heartbeat, by the other process's number.

    A group leaves `_led` and `_followed` only by `forget`, which its `Sleeper` calls, also from within `interrupt`. So
    a loop that interrupts runs over a copy of the table.
    """

    def __init__(self, placement: Actor, census: Census) -> None:
        self._placement = placement
        self._census = census
        self._sleepers: dict[int, Sleeper] = {}  # by shard; all other tables are by process
        self._led: dict[int, SleepingGroups] = {}  # the groups that are led here, and have a follower there
        self._followed: dict[int, SleepingGroups] = {}  # the groups that are led there, and have a follower here
        self.heard_ns: dict[int, int] = {}
        self._answered_ns: dict[int, int] = {}  # the last sign of life, also from a group that was still awake
        self._sent_ns: dict[int, int] = {}
        self._refs: dict[str, Ref[Any]] = {}
        self._due_ns = 0  # of the timer, or 0 without one
        self._beat_ns = 0  # when the next heartbeats are due
        self._reading_ns = 0  # until when this process reads what has come while it was late

    # --- for the copies
    def enrol(self, shard: int, sleeper: Sleeper) -> None:
        """Let a copy take the place of the shard's last copy, which has woken when it stopped."""
        self._sleepers[shard] = sleeper

    def can_share(self, number: int) -> bool:
        """Return whether a process answers."""
        return number in self._census.reports and number not in self._census.silent_ns

    def lead(self, shard: int, term: int, leader: str, followers: Mapping[int, int]) -> None:
        """Send the heartbeats of a group from now on. `followers` has the time of each process's last answer."""
        for number, heard_ns in followers.items():
            self._led.setdefault(number, {})[shard] = term, leader
            self._answered_ns[number] = max(self._answered_ns.get(number, 0), heard_ns)
        if not self._due_ns:
            wake(self._placement, self._set_timer)

    def forget(self, shard: int) -> None:
        """Note that the copy of a shard is awake."""
        for table in (self._led, self._followed):
            for number in [number for number, groups in table.items() if shard in groups]:
                del table[number][shard]
                if not table[number]:
                    del table[number]

    def present_until_ns(self, number: int) -> int:
        """Return until when a follower's process counts as heard: the time of its next heartbeat."""
        return self._answered_ns.get(number, -ANSWER_NS) + ANSWER_NS

    # --- messages
    def on_heartbeat(self, message: SharedHeartbeat) -> None:
        """Let exactly the named followers sleep. Tell the sender of those that cannot."""
        number = message.number
        if message.groups != self._followed.get(number, {}):
            self._follow(number, message.groups)
        # Only now: this heartbeat does not count for a group that it no longer names.
        self.heard_ns[number] = self._answered_ns[number] = self._placement.now_ns()
        self._set_timer()

    def _follow(self, number: int, groups: SleepingGroups) -> None:
        for shard, leadership in list(self._followed.get(number, {}).items()):
            if groups.get(shard) != leadership:
                self._sleepers[shard].interrupt()
        refused = []
        for shard in sorted(groups.keys() - self._followed.get(number, {}).keys()):
            sleeper = self._sleepers.get(shard)
            if sleeper is not None and sleeper.follow(*groups[shard]):
                self._followed.setdefault(number, {})[shard] = groups[shard]
            else:
                refused.append(shard)
        if refused:
            self._send(number, StayAwake(shards=tuple(refused)))

    def on_stay_awake(self, message: StayAwake) -> None:
        """Wake the leaders that a follower needs."""
        for shard in message.shards:
            if any(shard in groups for groups in self._led.values()):
                self._sleepers[shard].interrupt()

    def _send(self, number: int, message: Message[None]) -> None:
        if self.can_share(number):
            name = self._census.name(number)
            if name not in self._refs:
                self._refs[name] = Ref(f"{name}/{PLACEMENT_NAME}", drop=True)
            self._placement.tell(self._refs[name], message)

    # --- time
    def on_timer(self) -> None:
        """Send the heartbeats that are due, and wake the copies that miss a process."""
        now_ns = self._placement.now_ns()
        # The silence may be the fault of this process. Once only, or a process that is always late would never wake.
        if now_ns > self._due_ns + HEARTBEAT_NS and not self._reading_ns:
            self._reading_ns = now_ns + READING_NS
        self._due_ns = 0
        if now_ns >= self._reading_ns:
            self._reading_ns = 0
            self._wake_at_silence(now_ns)
        if now_ns >= self._beat_ns:
            self._beat(now_ns)
        self._set_timer()

    def _wake_at_silence(self, now_ns: int) -> None:
        for number in [number for number in self._followed if now_ns - self.heard_ns[number] >= ELECTION_TIMEOUT_NS]:
            for shard in list(self._followed[number]):
                self._sleepers[shard].interrupt(has_lost_leader=True)
        for number in [number for number in self._led if now_ns - self._answered_ns[number] >= ANSWER_NS_MAX]:
            for shard in list(self._led.get(number, ())):
                self._sleepers[shard].interrupt()

    def _beat(self, now_ns: int) -> None:
        slot_ns = now_ns - now_ns % BEAT_NS
        self._beat_ns = slot_ns + BEAT_NS
        for number in self._led | self._followed:
            if number in self._led or slot_ns - self._sent_ns.get(number, -ANSWER_NS) >= ANSWER_NS:
                self._sent_ns[number] = slot_ns
                self._send(number, SharedHeartbeat(number=self._census.me, groups=dict(self._led.get(number, ()))))

    def _set_timer(self) -> None:
        """Set the timer for the next heartbeats, or for the end of an election timeout if that comes first."""
        if self._due_ns or not (self._led or self._followed):
            return
        now_ns = self._placement.now_ns()
        heard_ns = min([self.heard_ns[number] for number in self._followed], default=now_ns)
        silent_ns = max(heard_ns + ELECTION_TIMEOUT_NS, self._reading_ns, now_ns + TICK_NS)
        self._due_ns = min(now_ns - now_ns % BEAT_NS + BEAT_NS, silent_ns)
        self._placement.after((self._due_ns - now_ns) / 1e9, SendHeartbeats())
