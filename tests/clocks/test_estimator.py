"""Bounds that hold whatever happens to messages, and an estimate that is better than any exchange alone."""

from __future__ import annotations

import random
from collections.abc import Callable

import pytest

from zactor.clocks.bounds import DRIFT_PPM, Bounds, Exchange, intersection, shortest
from zactor.clocks.estimator import Estimator

SECOND_NS = 1_000_000_000
FAR_NS = 1_700_000_000 * SECOND_NS

Delay = Callable[[random.Random, int], int]


def exponential(mean_ns: int) -> Delay:
    return lambda rng, _number: round(rng.expovariate(1 / mean_ns))


def longer(from_number: int, by_ns: int, jitter_ns: int) -> Delay:
    return lambda rng, number: round(rng.expovariate(1 / jitter_ns)) + (by_ns if number >= from_number else 0)


def slower(between: range, times: int) -> Delay:
    """A machine that takes so many times as long for everything, the 100 us that each way takes included."""

    def delay(rng: random.Random, number: int) -> int:
        usual_ns = rng.expovariate(1 / 80_000)
        return round((100_000 + usual_ns) * times - 100_000 if number in between else usual_ns)

    return delay


class World:
    """Another clock, `FAR_NS` ahead and faster by `ppm`, and the ways there and back."""

    def __init__(self, seed: int, forth: Delay, back: Delay, ppm: float = 10.0) -> None:
        self.rng = random.Random(seed)
        self.forth, self.back = forth, back
        self.ppm = ppm
        self.now_ns = 0
        self.number = 0

    def offset_ns(self) -> int:
        return FAR_NS + round(self.now_ns * self.ppm / 1e6)

    def exchange(self) -> Exchange:
        """One now; the next is a second later."""
        offset_ns = self.offset_ns()
        there_ns, here_ns = (100_000 + way(self.rng, self.number) for way in (self.forth, self.back))
        t1, t2 = self.now_ns, self.now_ns + there_ns + offset_ns
        t4 = self.now_ns + there_ns + 10_000 + here_ns
        self.number += 1
        self.now_ns += SECOND_NS
        return Exchange(t1, t2, t2 + 10_000, t4)


SCENARIOS = {
    "symmetric": (exponential(50_000), exponential(50_000)),
    "one way jitters": (exponential(200_000), exponential(2_000)),
    "a longer way": (longer(100, 1_000_000, 10_000), exponential(10_000)),
}


@pytest.mark.costly
@pytest.mark.parametrize("name", SCENARIOS)
def test_the_truth_is_within_bounds_that_are_no_wider_than_they_must_be(name: str) -> None:
    for seed in range(20):
        world, estimator = World(seed, *SCENARIOS[name]), Estimator()
        for _ in range(200):
            exchange = world.exchange()
            estimator.add(exchange)

            lowest, highest = estimator.bounds.at(world.now_ns)

            assert lowest <= world.offset_ns() <= highest
            aged_ns = SECOND_NS * DRIFT_PPM // 1_000_000
            assert highest - lowest <= exchange.delay_ns + 2 * aged_ns + 20_000


@pytest.mark.extra
@pytest.mark.parametrize(
    ("name", "most_ns"), [("symmetric", 6_000), ("one way jitters", 6_000), ("a longer way", 6_000)]
)
def test_the_estimate_comes_near_to_the_truth(name: str, most_ns: int) -> None:
    errors = []
    for seed in range(20):
        world, estimator = World(seed, *SCENARIOS[name]), Estimator()
        for _ in range(300):
            estimator.add(world.exchange())
        errors.append(abs(estimator.offset_at(world.now_ns) - world.offset_ns()))
        assert estimator.frequency == pytest.approx(10e-6, abs=2e-7)

    assert sorted(errors)[10] < most_ns


def test_a_machine_that_gets_slower_for_a_while_is_not_taken_for_one_way_that_has_become_longer() -> None:
    for seed in (82, 112, 115, 145, 200, 211):  # in which it was, by up to 236 us
        way = slower(range(100, 140), times=3)
        world, estimator = World(seed, way, way), Estimator()
        for _ in range(200):
            estimator.add(world.exchange())

        assert abs(estimator.offset_at(world.now_ns) - world.offset_ns()) < 25_000, seed


@pytest.mark.parametrize("jitters", [(0, 3), (3, 0)])
def test_an_exchange_that_is_late_beyond_all_jitter_says_nothing_of_the_frequency(jitters: tuple[int, int]) -> None:
    """One way has a jitter of nanoseconds and one has none, so 5 ms on each have another reason."""

    def way(jitter_ns: int) -> Delay:
        return lambda _rng, number: jitter_ns * (number % 2) + (5_000_000 if number == 50 else 0)

    world, estimator = World(1, way(jitters[0]), way(jitters[1])), Estimator()
    for _ in range(51):
        estimator.add(world.exchange())

    assert estimator.frequency == pytest.approx(10e-6, abs=1e-6)


def test_ways_that_change_places_are_not_taken_for_a_clock_that_leaps() -> None:
    def first(rng: random.Random, number: int) -> int:
        return round(rng.expovariate(1 / 10_000)) + (1_000_000 if 100 <= number < 200 else 0)

    for seed in range(20):
        world, estimator = World(seed, first, longer(200, 1_000_000, 10_000)), Estimator()
        for _ in range(300):
            estimator.add(world.exchange())

        assert abs(estimator.offset_at(world.now_ns) - world.offset_ns()) < 10_000, seed


