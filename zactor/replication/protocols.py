"""The protocols by which the parts of a `Member` know what Raft and Paxos supply in different ways."""

from __future__ import annotations

from collections.abc import Container, Generator, Iterable
from typing import Protocol, TypeVar

from zactor.replication.log.saving import Sent
from zactor.replication.members.doubts import ElectionDoubt


class CoreReady(Protocol):
    """The actions of a core after a turn. The save and the committed entries differ by algorithm, and go to hooks."""

    @property
    def send_now(self) -> Iterable[Sent]:
        """Messages that promise nothing, to send at once."""

    @property
    def send_after(self) -> Iterable[Sent]:
        """Messages to send when all saves up to now are durable."""

    @property
    def snapshots(self) -> Iterable[str]:
        """Peers that need a snapshot."""

    @property
    def reads(self) -> Iterable[tuple[int, int]]:
        """The token of each confirmed read, with the index that its answer must include."""

    @property
    def refused_reads(self) -> Iterable[int]:
        """The tokens of reads that fail, since this peer no longer leads."""


class Core(Protocol):
    """A consensus algorithm (Raft or Paxos) as a pure state machine, without messages, disk or clock."""

    leader: str
    """The peer that leads, or ""."""

    @property
    def leadership(self) -> object | None:
        """An object that differs for each time that this member leads; None while the member does not lead."""

    @property
    def deadline_ns(self) -> int:
        """The time when `tick` has something to do."""

    @property
    def leader_heard_ns(self) -> int:
        """The time of the last message from a leader."""

    @property
    def is_outrun(self) -> bool:
        """Whether the other members have committed entries that are not yet durable here."""

    def follow(self, leader: str, *, because: str, rule: str) -> None:
        """Stop leading or running for leader."""

    def tick(self, now_ns: int) -> None:
        """Note the time, and act on the timeouts that have passed."""

    def excuse_silence(self, now_ns: int) -> None:
        """Give the leader, or a leader's followers, another election timeout, since this member has stood still."""

    def leader_lost(self, now_ns: int) -> None:
        """Note that the leader is gone."""

    def persisted(self, number: int) -> None:
        """Note that this save, and all before it, are durable."""

    def read_barrier(self, token: int) -> bool:
        """Begin a linearizable read, whose `token` comes back in `ready`. Return False if this member does not lead."""

    def ready(self) -> CoreReady:
        """Return the actions that have collected since the last call."""

    def take_send_now(self) -> Iterable[Sent]:
        """Return only the `send_now` of the next `ready`, for a member that cannot save at the moment."""


R_contra = TypeVar("R_contra", bound=CoreReady, contravariant=True)


class CoreActions(Protocol[R_contra]):
    """The algorithm's way to carry out the actions of its core. `driver.py` has the order of the calls."""

    def order(self, body: bytes) -> tuple[int, object] | None:
        """Put a batch into the log. Return the index and the term or ballot, or None if the core takes no batch now."""

    def note(self) -> None:
        """Log the events of the core."""

    def save(self, ready: R_contra) -> None:
        """Begin to make the save durable."""

    def apply(self, ready: R_contra) -> bool:
        """Apply the committed entries. Return whether there were any."""

    @property
    def progress(self) -> tuple[int, ...]:
        """How far the log has come."""

    def committed(self, first: int, last: int | None) -> Generator[bytes]:
        """Yield the batches of the entries from `first` to `last`, or to the last committed one; b"" for no batch."""

    def lags(self) -> dict[str, int]:
        """Return how many committed entries each peer of this leader lacks."""

    def can_commit_without(self, nodes: Container[str]) -> bool:
        """Return whether entries can be committed without saves on these nodes."""


class InstalledHead(Protocol):
    """The head of a snapshot."""

    @property
    def index(self) -> int:
        """The index of the last entry that the snapshot replaces."""

    @property
    def applied(self) -> int:
        """The number of commands that the snapshot includes."""

    @property
    def time_ns(self) -> int:
        """The time of the last command."""


class FoundingState(Protocol):
    """The member's standing in its group, as `Founding` in `bootstrap.py` shows it to the other parts."""

    @property
    def lack(self) -> str:
        """The reason why the member is in no group yet, as the end of a sentence."""

    @property
    def is_kept_waiting(self) -> bool:
        """Whether the member has asked its peers, and is still in no group."""

    @property
    def is_lost(self) -> bool:
        """Whether the member is known to have lost its folder, and no leader has sent the log since."""

    @property
    def doubt(self) -> ElectionDoubt | None:
        """The doubt for which the member must not run for leader; None if its log is known to be valid."""

    @property
    def met(self) -> set[str] | None:
        """The peers that are no `strangers`; None if the member can have no strangers."""

    @property
    def strangers(self) -> set[str]:
        """The peers that may have a log of their own, and so must not work with the member."""

    def may_help(self, candidate: str) -> bool:
        """Return whether the member may give a vote or a promise to the node `candidate`."""

    def on_leader_heard(self) -> None:
        """Note that the group has a leader."""

    def suspect(self) -> None:
        """Ask the peers soon whether the member's log still counts. A repeated call does no harm."""


class SnapshotActivity(Protocol):
    """The work on snapshots, as `Snapshots` in `snapshot_transfer.py` shows it to the other parts."""

    @property
    def is_active(self) -> bool:
        """Whether a snapshot is being taken, sent or stored, so that the log's files are in use."""

    @property
    def is_reading(self) -> bool:
        """Whether the state machine is being read into memory. `Saving` is held meanwhile."""

    @property
    def is_installing(self) -> bool:
        """Whether the state is being replaced. Meanwhile the core must get no message and no tick."""

    def check(self) -> None:
        """Raise `Refused` if no chunk of a snapshot can be stored now."""

    def send(self, name: str) -> None:
        """Begin to send the snapshot to the peer that the core calls `name`."""
