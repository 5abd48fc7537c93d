"""Which keys a lease or a transaction deletes, and that deleted items leave the memory."""

from __future__ import annotations

import pickle

import pytest

from nodes.kv import items
from nodes.kv import operations as op
from tests.nodes.kv.machine import Machine, S, denied
from tests.nodes.kv.small_store import together, watched


@pytest.mark.parametrize(
    "leaving", [op.Delete(b"a"), op.Transaction(success=(op.Delete(b"a"),)), op.Put(b"a", b"")], ids=repr
)
def test_a_key_that_has_left_its_lease_outlives_it(leaving: op.Operation) -> None:
    machine = Machine()
    lease = machine.do(op.Grant(S)).lease
    machine.put(b"a", lease=lease)

    machine.do(leaving)
    machine.put(b"a")

    assert machine.ask(op.GetLease(lease)).keys == ()
    machine.wait(1)
    assert machine.keys() == [b"a"]


def test_deletions_of_a_transaction_may_overlap_and_each_key_gets_one_tombstone() -> None:
    machine = Machine()
    start = together(machine, b"abcd") + 1

    done = machine.do(op.Transaction(success=(op.Delete(b"a", b"c"), op.Delete(b"b", b"d"), op.Put(b"d", b"1"))))

    assert done.answers == (op.Deleted(6, 2), op.Deleted(6, 2), op.Written(6, previous=None))
    assert (machine.keys(), watched(machine, start)) == ([b"d"], (6, b"abcd"))
    assert [machine.ask(op.Count(key)).count for key in (b"a", b"d")] == [0, 1]


def test_a_store_above_its_limit_takes_a_transaction_without_puts(monkeypatch: pytest.MonkeyPatch) -> None:
    machine = Machine()
    together(machine, b"abc")
    monkeypatch.setattr(op, "STORE_SIZE_MAX", 1)

    assert denied(machine.do(op.Transaction(success=(op.Put(b"d", b""),)))) is op.StoreFull
    assert machine.do(op.Transaction(success=(op.Delete(b"a"),))).succeeded


@pytest.mark.parametrize(("name", "limit"), [("UNWEIGHED_MAX", 2), ("UNWEIGHED_SIZE_MAX", 14)])
def test_deleted_items_leave_the_memory_though_nobody_asks_for_the_digest(
    monkeypatch: pytest.MonkeyPatch, name: str, limit: int
) -> None:
    monkeypatch.setattr(items, name, limit)
    former = [op.Item(key, b"value", 1, 1, 1) for key in (b"a", b"b", b"c")]
    present = items.Items(former)

    for item in former:
        present.remove(item)

    assert b"value" not in pickle.dumps(present)
