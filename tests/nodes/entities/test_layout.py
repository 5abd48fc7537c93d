"""Properties of the layout, and the steps of a leader towards it."""

from __future__ import annotations

import random
from collections import Counter

import pytest
from msgspec.structs import replace

from nodes.entities.layout import layout, led_by, without
from nodes.entities.steering import ChangeMembers, GroupView, HandOver, next_change, rank_leaders
from tests.nodes.entities.censuses import A, B, C, D


def cases(count):
    rng = random.Random(7)
    for _ in range(count):
        copies = rng.choice([1, 2, 3, 5])
        names = rng.choice(["", "ab", "abc", "abcdefg"])
        zones = tuple(rng.choice(names) if names else "" for _ in range(rng.randint(copies + 1, 9)))
        yield zones, rng.choice([1, 5, 12, 24]), copies


def spread(counts, processes):
    return max(counts[each] for each in processes) - min(counts[each] for each in processes)


def test_only_a_new_process_gets_copies_and_without_zones_just_its_share():
    for zones, shards, copies in cases(40):
        before, after = layout(zones[:-1], shards, copies), layout(zones, shards, copies)
        gained = [number for old, new in zip(before, after, strict=True) for number in set(new) - set(old)]

        assert set(gained) <= {len(zones) - 1}
        assert all(len(set(row)) == copies for row in after)
        assert len(set(zones)) > 1 or len(gained) == shards * copies // len(zones)


def test_copies_are_spread_over_zones_as_evenly_as_their_processes_allow():
    for zones, shards, copies in cases(40):
        for row in layout(zones, shards, copies):
            used = Counter(zones[number] for number in row)
            free = {zone for number, zone in enumerate(zones) if number not in row}

            assert max(used.values()) <= min(used[zone] for zone in free) + 1


@pytest.mark.parametrize(("shards", "copies"), [(12, 1), (12, 3), (64, 3), (7, 5)])
def test_copies_and_leaders_are_even(shards, copies):
    for count in (copies, 6, 11):
        rows = layout(tuple(map(str, range(count))), shards, copies)

        assert spread(Counter(number for row in rows for number in row), range(count)) <= 1
        assert spread(Counter(row[0] for row in rows), range(count)) <= 1


def test_only_the_copies_of_a_missing_process_are_replaced():
    for zones, shards, copies in cases(40):
        before = layout(zones, shards, copies)
        for old, new in zip(before, without(before, zones, frozenset([0])), strict=True):
            assert set(old) - set(new) == {0} & set(old)
            assert len(set(new)) == copies


def test_a_copy_stays_if_no_process_is_free_and_leaders_are_even_among_the_rest():
    zones = ("a", "b", "c")
    rows = without(layout(zones, 12, 3), zones, frozenset([1]))

    assert {frozenset(row) for row in rows} == {frozenset([0, 1, 2])}
    assert Counter(row[0] for row in rows) == {0: 6, 2: 6}
    assert Counter(row[0] for row in led_by(rows, frozenset([0, 1, 2]))) == {0: 4, 1: 4, 2: 4}


NEW_C = "2~e"


def view(voters, wanted, current, learners=(), **rest):
    leaders = rank_leaders(dict.fromkeys(voters, 1), wanted, rest.get("damaged", ()))
    sets = {name: frozenset(value) if name != "offered" else value for name, value in rest.items()}
    return GroupView(A, voters, learners, wanted, leaders, frozenset(current), **sets)


@pytest.mark.parametrize(
    ("group", "expected"),
    [
        (view((A,), (1,), [A], offered=(B,)), ((A,), (B,))),
        (view((A,), (1,), [A], (B,)), None),
        (view((A,), (1,), [A, B], (B,)), ((A, B), ())),
        (view((A, B), (1,), [A, B]), B),
        (view((A, B), (0,), [A, B]), ((A,), ())),
        (view((A, B, C), (0, 1, 3), [A, B]), None),  # a silent voter stays until it is replaced
        (view((A, B, C, D), (0, 1, 3), [A, B, C]), None),  # and so does one that works, while a wanted one lags
        (view((A, B, C), (0, 1, 2), [A, B], void=[C]), ((A, B), ())),
        (view((A, B, C), (0, 1, 2), [A], void=[C]), None),
        (view((A, B, C), (0, 1, 2), [A, B, C], damaged=[B, C]), ((A, C), ())),
        (view((A, C), (0, 1, 2), [A, C], damaged=[C]), None),
        (view((A, B, C), (0, 1, 2), [A, B, C], damaged=[A]), B),
        (view((A,), (0, 1), [A], (B,), void=[B]), ((A,), ())),
        (view((A,), (0, 1), [A, B], (B,), damaged=[B]), ((A,), ())),
        (view((A,), (0,), [A, B], (B,)), ((A,), ())),
        (view((A,), (0,), [A], offered=(B,)), None),
        (view((A, B, C), (0, 1, 2), [A, B], offered=(NEW_C,)), None),
        (view((A,), (0, 2), [A], (C,), offered=(NEW_C,)), None),
        (view((A, B, C, D), (0, 1, 3), [A, B, C, D]), ((A, B, D), ())),
        (view((A, B, C, D), (0, 1), [A, B, C]), ((A, B, C), ())),  # the silent one goes first
        (view((A, B, C, D), (0, 1, 4), [A, B, C]), ((A, B, C), ())),
        (view((A, B, C), (0, 1, 2), [A, C], damaged=[C]), None),  # the rest would be no live majority
        (view((A, B, C), (0, 1, 2), [A, B, C], damaged=[A, C]), B),
        (view((A, B, C), (0, 1, 3), [A, B, C], (D,), damaged=[B]), None),
        (view((A, B, C), (1, 2, 0), [A, C]), C),
    ],
)
def test_the_next_step(group, expected):
    step = next_change(group)

    assert (step.to if isinstance(step, HandOver) else step and (step.voters, step.learners)) == expected
    assert not isinstance(step, ChangeMembers) or step.because


def test_code_that_no_majority_runs_leads_last():
    assert rank_leaders({A: 2, B: 1, C: 1}, (0, 1, 2), ()) == (B, C, A)
    assert rank_leaders({A: 2, B: 2, C: 1}, (2, 0, 1), ()) == (A, B, C)
    assert rank_leaders({A: 2, B: 2, C: 1, D: 1}, (0, 1, 2, 3), (D,)) == (C, A, B)  # half are no majority
    assert rank_leaders({A: 3, B: 1, C: 2}, (0, 1, 2), ()) == (C, B, A)


@pytest.mark.parametrize(
    ("group", "expected"),
    [
        (view((A,), (0, 1, 2), [A], offered=(B, C, D)), ((A, B, C), ())),
        (view((A,), (0, 1, 2), [A], offered=(B,)), None),
        (view((A,), (0,), [A]), None),
        (view((A,), (0, 1, 2), [A], (B,), offered=(C,)), ((A,), (B, C))),
        (view((A, B), (0, 1, 2), [A, B], offered=(C,)), ((A, B), (C,))),
    ],
    ids=["all are there", "one is missing", "it is complete", "it has a learner", "it has other voters"],
)
def test_a_new_group_of_one_takes_all_its_voters_by_one_change(group, expected):
    step = next_change(replace(group, is_new=True))

    assert (step and (step.voters, step.learners)) == expected


def test_the_copy_of_a_missing_process_goes_to_a_zone_without_another_copy():
    assert sorted(*without(((0, 1),), tuple("abba"), frozenset([0]))) == [1, 3]