def test_of_some_exchanges_the_shortest_ways_count_but_for_what_has_drifted_since() -> None:
    quick, slow = (
        Exchange(0, 10, 20, 30),
        Exchange(SECOND_NS, SECOND_NS + 90_000, SECOND_NS + 90_010, SECOND_NS + 180_010),
    )

    both = shortest([quick, slow])

    assert both.t2 - both.t1 == 10 + 50_000
    assert both.t4 - both.t3 == 10 + 50_009  # 180 us later
    assert shortest([slow, slow]) == slow


def test_it_begins_with_the_shortest_of_the_first_exchanges() -> None:
    world, estimator = (
        World(1, lambda _rng, number: 5_000_000 if number < 3 else 0, lambda _rng, _number: 0),
        Estimator(),
    )

    events = [estimator.add(world.exchange()) for _ in range(4)]

    assert events == ["", "", "", "acquired"]
    assert abs(estimator.offset_at(world.now_ns) - world.offset_ns()) < 60_000


def test_one_exchange_may_do_until_there_are_more() -> None:
    """As with servers of others, which are asked once in a minute or less."""
    sooner, usual = Estimator(least=1), Estimator()
    slow, fast = Exchange(0, 5_900, 5_900, 1_000), Exchange(2_000, 7_100, 7_100, 2_200)

    assert [sooner.add(each) for each in (slow, fast, slow, slow)] == ["acquired", "", "", ""]
    assert [usual.add(each) for each in (slow, fast, slow, slow)] == ["", "", "", "acquired"]
    assert sooner.offset_at(2_000) == usual.offset_at(2_000) == 5_000


def test_one_exchange_that_contradicts_all_is_ignored_and_four_of_them_are_a_jump() -> None:
    world, estimator = World(1, exponential(10_000), exponential(10_000)), Estimator()
    for _ in range(20):
        estimator.add(world.exchange())
    odd = world.exchange()
    lie = Exchange(odd.t1, odd.t2 + SECOND_NS, odd.t3 + SECOND_NS, odd.t4)

    assert (estimator.add(lie), estimator.is_contradicted) == ("", True)
    assert (estimator.add(world.exchange()), estimator.is_contradicted) == ("", False)
    assert abs(estimator.offset_at(world.now_ns) - world.offset_ns()) < 50_000

    events = []
    for _ in range(4):
        t1, t2, t3, t4 = world.exchange()
        events.append(estimator.add(Exchange(t1, t2 + SECOND_NS, t3 + SECOND_NS, t4)))

    assert events == ["", "", "", "jumped"]
    assert abs(estimator.offset_at(world.now_ns) - world.offset_ns() - SECOND_NS) < 100_000


def test_a_frequency_that_is_known_from_before_is_believed_at_once() -> None:
    world, estimator = World(1, exponential(10_000), exponential(10_000), ppm=30.0), Estimator(30e-6)
    for _ in range(4):
        estimator.add(world.exchange())

    world.now_ns += 100 * SECOND_NS

    assert abs(estimator.offset_at(world.now_ns) - world.offset_ns()) < 300_000


def test_bounds_grow_by_what_a_quartz_may_drift() -> None:
    bounds = Bounds()
    bounds.begin(0, -1_000, 1_000)

    assert bounds.at(SECOND_NS) == (-51_001, 51_001)


@pytest.mark.parametrize("ppm", [300.0, -70.0, 45.0])
def test_a_clock_that_is_worse_than_a_quartz_is_found_out(ppm: float) -> None:
    world, estimator = World(1, exponential(10_000), exponential(10_000), ppm), Estimator()
    for _ in range(30):
        estimator.add(world.exchange())
    events = [estimator.add(world.exchange()) for _ in range(100)]

    world.now_ns += 100 * SECOND_NS

    assert {*events} == {""}
    lowest, highest = estimator.bounds.at(world.now_ns)
    assert lowest <= world.offset_ns() <= highest
    assert (estimator.bounds.frequency_ppb == 0) == (abs(ppm) <= DRIFT_PPM)


def test_bounds_do_not_follow_a_frequency_that_is_only_guessed() -> None:
    """The first few exchanges, 50 ms apart, can look like those of a clock that is far too fast."""
    for seed in range(100):
        world, estimator = World(seed, exponential(30_000), exponential(30_000)), Estimator()
        for _ in range(8):
            estimator.add(world.exchange())
            world.now_ns -= 950_000_000

        world.now_ns += 10 * SECOND_NS

        lowest, highest = estimator.bounds.at(world.now_ns)
        assert lowest <= world.offset_ns() <= highest


@pytest.mark.parametrize(
    ("intervals", "least", "found"),
    [
        ([(0, 10), (5, 15), (8, 20)], 2, (5, 15)),
        ([(0, 10), (5, 15), (100, 120)], 2, (5, 10)),
        ([(0, 10), (20, 30)], 2, None),
        ([(0, 10), (10, 30)], 2, (10, 10)),
        ([(0, 10), (5, 15), (30, 40), (35, 50)], 2, (5, 40)),
        ([], 1, None),
    ],
)
def test_the_intersection_is_all_that_so_many_intervals_can_mean(
    intervals: list[tuple[int, int]], least: int, found: tuple[int, int] | None
) -> None:
    assert intersection(intervals, least) == found


@pytest.mark.parametrize(("count", "is_kept"), [(6, False), (200, True)])
def test_a_new_estimator_keeps_only_a_frequency_that_was_surely_known(count: int, is_kept: bool) -> None:
    world = World(1, exponential(80_000), exponential(80_000))
    estimator = Estimator()
    for _ in range(count):
        estimator.add(world.exchange())

    assert estimator.frequency != 0
    assert estimator.anew().frequency == (estimator.frequency if is_kept else 0)
