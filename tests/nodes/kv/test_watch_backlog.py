"""The backlog of changes keeps its bounds, and a watch gets its changes through compactions."""

from __future__ import annotations

import itertools
import pickle
import random

import pytest

from nodes.kv import backlog, watches
from nodes.kv import operations as op
from tests.nodes.kv.machine import Machine
from tests.nodes.kv.small_store import together, watched
from zactor.replication.requests.session_records import SKIPPED


@pytest.fixture(params=[("CHANGES_MAX", 16), ("CHANGES_SIZE_MAX", 16 * (backlog.CHANGE_SIZE + 4))], ids=str)
def small(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Machine:
    """A store whose backlog holds 16 changes of 4 bytes."""
    monkeypatch.setattr(backlog, *request.param)
    monkeypatch.setattr(backlog, "STRIDE", 1)
    return Machine()


@pytest.mark.parametrize(("count", "kept"), [(16, 16), (17, 15)])
def test_a_backlog_beyond_its_limit_drops_a_sixteenth_more(small: Machine, count: int, kept: int) -> None:
    for _ in range(count):
        small.put(b"a", b"123")
    small.wait(0)

    status = small.ask(op.GetStatus())
    assert (status.changes, status.compacted) == (kept, 3 * (count - kept))


@pytest.mark.parametrize("keys", [b"abcdefgh", b"abcdefghi"])
def test_a_revision_of_over_half_the_backlog_can_be_watched_after_its_compaction(small: Machine, keys: bytes) -> None:
    revision = together(small, keys, b"123")
    for _ in range(17 - len(keys)):
        small.put(b"z", b"123")
    small.wait(0)

    if len(keys) == 8:
        with pytest.raises(op.Compacted):
            watched(small, 1)
    else:
        assert watched(small, 1) == (revision, keys)
        assert small.watch(1, b"z", start=1) == op.Changes(revision)


@pytest.mark.parametrize("later", [0, 16, 17, 60])
def test_a_waiting_watch_gets_a_change_that_is_compacted_in_the_same_turn(small: Machine, later: int) -> None:
    assert small.watch(1, b"a", start=1) is None
    assert small.watch(2, b"a", b"c", start=1) is None
    assert small.watch(3, b"quiet", start=1) is None

    small.apply(op.Put(b"a", b"123"))
    for _ in range(later):
        small.apply(op.Put(b"z", b"123"))
    last = small.put(b"quiet")

    seen = {token: [(item.key, item.modified) for item in told.items] for token, told in small.told.items()}
    assert seen == {1: [(b"a", 3)], 2: [(b"a", 3)], 3: [(b"quiet", last)]}
    assert small.store.events() == []


def test_a_waiting_watch_gets_its_change_from_a_replica_that_catches_up_on_more_than_a_real_backlog() -> None:
    machine = Machine()
    assert machine.watch(1, b"a", start=1) is None
    large = bytes(op.VALUE_SIZE_MAX)

    machine.apply(op.Put(b"a", b""))
    for _ in range(backlog.CHANGES_SIZE_MAX // len(large)):
        machine.apply(op.Put(b"z", large))
    machine.wait(0)

    assert machine.ask(op.GetStatus()).compacted >= 3
    assert [(item.key, item.modified) for item in machine.told[1].items] == [(b"a", 3)]


@pytest.mark.parametrize(
    ("sizes", "kept", "is_spilled"),
    [
        ((200, 3000), 2, False),
        ((201, 3000), 1, False),
        ((200, 3001), 0, True),
        ((1600, 1601), 1, False),
        ((1601, 1600), 1, True),
    ],
)
def test_the_bounds_of_a_backlog_are_exact_to_the_byte(
    monkeypatch: pytest.MonkeyPatch, sizes: tuple[int, int], kept: int, is_spilled: bool
) -> None:
    monkeypatch.setattr(backlog, "CHANGES_SIZE_MAX", 3200)
    monkeypatch.setattr(backlog, "STRIDE", 1)
    trimmed = backlog.Backlog()
    for revision, size in enumerate(sizes, 1):
        trimmed.add(op.Item(bytes(size - backlog.CHANGE_SIZE), b"", revision, revision, 1))

    trimmed.trim()

    assert (len(trimmed.changes), trimmed.spilled is not None) == (kept, is_spilled)


@pytest.mark.parametrize(("scan_max", "answer"), [(2, (6, b"ab")), (3, (9, b"abc"))])
def test_a_new_watch_searches_no_more_changes_than_the_limit(
    monkeypatch: pytest.MonkeyPatch, scan_max: int, answer: tuple[int, bytes]
) -> None:
    monkeypatch.setattr(watches, "SCAN_MAX", scan_max)
    machine = Machine()
    for key in (b"a", b"b", b"c"):
        machine.put(key)

    assert watched(machine, 1) == answer


def test_the_frozen_changes_of_a_backlog_outlast_a_compaction(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(backlog, "CHANGES_MAX", 1)
    changes = [op.Item(b"a", b"", 1, revision, revision) for revision in (1, 2)]
    kept = backlog.Backlog(changes)

    frozen = kept.freeze()
    kept.trim()

    assert (frozen, kept.changes) == (changes, [])


@pytest.mark.parametrize("size", [watches.ITEM_SIZE + 4, 2 * (watches.ITEM_SIZE + 3)])
def test_only_a_revision_beyond_the_size_of_a_part_comes_in_parts(monkeypatch: pytest.MonkeyPatch, size: int) -> None:
    monkeypatch.setattr(watches, "PART_SIZE", size)
    machine = Machine()
    for keys in (b"a", b"bc", b"def", b"g"):
        together(machine, keys, b"12")

    assert watched(machine, 1, 0) == (8, b"abc")
    assert watched(machine, 7, 0) == watched(machine, 8, 0) == (8, b"")
    assert [watched(machine, 9, received) for received in (0, 2, None)] == [(True, b"de"), (False, b"f"), (9, b"def")]


def test_a_quiet_watch_of_the_future_is_told_of_progress_when_its_start_is_next(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(watches, "QUIET_MAX", 1)
    machine = Machine()
    machine.watch(1, b"quiet", start=4)
    machine.watch(2, b"quiet", start=5)

    machine.put(b"a")

    assert machine.told == {1: op.Changes(3)}


@pytest.mark.parametrize(("start", "why"), [(1, " (the store was restored or recovered)"), (2, "")])
def test_a_watch_from_far_back_is_told_of_the_restore(start: int, why: str) -> None:
    machine = Machine()
    machine.store.rewound(SKIPPED // 2)
    first = str(SKIPPED // 2 + 1)

    with pytest.raises(op.Compacted) as raised:
        machine.watch(1, b"a", start=start)

    known = f"changes are known from revision {first} on, not from {start}{why}"
    assert (str(raised.value), raised.value.detail) == (
        f"{known}: read the current values, then watch from their revision",
        first,
    )


def test_a_watch_that_has_ended_leaves_nothing_in_memory() -> None:
    waiting = watches.Watches(backlog.Backlog())
    waiting.add(1, op.WatchFrom(b"apple", b"pear", 1), 0)

    waiting.remove(1)

    assert b"apple" not in pickle.dumps(waiting)


@pytest.mark.parametrize("seed", range(10))
def test_each_waiting_watch_gets_the_changes_in_its_range_and_no_others(seed: int) -> None:
    rng = random.Random(seed)
    keys = [bytes(letters) for size in (1, 2, 3) for letters in itertools.product(b"\0a\xff", repeat=size)]
    ranges = [(key, rng.choice([None, b"", op.prefix_end(key), rng.choice(keys)])) for key in rng.choices(keys, k=60)]
    machine = Machine()
    for token, (key, end) in enumerate(ranges):
        machine.watch(token, key, end, start=1)
    changed = rng.choices(keys, k=6)

    machine.batch(*(op.Put(key, b"") for key in changed))

    for token, (first, end) in enumerate(ranges):
        told = [item.key for item in machine.told[token].items] if token in machine.told else []
        assert told == [key for key in changed if op.is_in(key, first, end)]
        machine.store.unwatch(token)
    assert not machine.store._watches._stems
