"""What a session promises (Terry et al. 1994), guarantee by guarantee."""

from __future__ import annotations

import itertools
import random
from collections.abc import Collection

import pytest

from tests.judges.generators import SERVICES, simulate
from tests.judges.notation import drawn
from zactor.errors import UserError
from zactor.judges import History, Operation, sessions
from zactor.judges.convergence import judge_convergence
from zactor.judges.sessions import (
    GUARANTEES,
    MONOTONIC_READS,
    MONOTONIC_WRITES,
    READ_YOUR_WRITES,
    WRITES_FOLLOW_READS,
    judge_sessions,
)

VIOLATIONS = {
    READ_YOUR_WRITES: """
        a: [x write 1]  [x read = nothing]
    """,
    MONOTONIC_READS: """
        a: [x write 1]
        b:               [x read = 1]  [x read = nothing]
    """,
    # Seen in one order by b, who must therefore know which was last; a wrote them in the other order.
    MONOTONIC_WRITES: """
        a: [x write 1]  [x write 2]  [y write 3]
        b:                                         [y read = 3]  [x read = 1]
    """,
    WRITES_FOLLOW_READS: """
        a: [x write 1]
        b:               [x read = 1]  [y write 2]
        c:                                           [y read = 2]  [x read = nothing]
    """,
}

ALONE = {READ_YOUR_WRITES, MONOTONIC_READS}
"""Those that one client can see broken. The others need monotonic reads of the client that looks."""


@pytest.mark.parametrize("guarantee", GUARANTEES)
def test_each_guarantee_is_seen_broken_where_it_is_and_only_there(guarantee: str) -> None:
    operations = drawn(VIOLATIONS[guarantee])
    needed = {guarantee} if guarantee in ALONE else {guarantee, MONOTONIC_READS}

    assert judge_sessions(operations, needed).word == "violation"
    assert judge_sessions(operations, GUARANTEES).word == "violation"
    assert judge_sessions(operations, set(GUARANTEES) - {guarantee}).word == "ok"


def test_the_evidence_of_a_session_is_small() -> None:
    operations = drawn("""
        a: [x write 1]  [z write 8]  [x write 4]
        b:               [x read = 1]  [y write 2]              [z read = 8]
        c:                                           [y read = 2]  [x read = nothing] [y read = 2]
    """)

    verdict = judge_sessions(operations, GUARANTEES)

    assert [str(operation.call) for operation in verdict.evidence] == [
        "write x 1",
        "read x -> 1",
        "write y 2",
        "read y -> 2",
        "read x -> None",
    ]
    assert verdict.because == "these 5 operations break monotonic-reads and writes-follow-reads"


def test_two_clients_may_not_disagree_about_the_order_of_writes() -> None:
    operations = drawn("""
        a: [x write 1]
        b: [x write 2]
        c:               [x read = 1]  [x read = 2]
        d:               [x read = 2]  [x read = 1]
    """)

    assert judge_sessions(operations, [MONOTONIC_READS]).word == "violation"
    assert judge_sessions(operations, [READ_YOUR_WRITES]).word == "ok"


def test_a_client_may_be_behind_others() -> None:
    operations = drawn("""
        a: [x write 1]  [x write 2]
        b:                            [x read = 1]  [x read = 1]
        c:                            [x read = 2]
    """)

    assert judge_sessions(operations, GUARANTEES).word == "ok"


def test_a_write_of_unknown_outcome_need_not_be_seen_and_may_be() -> None:
    assert judge_sessions(drawn("a: [x write 1>  [x read = nothing]"), GUARANTEES).word == "ok"
    assert judge_sessions(drawn("a: [x write 1>  [x read = 1]"), GUARANTEES).word == "ok"
    assert judge_sessions(drawn("a: [x write 1>  [x read = 1] [x read = nothing]"), GUARANTEES).word == "violation"


def test_what_nobody_wrote_or_wrote_only_later_cannot_be_read() -> None:
    for picture in ("a: [x read = 5]", "a: [x read = 5]  [x write 5]", "a: [!x write 5]  [x read = 5]"):
        verdict = judge_sessions(drawn(picture), [MONOTONIC_WRITES])

        assert verdict.because == "this operation read a value that no client had tried to write"


def test_reads_that_two_writes_explain_leave_it_open() -> None:
    operations = drawn("a: [x write 1] [x write 1] [x read = 1]")

    verdict = judge_sessions(operations, GUARANTEES)

    assert verdict.word == "unknown"
    assert "give every write to a key a value of its own" in verdict.because


def test_other_operations_than_reads_and_writes_are_refused() -> None:
    with pytest.raises(
        UserError, match=r"0 of client a is 'cas.* supports only the operations delete, get, put, read, write"
    ):
        judge_sessions(drawn("a: [x cas 1 2 = yes]"), GUARANTEES)


def test_a_write_without_its_value_is_refused() -> None:
    with pytest.raises(UserError, match="operation 0 of client a is `write x -> None`; expected the arguments"):
        judge_sessions(drawn("a: [x write]"), GUARANTEES)


