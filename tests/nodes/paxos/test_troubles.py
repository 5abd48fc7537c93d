"""A group without a leader names the real cause, also when its roles are nodes of their own."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from nodes.paxos.admin import why_nobody_leads
from nodes.paxos.messages import Status
from zactor.cli.group_commands import report_troubles
from zactor.errors import Failure
from zactor.kernel.queries.inspection import early_warnings
from zactor.testing.faults import Simulated

ACCEPTORS = ["acceptor/0", "acceptor/1", "acceptor/2"]
PROPOSERS = ["kv/0", "kv/1"]


@pytest.fixture
def stage() -> Iterator[Simulated]:
    with Simulated(1) as stage:
        stage.add_topology(Path(__file__).parents[3] / "configs" / "paxos-roles.yaml")
        stage.run(1.5)
        yield stage


def statuses(stage: Simulated, names: list[str], stopped: list[str]) -> list:
    for name in stopped:
        stage.launcher.stop(name)
    stage.run(3.0 if stopped else 0.0)
    return [(name, Failure("stopped") if name in stopped else stage.ask(name, Status())) for name in names]


def test_without_proposers_nobody_blames_the_acceptors(stage: Simulated) -> None:
    found = statuses(stage, [*ACCEPTORS, *PROPOSERS, "reader"], stopped=PROPOSERS)

    assert why_nobody_leads(found, PROPOSERS, ACCEPTORS) == "no proposer answers; start one of kv/0, kv/1"
    assert "no proposer asks it for a promise" in dict(found)["acceptor/0"].trouble
    assert "no proposer asks it for a promise" in early_warnings(stage.actor("acceptor/0")._cell)["no_leader"]
    assert "no proposer among kv/0, kv/1" in dict(found)["reader"].trouble


def test_without_acceptors_nobody_blames_the_proposers(stage: Simulated) -> None:
    found = statuses(stage, [*ACCEPTORS, *PROPOSERS], stopped=ACCEPTORS[1:])

    assert "no answer from acceptor/1, acceptor/2" in why_nobody_leads(found, PROPOSERS, ACCEPTORS)
    assert "no majority of acceptor/0" in dict(found)["acceptor/0"].trouble


def test_the_status_of_the_acceptors_alone_knows_of_their_leader(stage: Simulated) -> None:
    said: list[str] = []

    assert report_troubles(statuses(stage, ACCEPTORS, stopped=[]), said.append, "", is_part=True)
    assert not said
