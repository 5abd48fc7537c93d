"""Requests of clients to the store, and their answers: the bodies of `Submit`, `Query` and `Watch`.

A body is one operation, query or watch; so is an answer. All are tagged arrays. New fields are added at the end,
with a default. A *revision* is the index of a log entry: it grows, and has gaps. Each answer has the revision of the
state that it comes from, which is the token of the read level `session`.

A range is `key` and `end`. `end` None: that key alone. `end` b"": all keys from `key` on. Else: the keys from `key` up
to `end`, which is left out.
"""

from __future__ import annotations

from typing import Annotated, Literal, TypeAlias

import msgspec

from zactor.errors import Refused
from zactor.message import decoder
from zactor.units import format_size

KEY_SIZE_MAX = 64 << 10
VALUE_SIZE_MAX = 1 << 20
"""Largest value in bytes. With its key and the rest, a put stays well under `BODY_SIZE_MAX`."""

PAGE_KEYS_MAX = 10_000
PAGE_SIZE = 1 << 20
"""Bytes of keys and values after which a page takes no more items."""

CONDITIONS_MAX = 128
STEPS_MAX = 128
"""Most steps of a transaction, for each of its two outcomes."""

ANSWER_SIZE_MAX = 4 << 20
"""Largest answer to one change, in bytes. Answers are kept until their client has them."""

DELETE_KEYS_MAX = 10_000
"""Most keys that one step deletes. All are deleted in one turn, for which every client waits."""

SCAN_KEYS_MAX = 10_000
"""Most keys that are searched for the oldest or the newest one."""

LEASE_KEYS_MAX = 10_000
"""Most keys of one lease. They are deleted in one turn."""

LEASES_MAX = 100_000
LEASES_PAGE = 1_000
TTL_NS_MIN = 100_000_000
TTL_NS_MAX = 366 * 24 * 3600 * 10**9

STORE_SIZE_MAX = 4 << 30
"""Largest size of all keys and values in bytes. They are in memory."""

Key = Annotated[bytes, msgspec.Meta(min_length=1, max_length=KEY_SIZE_MAX)]
First = Annotated[bytes, msgspec.Meta(max_length=KEY_SIZE_MAX)]
End = Annotated[bytes, msgspec.Meta(max_length=KEY_SIZE_MAX)]
Value = Annotated[bytes, msgspec.Meta(max_length=VALUE_SIZE_MAX)]
Number = Annotated[int, msgspec.Meta(ge=0, le=(1 << 63) - 1)]
LeaseId = Annotated[int, msgspec.Meta(ge=1, le=(1 << 63) - 1)]
Limit = Annotated[int, msgspec.Meta(ge=0, le=PAGE_KEYS_MAX)]
Ttl = Annotated[int, msgspec.Meta(ge=TTL_NS_MIN, le=TTL_NS_MAX)]


def prefix_end(prefix: bytes) -> bytes:
    """Return the `end` of the range of all keys with that prefix."""
    kept = prefix.rstrip(b"\xff")
    return kept[:-1] + bytes((kept[-1] + 1,)) if kept else b""


# --- refusals
class NoLease(Refused):
    """The lease does not exist: it has ended, or was never granted."""


class TooMuch(Refused):
    """A limit of an operation, query, lease or watch is exceeded. The text says which one, and what to do."""


class Conflicting(Refused):
    """A transaction would change a key twice."""


class StoreFull(Refused):
    """The store is full. Its keys can still be read, deleted and given smaller values."""


class Compacted(Refused):
    """The backlog no longer has all changes since that revision. `detail` is the first revision that can be watched
    from: read the present state, and watch from there.
    """


def value_too_large(found: str) -> TooMuch:
    """Return the refusal of a value whose size is `found`."""
    most = f"{format_size(VALUE_SIZE_MAX)} ({VALUE_SIZE_MAX} bytes)"
    return TooMuch(f"a value has at most {most}, this one has {found}: split it, or keep it in a file system")


def check_size(key: bytes, value: bytes) -> None:
    """Raise `TooMuch` for a key or a value that is too large for any store, before it is sent."""
    if len(value) > VALUE_SIZE_MAX:
        raise value_too_large(f"{len(value)} bytes")
    if not 0 < len(key) <= KEY_SIZE_MAX:
        raise TooMuch(f"a key has 1 to {KEY_SIZE_MAX} bytes, this one has {len(key)}")


