"""What the guard makes of each result of a state machine, and what sessions add to its snapshot. Pure."""

from __future__ import annotations

import inspect
from typing import Any

import pytest

from tests.nodes.raft.ledger import Ledger
from tests.replication.machines import Tally
from zactor.message import encode
from zactor.replication import Entry, Submit, frozen_snapshot
from zactor.replication.guards import machine_guard
from zactor.replication.guards.machine_guard import MachineBug, MachineGuard, Seal, async_methods
from zactor.replication.log.parts import in_parts
from zactor.replication.requests import session_records
from zactor.replication.requests.session_records import (
    ANSWER_SIZE,
    Rest,
    SessionPart,
    Skipped,
    count_commands,
    encode_change,
    encode_founding,
    encode_open,
    encode_skip,
)
from zactor.replication.requests.sessions import Sessions


def guard_of(**members: Any) -> MachineGuard:
    return MachineGuard(type("Mine", (Tally,), members)())


async def yields_async(*_: object) -> Any:
    yield


def test_an_async_generator_is_refused_at_the_start_and_halts_at_a_call() -> None:
    guard = guard_of(end_session=yields_async)

    assert async_methods(type(guard.machine)).startswith("Mine.end_session is async")
    with pytest.raises(MachineBug, match="expected a plain method that does not wait"):
        guard.end_session(1)


def test_a_coroutine_in_place_of_an_answer_is_closed() -> None:
    async def answer() -> None:
        pass

    coroutine = answer()
    with pytest.raises(MachineBug, match="type coroutine"):
        guard_of(digest=lambda _self: coroutine).digest()

    assert inspect.getcoroutinestate(coroutine) == inspect.CORO_CLOSED


def test_only_an_entry_that_tells_the_time_needs_no_answer() -> None:
    assert guard_of(apply=lambda *_: [None]).apply([Entry(1, 0, 0, b"")]) == [b""]
    for session, body in ((1, b""), (0, b"x")):
        with pytest.raises(MachineBug, match="answered with None; expected bytes"):
            guard_of(apply=lambda *_: [None]).apply([Entry(1, 0, session, body)])


@pytest.mark.parametrize("count", [1, 3])
def test_an_answer_too_few_or_too_many_is_a_bug(count: int) -> None:
    with pytest.raises(MachineBug, match=f"gave {count} answers to 2 entries"):
        guard_of(apply=lambda *_: [b"1"] * count).apply([Entry(1, 0, 1, b"1"), Entry(2, 0, 1, b"1")])


def test_the_answer_to_a_query_becomes_plain_bytes() -> None:
    answer = guard_of(query=lambda *_: bytearray(b"x")).query(b"")

    assert (type(answer), answer) == (bytes, b"x")


@pytest.mark.parametrize(("due_ns", "taken_ns"), [(7, 7), (7.9, 7), (None, 0)])
def test_a_wrong_due_time_is_a_bug_until_the_machine_gives_a_number_or_none(due_ns: Any, taken_ns: int) -> None:
    guard = guard_of(due_ns="5")
    assert guard.due_ns == 0
    assert str(guard.bugs["due_ns"]).startswith("Mine.due_ns is a value of type str; expected an int")

    guard.machine.due_ns = due_ns

    assert (guard.due_ns, type(guard.due_ns), guard.bugs) == (taken_ns, int, {})


def test_a_bug_in_events_or_unwatch_is_forgotten_when_that_method_succeeds() -> None:
    guard = guard_of(events=lambda _self: None)
    guard.unwatch(1)
    assert (guard.events(), list(guard.bugs)) == ([], ["unwatch", "events"])

    guard.machine.events = list
    guard.events()
    assert list(guard.bugs) == ["unwatch"]
    guard.machine.unwatch = lambda _token: None
    guard.unwatch(1)
    assert guard.bugs == {}


def test_a_failed_restore_is_raised_if_nobody_listens_and_the_machine_is_called_no_more() -> None:
    tokens: list[int] = []
    guard = guard_of(unwatch=lambda _self, token: tokens.append(token))

    with pytest.raises(MachineBug, match="restore raised ValueError"):
        guard.restore([b"no number"], None)
    guard.unwatch(1)

    assert (guard.halt is not None, tokens) == (True, [])


@pytest.mark.parametrize(("digest", "taken"), [(0, 0), (2**64 - 1, 2**64 - 1), (2**64, 59), (-1, 2**64 - 60)])
def test_a_digest_of_64_bits_stays_and_any_other_is_folded(digest: int, taken: int) -> None:
    assert guard_of(digest=lambda _self: digest).digest() == taken


