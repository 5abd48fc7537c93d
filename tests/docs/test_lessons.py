"""The lessons of `configs/LESSONS.md`: their commands run on a copy of the examples, and show what the page claims."""

from __future__ import annotations

import functools
import re
from collections.abc import Callable, Iterator
from typing import NamedTuple

import pytest

from tests.cli.transcript import Outcome, Place, forking
from tests.docs.pages import ROOT, examples
from tests.docs.reader import commands, fits
from zactor.units import parse_duration

pytestmark = [pytest.mark.live, pytest.mark.costly]

PAGE = ROOT / "configs" / "LESSONS.md"

STEPS = [(example.section, line, shown) for example in examples(PAGE) for _, line, shown in commands(example)]
SIMULATIONS = {line: shown for _, line, shown in STEPS if line.startswith("zactor sim ")}

CONSISTENCY = "zactor sim configs/consistency-lesson.yaml --seed 1"
BALANCER = "zactor sim configs/balancer-lesson.yaml --seeds 1..2 --set work.policy="
ISOLATION = "zactor sim configs/isolation-lesson.yaml --seed 1"
WEIGHTS = "weighted_round_robin --set work.weights.fast=4"

SLOW_NS = 200_000_000
"""The time that the slow worker needs for a request."""

Simulate = Callable[[str], Outcome]


class Row(NamedTuple):
    """An operation in the table of a judge. `number` is what was written or read, and 0 for a missing key."""

    client: str
    began_s: float
    ended_s: float
    function: str
    number: int


class Figures(NamedTuple):
    """What a run of the balancer's lesson has measured."""

    requests: int
    slow_share: float
    tail_ns: int  # the 95th percentile of the latency


@pytest.fixture(scope="module")
def place() -> Iterator[Place]:
    """A folder with the examples, as a user without a checkout gets them."""
    made = Place()
    assert made.command("zactor new configs --examples").code == 0
    yield made
    made.close()


@pytest.fixture(scope="module")
def simulate(place: Place) -> Simulate:
    """Runs a simulation of the page once, and checks that the page shows its output, but for the numbers."""

    @functools.cache
    def run(line: str) -> Outcome:
        outcome = place.shell(forking(line))
        assert fits(without_numbers(SIMULATIONS[line]), without_numbers(outcome.out)), outcome
        return outcome

    return run


def without_numbers(text: str) -> str:
    """Blank the hashes, counts and times, which change with each change of a protocol. Names such as kv/2 stay."""
    text = re.sub(r"\bT\d+", "T", re.sub(r"\bk\d+ as \[.*?\]", "KEY as LIST", text))
    return re.sub(r"\b[0-9a-f]{8}\b|(?<![\w/-])\d+(\.\d+)?(ms|s)?", "N", text)


def stale_read(outcome: Outcome) -> tuple[Row, Row]:
    """Return the last write and the read of a violation, after checking that the read has missed that write."""
    assert outcome.code == 3
    found = re.findall(r"^\d+ +(\S+) +(\S+) s +(\S+) s +(write|read) (?:-> )?(\w+)", outcome.out, re.MULTILINE)
    *_, write, read = (
        Row(client, float(began), float(ended), function, 0 if value == "None" else int(value))
        for client, began, ended, function, value in found
    )
    assert (write.function, read.function) == ("write", "read")
    assert write.ended_s <= read.began_s
    assert read.number < write.number
    return write, read


def figures_of(outcome: Outcome) -> Figures:
    [notice] = outcome.err.splitlines()  # this lesson only measures
    assert (outcome.code, "the trial has no `judges`" in notice) == (0, True)
    seeds = re.findall(r"^requests: fast/0 (\d+) .* fast/1 (\d+) .* slow (\d+) ", outcome.out, re.MULTILINE)
    assert len(seeds) == 2
    requests = sum(int(count) for counts in seeds for count in counts)
    (tail,) = re.findall(r"^latency of request: .* 95 % (\S+),", outcome.out, re.MULTILINE)
    return Figures(requests, sum(int(slow) for _, _, slow in seeds) / requests, parse_duration(tail))


