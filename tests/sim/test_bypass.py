"""The simulator warns when a workload's link, left to its default, goes around a load balancer."""

from __future__ import annotations

from pathlib import Path

import pytest

from zactor.sim import runner
from zactor.topology.read import read

BALANCER = "  front: {kind: balancer.broker, links: {workers: register}}\n"


def warnings_for(nodes: str, links: str) -> list[str]:
    register = "  register: {kind: './stage.py:Register', replicas: 2}\n"
    text = f"name: trial\nnodes:\n{register}{nodes}sim:\n  workload: ./stage.py:Client\n{links}"
    return list(runner.bypass_warnings(read(text, Path(__file__).with_name("trial.yaml"))))


def test_a_default_link_that_bypasses_a_balancer_is_named_with_its_fix() -> None:
    (warning,) = warnings_for(BALANCER, "")

    assert warning == (
        "the workload's link register leads straight to register/0, so all requests bypass front;"
        " set the link's target under `sim`, as in links: {register: front}"
    )


@pytest.mark.parametrize(
    ("nodes", "links"),
    [("", ""), (BALANCER, "  links: {register: front}\n"), (BALANCER, "  links: {register: register/0}\n")],
)
def test_a_written_link_or_a_topology_without_a_balancer_has_no_warning(nodes: str, links: str) -> None:
    assert warnings_for(nodes, links) == []
