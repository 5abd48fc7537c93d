"""The judges of isolation levels: each anomaly with its name and its sentences, and agreement with brute force."""

from __future__ import annotations

import itertools
import re
from collections import Counter
from random import Random
from typing import Any

import pytest

from tests.judges.stores import (
    COMMITTED,
    LEVELS,
    SERIAL,
    SNAPSHOT,
    STRICT,
    Event,
    edited,
    has_order,
    history_of,
    run_store,
    verdict_of,
    written,
)
from zactor.errors import UserError
from zactor.judges import History, Verdict
from zactor.judges.judge import holds_for_prefixes, judge_named, model_named
from zactor.judges.models import Register
from zactor.judges.transactions import graph
from zactor.judges.transactions.graph import HUB, PrecedenceGraph, components
from zactor.judges.verdict import lines
from zactor.topology.plugins import registry

ANOMALIES = [
    # the history, the weakest level that forbids it, and the name
    ("x=1", COMMITTED, "garbage-read"),
    ("x+1 aborted, x=1", COMMITTED, "G1a (aborted read)"),
    ("x+1 aborted, x+2, x=12", COMMITTED, "G1a (aborted read)"),
    ("x+1 aborted, x+2 x+3, x=23, x=1", COMMITTED, "G1a (aborted read)"),
    ("x+1 x+2, x=1", COMMITTED, "G1b (intermediate read)"),
    ("x+1 x+2 unknown, x=1", COMMITTED, "G1b (intermediate read)"),
    ("x+1, x=11", COMMITTED, "duplicate-elements"),
    ("x+1 x+2, x=21", COMMITTED, "incompatible-order"),
    ("x+1 x+2, x=2", COMMITTED, "incompatible-order"),
    ("x+1, x+2, x=1, x=2", COMMITTED, "incompatible-order"),
    ("x+1 x=", COMMITTED, "internal"),
    ("x+1 x=12, x+2", COMMITTED, "internal"),
    ("x=1 x+1", COMMITTED, "future-read"),
    ("x+1 y+1, x+2 y+2, x=12 y=21", COMMITTED, "G0 (write cycle)"),
    ("x+1 x+3, x+2, x=123", COMMITTED, "G0 (write cycle)"),
    ("x+1 y+1, x+2 y+2, x=1, y=2", COMMITTED, "G0 (write cycle)"),
    ("x+1 y=1, y+1 x=1", COMMITTED, "G1c (circular information flow)"),
    ("x= x+1, x= x+2", SNAPSHOT, "G-single (lost update)"),
    ("x= x+1, x= x+2, x=12", SNAPSHOT, "G-single (lost update)"),
    ("x+1, x= x+2, x=12", SNAPSHOT, "G-single (lost update)"),
    ("x+1 y+1, x= y=1", SNAPSHOT, "G-single (read skew)"),
    ("x+1 y+1 pending, x= y=1", SNAPSHOT, "G-single (read skew)"),
    ("x+1, x= x=1", SNAPSHOT, "G-single (non-repeatable read)"),
    ("x+1 y+1, y= x+2, x=12", SNAPSHOT, "G-single"),
    ("x+1, y+1, x=1 y=, x= y=1", SNAPSHOT, "G-nonadjacent (long fork)"),
    ("x+1 z+1, y+1, z+2 y=, x= y=1, z=12", SNAPSHOT, "G-nonadjacent"),
    ("x= y+1, y= x+1", SERIAL, "G2-item (write skew)"),
    ("x= y+1, x+1, x=1 y=", SERIAL, "G2-item"),
    ("x= y+1, x=, y= x+1, x+2", SERIAL, "G2-item (write skew)"),
    ("x+1 y+1, x+2, x=, x= y=1", SNAPSHOT, "G-single (read skew)"),
    ("x+1 | x=", STRICT, "G-single-realtime (stale read)"),
    ("x+1 | y+1 | y=1 | x=", STRICT, "G-single-realtime (stale read)"),
    ("x+1 | x+2 | x=21", STRICT, "G0-realtime"),
    ("x=1 | x+1 unknown", STRICT, "G1c-realtime"),
]


