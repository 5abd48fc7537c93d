"""A simulated run in a folder: each incarnation of each process does the same again, alone."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any

import pytest

from tests.sim import stage
from tests.trials import tanks
from zactor.cli.main import run
from zactor.cli.parsing.selection import note_of
from zactor.sim import runner
from zactor.topology.model import Topology
from zactor.topology.read import read
from zactor.trials.recorded_sim import run_recorded

pytestmark = pytest.mark.extra

FILES = Path(__file__).parents[2] / "configs" / "trials" / "files-trial.yaml"

NEMESIS = """
nemesis:
  - {at: 2s, do: kill, node: metadata/0}
  - {at: 3s, do: power, node: store/0, writing: true}
  - {at: 5s, do: power, node: metadata/0, writing: true}
  - {at: 6s, do: blink, node: store}
  - {at: 7s, do: pause, node: metadata/0, for: 2s}
  - {at: 10s, do: partition, between: [store/0, "*"], for: 2s}
"""


def files() -> Topology:
    """The trial of the files, in which processes end in every way that there is."""
    text = FILES.read_text().replace("  clients: 5", "  for: 12s").replace("{store: 3..5}", "{store: 2..2}")
    return read(text + NEMESIS, FILES)


def replayed(capsys: pytest.CaptureFixture[str], node: str, folder: Path) -> list[dict[str, Any]]:
    """Replay an actor with `zactor replay`; one result for each incarnation."""
    assert run(["replay", node, "-r", str(folder), "--json"]) == 0
    return [json.loads(line) for line in capsys.readouterr().out.splitlines()]


def test_every_incarnation_of_every_process_does_the_same_again(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    topology = files()
    plan = stage.plan(topology)
    result = run_recorded(topology, plan, tmp_path / "run")
    ended = {"metadata/0": 2, "store/0": 2, "store/1": 1}
    incarnations = {node: 1 + times for node, times in ended.items()} | {f"@client-{n}": 1 for n in plan.clients}

    assert result.faults.keys() == {"kill", "power", "blink", "pause", "partition"}
    for node, count in incarnations.items():
        outcomes = replayed(capsys, node, tmp_path / "run")
        assert [(each["difference"], each["damage"]) for each in outcomes] == [(None, [])] * count, node
        assert sum(each["outputs"] for each in outcomes) > 100, node


def test_the_only_replica_of_a_node_is_replayed_by_the_name_of_the_node(tmp_path: Path, capsys) -> None:
    topology = tanks.topology(more="replicas: 1", span="1s")
    run_recorded(topology, runner.plan_of(topology, 1), tmp_path / "run")

    assert [each["node"] for each in replayed(capsys, "tank", tmp_path / "run")] == ["tank/0"]


def test_a_life_that_differs_hides_no_later_one(tmp_path: Path, capsys) -> None:
    run_recorded(stage.topology(), stage.plan(stage.topology()), tmp_path / "run")
    first = tmp_path / "run" / "register.1.rec"
    content = first.read_bytes()
    first.write_bytes(content[: len(content) // 2] + bytes(100) + content[len(content) // 2 + 100 :])

    assert run(["replay", "register", "-r", str(tmp_path / "run"), "--json"]) != 0
    outcomes = map(json.loads, capsys.readouterr().out.splitlines())
    assert [bool(each["damage"]) for each in outcomes] == [True, False, False]


def test_a_recorded_run_is_the_same_run(tmp_path: Path) -> None:
    topology = stage.topology()

    assert run_recorded(topology, stage.plan(topology), tmp_path / "run").trace == stage.run(topology).trace


def test_a_run_takes_the_place_of_the_one_before_it(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    run_recorded(stage.topology(), stage.plan(stage.topology()), tmp_path / "run")
    before = replayed(capsys, "register", tmp_path / "run")
    quiet = stage.topology(faults="", span="1s")
    run_recorded(quiet, stage.plan(quiet), tmp_path / "run")

    assert len(before) == 3
    assert len(replayed(capsys, "register", tmp_path / "run")) == 1


def test_the_log_of_a_run_is_shown_as_any_other(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    run_recorded(stage.topology(), stage.plan(stage.topology()), tmp_path / "run")

    assert run(["logs", "-r", str(tmp_path / "run"), "-n", "nemesis", "--json"]) == 0
    events = [json.loads(line) for line in capsys.readouterr().out.splitlines()]
    assert [event["event"] for event in events] == ["kill", "pause", "cut", "power"]
    assert sorted(events, key=lambda event: event["hlc"]) == events

    assert run(["logs", "-r", str(tmp_path / "run"), "-n", "nemesis"]) == 0
    shown = [line.partition(" s ")[0].strip() for line in capsys.readouterr().out.splitlines()]
    assert shown == [f"{event['true_ns'] / 1e9:.6f}" for event in events]


@pytest.mark.parametrize("by", ["-3s", "400ms"])
def test_a_trace_has_true_times_though_a_fault_has_set_a_clock(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], by: str
) -> None:
    topology = stage.topology(faults=f"{{at: 100ms, do: step, node: register, by: {by}}}", span="500ms")
    run_recorded(topology, stage.plan(topology), tmp_path / "run")

    assert run(["trace", "Write", "-r", str(tmp_path / "run"), "--json"]) == 0
    (row,) = (each for each in map(json.loads, capsys.readouterr().out.splitlines()) if "Write" in each["message"])
    assert row["sent_ns"] < row["handled_ns"] <= row["answered_ns"] < row["sent_ns"] + 50_000_000
    assert run(["trace", "Write", "-r", str(tmp_path / "run")]) == 0
    printed = capsys.readouterr()
    (began_s,) = re.findall(r"TOOK  (\d\.\d{6}) s\n", printed.out)
    assert float(began_s) == pytest.approx((row["sent_ns"] - note_of(tmp_path / "run").wall_ns) / 1e9, abs=0.001)
    assert "+-" not in printed.out