@pytest.mark.parametrize("seed", range(20))
def test_what_is_linearizable_keeps_every_guarantee(seed: int) -> None:
    operations = simulate(random.Random(seed), SERVICES["register"], clients=5, count=100, keys="xyz")

    assert judge_sessions(operations, GUARANTEES).word == "ok"


def test_true_is_another_value_than_1() -> None:
    history = History(itertools.count().__next__)
    for value in (1, True):
        history.complete(history.invoke("a", "write", value))
    history.complete(history.invoke("a", "read"), 1)

    assert judge_sessions(history.operations(), GUARANTEES).word == "violation"


def lagging_history(rng: random.Random, count: int) -> list[Operation]:
    """Six clients of a store with two keys. A few reads return an older value, and some writes get no answer."""
    history = History(itertools.count().__next__)
    values: dict[str, list[int | None]] = {"x": [None], "y": [None]}
    running: dict[int, tuple[int, int | None]] = {}
    for number in range(count):
        client = rng.randrange(6)
        key = rng.choice("xy")
        if client in running:
            operation, result = running.pop(client)
            if rng.random() < 0.9:
                history.complete(operation, result)
        elif rng.random() < 0.5:
            running[client] = history.invoke(f"c{client}", "write", number, key=key), None
            values[key].insert(len(values[key]) - (len(values[key]) > 1 and rng.random() < 0.1), number)
        else:
            seen = rng.choice(values[key][-6:]) if rng.random() < 0.15 else values[key][-1]
            running[client] = history.invoke(f"c{client}", "read", key=key), seen
    return history.operations()


def breaks_by_definition(operations: list[Operation], guarantees: Collection[str]) -> bool:
    """Work out all that each operation has seen, and then look for an order of the writes that fits the reads."""
    sources = {each.call.arguments[0]: each for each in operations if each.call.function == "write"}
    seen: dict[Operation, set[Operation]] = {}  # by a write: what comes with it; by a read: all that it has seen

    def seen_by(one: Operation) -> set[Operation]:
        if one not in seen:
            is_read = one.call.function == "read"
            wanted = {"write": READ_YOUR_WRITES, "read": MONOTONIC_READS}
            if not is_read:
                wanted = {"write": MONOTONIC_WRITES, "read": WRITES_FOLLOW_READS}
            own = [each for each in operations if each.client == one.client and each.completed is not None]
            earlier = [
                each for each in own if each.completed < one.invoked and wanted[each.call.function] in guarantees
            ]
            if is_read and one.call.result is not None:
                earlier.append(sources[one.call.result])
            seen[one] = set().union(*map(seen_by, earlier), () if is_read else [one])
        return seen[one]

    before: dict[Operation | None, set[Operation]] = {}
    for one in operations:
        if one.call.function == "write" or one.completed is not None:
            last = one if one.call.function == "write" else sources.get(one.call.result)
            before.setdefault(last, set()).update(
                each for each in seen_by(one) - {last} if each.call.key == one.call.key
            )
    if before.pop(None, None):
        return True
    while first := [write for write, earlier in before.items() if not earlier & before.keys()]:
        del before[first[0]]
    return bool(before)


@pytest.mark.costly
@pytest.mark.parametrize("spare_bits", [1, 256])
def test_the_judge_agrees_with_the_definitions_also_while_it_forgets_writes(spare_bits: int, monkeypatch) -> None:
    monkeypatch.setattr(sessions, "_SPARE_BITS", spare_bits)
    words = []
    for seed in range(150):
        rng = random.Random(seed)
        operations = lagging_history(rng, 150)
        guarantees = rng.sample(GUARANTEES, rng.choice((1, 2, 3, 4, 4)))
        sources = {each.call.arguments[0]: each.id for each in operations if each.call.function == "write"}
        reads = [each for each in operations if each.call.function == "read" and each.completed is not None]
        found = sessions._contradicts(
            operations, {each.id: sources.get(each.call.result, -1) for each in reads}, guarantees
        )

        assert found == breaks_by_definition(operations, guarantees), seed
        words.append(found)
    assert len(words) / 4 < sum(words) < len(words) * 3 / 4


# --- convergence
def test_all_who_look_in_the_end_must_see_the_same() -> None:
    same = """
        a: [x write 1]                               [x read = 1]
        b:               [x read = nothing]            [x read = 1]
    """

    assert judge_convergence(drawn(same)).word == "ok"
    verdict = judge_convergence(drawn(same.replace("[x read = 1]\n        b", "[x read = 2]\n        b")))
    assert verdict.word == "violation"
    assert [operation.client for operation in verdict.evidence] == ["a", "b"]


def test_looks_before_the_last_write_had_ended_do_not_count() -> None:
    operations = drawn("""
        a: [x read = nothing]      [x write 1   ]                  [x read = 1]
        b:                              [x read = nothing]
    """)

    assert judge_convergence(operations).word == "unknown"


def test_replicas_take_part_with_their_digests() -> None:
    picture = "store/0: [all digest = 77]\nstore/1: [all digest = {}]"

    assert judge_convergence(drawn(picture.format(77))).word == "ok"
    assert judge_convergence(drawn(picture.format(78))).word == "violation"