# --- what a key has
class Item(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A key and its value. `version` counts its changes since it was created, from 1; `lease` 0: it has none.

    As a change: `version` 0 says that the key was deleted at the revision `modified`, and `created` is then 0.
    """

    key: bytes
    value: bytes
    created: Number
    modified: Number
    version: Number
    lease: Number = 0


# --- operations
class Put(msgspec.Struct, frozen=True, array_like=True, tag="put", gc=False):
    """Set the value and the lease of a key. Answer: `Written`. Raises `NoLease`, `StoreFull`, `TooMuch`."""

    key: Key
    value: Value
    lease: Number = 0
    previous: bool = False


class Delete(msgspec.Struct, frozen=True, array_like=True, tag="delete"):
    """Delete a key or a range, or only the first `limit` keys if that is not 0. Answer: `Deleted`.

    Raises `TooMuch` for more than `DELETE_KEYS_MAX` keys without a limit.
    """

    key: First
    end: End | None = None
    limit: Annotated[int, msgspec.Meta(ge=0, le=DELETE_KEYS_MAX)] = 0
    previous: bool = False


class CompareAndSet(msgspec.Struct, frozen=True, array_like=True, tag="cas", gc=False):
    """Put `value` if the key has the value `expected`; None: if the key does not exist. Answer: `Swapped`."""

    key: Key
    expected: Value | None
    value: Value
    lease: Number = 0


Target = Literal["value", "version", "created", "modified", "lease"]
Relation = Literal["=", "!=", "<", ">"]


class Condition(msgspec.Struct, frozen=True, array_like=True):
    """A condition on a key. A missing key has no value, and 0 for all numbers.

    For a missing value only `!=` is true.
    """

    key: Key
    target: Target
    relation: Relation
    expected: Value | Number


class Get(msgspec.Struct, frozen=True, array_like=True, tag="get", gc=False):
    """Read the item of a key. Answer: `Found`."""

    key: Key


class Range(msgspec.Struct, frozen=True, array_like=True, tag="range"):
    """Read the keys of a range in order, up to `limit` and up to a full page. Answer: `Page`.

    With `keys_only` values are b"".
    """

    key: First
    end: End | None = None
    limit: Limit = 0
    keys_only: bool = False


class Oldest(msgspec.Struct, frozen=True, array_like=True, tag="oldest"):
    """Find the key of a range that was created first. Answer: `Found`. Raises `TooMuch`."""

    key: First
    end: End | None = None


class Newest(msgspec.Struct, frozen=True, array_like=True, tag="newest"):
    """Find the key of a range that was created last, of those before the revision `created_below`. Answer: `Found`.

    Raises `TooMuch`.
    """

    key: First
    end: End | None = None
    created_below: Number = (1 << 63) - 1


Step: TypeAlias = Put | Delete | Get | Range | Oldest | Newest


class Transaction(msgspec.Struct, frozen=True, array_like=True, tag="txn"):
    """Do `success` if all conditions hold, else `failure`, atomically and in one revision. Answer: `Done`.

    Conditions, queries and previous values see the state before the transaction. Raises `Conflicting`, and the
    refusals of its steps; then nothing was changed.
    """

    conditions: Annotated[tuple[Condition, ...], msgspec.Meta(max_length=CONDITIONS_MAX)] = ()
    success: Annotated[tuple[Step, ...], msgspec.Meta(max_length=STEPS_MAX)] = ()
    failure: Annotated[tuple[Step, ...], msgspec.Meta(max_length=STEPS_MAX)] = ()


class Grant(msgspec.Struct, frozen=True, array_like=True, tag="grant"):
    """Create a lease that ends `ttl_ns` after it was last kept alive, by the clock of the log. Answer: `Granted`."""

    ttl_ns: Ttl


class KeepAlive(msgspec.Struct, frozen=True, array_like=True, tag="keep"):
    """Keep a lease alive: its time begins again. Answer: `Granted`. Raises `NoLease`."""

    lease: LeaseId


class Revoke(msgspec.Struct, frozen=True, array_like=True, tag="revoke"):
    """End a lease, and delete its keys. Answer: `Deleted`. Raises `NoLease`."""

    lease: LeaseId


Operation: TypeAlias = Put | CompareAndSet | Delete | Transaction | Grant | KeepAlive | Revoke


# --- queries, besides those that are steps
class Count(msgspec.Struct, frozen=True, array_like=True, tag="count"):
    """Count the keys of a range. Answer: `Counted`."""

    key: First
    end: End | None = None


class GetLease(msgspec.Struct, frozen=True, array_like=True, tag="lease"):
    """Read a lease and its keys. Answer: `Lease`. Raises `NoLease`."""

    lease: LeaseId


class GetLeases(msgspec.Struct, frozen=True, array_like=True, tag="leases"):
    """List the ids of leases behind `after`, sorted. Answer: `Leases`."""

    after: Number = 0
    limit: Annotated[int, msgspec.Meta(ge=1, le=LEASES_PAGE)] = LEASES_PAGE


class GetStatus(msgspec.Struct, frozen=True, array_like=True, tag="status"):
    """Read the size of the store. Answer: `Status`."""


Question: TypeAlias = Get | Range | Oldest | Newest | Count | GetLease | GetLeases | GetStatus


class WatchFrom(msgspec.Struct, frozen=True, array_like=True, tag="watch"):
    """Watch a key or range for changes with a revision of at least `start`. Answer: `Changes`, as soon as there are
    some.

    `start` 0: answered at once, without changes, with the present revision. Raises `Compacted`.
    """

    key: First
    end: End | None = None
    start: Number = 0


# --- answers
class Denied(msgspec.Struct, frozen=True, array_like=True, tag="no"):
    """A refusal: nothing was changed. It has the wire name of the error, and its text."""

    revision: Number
    error: str
    text: str


class Written(msgspec.Struct, frozen=True, array_like=True, tag="w", gc=False):
    """The answer to a put. `previous` is the item that was there, if that was asked for."""

    revision: Number
    previous: Item | None = None


class Deleted(msgspec.Struct, frozen=True, array_like=True, tag="d"):
    """The number of deleted keys. `more`: the range has further keys, behind the limit."""

    revision: Number
    count: Number
    more: bool = False
    previous: tuple[Item, ...] = ()


class Swapped(msgspec.Struct, frozen=True, array_like=True, tag="s", gc=False):
    """Whether the value was as expected, and so was replaced. Else `item` is the present one."""

    revision: Number
    done: bool
    item: Item | None = None


class Found(msgspec.Struct, frozen=True, array_like=True, tag="f", gc=False):
    """The item that was found, or None."""

    revision: Number
    item: Item | None = None


class Page(msgspec.Struct, frozen=True, array_like=True, tag="p"):
    """Keys in order. When there are `more`, ask again from behind the last key: `key + b"\\0"`."""

    revision: Number
    items: tuple[Item, ...]
    more: bool = False


class Done(msgspec.Struct, frozen=True, array_like=True, tag="t"):
    """Whether the conditions held, and the answer to each step that was done."""

    revision: Number
    succeeded: bool
    answers: tuple[Written | Deleted | Found | Page, ...]


class Granted(msgspec.Struct, frozen=True, array_like=True, tag="g"):
    """A lease that was granted or kept alive. It lasts for `ttl_ns` from now."""

    revision: Number
    lease: LeaseId
    ttl_ns: Ttl


class Counted(msgspec.Struct, frozen=True, array_like=True, tag="n"):
    """The number of keys."""

    revision: Number
    count: Number


class Lease(msgspec.Struct, frozen=True, array_like=True, tag="l"):
    """A lease, by the log's time now: `left_ns` is 0 when it ends with the next entry."""

    revision: Number
    lease: LeaseId
    ttl_ns: Ttl
    left_ns: Number
    keys: tuple[bytes, ...]


class Leases(msgspec.Struct, frozen=True, array_like=True, tag="L"):
    """Ids of leases, sorted. When there are `more`, ask again with `after` as the last one."""

    revision: Number
    leases: tuple[LeaseId, ...]
    more: bool = False


class Status(msgspec.Struct, frozen=True, array_like=True, tag="i"):
    """The size of the store. `size`: bytes of keys and values; a watch can start after the revision `compacted`."""

    revision: Number
    compacted: Number
    time_ns: Number
    keys: Number
    size: Number
    leases: Number
    changes: Number
    digest: Annotated[int, msgspec.Meta(ge=0)]


class Changes(msgspec.Struct, frozen=True, array_like=True, tag="c"):
    """All changes up to `revision`, in order; go on from the one after it. Changes of one revision are never split."""

    revision: Number
    items: tuple[Item, ...] = ()


Outcome: TypeAlias = Written | Swapped | Deleted | Done | Granted | Denied
Answer: TypeAlias = Found | Page | Counted | Lease | Leases | Status

decode_operation = decoder(Operation)
decode_question = decoder(Question)
decode_watch = decoder(WatchFrom)
decode_outcome = decoder(Outcome)
decode_answer = decoder(Answer)
decode_changes = decoder(Changes)
