"""The rule against false alarms, tried with written schedules in the place of a search."""

from __future__ import annotations

from functools import partial

import pytest
from msgspec.structs import replace
from zactor.sim.search.rule import counting_run

from zactor.cli.campaigns.campaign import Campaign
from zactor.cli.campaigns.seeds import SeedReport
from zactor.sim import runner
from zactor.sim.heap import MILLISECOND_NS, SECOND_NS
from zactor.sim.search.seed import NEEDS_LONG_RUN, DoubtfulFailure, search
from zactor.sim.world import Knobs
from zactor.topology.read import load
from zactor.topology.trials import Fault

pytestmark = pytest.mark.costly

SOURCE = '''
from zactor import Actor, Failure, Message, Ref, Workload, on
from zactor.judges import Verdict


class Fill(Message[None]):
    pass


class Look(Message[bool]):
    pass


class Tank(Actor):
    is_full = False
    looks = 0

    @on
    def fill(self, message: Fill) -> None:
        self.is_full = True

    @on
    def look(self, message: Look) -> bool:
        self.looks += 1
        return self.is_full


class Filler(Workload):
    """Each client fills the tank once, and does not repeat a request that is lost."""

    tank: Ref[Fill | Look]
    greets: bool = False
    wait_s: float = 0.0

    async def run(self) -> None:
        await self.sleep(self.wait_s)
        if self.greets:
            await self.do("greet", Look())
        await self.do("fill", Fill())
        while True:
            await self.do("look", Look())

    async def do(self, key: str, message: Message) -> None:
        operation = self.invoke("ask", key=key)
        try:
            self.answered(operation, await self.ask(self.tank, message))
        except Failure as failure:
            self.unknown(operation, failure)
        await self.sleep(0.2)


def stays_full(operations) -> Verdict | None:
    is_empty = any(each.call.key == "look" and each.call.result is False for each in operations)
    return Verdict("violation", "the tank was empty") if is_empty else None


def is_full(actors: dict[str, Actor]) -> str | None:
    return None if actors["tank"].is_full else "the tank is empty"


def is_popular(actors: dict[str, Actor]) -> str | None:
    return None if actors["tank"].looks > 20 else "few have looked"
'''

JUDGED = "judges: [./tank.py:stays_full]"
AT_REST = "judges: [], settles_at_rest: true, settles: "


@pytest.fixture(scope="module")
def trial(tmp_path_factory):
    folder = tmp_path_factory.mktemp("tank")
    (folder / "tank.py").write_text(SOURCE)

    def make(sim):
        file = folder / "tank.yaml"
        file.write_text(
            "name: tank\nnodes: {tank: {kind: ./tank.py:Tank}}\n"
            f"sim: {{workload: ./tank.py:Filler, for: 4s, heal: 2s, without: [kill, power, blink], {sim}}}\n"
        )
        return load(file)

    return make


def loss(at_ms):
    """Return the fault that loses the requests of all clients for a tenth of a second."""
    times = {"at_ns": at_ms * MILLISECOND_NS, "for_ns": 100 * MILLISECOND_NS}
    return Fault(do="partition", nodes=("*",), others=("tank",), in_flight=True, then_cut=True, **times)


def counts(topology, *faults, **fields):
    """Return whether the violation of a short run with these faults is reported."""
    knobs = Knobs(latency_ns=MILLISECOND_NS, is_instant=True)
    plan = replace(runner.plan_of(topology, 1), knobs=knobs, clients=(0, 1, 2), for_ns=SECOND_NS)
    plan = replace(plan, faults=faults, **fields)
    result = runner.run(topology, plan)
    assert result.verdict == "violation"
    return counting_run(topology, (plan, result), partial(runner.run, topology)) is not None


def test_a_judge_may_rely_on_the_first_request_of_any_client(trial):
    assert not counts(trial(JUDGED), loss(0))


@pytest.mark.extra
def test_a_judge_may_rely_on_the_second_request_of_any_client(trial):
    assert not counts(trial(JUDGED + ", settings: {greets: true}"), loss(150))


def test_the_loss_of_a_first_request_counts_if_the_clients_wait_for_the_faults(trial):
    assert counts(trial(JUDGED + ", settings: {wait_s: 0.6}"), loss(550))


def test_a_check_at_rest_may_rely_on_the_first_request(trial):
    assert not counts(trial(AT_REST + "[./tank.py:is_full]"), loss(0), stops_clients=True)


@pytest.mark.extra
def test_a_check_at_rest_may_rely_on_the_length_of_a_long_run(trial):
    topology = trial(AT_REST + "[./tank.py:is_popular]")
    plan = replace(runner.plan_of(topology, 1), faults=())

    outcome = search(topology, plan, replace(runner.run(topology, plan), events=10_000, operations=1000))

    assert (outcome.result.rule, [doubt.because for doubt in outcome.doubts]) == ("", [NEEDS_LONG_RUN])


@pytest.mark.parametrize("obstacle", ["tank/sim", "tank/sim/seed-1-warning-1.json/file"])
def test_a_warning_whose_bundle_cannot_be_written_fails_no_campaign(trial, tmp_path, capsys, obstacle):
    topology = trial(JUDGED)
    plan = runner.plan_of(topology, 1)
    passed = runner.SeedResult(seed=1, verdict="ok")
    doubt = DoubtfulFailure(plan, replace(passed, verdict="violation"), NEEDS_LONG_RUN)
    campaign = Campaign(topology, tmp_path, smaller=False, record=None, as_json=False)
    (tmp_path / obstacle).parent.mkdir(parents=True)
    (tmp_path / obstacle).touch()

    campaign.add_report(SeedReport(plan, passed, doubts=(doubt,)))

    said = capsys.readouterr().err
    assert (campaign.end(), NEEDS_LONG_RUN in said, "cannot be written" in said) == (0, True, True)