@pytest.mark.parametrize(("text", "weakest", "name"), ANOMALIES)
def test_an_anomaly_has_its_name_from_the_weakest_level_that_forbids_it_on(text: str, weakest: str, name: str) -> None:
    operations = history_of(written(text)).operations()
    for level in LEVELS:
        verdict = verdict_of(text, level)
        is_forbidden = LEVELS.index(level) >= LEVELS.index(weakest)

        assert verdict.word == ("violation" if is_forbidden else "ok")
        assert has_order(operations, level) != is_forbidden
        assert verdict.because.startswith(f"{name} in " if is_forbidden else f"{level} holds")


@pytest.mark.parametrize(
    "text",
    [
        "",
        "x+1 aborted, x=",
        "x+1 unknown | x= | x=1",
        "x+1 y+1 pending | x= y=",
        "x+1 y= unknown, y+1 x=, x=1",
        "x= x+1 x=1 x+2 | x=12 x+3",
        "x+1 x=1 x+2, x+3",
        "x= x+1, x+2, x=",
        "x+1, x=",
    ],
)
def test_a_correct_history_is_ok_at_each_level(text: str) -> None:
    assert [verdict_of(text, level).word for level in LEVELS] == ["ok"] * 4


def test_ok_says_how_many_have_committed() -> None:
    verdict = verdict_of("x+1 unknown, x+2 unknown, x+3 aborted, x=1", SERIAL)

    assert verdict.because == "serializable holds for 4 transactions, with 2 committed"


def test_a_cycle_has_a_sentence_for_each_edge_and_a_table() -> None:
    assert list(lines(verdict_of("z+1, x+1, x+2 y+1 unknown, y=1 z= | x=12", STRICT))) == [
        "ok: strict-serializable holds for 5 transactions, with 5 committed"
    ]
    assert "\n".join(lines(verdict_of("z+1 | x+1 | x+2 y+1 unknown, y=1 z=, x=12", STRICT))).splitlines() == [
        "violation: G-single-realtime (stale read) in 2 transactions, which strict-serializable forbids",
        "  T0 must come before T3, because T0 had ended before T3 began.",
        "  T3 must come before T0, because T3 read z as [], without T0's append of 1.",
        "OPERATION  CLIENT  FROM        TO",
        "0          c0      0.000000 s  0.000001 s  append z 1                   |-|",
        "3          c3      0.000005 s  0.000008 s  read y -> [1]; read z -> []      |-|",
    ]
    assert "\n".join(lines(verdict_of("x+1 z+1, x+2 y+1 z= unknown, y=1 z=, x=12", SNAPSHOT))).splitlines()[:7] == [
        "violation: G-single (read skew) in 3 transactions, which snapshot-isolation forbids",
        "  T0 must come before T1, because T1 appended 2 to x after T0's append.",
        "  T1 must come before T2, because T2 read y as [1], with T1's append of 1.",
        "  T2 must come before T0, because T2 read z as [], without T0's append of 1.",
        "OPERATION  CLIENT  FROM        TO",
        "0          c0      0.000000 s  0.000004 s  append x 1; append z 1               |-----|",
        "1          c1      0.000001 s  ?           append x 2; append y 1; read z -> ?    |-------...",
    ]


@pytest.mark.parametrize(
    ("text", "sentence"),
    [
        ("x+1 aborted, x=1", "T1 read 1 in x, but T0, which appended that value, has aborted."),
        ("x+1 x+2, x=1", "T1 read x as [1], with T0's append of 1, but not its later 2."),
        ("x+1 x+2, x=2", "T1 read 2 in x, without 1 before it, but T0 has appended that value first."),
        ("x+1, x+2, x+3, x=123, x=13", "T4 read a list in x that begins with [1, 3]."),
        ("x+1, x+2, x+3, x=123, x=13", "T3 read a list in x that begins with [1, 2]."),
        ("x+1 x+2 x+3 x+4 x+5 x+6 x+7 x+8, x=1234567", "T1 read x as [..., 2, 3, 4, 5, 6, 7], with"),
        ("x= x+1, x= x+2", "T1 must come before T0, because T1 read x as [], without T0's append of 1."),
    ],
)
def test_the_sentences_of_anomalies(text: str, sentence: str) -> None:
    assert f"\n  {sentence}" in verdict_of(text, SERIAL).because


