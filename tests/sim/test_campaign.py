"""What a campaign of many seeds must have seen."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.sim import stage
from tests.trials import tanks
from zactor.cli.main import run as zactor
from zactor.cli.output.campaigns import failures
from zactor.cli.output.campaigns.campaign import MANY_SEEDS, Campaign
from zactor.sim import runner
from zactor.sim.results.bundle import read_bundle
from zactor.sim.runner import SeedResult
from zactor.trials.campaigns.seeds import SeedReport
from zactor.trials.campaigns.summary import never_seen, summary

pytestmark = pytest.mark.costly


def results(count: int, **marks: int) -> list[SeedResult]:
    return [
        SeedResult(seed=seed, verdict="ok", marks=marks if seed == 1 else dict.fromkeys(marks, 0))
        for seed in range(count)
    ]


@pytest.mark.extra
def test_a_run_counts_what_happens_sometimes() -> None:
    result = stage.run(stage.topology(sometimes="[node_failed, operation_answered]"))

    assert result.marks == {"node_failed": 0, "operation_answered": result.operations}


def test_what_never_happened_is_named() -> None:
    found = results(3, torn=2, full=0)

    assert never_seen(found) == ["full"]
    assert list(summary(found))[-2:] == ["sometimes: full 0, torn 2", "never: full"]


@pytest.mark.parametrize(("count", "full", "code"), [(MANY_SEEDS, 0, 1), (MANY_SEEDS, 1, 0), (MANY_SEEDS - 1, 0, 0)])
def test_a_large_campaign_fails_without_it(count: int, full: int, code: int, tmp_path: Path) -> None:
    campaign = Campaign(stage.topology(), tmp_path, smaller=False, record=None, as_json=True)
    for result in results(count, full=full):
        campaign.add_report(SeedReport(runner.plan_of(stage.topology(), result.seed), result))

    assert campaign.end() == code


@pytest.mark.extra
@pytest.mark.parametrize("at", [900, 1000], ids=["in a seed", "while a failure is recorded"])
def test_ctrl_c_ends_a_campaign_even_if_an_actor_catches_it(at, tmp_path, capsys):
    (tmp_path / "tanks.yaml").write_text(tanks.text(node="Siren", more=f"settings: {{at: {at}}}", span="3s"))

    assert zactor(["sim", str(tmp_path / "tanks.yaml"), "--seeds", "1..30", "-j1", "--dir", str(tmp_path)]) == 130

    said = capsys.readouterr().out
    assert 2 <= said.count(" events ") < 30
    assert f"\n{said.count(' events ')} seeds: " in said


@pytest.mark.extra
def test_ctrl_c_keeps_the_smallest_failure_so_far(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupt(text: str) -> None:
        if " 1 fault," in text:
            raise KeyboardInterrupt

    monkeypatch.setattr(failures, "show_progress", interrupt)
    faults = "{at: 1s, do: pause, node: tank, for: 1s}, {at: 3s, do: kill, node: tank}"
    (tmp_path / "tanks.yaml").write_text(tanks.text(more="settings: {rusts: true}", faults=faults))

    assert zactor(["sim", str(tmp_path / "tanks.yaml"), "--shrink", "--dir", str(tmp_path)]) == 130

    assert [fault.do for fault in read_bundle(tmp_path / "tanks/sim/seed-1.json").plan.faults] == ["kill"]
