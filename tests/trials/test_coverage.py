"""A campaign says what never ran, what an operation costs, and which faults no actor could notice."""

from __future__ import annotations

import re

import pytest

from tests.sim import stage
from tests.trials import tanks
from zactor.sim import runner
from zactor.sim.results.tally import FUNCTIONS_MAX, DigitHistogram, Tally
from zactor.topology.plugins import registry
from zactor.trials.campaigns.summary import CampaignSummary
from zactor.trials.coverage import covering

pytestmark = pytest.mark.costly


def covered(has_lines=False, **parts):
    topology = tanks.topology(span="1s", **parts)
    plan = runner.plan_of(topology, 1)
    with covering(topology, has_lines=has_lines) as coverage:
        result = runner.run(topology, plan)
    assert result == runner.run(topology, plan)
    return coverage


def missed(coverage):
    return [place.name for place in coverage.missed_handlers()]


def tally_of(topology):
    tally = Tally()
    return tally, runner.run(topology, runner.plan_of(topology, 1), tally=tally)


def test_the_handlers_that_never_ran_are_named():
    assert missed(covered()) == ["Tank.pour", "Tank.pour_slowly", "Tank.pour_later", "Tank.drain", "Tank.ping"]


def test_a_handler_counts_if_it_ran_in_any_run():
    coverage = covered()

    coverage.merge(covered(client="Pourer", given="by: PourLater", more="replicas: 2"))

    assert missed(coverage) == ["Tank.pour_slowly", "Tank.drain"]


def test_the_class_of_a_child_counts_and_an_unused_class_does_not():
    assert [name for name in missed(covered(node="Fountain")) if not name.startswith("Tank.")] == ["Spout.drain"]


@pytest.mark.platform
@pytest.mark.parametrize(
    ("node", "more", "client"),
    [("Barrel", "", "Filler"), ("Barrel", "copies: 3", "Filler"), ("Barrels", "", "OakFiller")],
)
def test_durable_actors_and_entities_count_alike(node, more, client):
    coverage = covered(node=node, more=more, client=client)

    assert missed(coverage) == ["Barrel.drain"]


def test_no_wrapper_stays_behind():
    kind = registry.find(f"{tanks.HERE}:Tank", tanks.HERE.parent)
    before = [handler.function for handler in kind._handlers.values()]

    covered()

    assert [handler.function for handler in kind._handlers.values()] == before


def test_the_lines_that_never_ran_are_only_those_of_the_actors():
    coverage = covered(has_lines=True)

    source = tanks.HERE.read_text().splitlines()
    spans = [[source[line - 1].strip() for line in span] for span in coverage.missed_spans(str(tanks.HERE))]
    assert [(span[0], span[-1]) for span in spans] == [
        ("self.litres += message.litres", "self.after(0.01, Drip(litres=message.litres))"),
        ("self.litres = LIMIT + 1  # only after a restart", 'self.log.info("overflowed", order=message.order)'),
        ("self.litres = 0  # nobody asks for this",) * 2,
        ("self.tell(peer, Ping(count=self.pings))", source[-1].strip()),  # up to the plain functions
    ]
    watched = {source[line - 1].strip() for line in coverage.lines[str(tanks.HERE)]}
    assert watched.isdisjoint({'return f"{name} overflows"', 'self.bad_answer(f"{litres} litres")', "return 0"})


def test_messages_and_latencies_are_those_of_the_run():
    topology = tanks.topology(span="2s", more="replicas: 3")
    knobs = runner.plan_of(topology, 1).knobs

    tally, result = tally_of(topology)

    assert tally.client_messages == tally.operations >= result.operations == tally.latencies_ns["fill"].counts.total()
    assert tally.node_messages == pytest.approx(6 * 10 * result.simulated_s, rel=0.3)  # each tank pings two
    assert 2 * knobs.latency_ns <= tally.latencies_ns["fill"].percentile(50) <= 3 * (knobs.latency_ns + knobs.jitter_ns)


FAULTS = (
    "{at: 100ms, do: step, node: NODE, by: 1s}, {at: 100ms, do: drift, node: NODE, ppm: 100},"
    " {at: 100ms, do: double, between: [NODE, '*'], for: 1s, rate: 50%}"
)


@pytest.mark.parametrize(
    ("node", "unnoticed"),
    [
        ("Bucket", ["double", "drift", "step"]),
        ("Tank", ["double", "step"]),  # it has a timer
        ("Stopwatch", ["double", "step"]),
        ("Calendar", ["double"]),
        pytest.param("Barrel", ["double"], marks=pytest.mark.platform),
    ],
)
def test_a_wrong_clock_is_noticed_only_by_an_actor_that_uses_it(node, unnoticed):
    tally, result = tally_of(tanks.topology(node=node, span="1s", faults=FAULTS.replace("NODE", "tank")))

    assert sorted(result.acted) == ["double", "drift", "step"]
    assert tally.unnoticed == {name: result.acted[name] for name in unnoticed}


def test_tallies_merge_as_if_one_had_all_runs():
    trials = [stage.topology(span="1s", faults=FAULTS.replace("NODE", "register")), tanks.topology(span="1s")]
    whole = Tally()
    merged = Tally()

    for trial in trials:
        runner.run(trial, runner.plan_of(trial, 1), tally=whole)
    for trial in reversed(trials):
        merged.merge(tally_of(trial)[0])

    assert merged == whole


def test_a_tally_has_a_bounded_size():
    histogram = DigitHistogram()
    for number in range(1, 100_001):
        histogram.add(number)
    tally = Tally()

    tally.merge(Tally(latencies_ns={f"put-{number}": histogram for number in range(100)}))

    assert len(histogram.counts) < 3000
    assert (histogram.lowest, histogram.percentile(50), histogram.percentile(99)) == (1, 50_000, 99_000)
    assert len(tally.latencies_ns) == FUNCTIONS_MAX + 1


def test_the_summary_has_it_all():
    summary = CampaignSummary()
    summary.tally, result = tally_of(tanks.topology(span="1s", faults=FAULTS.replace("NODE", "tank")))
    summary.add(result)
    summary.coverage = covered(has_lines=True)

    lines = list(summary.lines())[6:]

    assert lines[0] == f"of these, no actor could notice: double {result.acted['double']}, step {result.acted['step']}"
    assert lines[1] == "messages for each operation: 0.0 from nodes, 1.0 from clients"
    assert lines[2].startswith("latency of fill: median ")
    assert lines[3] == "handlers that never ran: 5 of 7"
    assert lines[4].endswith(" Tank.pour")
    assert re.fullmatch(r"lines that never ran: \d+ of \d+", lines[9])
    [file] = [
        line for line in lines[10:] if not re.search("invariants|conftest|user_modules", line)
    ]  # these patch runs
    assert re.fullmatch(r"  \S*tanks.py: \d+-\d+, \d+-\d+, \d+, \d+-\d+", file)