def test_a_transaction_does_not_come_before_itself() -> None:
    assert verdict_of("y+1 x=, x= x+1 y=", SERIAL).because.startswith("G2-item (write skew) in 2 transactions")


def test_a_store_that_overwrites_lists_has_a_lost_update() -> None:
    text = "x= x+1 x=1, x= x+2 x=2"

    assert verdict_of(text, SNAPSHOT).because.startswith("G-single (lost update)")
    assert verdict_of(text, COMMITTED).because.startswith("incompatible-order")


def test_the_gravest_anomaly_is_reported_and_not_the_first() -> None:
    skew = "a= b+1, b= a+1"

    assert verdict_of(f"{skew}, x+1, y+1, x=1 y=, x= y=1", SERIAL).because.startswith("G-nonadjacent")
    assert verdict_of(f"c+1 | c= | {skew}", STRICT).because.startswith("G2-item")
    assert verdict_of("a+1 b=1, b+1 a=1, x+1 y+1, y+2 z+1, z+2 x+2, x=21 y=12 z=12", COMMITTED).because.startswith("G0")


# --- appends that nobody has read
SKEW_WITH_A_COMMON_KEY = "x= y+1 z+1, y= x+1 z+2"


NEEDS_A_SEARCH = "a+1 b= z+1, b+1 c= y+1, c+1 d= z+2, d+1 a= y+2"


def test_two_appends_that_nobody_has_read_still_need_an_order() -> None:
    assert verdict_of(SKEW_WITH_A_COMMON_KEY, SNAPSHOT).because.splitlines() == [
        "G-single in 2 transactions, which snapshot-isolation forbids",
        "  T0 must come before T1, because T0 read x as [], without T1's append of 1.",
        "  T1 must come before T0, if T1 was the first to append to z.",
        "  Nobody has read the appends whose order is assumed here, but each other order has a cycle, too.",
    ]


def test_a_search_that_gives_up_says_unknown() -> None:
    verdict = verdict_of(NEEDS_A_SEARCH, SNAPSHOT, steps_max=5)

    assert (verdict.word, verdict.because[:13]) == ("unknown", "after 5 steps")
    assert verdict_of(NEEDS_A_SEARCH, SNAPSHOT).word == "ok"


@pytest.mark.parametrize(("count", "word"), [(40, "violation"), (41, "ok")])
def test_rivals_that_have_read_the_key_of_the_other_need_no_search(count: int, word: str) -> None:
    """In a ring of write skews, each pair of neighbours shares a key. One without a rival breaks the cycle."""
    pairs = ", ".join(f"a{number}+1 a{(number + 1) % count}= z{number // 2}+{number}" for number in range(count))

    assert verdict_of(pairs, SNAPSHOT, steps_max=1500).word == word


def ring_of_skews(rng: Random) -> str:
    """Return transactions that all miss each other's appends, some of which share a key that nobody reads."""
    count = rng.randint(3, 6)
    return ", ".join(
        " ".join(
            [f"k{each}=" for each in range(count) if each != number and rng.random() < 0.4]
            + [f"k{number}+1"]
            + [f"{key}+{number}" for key in "yz" if rng.random() < 0.4]
        )
        for number in range(count)
    )


def test_the_search_for_unread_appends_agrees_with_brute_force() -> None:
    words: Counter[str] = Counter()
    for seed in range(300):
        text = ring_of_skews(Random(seed))
        word = verdict_of(text, SNAPSHOT).word
        words[word] += 1

        assert (word == "ok") == has_order(history_of(written(text)).operations(), SNAPSHOT), text
    assert min(words["ok"], words["violation"]) > 75


# --- brute force
def drawn_history(seed: int) -> list[Event]:
    """Return six transactions at a time from a store of any level, in half of the cases with one edit."""
    rng = Random(seed)
    level = rng.choice([COMMITTED, COMMITTED, *LEVELS])
    events = run_store(rng, level, rng.randint(6, 8), keys=rng.randint(2, 3))
    return edited(rng, events) if seed % 2 else events