def test_a_part_may_fill_its_record_and_no_more(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(machine_guard, "PART_SIZE_MAX", 2)
    parts = guard_of(snapshot=lambda _self: [b"ab", b"abc"]).snapshot()

    assert next(parts) == b"ab"
    with pytest.raises(MachineBug, match="gave a part of 3 bytes"):
        next(parts)


def test_only_a_marked_snapshot_without_yield_is_read_lazily_and_closed_when_given_up() -> None:
    def yielding(_self: object) -> Any:
        yield b"1"

    sources = [yielding(None), yielding(None)]
    plain = guard_of(snapshot=lambda _self: sources[0])
    frozen = guard_of(snapshot=frozen_snapshot(lambda _self: sources[1]))
    assert (plain.freezes, frozen.freezes, guard_of(snapshot=frozen_snapshot(yielding)).freezes) == (False, True, False)

    snapshots: list[Any] = [Sessions(guard.machine).snapshot() for guard in (plain, frozen)]
    assert list(map(inspect.getgeneratorstate, sources)) == [inspect.GEN_CLOSED, inspect.GEN_CREATED]
    snapshots[1].close()
    assert inspect.getgeneratorstate(sources[1]) == inspect.GEN_CLOSED


def test_parts_that_were_read_before_replace_those_of_the_machine_and_are_closed() -> None:
    source = (part for part in (b"7", b"8"))
    parts: Any = Sessions(Tally()).snapshot(None, source)

    assert [next(parts), next(parts)] == [encode(Rest()), b"7"]
    unread = (part for part in (b"7",))
    Sessions(Tally()).snapshot(None, unread).close()
    assert list(unread) == []


class Numbered(Ledger):
    """Notes each origin and each rewind."""

    def __init__(self) -> None:
        super().__init__()
        self.told: list[tuple[str, int]] = []

    def take_origin(self, origin: int) -> None:
        self.told.append(("origin", origin))

    def rewound(self, index: int) -> None:
        self.told.append(("rewound", index))


@pytest.mark.parametrize("origin", [0, 500])
def test_a_machine_learns_its_origin_once_and_again_after_a_restore(origin: int) -> None:
    sessions = Sessions(Numbered())
    records = [*[encode_founding(origin)] * 2 * bool(origin), encode_open()]
    answers, following = sessions.apply(1, 0, records)
    restored = Sessions(Numbered())
    restored.restore(sessions.snapshot())

    assert (answers[-1], following, count_commands(records)) == (origin + 1, 2, 1)
    assert sessions.machine.told == restored.machine.told == ([("origin", origin)] if origin else [])
    assert (restored.origin, restored.ids()) == (origin, (origin + 1,))
    assert len(list(sessions.snapshot())) == (3 if origin else 2), "older versions refuse a part with an origin"


def test_only_a_skip_that_is_a_rewind_reaches_the_machine() -> None:
    sessions = Sessions(Numbered())

    assert sessions.apply(1, 0, [encode(Skipped(10)), encode_skip(10)]) == ([None, None], 23)
    assert sessions.machine.told == [("rewound", 22)]


@pytest.mark.parametrize(("seal", "behind_ns"), [(None, 5), (Seal(1, 2), 0), (None, 0)])
def test_a_snapshot_carries_its_seal_and_the_lag_of_the_clock(seal: Seal | None, behind_ns: int) -> None:
    sessions = Sessions(Tally())
    sessions.behind_ns = behind_ns
    restored = Sessions(Tally())
    restored.behind_ns = 9
    seals: list[Any] = []
    restored.guard.check_restores_by(seals.append)

    restored.restore(sessions.snapshot(seal))

    assert (seals, restored.behind_ns) == ([seal], behind_ns)


@pytest.mark.parametrize("part_size", [ANSWER_SIZE + 2, 2 * (ANSWER_SIZE + 1)])
def test_answers_fill_a_part_and_only_those_beyond_the_limit_are_left_out(monkeypatch, part_size: int) -> None:
    monkeypatch.setattr(session_records, "PART_SIZE", part_size)
    monkeypatch.setattr(session_records, "ANSWERS_SIZE_MAX", ANSWER_SIZE + 1)
    sessions = Sessions(Tally())
    submits = [Submit(session=1, sequence=number, acknowledged_below=1, bodies=(b"3",)) for number in range(1, 5)]
    sessions.apply(1, 0, [encode_open(), *map(encode_change, submits)])

    parts = [SessionPart(1, 1, {1: (b"3",), 2: (b"6",)}), SessionPart(1, 1, {3: (b"9",), 4: ()}), Rest()]
    assert list(sessions.snapshot()) == [*map(encode, parts), b"12"]


@pytest.mark.parametrize(("sizes", "parts"), [([], []), ([2, 1], [[2, 1]]), ([1, 2, 9, 1, 1], [[1, 2], [9], [1, 1]])])
def test_a_part_ends_when_it_is_full_and_none_is_empty(sizes: list[int], parts: list[list[int]]) -> None:
    assert list(in_parts(sizes, int, 3)) == parts
