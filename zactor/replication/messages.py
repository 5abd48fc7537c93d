"""Messages of clients to a state machine, whether it runs on one host or on several replicas.

A session makes changes happen exactly once: its client numbers its submits from 1 on, may repeat one as long as it
likes, and gets the same answers. `acknowledged_below` says which answers it has, so that they can be dropped.
"""

from __future__ import annotations

from typing import Annotated, Literal, TypeAlias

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
"""How fresh an answer must be: as if there were one copy (linearizable); as the state was at most `bound_ns` ago
(bounded); with all that this client has seen before (session); whatever that replica has (eventual)."""

WAIT_NS_MAX = 60 * 10**9

RECOVER_S = 600.0
"""Seconds that a recovery may take. A Paxos peer writes a snapshot."""


class SessionExpired(Refused):
    """The session is over: its client was silent for too long, or ended it. This request was not done."""


class OutOfWindow(Refused):
    """The number of a change is too low, since its answer was acknowledged, or too far ahead."""


class OpenSession(Message[int]):
    """Begins a session. The answer is its id, which is never given twice."""


class Renew(Message[None]):
    """Renews a session; any change does so, too. Raises `SessionExpired`."""

    session: Session


class EndSession(Message[None]):
    """Ends a session, and frees what it held. Does nothing for an unknown session."""

    session: Session


class Submit(Message[tuple[bytes, ...]]):
    """Submit number `sequence` of a session: changes that are made once, in this order.

    Answered when they are durable and done, by the machine's answer to each. Raises `SessionExpired`, `OutOfWindow`,
    and `NoSpace` when the log cannot grow.
    """

    session: Session
    sequence: Session
    acknowledged_below: Number
    bodies: Annotated[tuple[Body, ...], msgspec.Meta(min_length=1, max_length=CHANGES_MAX)]


class Rewind(Message[None]):
    """Says that the state is about to be set back to one that had come to the index `given`, as by `kv restore`.

    Indices go on above it and above the floor of `zactor.replication.lineage`. Raises `NotLeader`, `NoSpace`.
    """

    given: Annotated[int, msgspec.Meta(ge=0, lt=1 << 53)]


class Survived(msgspec.Struct, frozen=True, array_like=True):
    """The state with which a peer goes on: its log up to an index, and the time of the last command in it, or 0."""

    last_index: int
    time_ns: int


class Recover(Message[Survived]):
    """Go on as the only member of a new lineage: a majority of the others is gone for good, with what they alone knew.

    Raises `Refused` while somebody leads, or another member is there that has its log. Raises `DiskFull`.
    """


class NoSpace(Refused):
    """The disk of the leader is full: nothing was changed, and queries are still answered."""


class NotLeader(Refused):
    """Another replica leads: its name is in `detail`, or "" if none is known. Nothing was done here."""


class Deposed(NotLeader):
    """Another replica leads now, while a change was in progress here: it may be made, or not."""


class Query(Message[bytes]):
    """A query to the state machine. A linearizable answer has the state of some moment between query and answer.

    `at_least`: for the level `session`, the index of the log up to which the state must have come. Raises what the
    machine refuses with; `NotLeader` where this level cannot be had; `Unavailable` when it cannot be had in time.
    """

    body: Body
    level: Level = "linearizable"
    at_least: Number = 0
    bound_ns: Number = 0


class Watch(Message[bytes]):
    """Asks for changes. The answer comes as soon as there are some, or is b"" after `wait_ns`.

    Any replica answers it, once it has come to `at_least`.
    """

    body: Body
    at_least: Number = 0
    wait_ns: Annotated[int, msgspec.Meta(ge=0, le=WAIT_NS_MAX)] = 10 * 10**9


class Unavailable(Refused):
    """No replica could answer for the group in time, for instance without a majority. Nothing was changed."""


Replicated: TypeAlias = Refs[Submit | Query | OpenSession | Renew | EndSession]
"""A link to all replicas of a service. An actor gives them to a client: `FilesClient(self, self.files)`."""
