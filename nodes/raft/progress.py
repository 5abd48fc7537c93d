"""A leader's knowledge of one follower: nextIndex and matchIndex of Figure 2, with flow control.

A leader that waits for each answer sends one message for each round trip. A leader that never waits floods a follower
with entries which the follower must reject, or cannot store as fast. So a follower is in one of three states, as in
etcd (thesis 10.2.2):

- *Probe*: the leader does not know where the logs match, and sends one small message at a time.
- *Replicate*: the logs match. The leader sends without waiting, up to a window
  (`zactor.replication.consensus.inflight`).
- *Snapshot*: the follower's next entry is compacted. The leader sends no entries until the snapshot has arrived.
"""

from __future__ import annotations

from enum import Enum

import msgspec

from zactor.replication.consensus.inflight import SendWindow

PROBE_SIZE_MAX = 4 << 10
"""Most bytes of entries in a probe. More would be sent in vain, or twice if the next probe overtakes them."""


class ProgressState(Enum):
    """The way in which a leader sends entries to a follower."""

    PROBE = "probe"
    REPLICATE = "replicate"
    SNAPSHOT = "snapshot"


class Progress(msgspec.Struct, eq=False):
    """The progress of one follower.

    `match_index` is knowledge: the follower durably has the leader's log up to there. `next_index` is a guess: the next
    entry to send. Only `match_index` counts for a commit.
    """

    match_index: int
    next_index: int
    state: ProgressState = ProgressState.PROBE
    is_waiting: bool = False  # a probe is in flight
    has_probed: bool = False  # a probe was sent for this `next_index`, so a further one needs no entries
    snapshot_index: int = 0
    heard_ns: int = 0  # when the follower last answered in this term
    round: int = 0  # the last heartbeat that the follower answered
    window: SendWindow = msgspec.field(default_factory=SendWindow)

    def assert_invariants(self) -> None:
        """Assert the rules that hold between two turns."""
        messages = self.window.messages
        assert self.window.size == sum(each.size for each in messages), "the window counts the bytes in flight"
        if messages:
            assert self.state is ProgressState.REPLICATE, "the window is used only while the logs are known to match"
            assert messages[-1].last_index == self.next_index - 1, "the next entry follows the last one in flight"
        if self.state is not ProgressState.PROBE:
            assert not self.is_waiting, "a leader waits for a probe's answer only in the state Probe"
            assert not self.has_probed, "the first probe of the next state Probe may carry entries"
        elif self.next_index != self.snapshot_index + 1:
            # Unlike in etcd, this holds only here: a late acknowledgement that ends a probe sets `next_index` back.
            assert self.match_index < self.next_index, "a probe repeats no acknowledged entry, except after a snapshot"
        if self.state is ProgressState.SNAPSHOT:
            assert self.next_index == self.snapshot_index + 1, "the next entry follows the snapshot that is being sent"

    @property
    def may_send(self) -> bool:
        """Whether another message with entries may be sent."""
        if self.state is ProgressState.PROBE:
            return not self.is_waiting
        return self.state is ProgressState.REPLICATE and self.window.is_open

    def probed(self, size: int) -> bool:
        """Note a probe that is about to leave. Return whether it may carry its entries, which have `size` bytes."""
        may_carry = not self.has_probed and size <= PROBE_SIZE_MAX
        self.is_waiting = True
        self.has_probed = True
        return may_carry

    def sent(self, last_index: int, size: int, now_ns: int = 0) -> bool:
        """Note an AppendEntries with `size` bytes of entries, up to `last_index`. Return False if it has to wait."""
        if not self.window.add(last_index, size, now_ns):
            return False
        self.next_index = last_index + 1
        return True

    def appended(self, index: int) -> bool:
        """Note the follower's acknowledgement of `index`. Return whether `match_index` has grown."""
        self.window.acknowledged(index, self.heard_ns)
        is_news = index > self.match_index
        self.match_index = max(self.match_index, index)
        self.next_index = max(self.next_index, index + 1)
        if self.state is ProgressState.PROBE or (self.state is ProgressState.SNAPSHOT and index >= self.snapshot_index):
            self._become(ProgressState.REPLICATE, index + 1)
        return is_news

    def rejected(self, index: int, next_index: int) -> None:
        """Note a failed consistency check at `index`, and probe at `next_index`. A late rejection is ignored."""
        if self.state is ProgressState.SNAPSHOT or index <= self.match_index:
            return
        if self.state is ProgressState.PROBE and index != self.next_index - 1:
            return
        self._become(ProgressState.PROBE, max(self.match_index + 1, min(next_index, index)))

    def contradicts(self, index: int, agreed: int) -> bool:
        """Return whether a rejection denies entries that the follower has acknowledged: its folder is an older one.

        The check failed at `index`, and the logs match at most up to `agreed`.
        """
        if self.state is ProgressState.PROBE and index == self.next_index - 1 == self.match_index:
            return True
        return agreed < self.match_index < index

    def lost(self) -> None:
        """Forget the acknowledgements of a follower that reports a loss, and probe again."""
        self.match_index = 0
        if self.state is ProgressState.REPLICATE:
            self._become(ProgressState.PROBE, self.next_index)

    def send_snapshot(self, index: int) -> None:
        """Note that the peer needs the snapshot up to `index`."""
        self._become(ProgressState.SNAPSHOT, index + 1)
        self.snapshot_index = index

    def snapshot_sent(self) -> None:
        """Probe after the snapshot at the follower's next answer. Its `SnapshotTaken` may get lost."""
        self._become(ProgressState.PROBE, self.snapshot_index + 1)
        self.is_waiting = True

    def give_up_snapshot(self) -> None:
        """Probe again, but only at the follower's next answer: a follower that is down needs no snapshot."""
        self._become(ProgressState.PROBE, self.match_index + 1)
        self.is_waiting = True

    def _become(self, state: ProgressState, next_index: int) -> None:
        self.state = state
        self.next_index = next_index
        self.is_waiting = False
        self.has_probed = False
        self.window.clear()