def check_agreement(seeds: range) -> Counter[tuple[str, str]]:
    words: Counter[tuple[str, str]] = Counter()
    for seed, level in itertools.product(seeds, LEVELS):
        operations = history_of(drawn_history(seed)).operations()
        verdict = judge_named(level)(operations, None)
        words[level, verdict.word] += 1

        fitting = "ok" if any(each.outcome == "ok" for each in operations) else "unknown"
        assert verdict.word == (fitting if has_order(operations, level) else "violation"), (seed, level)
    return words


@pytest.fixture
def no_plugins(monkeypatch: pytest.MonkeyPatch) -> None:
    for table in ("judges", "invariants"):
        monkeypatch.setattr(registry, table, dict)


@pytest.mark.usefixtures("no_plugins")
@pytest.mark.parametrize(
    "seeds",
    [pytest.param(range(300), marks=pytest.mark.costly), pytest.param(range(300, 5000), marks=pytest.mark.extra)],
)
def test_the_judges_agree_with_a_search_through_all_orders(seeds: range) -> None:
    words = check_agreement(seeds)

    assert min(words[level, word] for level in LEVELS for word in ("ok", "violation")) >= len(seeds) / 4, words


@pytest.mark.parametrize("level", LEVELS)
def test_a_long_history_keeps_the_level_of_its_store_and_no_more(level: str) -> None:
    operations = history_of(run_store(Random(1), level, 500)).operations()

    words = [judge_named(each)(operations, None).word for each in LEVELS]

    assert words == ["ok" if LEVELS.index(each) <= LEVELS.index(level) else "violation" for each in LEVELS]


def test_the_search_for_an_order_of_the_model_agrees_too() -> None:
    """Each client has one transaction, so to be sequentially consistent is to be serializable."""
    model = model_named("list-append", None)
    for seed in range(40):
        operations = history_of(drawn_history(seed)).operations()

        assert (judge_named("sequential")(operations, model).word == "ok") == has_order(operations, SERIAL), seed


# --- the graph
def drawn_graph(rng: Random) -> PrecedenceGraph:
    made = PrecedenceGraph()
    count = rng.randint(3, 14)
    for node in range(count):
        made.add_node(node, rng.randrange(count))
    for one, other in itertools.combinations(range(count), 2):
        if rng.random() < 2.5 / count:
            source, target = rng.sample([one, other], 2)
            via = made.add_node(HUB, made.ranks[target] - 1) if rng.random() < 0.3 else None
            made.successors[source].append(target if via is None else via)
            if via is not None:
                made.successors[via].append(target)
    return made


def test_the_cycle_is_a_shortest_one_and_components_are_right() -> None:
    lengths = Counter[int]()
    for seed in range(300):
        made = drawn_graph(Random(seed))
        nodes = [node for node, owner in enumerate(made.owners) if owner != HUB]
        edges = {a: {made.successors[b][0] if made.owners[b] == HUB else b for b in made.successors[a]} for a in nodes}
        reached = dict(edges)
        girth = 0
        for length in range(2, len(nodes) + 1):
            reached = {a: reached[a].union(*map(edges.__getitem__, reached[a])) for a in nodes}
            girth = girth or length * any(a in reached[a] for a in nodes)
        cycle = made.shortest_cycle()
        ring = [] if cycle is None else cycle.transactions
        numbers = {node: n for n, each in enumerate(components(made.successors, nodes)) for node in each}
        lengths[girth] += 1

        assert len(ring) == girth
        assert all(ring[index] in edges[ring[index - 1]] for index in range(girth))
        assert cycle is None or cycle.is_shortest
        for a, b in itertools.permutations(nodes, 2):
            assert (numbers[a] == numbers[b]) == (b in reached[a] and a in reached[b])
            assert numbers[a] >= numbers[b] or b not in reached[a]
    assert min(lengths[0], lengths[3], lengths[4]) > 10


def ring(name: str, length: int) -> str:
    return ", ".join(f"{name}{number}+1 {name}{(number + 1) % length}=" for number in range(length))


