"""The stored forms of sessions: their records in the log, and their parts of a snapshot. Pure.

Only this module knows the versions of both. A struct is stored as its tag and its fields in order, so a new field goes
to the end, with a default. Some last fields are left out while they are empty. Keep that, since replays compare
the bytes. `sessions.py` applies the records, and `zactor/debug/display/commands.py` shows them.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import TypeAlias

import msgspec

from zactor.message import decoder, encode
from zactor.replication.guards.machine_guard import PART_SIZE_MAX, Seal
from zactor.replication.log.parts import decoded
from zactor.replication.messages import Submit

PART_SIZE = 256 << 10
"""Bytes of answers in one part of a snapshot, unless a single one is larger."""

ANSWERS_SIZE_MAX = PART_SIZE_MAX - 2 * PART_SIZE
"""Larger answers to one submit fit into no part or message. A snapshot keeps only that the submit was made."""

ANSWER_SIZE = 16
"""About the bytes that an answer takes in a snapshot beside its content."""


# --- records of the log
class Opened(msgspec.Struct, frozen=True, array_like=True, tag=0):
    """Opens a session. The answer is the session's id: the group's origin plus the index of this record."""


class Changed(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The fields of a `Submit`. Each change in `bodies` takes an index, and gets an answer of the machine."""

    session: int
    sequence: int
    acknowledged_below: int
    bodies: tuple[bytes, ...]


class Ended(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """Ends a session, if the session exists. The answer is None."""

    session: int


class Own(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """A change by the leader itself, outside of any session."""

    body: bytes


class Skipped(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """Leaves out `count` indices, which a lost log may have used. The answer is None.

    With `is_rewind`, a machine that is `Rewindable` is told. `floor` names the lineage that owed this jump, or is 0.
    """

    count: int
    is_rewind: bool = False
    floor: int = 0


class Founded(msgspec.Struct, frozen=True, array_like=True, tag=5):
    """The first record of a group with an origin (`origin.py`). It takes no index, and the answer is None.

    A snapshot of such a group begins with this record, too. Versions without origins refuse both.
    """

    origin: int


class Recovered(msgspec.Struct, frozen=True, array_like=True, tag=6):
    """Follows a recovered or restored log, of which only the commands up to `sure` are known to have been committed.

    A machine that `renumbers` replaces the later indices in its state and in the stored answers by indices from `floor`
    on. The record is then a rewind, as `Skipped` is. The answer is None. A snapshot replaces this record at once.

    With `always_jumps`, a count that is beyond `floor` leaves out `SKIPPED` indices first.
    """

    sure: int
    floor: int
    always_jumps: bool = False


SKIPPED = 1 << 36
"""More changes than any log has lost, and few enough that 2^53 has room for many such skips."""

Record: TypeAlias = Opened | Changed | Ended | Own | Skipped | Founded | Recovered
Answers: TypeAlias = tuple[bytes, ...]

decode_record = decoder(Record)


def encode_founding(origin: int) -> bytes:
    """Return the record that gives a new group its origin."""
    return encode(Founded(origin))


def encode_open() -> bytes:
    """Return the record that opens a session."""
    return encode(Opened())


def encode_change(submit: Submit) -> bytes:
    """Return the record of a submit's changes."""
    return encode(Changed(submit.session, submit.sequence, submit.acknowledged_below, submit.bodies))


def encode_end(session: int) -> bytes:
    """Return the record that ends a session."""
    return encode(Ended(session))


def encode_own(body: bytes) -> bytes:
    """Return the record of a change by the leader itself."""
    return encode(Own(body))


def encode_skip(count: int = SKIPPED, floor: int = 0) -> bytes:
    """Return the record that skips so many indices, since the state went back in time."""
    record = Skipped(count, is_rewind=True, floor=floor)
    return encode(record) if floor else _without_last_field(record)


def encode_recovery(sure: int, floor: int) -> bytes:
    """Return the record that gives new numbers to the results of the commands after `sure`."""
    return encode(Recovered(sure, floor, always_jumps=True))


def is_recovery(record: bytes) -> bool:
    """Return whether `encode_recovery` has made this record."""
    return isinstance(decode_record(record), Recovered)


def count_commands(records: Iterable[bytes]) -> int:
    """Return the number of indices that these records take, without those that a `Recovered` leaves out."""
    count = 0
    for record in map(decode_record, records):
        if isinstance(record, Changed):
            count += len(record.bodies)
        elif isinstance(record, Skipped):
            count += 1 + record.count
        elif not isinstance(record, Founded):
            count += 1
    return count


# --- parts of a snapshot
class SessionPart(msgspec.Struct, frozen=True, array_like=True, tag=0):
    """A session with some of its answers. A session with many answers takes several parts."""

    session: int
    acknowledged_below: int  # the client has the answers to all submits with lower numbers
    answers: dict[int, Answers]  # by the sequence number of the submit


class Rest(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The end of the sessions: the machine's parts follow."""


class SealedRest(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """`Rest` with the seal of the machine's parts, and fields of `Sessions`."""

    seal: Seal | None = None
    behind_ns: int = 0
    jumped_for: int = 0


_decode_part = decoder(Founded | SessionPart | SealedRest)


def decode_sessions(parts: Iterator[bytes]) -> tuple[int, list[SessionPart], SealedRest]:
    """Read the arguments of `encode_sessions`, and leave the machine's parts in `parts`. Raises `Corrupt`."""
    origin = 0
    held = []
    while not isinstance(part := decoded(_decode_part, next(parts, b"")), SealedRest):
        if isinstance(part, Founded):
            origin = part.origin
        else:
            held.append(part)
    return origin, held, part


def encode_sessions(origin: int, held: list[SessionPart], rest: SealedRest) -> Iterator[bytes]:
    """Yield the parts of a snapshot that stand before those of the machine."""
    if origin:
        yield encode(Founded(origin))
    for whole in held:
        part: dict[int, Answers] = {}
        size = 0
        for sequence, some in whole.answers.items():
            if size >= PART_SIZE:
                yield encode(SessionPart(whole.session, whole.acknowledged_below, part))
                part = {}
                size = 0
            some_size = sum(map(len, some)) + ANSWER_SIZE * len(some)
            part[sequence] = some if some_size <= ANSWERS_SIZE_MAX else ()
            size += some_size
        yield encode(SessionPart(whole.session, whole.acknowledged_below, part))
    if rest == SealedRest():
        yield encode(Rest())
    else:
        yield encode(rest) if rest.jumped_for else _without_last_field(rest)


def _without_last_field(value: msgspec.Struct) -> bytes:
    """Encode a record or a part without its last field, which is empty."""
    return encode((value.__struct_config__.tag, *msgspec.structs.astuple(value)[:-1]))
