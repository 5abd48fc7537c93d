"""The messages of clients to a replicated state machine, and their failures. `client.py` sends them.

A client numbers the submits of its session from 1 on. The client may repeat a submit any number of times, and gets the
same answers each time (`sessions.py`).
"""

from __future__ import annotations

from typing import Annotated, ClassVar, Literal, TypeAlias

import msgspec

from zactor.errors import Refused
from zactor.message import Message, Refs

WINDOW = 1_024
"""Most submits of one session that are not acknowledged."""

CHANGES_MAX = 64
"""Most changes in one submit."""

BODY_SIZE_MAX = 4 << 20
"""Largest change or query, in bytes."""

Number = Annotated[int, msgspec.Meta(ge=0, le=(1 << 63) - 1)]
Session = Annotated[int, msgspec.Meta(ge=1, le=(1 << 63) - 1)]
Body = Annotated[bytes, msgspec.Meta(max_length=BODY_SIZE_MAX)]


Level = Literal["linearizable", "bounded", "session", "eventual"]
"""How fresh the answer to a query must be.

- `linearizable`: the state has every change that was answered before the query.
- `bounded`: the state is at most `bound_ns` old.
- `session`: the state has every change that this client has seen.
- `eventual`: the state may be of any age.
"""

WAIT_NS_MAX = 60 * 10**9

RECOVER_S = 600.0
"""Seconds that a recovery may take. A Paxos peer writes a snapshot."""


class SessionExpired(Refused):
    """The session is over: the client was silent for too long, or ended the session. This request was not done."""


class OutOfWindow(Refused):
    """The number of a change is too low, since its answer was acknowledged, or too far ahead."""


class OtherGroup(Refused):
    """The request is meant for another group than the one that runs under this name. Nothing was done.

    A `SessionClient` learns the group's origin from this refusal, and raises it only for a watch of a former group.
    `detail` has two numbers: the `origin` of the group that runs, and the `index` that the replica has reached.
    """

    @property
    def origin(self) -> int:
        """The origin of the group that runs."""
        origin, _ = self.detail.split()
        return int(origin)

    @property
    def index(self) -> int:
        """The index of the state from which a query would have been answered."""
        _, index = self.detail.split()
        return int(index)


class OpenSession(Message[int], repeated=True):
    """Begins a session. The answer is its id, which is never given twice, not even by a group that begins again.

    Raises `OtherGroup` if an `origin` is given, and the group has another.
    """

    origin: Number | None = None

    _former_mark: ClassVar[str] = "#166fb775"  # without `origin`, for recordings of 0.4.0


class Renew(Message[None], repeated=True):
    """Renews a session; any change does so, too. Raises `SessionExpired`."""

    session: Session


class EndSession(Message[None]):
    """Ends a session, and frees what it held. Does nothing for an unknown session."""

    session: Session


class Submit(Message[tuple[bytes, ...]], repeated=True):
    """Makes changes, once and in order, as submit number `sequence` of a session.

    The answer has the machine's answer to each change, and comes when the changes are committed and applied. The client
    has the answers to all submits below `acknowledged_below`. Raises `SessionExpired`, `OutOfWindow`, `NoSpace`.
    """

    session: Session
    sequence: Session
    acknowledged_below: Number
    bodies: Annotated[tuple[Body, ...], msgspec.Meta(min_length=1, max_length=CHANGES_MAX)]


class Rewind(Message[None]):
    """Announces that the state will be set back to an export that had reached the index `given`, as by `kv restore`.

    Indices go on above `given`, and above the floor of `zactor.replication.lineage`. Raises `NotLeader`, `NoSpace`.
    """

    given: Annotated[int, msgspec.Meta(ge=0, lt=1 << 53)]


class Survived(msgspec.Struct, frozen=True, array_like=True):
    """The answer to `Recover`: the last index of the surviving log, and its last command's time of day, or 0."""

    last_index: int
    time_ns: int


class Recover(Message[Survived]):
    """Makes a peer the only member of a new lineage, when a majority is gone for good. Committed changes may be lost.

    Raises `Refused` while a peer leads, or while another member with a log answers. Raises `DiskFull`.
    """


class RepairPrepared(msgspec.Struct, frozen=True, array_like=True):
    """The `leader` has a snapshot of at least `applied` commands. `is_voter`: the peer to repair counts in quorums."""

    leader: str
    applied: int
    is_voter: bool


class PrepareRepair(Message[RepairPrepared]):
    """Makes the leader ready to give its state to `node`. Raises `NotLeader`, `Unavailable`, `Refused`, `DiskFull`."""

    node: str


class GiveUpState(Message[None]):
    """Makes a peer that differs or has halted set its log aside, and join again. Raises `Unavailable`, `Refused`."""


class NoSpace(Refused):
    """No quorum has free space on its disks. Nothing was changed, and queries are still answered."""


class MachineFailed(Refused):
    """The state machine has a bug: it raised at this query, or returned the wrong thing. `detail` is the traceback."""


class NotLeader(Refused):
    """Another replica leads: its name is in `detail`, or "" if none is known. Nothing was done here."""


class Deposed(NotLeader):
    """The replica stopped leading while the change was in its log. The next leader may commit the change, or not."""


class Query(Message[bytes], repeated=True):
    """A query to the state machine. A linearizable answer has the state of some moment between query and answer.

    At the level `session`, the state has reached the index `at_least`. At the level `bounded`, the state is at most
    `bound_ns` old. Raises the machine's refusals, `NotLeader`, and `Unavailable` if the replica cannot catch up in
    time. Raises `OtherGroup` if an `origin` is given, and the group has another.
    """

    body: Body
    level: Level = "linearizable"
    at_least: Number = 0
    bound_ns: Number = 0
    origin: Number | None = None

    _former_mark: ClassVar[str] = "#61af45c2"  # without `origin`, for recordings of 0.4.0


class Watch(Message[bytes], repeated=True):
    """Asks for changes. The answer comes as soon as there are some, or is b"" after `wait_ns`.

    Any replica that has reached the index `at_least` can answer. Raises `OtherGroup` if an `origin` is given, and the
    group has another.
    """

    body: Body
    at_least: Number = 0
    wait_ns: Annotated[int, msgspec.Meta(ge=0, le=WAIT_NS_MAX)] = 10 * 10**9
    origin: Number | None = None

    _former_mark: ClassVar[str] = "#b7c31b6c"  # without `origin`, for recordings of 0.4.0


class FindTermStart(Message[int | None], repeated=True):
    """Asks the leader how many commands were applied when it began to serve. Raises `NotLeader` and `OtherGroup`.

    The answer is None unless the leader began within the last `within_ns`.
    """

    within_ns: Number
    origin: Number | None = None


class Unavailable(Refused):
    """No replica could answer for the group in time, for instance without a majority. Nothing was changed."""


Replicated: TypeAlias = Refs[Submit | Query | OpenSession | Renew | EndSession]
"""A link to all replicas of a service. An actor gives them to a client: `FilesClient(self, self.files)`."""
