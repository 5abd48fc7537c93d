"""The trace of a simulated run tells a lost message from one that was still on its way when the run ended."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.sim import stage
from tests.trials import tanks
from zactor.cli.main import run
from zactor.trials.recorded_sim import run_recorded

pytestmark = pytest.mark.costly


@pytest.mark.parametrize(
    ("fault", "lost", "remark"),
    [
        ("do: slow, between: ['*', tank], by: 5s, for: 9s", "", "in flight when the run ended"),
        ("do: partition, between: ['*', tank], for: 9s", "", "in flight when the run ended"),
        ("do: narrow, between: ['*', tank], bandwidth: 100bit/s, for: 9s", "", "in flight when the run ended"),
        ("do: pause, node: tank, for: 9s", "", "in flight when the run ended"),
        ("do: lose, between: ['*', tank], rate: 100%, for: 9s", "it was not seen to arrive", ""),
    ],
    ids=["slow", "partition", "narrow", "pause", "lose"],
)
def test_a_message_is_not_lost_because_the_run_has_ended(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], fault: str, lost: str, remark: str
) -> None:
    topology = tanks.topology(client="Quitter", faults=f"{{at: 200ms, {fault}}}")
    assert run_recorded(topology, stage.plan(topology), tmp_path / "run").rule == "answer"

    assert run(["trace", "Drain", "-r", str(tmp_path / "run"), "--json"]) == 0
    row = json.loads(capsys.readouterr().out.splitlines()[-1])
    assert (row["handled_ns"], row["lost"], row["remark"]) == (None, lost, remark)


def test_a_message_in_a_mailbox_is_not_lost_because_the_run_has_ended(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    topology = tanks.topology(node="Clogged", client="Quitter")
    run_recorded(topology, stage.plan(topology), tmp_path / "run")

    assert run(["trace", "Drain", "-r", str(tmp_path / "run"), "--json"]) == 0
    row = json.loads(capsys.readouterr().out.splitlines()[-1])
    assert (row["lost"], row["remark"]) == ("", "in the mailbox when the run ended")