def test_a_search_for_a_shorter_cycle_that_gives_up_says_so(monkeypatch: pytest.MonkeyPatch) -> None:
    text = f"{ring('a', 25)}, {ring('b', 3)}"
    assert verdict_of(text, SERIAL).because.startswith("G2-item (write skew) in 3 transactions")
    monkeypatch.setattr(graph, "STEPS_MIN", 0)
    monkeypatch.setattr(graph, "STEPS_EACH", 0)

    first, *_, more, last = verdict_of(text, SERIAL).because.splitlines()

    assert first.startswith("G2-item (write skew) in 25 transactions")
    assert more == "  5 more such steps lead back to T0."
    assert last == "  The history may also have a shorter cycle: the search for one was given up."


# --- wrong histories, and names
@pytest.mark.parametrize(
    ("arguments", "result", "words"),
    [
        ([7], None, "operation 1 of client bob is `txn 7`, which is not a transaction; expected a list of steps"),
        ([["r", "x"], ["r", "y"]], None, "not a transaction"),
        ([[["w", "x", 2]]], None, 'has the step ["w", "x", 2], which is neither an append nor a read'),
        ([["append", "x", 2]], None, 'has the step "append"'),
        ([[["append", "x"]]], None, "neither an append nor a read"),
        ([[["append", "x", None]]], None, "neither an append nor a read"),
        ([[["append", True, 2]]], None, "neither an append nor a read"),
        ([[["r", "x", None, 4]]], None, "neither an append nor a read"),
        ([[["append", "x", 1]]], None, "appends 1 to x a second time"),
        ([[["append", "y", 1], ["append", "y", 1]]], None, "appends 1 to y a second time"),
        ([[["r", "x"]]], None, "has the result null; expected its steps again"),
        ([[["r", "x"]]], [], "has the result []"),
        ([[["r", "x"]]], [[1]], 'has [1] as the result of ["r", "x"]'),
        ([[["r", "x"]]], [["r", "x", 1]], "expected that read with a list of values"),
        ([[["r", "x"]]], [["r", "x", [True]]], "expected that read with a list of values"),
        ([[["r", "x"]]], [["r", "y", []]], "expected that read"),
        ([[["r", "x"]]], [["append", "x", []]], "expected that read"),
        ([[["append", "x", 2]]], [["append", "x", 3]], "expected the same step"),
    ],
)
@pytest.mark.parametrize("level", [COMMITTED, "sequential"])
def test_a_wrong_operation_is_an_error(arguments: list[Any], result: Any, words: str, level: str) -> None:
    history = History(int)
    history.fail(history.invoke("ann", "txn", [["append", "x", 1]]))
    history.complete(history.invoke("bob", "txn", *arguments), result)

    with pytest.raises(UserError, match=re.escape(words)):
        judge_named(level)(history.operations(), model_named("list-append", None))


def test_other_spellings_of_steps() -> None:
    history = History(int)
    history.complete(history.invoke("ann", "txn", [["append", ["a", 1], "two words"]]))
    history.complete(history.invoke("bob", "txn", [["read", ["a", 1]]]), [["read", ["a", 1], None]])

    verdict = judge_named("linearizable")(history.operations(), model_named("list-append", None))

    assert 'T1 read ["a", 1] as [], without T0\'s append of "two words".' in verdict.because


def judge_of_a_user(operations: Any) -> Verdict:
    return Verdict("unknown", "mine")


def test_a_plugin_keeps_the_name_of_its_judge_or_model(monkeypatch: pytest.MonkeyPatch) -> None:
    assert [holds_for_prefixes(level) for level in LEVELS] == [False, False, False, True]
    monkeypatch.setattr(registry, "judges", lambda: dict.fromkeys(LEVELS, f"{__name__}:judge_of_a_user"))
    monkeypatch.setattr(registry, "models", lambda: {"list-append": "zactor.judges.models:Register"})

    assert {verdict_of("x=1", level).because for level in LEVELS} == {"mine"}
    assert isinstance(model_named("list-append", None), Register)
    assert not holds_for_prefixes(STRICT)
