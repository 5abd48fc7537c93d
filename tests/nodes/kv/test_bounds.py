"""Each limit of the store lets the last allowed request through, and refuses or cuts the next."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest
from msgspec import ValidationError
from msgspec.structs import replace

from nodes.kv import backlog, leases, snapshots, watches
from nodes.kv import operations as op
from nodes.kv.client import NUMBER_MAX, check_encoded, check_limits
from nodes.kv.store import Store
from tests.nodes.kv.machine import Machine, S, denied, restored
from zactor.errors import Corrupt
from zactor.message import decoder, encode
from zactor.replication.messages import BODY_SIZE_MAX

GET = op.Get(b"a")
CONDITION = op.Condition(b"a", "version", "=", 0)
REQUESTS: dict[str, tuple[Callable[[int], Any], int, int]] = {
    "short key": (lambda size: op.Get(bytes(size)), 1, 0),
    "long key": (lambda size: op.Put(bytes(size), b""), op.KEY_SIZE_MAX, op.KEY_SIZE_MAX + 1),
    "end": (lambda size: op.Range(b"", bytes(size)), op.KEY_SIZE_MAX, op.KEY_SIZE_MAX + 1),
    "value": (lambda size: op.Put(b"a", bytes(size)), op.VALUE_SIZE_MAX, op.VALUE_SIZE_MAX + 1),
    "expected": (lambda size: op.CompareAndSet(b"a", bytes(size), b""), op.VALUE_SIZE_MAX, op.VALUE_SIZE_MAX + 1),
    "short lease": (op.Grant, op.TTL_NS_MIN, op.TTL_NS_MIN - 1),
    "long lease": (op.Grant, op.TTL_NS_MAX, op.TTL_NS_MAX + 1),
    "lease of a put": (lambda lease: op.Put(b"a", b"", lease), 0, -1),
    "low lease": (op.Revoke, 1, 0),
    "high lease": (op.KeepAlive, NUMBER_MAX, NUMBER_MAX + 1),
    "limit": (lambda limit: op.Delete(b"a", limit=limit), op.PAGE_KEYS_MAX, op.PAGE_KEYS_MAX + 1),
    "low limit": (lambda limit: op.Range(b"a", limit=limit), 0, -1),
    "start": (lambda start: op.WatchFrom(b"a", start=start), 0, -1),
    "version": (lambda number: op.Transaction((replace(CONDITION, expected=number),)), NUMBER_MAX, NUMBER_MAX + 1),
    "conditions": (lambda count: op.Transaction((CONDITION,) * count), op.CONDITIONS_MAX, op.CONDITIONS_MAX + 1),
    "success": (lambda count: op.Transaction(success=(GET,) * count), op.STEPS_MAX, op.STEPS_MAX + 1),
    "failure": (lambda count: op.Transaction(failure=(GET,) * count), op.STEPS_MAX, op.STEPS_MAX + 1),
    "a step": (lambda size: op.Transaction(failure=(op.Get(bytes(size)),)), 1, 0),
}


def filled(*keys: bytes) -> Machine:
    machine = Machine()
    for key in keys:
        machine.put(key, b"1234")
    return machine


def test_the_client_refuses_exactly_the_requests_that_the_store_cannot_decode() -> None:
    for make, allowed, refused in REQUESTS.values():
        decode = decoder(type(make(allowed)))

        check_limits(decode(encode(make(allowed))))
        with pytest.raises((op.TooMuch, op.NoLease)):
            check_limits(make(refused))
        with pytest.raises(ValidationError):
            decode(encode(make(refused)))

    check_encoded(bytes(BODY_SIZE_MAX))
    with pytest.raises(op.TooMuch):
        check_encoded(bytes(BODY_SIZE_MAX + 1))


@pytest.mark.parametrize(
    "change",
    [
        lambda more: op.Put(b"b", bytes(4 + more)),
        lambda more: op.Put(b"a", bytes(9 + more)),
        lambda more: op.CompareAndSet(b"b", None, bytes(4 + more)),
        lambda more: op.Transaction(success=(op.Put(b"b", bytes(2)), op.Put(b"c", bytes(1 + more)))),
    ],
    ids=["new", "longer", "swap", "transaction"],
)
def test_the_store_can_be_filled_to_its_last_byte(monkeypatch: pytest.MonkeyPatch, change: Callable) -> None:
    monkeypatch.setattr(op, "STORE_SIZE_MAX", 10)
    machine = filled(b"a")

    assert denied(machine.do(change(1))) is op.StoreFull
    machine.do(change(0))
    assert machine.store.items.size == 10


def test_a_store_above_its_limit_takes_a_value_of_the_same_size(monkeypatch: pytest.MonkeyPatch) -> None:
    machine = filled(b"a")
    monkeypatch.setattr(op, "STORE_SIZE_MAX", 1)

    assert machine.put(b"a", b"4321")
    assert denied(machine.do(op.Put(b"a", b"54321"))) is op.StoreFull


def test_a_key_moves_only_to_a_lease_that_exists_and_has_room(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(leases, "LEASE_KEYS_MAX", 1)
    machine = Machine()
    first, second, third = (machine.do(op.Grant(S)).lease for _ in range(3))
    machine.put(b"a", lease=first)
    machine.put(b"b", lease=second)

    assert denied(machine.do(op.Put(b"a", b"", second))) is op.TooMuch
    assert denied(machine.do(op.CompareAndSet(b"a", b"", b"", 99))) is op.NoLease
    assert machine.do(op.CompareAndSet(b"a", b"", b"", third)).done
    assert [machine.do(op.Revoke(lease)).count for lease in (first, third)] == [0, 1]


def test_a_lease_lasts_to_its_last_nanosecond_and_leases_come_in_pages() -> None:
    machine = Machine()
    ids = tuple(machine.do(op.Grant(S)).lease for _ in range(3))
    machine.time_ns += S - 1
    machine.wait(0)

    pages = [machine.ask(op.GetLeases(after, 2)) for after in (0, ids[0])]
    assert [(page.leases, page.more) for page in pages] == [(ids[:2], True), (ids[1:], False)]
    for log_time_ns, left_ns in ((0, 1), (9 * S, 0)):
        machine.store.show_log_time_by(lambda now_ns=log_time_ns: now_ns)
        assert machine.ask(op.GetLease(ids[0])).left_ns == left_ns


def test_the_end_of_a_lease_spares_one_that_is_due_a_nanosecond_later() -> None:
    machine = Machine()
    _, later = (machine.do(op.Grant(ttl_ns)).lease for ttl_ns in (S, S + 1))

    machine.wait(1)

    assert machine.ask(op.GetLeases(0, 2)).leases == (later,)


@pytest.mark.parametrize("target", ["version", "created", "modified", "lease"])
def test_conditions_compare_strictly_and_all_must_hold(target: Any) -> None:
    machine = Machine()
    lease = machine.do(op.Grant(S)).lease
    machine.put(b"a")
    machine.put(b"a", lease=lease)
    number = getattr(machine.get(b"a"), target)

    for relation, expected in {"<": "001", ">": "100", "=": "010", "!=": "101"}.items():
        conditions = [op.Condition(b"a", target, relation, number + step) for step in (-1, 0, 1)]
        held = [machine.do(op.Transaction((each,))).succeeded for each in conditions]
        assert held == [mark == "1" for mark in expected]
        assert not machine.do(op.Transaction(tuple(conditions))).succeeded


def test_a_conflict_is_refused_also_in_the_outcome_that_is_not_taken_and_the_end_of_a_range_is_none() -> None:
    machine = Machine()

    assert denied(machine.do(op.Transaction(failure=(op.Put(b"a", b""), op.Delete(b"a"))))) is op.Conflicting
    assert machine.do(op.Transaction(success=(op.Put(b"b", b""), op.Delete(b"a", b"b")))).succeeded


@pytest.mark.parametrize(
    "change",
    [
        op.Delete(b"", b"", previous=True),
        op.Transaction(success=(GET, op.Delete(b"b", previous=True))),
        op.Transaction(success=(op.Range(b"a"), op.Put(b"b", b"", previous=True))),
    ],
    ids=["delete", "get and delete", "range and put"],
)
def test_an_answer_may_have_exactly_its_limit(monkeypatch: pytest.MonkeyPatch, change: op.Operation) -> None:
    machine = filled(b"a", b"b")

    monkeypatch.setattr(op, "ANSWER_SIZE_MAX", 9)
    assert denied(machine.do(change)) is op.TooMuch
    assert machine.get(b"b").value == b"1234"
    monkeypatch.setattr(op, "ANSWER_SIZE_MAX", 10)
    assert not isinstance(machine.do(change), op.Denied)


def test_scans_pages_and_deletions_take_exactly_their_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, limit in (("SCAN_KEYS_MAX", 3), ("DELETE_KEYS_MAX", 3), ("PAGE_SIZE", 10)):
        monkeypatch.setattr(op, name, limit)
    machine = filled(b"c", b"b", b"a")

    assert machine.ask(op.Oldest(b"", b"")).item.key == b"c"
    assert machine.keys() == [b"a", b"b"]
    assert machine.do(op.Delete(b"", b"")) == op.Deleted(machine.index, 3, more=False)


@pytest.mark.parametrize(
    ("name", "limit"),
    [("ANSWER_CHANGES_MAX", 2), ("ANSWER_SIZE", 6 + watches.ITEM_SIZE), ("ANSWER_SIZE", 10 + 2 * watches.ITEM_SIZE)],
)
def test_a_full_answer_to_a_watch_names_the_revision_of_its_last_change(
    monkeypatch: pytest.MonkeyPatch, name: str, limit: int
) -> None:
    monkeypatch.setattr(watches, name, limit)
    machine = Machine()
    machine.watch(1, b"", b"", start=1)

    machine.batch(*[op.Put(key, b"1234") for key in (b"a", b"b", b"c")])

    for changes in (machine.told[1], machine.watch(2, b"", b"", start=1)):
        assert (changes.revision, [item.modified for item in changes.items]) == (6, [3, 6])


@pytest.mark.parametrize(("start", "told"), [(4, 4), (5, 7), (7, 7)])
def test_a_waiting_watch_gets_the_change_at_its_start_and_none_before(start: int, told: int) -> None:
    machine = filled(b"a")
    machine.watch(1, b"a", start=start)

    machine.index = 1  # the next entries are 4 and 7
    machine.put(b"a")
    machine.put(b"a")

    assert [item.modified for item in machine.told[1].items] == [told]


def test_only_a_watch_that_has_begun_is_told_of_progress_and_after_its_quiet_changes(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(watches, "QUIET_MAX", 2)
    machine = Machine()
    machine.watch(1, b"quiet", start=100)
    machine.watch(2, b"quiet", start=1)

    machine.put(b"a")
    assert machine.told == {}
    machine.put(b"a")
    assert machine.told == {2: op.Changes(6)}


def test_waiting_watches_get_each_change_once_while_the_backlog_is_compacted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(backlog, "STRIDE", 1)
    monkeypatch.setattr(backlog, "CHANGES_MAX", 2)
    machine = Machine()

    for token in range(6):
        machine.watch(token, b"a", start=machine.index + 1)
        revision = machine.put(b"a")
        assert [item.modified for item in machine.told[token].items] == [revision]
        assert len(machine.store.backlog.changes) == min(token + 1, 3)
        machine.store = restored(machine.store) if token == 3 else machine.store


def test_a_rewind_ends_all_watches_and_lets_none_begin_before_it() -> None:
    machine = filled(b"a")
    machine.watch(1, b"a", start=4)

    machine.store.rewound(100)

    assert [(each.token, each.answer) for each in machine.store.events()] == [(1, b"")]
    assert (machine.store.events(), machine.ask(GET).revision) == ([], 100)
    with pytest.raises(op.Compacted):
        machine.watch(2, b"a", start=100)
    machine.index = 100
    assert machine.watch(2, b"a", start=101) is None
    assert machine.put(b"a") == machine.told[2].revision


def test_a_snapshot_with_any_part_missing_or_of_another_format_is_refused() -> None:
    machine = Machine()
    machine.put(b"a", lease=machine.do(op.Grant(S)).lease)
    machine.do(op.Grant(S))
    parts = list(machine.store.snapshot())
    head = decoder(snapshots.StoreHead)(parts[0])
    wrong = [parts[:place] + parts[place + 1 :] for place in range(len(parts))]
    wrong.append([*parts, parts[0]])
    wrong += [[encode(replace(head, format=head.format + step)), *parts[1:]] for step in (-1, 1)]
    wrong.append([encode(replace(head, lease_count=3)), *parts[1:]])
    wrong.append([encode(replace(head, lease_count=0)), *parts[2:]])

    for each in wrong:
        with pytest.raises(Corrupt):
            Store().restore(each)
