"""The operations, queries and answers of the store: the bodies of `Submit`, `Query` and `Watch`, and their limits.

The data model is etcd's. All bodies are tagged arrays, and the log stores the operations. So a new field goes at the
end, with a default.

A *revision* is the index of a log entry. Revisions grow, and have gaps. Each answer has the revision of the state from
which it comes. The read level `session` uses that revision as its token.

A *range* is `key` and `end`, as etcd's `key` and `range_end`:

- With `end` None, the range is `key` alone.
- With `end` b"", the range is all keys from `key` on.
- Otherwise the range is the keys from `key` up to `end`, without `end` itself.
"""

from __future__ import annotations

from itertools import pairwise
from typing import Annotated, Literal, TypeAlias

import msgspec

from zactor.errors import Refused
from zactor.message import decoder
from zactor.units import format_size

KEY_SIZE_MAX = 64 << 10
VALUE_SIZE_MAX = 1 << 20
"""The largest value in bytes. With its key and its other fields, a put stays well under `BODY_SIZE_MAX`."""

PAGE_KEYS_MAX = 10_000
PAGE_SIZE = 1 << 20
"""The bytes of keys and values after which a page takes no more items."""

CONDITIONS_MAX = 128
STEPS_MAX = 128
"""The most steps of a transaction, for each of its two outcomes."""

ANSWER_SIZE_MAX = 4 << 20
"""The largest answer to a change, in bytes. The session keeps each answer in memory until the client has got it."""

DELETE_KEYS_MAX = 10_000
"""The most keys that a step deletes. The deletion takes a single turn, for which every client waits."""

SCAN_KEYS_MAX = 10_000
"""The most keys in the range of an `Oldest` or a `Newest`, which scan the whole range."""

LEASE_KEYS_MAX = 10_000
"""The most keys of a lease. When the lease ends, its keys are deleted in a single turn."""

LEASES_MAX = 100_000
LEASES_PAGE = 1_000
TTL_NS_MIN = 100_000_000
TTL_NS_MAX = 366 * 24 * 3600 * 10**9

STORE_SIZE_MAX = 4 << 30
"""The largest total size of keys and values, in bytes. Each replica has all items in memory."""

Key = Annotated[bytes, msgspec.Meta(min_length=1, max_length=KEY_SIZE_MAX)]
First = Annotated[bytes, msgspec.Meta(max_length=KEY_SIZE_MAX)]
End = Annotated[bytes, msgspec.Meta(max_length=KEY_SIZE_MAX)]
Value = Annotated[bytes, msgspec.Meta(max_length=VALUE_SIZE_MAX)]
Number = Annotated[int, msgspec.Meta(ge=0, le=(1 << 63) - 1)]
LeaseId = Annotated[int, msgspec.Meta(ge=1, le=(1 << 63) - 1)]
Limit = Annotated[int, msgspec.Meta(ge=0, le=PAGE_KEYS_MAX)]
Ttl = Annotated[int, msgspec.Meta(ge=TTL_NS_MIN, le=TTL_NS_MAX)]


def is_in(key: bytes, first: bytes, end: bytes | None) -> bool:
    """Return whether a key is in the range from `first` to `end`."""
    if end is None:
        return key == first
    return first <= key and (not end or key < end)


def prefix_end(prefix: bytes) -> bytes:
    """Return the `end` for which the range from `prefix` has exactly the keys with this prefix."""
    kept = prefix.rstrip(b"\xff")
    return kept[:-1] + bytes((kept[-1] + 1,)) if kept else b""


# --- refusals
class NoLease(Refused):
    """The lease does not exist: it has ended, or was never granted."""


class TooMuch(Refused):
    """A limit of an operation, query, lease or watch is exceeded. The text names the limit and the fix."""


class Conflicting(Refused):
    """A transaction would change a key twice."""


class StoreFull(Refused):
    """The store is full. Its keys can still be read, deleted and given smaller values."""


class Compacted(Refused):
    """The changes that a watch asks for were compacted, or the store was begun again.

    Read the present state again, and watch from its revision. `detail` is the first revision at which a watch can
    start.
    """


