"""A leader's progress with one other peer: how far its log agrees, and the entries in flight to it (paper 5.3, 7).

Three states, as in etcd's tracker. *Probe*: it is unknown where the logs agree; one message at a time asks.
*Replicate*: entries are sent without waiting, up to a window in messages and in bytes. *Snapshot*: the entries that it
lacks are compacted; none is sent until it has the snapshot.
"""

from __future__ import annotations

from collections import deque
from enum import Enum

import msgspec

INFLIGHT_MAX = 64
"""Most messages with entries that are in flight to one peer."""

INFLIGHT_SIZE_MAX = 8 << 20
"""Most bytes of entries that are in flight to one peer, unless a single message is larger."""


class ProgressState(Enum):
    """How a peer is sent entries."""

    PROBE = "probe"
    REPLICATE = "replicate"
    SNAPSHOT = "snapshot"


class Progress(msgspec.Struct, eq=False):
    """The progress of a peer. `match_index`: its log durably agrees up to there; `next_index`: sent next (Figure 2)."""

    match_index: int
    next_index: int
    state: ProgressState = ProgressState.PROBE
    is_waiting: bool = False  # a probe is in flight
    snapshot_index: int = 0
    commit_index: int = 0  # the last that it was told
    heard_ns: int = 0  # when it last answered in this term
    round: int = 0  # the last heartbeat that it answered
    inflight: deque[tuple[int, int]] = msgspec.field(default_factory=deque)  # last index and bytes of each message
    inflight_size: int = 0

    @property
    def may_send(self) -> bool:
        """Whether another message with entries may be sent."""
        if self.state is ProgressState.PROBE:
            return not self.is_waiting
        is_open = len(self.inflight) < INFLIGHT_MAX and self.inflight_size < INFLIGHT_SIZE_MAX
        return self.state is ProgressState.REPLICATE and is_open

    def sent(self, last_index: int, size: int) -> None:
        """Note that a message with entries up to there was sent."""
        if self.state is ProgressState.PROBE:
            self.is_waiting = True
            return
        self.next_index = last_index + 1
        self.inflight.append((last_index, size))
        self.inflight_size += size

    def appended(self, index: int) -> bool:
        """Note that the peer's log agrees up to there. Return whether that is news."""
        while self.inflight and self.inflight[0][0] <= index:
            self.inflight_size -= self.inflight.popleft()[1]
        is_news = index > self.match_index
        self.match_index = max(self.match_index, index)
        self.next_index = max(self.next_index, index + 1)
        if self.state is ProgressState.PROBE or (self.state is ProgressState.SNAPSHOT and index >= self.snapshot_index):
            self._become(ProgressState.REPLICATE, index + 1)
        return is_news

    def rejected(self, index: int, next_index: int) -> None:
        """Note that the peer has no such entry at `index`: probe next at `next_index`. Ignore an outdated refusal."""
        if self.state is ProgressState.SNAPSHOT or index <= self.match_index:
            return
        if self.state is ProgressState.PROBE and index != self.next_index - 1:
            return
        self._become(ProgressState.PROBE, max(self.match_index + 1, min(next_index, index)))

    def contradicts(self, index: int, agreed: int) -> bool:
        """Return whether a refusal at `index`, of a log that agrees at most up to `agreed`, denies what the peer has
        acknowledged. Then its folder is an older copy.
        """
        if self.state is ProgressState.PROBE and index == self.next_index - 1 == self.match_index:
            return True
        return agreed < self.match_index < index

    def lost(self) -> None:
        """Note that the peer may have lost entries that it acknowledged: probe again where the logs agree."""
        self.match_index = 0
        if self.state is ProgressState.REPLICATE:
            self._become(ProgressState.PROBE, self.next_index)

    def send_snapshot(self, index: int) -> None:
        """Note that the peer needs the snapshot up to `index`."""
        self._become(ProgressState.SNAPSHOT, index + 1)
        self.snapshot_index = index

    def snapshot_sent(self) -> None:
        """Probe behind the snapshot when the peer answers next: its report that it has loaded it may be lost."""
        self._become(ProgressState.PROBE, self.snapshot_index + 1)
        self.is_waiting = True

    def give_up_snapshot(self) -> None:
        """Find out what the peer lacks, since the snapshot could not be sent. That waits until the peer answers."""
        self._become(ProgressState.PROBE, self.match_index + 1)
        self.is_waiting = True

    def _become(self, state: ProgressState, next_index: int) -> None:
        self.state = state
        self.next_index = next_index
        self.is_waiting = False
        self.inflight.clear()
        self.inflight_size = 0