@pytest.mark.parametrize(
    "flags",
    [
        pytest.param("", id="linearizable"),
        pytest.param(" --set level=bounded --set judge=bounded:500ms", id="bounded", marks=pytest.mark.extra),
        pytest.param(" --set level=session --set judge=session", id="session", marks=pytest.mark.extra),
    ],
)
def test_a_level_keeps_its_own_promise(simulate: Simulate, flags: str) -> None:
    outcome = simulate(CONSISTENCY + flags)

    assert (outcome.code, outcome.out.split()[:3]) == (0, ["seed", "1", "ok"])


@pytest.mark.extra
def test_an_eventual_read_misses_a_write_of_its_own_client(simulate: Simulate) -> None:
    write, read = stale_read(simulate(f"{CONSISTENCY} --set level=eventual"))

    assert read.client == write.client


@pytest.mark.extra
def test_an_eventual_read_is_seconds_old_in_a_partition(simulate: Simulate) -> None:
    write, read = stale_read(simulate(f"{CONSISTENCY} --set level=eventual --set judge=bounded:500ms"))

    assert read.began_s - write.ended_s > 2.0


@pytest.mark.extra
def test_a_bounded_read_is_stale_within_its_bound(simulate: Simulate) -> None:
    write, read = stale_read(simulate(f"{CONSISTENCY} --set level=bounded"))

    assert read.began_s - write.ended_s < 0.5


@pytest.mark.extra
def test_a_session_read_misses_a_write_of_another_client(simulate: Simulate) -> None:
    write, read = stale_read(simulate(f"{CONSISTENCY} --set level=session"))

    assert read.client != write.client


@pytest.mark.parametrize(
    ("flags", "code"),
    [
        pytest.param("", 0, marks=pytest.mark.extra),
        (" --set judge=serializable", 3),
        pytest.param(" --set store.checks_reads=true --set judge=strict-serializable", 0, marks=pytest.mark.extra),
    ],
)
def test_snapshot_isolation_allows_a_write_skew(simulate: Simulate, flags: str, code: int) -> None:
    assert simulate(ISOLATION + flags).code == code


@pytest.mark.extra
@pytest.mark.parametrize("policy", ["round_robin", "random"])
def test_an_equal_share_makes_requests_queue_at_the_slow_worker(simulate: Simulate, policy: str) -> None:
    figures = figures_of(simulate(BALANCER + policy))

    assert figures.slow_share == pytest.approx(1 / 3, abs=0.04)
    assert figures.tail_ns > 5 * SLOW_NS


@pytest.mark.extra
@pytest.mark.parametrize(("policy", "leeway"), [(WEIGHTS, 0.01), ("performance", 0.06)], ids=["weights", "performance"])
def test_a_share_that_matches_the_speed_removes_the_queue(simulate: Simulate, policy: str, leeway: float) -> None:
    figures = figures_of(simulate(BALANCER + policy))

    assert figures.slow_share == pytest.approx(1 / 9, abs=leeway)
    assert figures.tail_ns < 2 * SLOW_NS
    assert figures.requests > 1.3 * figures_of(simulate(BALANCER + "round_robin")).requests


def test_the_bundle_of_a_stale_read_has_the_level_that_was_set(simulate: Simulate, place: Place) -> None:
    """The file's own level is `linearizable`, at which the run would pass."""
    simulate(f"{CONSISTENCY} --set level=session")

    again = place.shell(forking("zactor sim configs/.zactor/consistency-lesson/sim/seed-1.json --record off"))

    stale_read(again)
    assert "the run differs" not in again.err


@pytest.mark.extra
@pytest.mark.parametrize("section", ["step-5-a-stale-read-on-real-processes", "step-5-watch-real-processes"])
def test_a_lesson_shows_the_same_on_real_processes(place: Place, section: str) -> None:
    steps = [(line, shown) for each, line, shown in STEPS if each == section]
    assert steps

    for line, shown in steps:
        outcome = place.shell(forking(line))
        said, expected = (re.sub(r"revision \d+", "revision N", text) for text in (outcome.out, shown))
        assert outcome.code == 0, (line, outcome)
        assert fits(expected, said), (line, outcome)