def store_full(size: int) -> StoreFull:
    """Return the refusal of a put that does not fit into a store of `size` bytes."""
    return StoreFull(f"the store holds {size} bytes of {STORE_SIZE_MAX}: delete some keys first")


def value_too_large(found: str) -> TooMuch:
    """Return the refusal of a value beyond `VALUE_SIZE_MAX`. `found` is the value's size, as a text."""
    most = f"{format_size(VALUE_SIZE_MAX)} ({VALUE_SIZE_MAX} bytes)"
    return TooMuch(f"a value has at most {most}, this one has {found}: split it, or keep it in a file system")


def check_size(key: bytes, value: bytes) -> None:
    """Raise `TooMuch` for an empty key, and for a key or a value that is too large. Clients call this before a send."""
    if len(value) > VALUE_SIZE_MAX:
        raise value_too_large(f"{len(value)} bytes")
    if not 0 < len(key) <= KEY_SIZE_MAX:
        raise TooMuch(f"a key must have 1 to {KEY_SIZE_MAX} bytes, but this one has {len(key)}")


# --- items
class Item(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A key with its value and its metadata, like etcd's `KeyValue`.

    - `created`: The store's revision when the key was created.
    - `modified`: The store's revision when the key was last changed.
    - `version`: 1 for a new key. Each further put adds 1.
    - `lease`: The id of the key's lease, or 0 if it has none.

    A watch reports a deleted key as an item whose `version` and `created` are 0 (a tombstone). Its `modified` is the
    revision of the deletion.
    """

    key: bytes
    value: bytes
    created: Number
    modified: Number
    version: Number
    lease: Number = 0


# --- operations
class Put(msgspec.Struct, frozen=True, array_like=True, tag="put", gc=False):
    """Set the value and the lease of a key. The answer is `Written`.

    The request can fail with `NoLease`, `StoreFull` or `TooMuch`.
    """

    key: Key
    value: Value
    lease: Number = 0
    previous: bool = False


class Delete(msgspec.Struct, frozen=True, array_like=True, tag="delete"):
    """Delete a key or a range of keys. The answer is `Deleted`.

    With a `limit`, at most that many keys are deleted, in key order. Without a `limit`, the request fails with
    `TooMuch` if the range has more than `DELETE_KEYS_MAX` keys.
    """

    key: First
    end: End | None = None
    limit: Annotated[int, msgspec.Meta(ge=0, le=DELETE_KEYS_MAX)] = 0
    previous: bool = False


class CompareAndSet(msgspec.Struct, frozen=True, array_like=True, tag="cas", gc=False):
    """Put `value` if the key has the value `expected`, where None means a missing key. Answer: `Swapped`."""

    key: Key
    expected: Value | None
    value: Value
    lease: Number = 0


Target = Literal["value", "version", "created", "modified", "lease"]
Relation = Literal["=", "!=", "<", ">"]


class Condition(msgspec.Struct, frozen=True, array_like=True):
    """A condition of a transaction, which compares one property of a key with `expected`.

    `target` selects the property: the key's value, its version, one of its revisions, or its lease.

    If the key does not exist:

    - Its version, revisions and lease count as 0.
    - A condition on its value is true if the relation is `!=`, and false otherwise.
    """

    key: Key
    target: Target
    relation: Relation
    expected: Value | Number


class Get(msgspec.Struct, frozen=True, array_like=True, tag="get", gc=False):
    """Read a key's value, revisions and lease (its `Item`). The answer is `Found`."""

    key: Key


class Range(msgspec.Struct, frozen=True, array_like=True, tag="range"):
    """Read the first keys of a range, in order. The answer is a `Page`.

    The page ends after `limit` keys, or when it is full. With `keys_only`, all values in the page are b"".
    """

    key: First
    end: End | None = None
    limit: Limit = 0
    keys_only: bool = False


class Oldest(msgspec.Struct, frozen=True, array_like=True, tag="oldest"):
    """Find the key of a range with the lowest create revision. Answer: `Found`. Raises `TooMuch`."""

    key: First
    end: End | None = None


class Newest(msgspec.Struct, frozen=True, array_like=True, tag="newest"):
    """Find the key of a range with the highest create revision below `created_below`. Answer: `Found`.

    Raises `TooMuch`.
    """

    key: First
    end: End | None = None
    created_below: Number = (1 << 63) - 1


Step: TypeAlias = Put | Delete | Get | Range | Oldest | Newest


class Transaction(msgspec.Struct, frozen=True, array_like=True, tag="txn"):
    """Do `success` if all conditions hold, else `failure`, atomically and in one revision. Answer: `Done`.

    Conditions, queries and previous values see the state before the transaction. Raises `Conflicting` if two steps
    may change the same key, and the refusals of the steps. After a refusal nothing has changed.
    """

    conditions: Annotated[tuple[Condition, ...], msgspec.Meta(max_length=CONDITIONS_MAX)] = ()
    success: Annotated[tuple[Step, ...], msgspec.Meta(max_length=STEPS_MAX)] = ()
    failure: Annotated[tuple[Step, ...], msgspec.Meta(max_length=STEPS_MAX)] = ()


def deleted_twice(transaction: Transaction) -> bytes | None:
    """Return the first key at which two deletes of one outcome overlap, or None."""
    for steps in (transaction.success, transaction.failure):
        deletes = [step for step in steps if isinstance(step, Delete) and is_in(step.key, step.key, step.end)]
        ranges = [step for step in deletes if step.key or step.end is not None]  # the empty key cannot exist
        for first, second in pairwise(sorted(ranges, key=lambda step: step.key)):
            if is_in(second.key, first.key, first.end):
                return second.key
    return None


class Grant(msgspec.Struct, frozen=True, array_like=True, tag="grant"):
    """Create a lease, which expires `ttl_ns` after its last renewal, by the log's time. Answer: `Granted`."""

    ttl_ns: Ttl


class KeepAlive(msgspec.Struct, frozen=True, array_like=True, tag="keep"):
    """Renew a lease, so that its whole TTL begins again. Answer: `Granted`. Raises `NoLease`."""

    lease: LeaseId


class Revoke(msgspec.Struct, frozen=True, array_like=True, tag="revoke"):
    """End a lease, and delete its keys. Answer: `Deleted`. Raises `NoLease`."""

    lease: LeaseId


Operation: TypeAlias = Put | CompareAndSet | Delete | Transaction | Grant | KeepAlive | Revoke


# --- queries that cannot be steps of a transaction
class Count(msgspec.Struct, frozen=True, array_like=True, tag="count"):
    """Count the keys of a range. Answer: `Counted`."""

    key: First
    end: End | None = None


class GetLease(msgspec.Struct, frozen=True, array_like=True, tag="lease"):
    """Read a lease and its keys. Answer: `Lease`. Raises `NoLease`."""

    lease: LeaseId


class GetLeases(msgspec.Struct, frozen=True, array_like=True, tag="leases"):
    """List the lease ids above `after`, in ascending order. Answer: `Leases`."""

    after: Number = 0
    limit: Annotated[int, msgspec.Meta(ge=1, le=LEASES_PAGE)] = LEASES_PAGE


class GetStatus(msgspec.Struct, frozen=True, array_like=True, tag="status"):
    """Read the counts and the digest of the store. Answer: `Status`."""


Question: TypeAlias = Get | Range | Oldest | Newest | Count | GetLease | GetLeases | GetStatus


class WatchFrom(msgspec.Struct, frozen=True, array_like=True, tag="watch"):
    """Wait for changes of a key or a range, from the revision `start` on. Answer: `Changes`. Raises `Compacted`.

    With `start` 0 the answer comes at once, and has only the replica's revision. A client that can put a revision
    together from several `RevisionPart` sets `received` to the number of changes that it has of the revision `start`.
    """

    key: First
    end: End | None = None
    start: Number = 0
    received: Number | None = None


# --- answers
class Denied(msgspec.Struct, frozen=True, array_like=True, tag="no"):
    """The answer to a refused operation, which has changed nothing. `error` is the wire name of the refusal."""

    revision: Number
    error: str
    text: str


class Written(msgspec.Struct, frozen=True, array_like=True, tag="w", gc=False):
    """The answer to a `Put`.

    If you sent the `Put` with `previous=True`, the field `previous` has the key's old value and metadata.
    """

    revision: Number
    previous: Item | None = None


class Deleted(msgspec.Struct, frozen=True, array_like=True, tag="d"):
    """The answer to a `Delete` or a `Revoke`.

    `count` is the number of deleted keys. `more` is True if keys remain in the range because of the `limit`.
    """

    revision: Number
    count: Number
    more: bool = False
    previous: tuple[Item, ...] = ()


class Swapped(msgspec.Struct, frozen=True, array_like=True, tag="s", gc=False):
    """The answer to `compare_and_set`.

    `done` is True if the value was set. Otherwise, `item` has the current value and metadata of the key.
    """

    revision: Number
    done: bool
    item: Item | None = None


class Found(msgspec.Struct, frozen=True, array_like=True, tag="f", gc=False):
    """The answer to a `Get`, an `Oldest` or a `Newest`. `item` is None if there is no such key."""

    revision: Number
    item: Item | None = None


class Page(msgspec.Struct, frozen=True, array_like=True, tag="p"):
    """The answer to a `Range`, with the items in key order.

    If `more` is True, the range has further items. To get them, send another `Range` that starts at the last key plus
    `b"\\0"`.
    """

    revision: Number
    items: tuple[Item, ...]
    more: bool = False


class Done(msgspec.Struct, frozen=True, array_like=True, tag="t"):
    """The answer to a transaction.

    `succeeded` says whether all conditions were true. `answers` has one answer for each step that was carried out.
    """

    revision: Number
    succeeded: bool
    answers: tuple[Written | Deleted | Found | Page, ...]


class Granted(msgspec.Struct, frozen=True, array_like=True, tag="g"):
    """The answer to a `Grant` or a `KeepAlive`. The lease now lasts for `ttl_ns`."""

    revision: Number
    lease: LeaseId
    ttl_ns: Ttl


class Counted(msgspec.Struct, frozen=True, array_like=True, tag="n"):
    """The answer to a `Count`: the number of keys in the range."""

    revision: Number
    count: Number


class Lease(msgspec.Struct, frozen=True, array_like=True, tag="l"):
    """The answer to a `GetLease`. `left_ns` counts from the present log time; at 0 the next entry ends the lease."""

    revision: Number
    lease: LeaseId
    ttl_ns: Ttl
    left_ns: Number
    keys: tuple[bytes, ...]


class Leases(msgspec.Struct, frozen=True, array_like=True, tag="L"):
    """The answer to a `GetLeases`: sorted lease ids. If there are `more`, ask again with the last id as `after`."""

    revision: Number
    leases: tuple[LeaseId, ...]
    more: bool = False


class Status(msgspec.Struct, frozen=True, array_like=True, tag="i"):
    """The answer to a `GetStatus`. `size` is the bytes of keys and values. A watch can start after `compacted`."""

    revision: Number
    compacted: Number
    time_ns: Number
    keys: Number
    size: Number
    leases: Number
    changes: Number
    digest: Annotated[int, msgspec.Meta(ge=0)]


class Changes(msgspec.Struct, frozen=True, array_like=True, tag="c"):
    """A batch of changes from `KvClient.watch`, oldest first.

    `items` has all changes up to and including `revision`. To resume the watch later, start at `revision + 1`.
    """

    revision: Number
    items: tuple[Item, ...] = ()


class RevisionPart(msgspec.Struct, frozen=True, array_like=True, tag="cp"):
    """The answer to a watch whose first revision is too large for one answer: the next changes of that revision."""

    items: tuple[Item, ...]
    more: bool


Outcome: TypeAlias = Written | Swapped | Deleted | Done | Granted | Denied
Answer: TypeAlias = Found | Page | Counted | Lease | Leases | Status

decode_operation = decoder(Operation)
decode_question = decoder(Question)
decode_watch = decoder(WatchFrom)
decode_outcome = decoder(Outcome)
decode_answer = decoder(Answer)
decode_changes = decoder(Changes | RevisionPart)
