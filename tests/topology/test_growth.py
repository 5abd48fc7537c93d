"""The work to check a topology grows no faster than the topology. Calls are counted, since times differ."""

from __future__ import annotations

import cProfile
import pstats
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import pytest

from zactor.topology.diagnostics import TopologyError
from zactor.topology.read import read

pytestmark = pytest.mark.extra


def patterns(count: int) -> str:
    nodes = "".join(f"  n{each}: {{kind: hello.greeter, replicas: 50}}\n" for each in range(count))
    return f"nodes:\n{nodes}processes:\n" + "".join(f"  p{each}: {{nodes: ['n{each}/*']}}\n" for each in range(count))


def misspelt_links(count: int) -> str:
    return "nodes:\n" + "".join(
        f"  n{each}: {{kind: hello.caller, links: {{greeter: m{each}}}}}\n" for each in range(count)
    )


def calls(text: str) -> int:
    with cProfile.Profile() as profile, suppress(TopologyError):
        read(f"name: t\n{text}", Path("t.yaml"))
    return pstats.Stats(profile).total_calls


@pytest.mark.parametrize("shape", [patterns, misspelt_links])
def test_four_times_the_nodes_take_about_four_times_the_calls(shape: Callable[[int], str]) -> None:
    calls(shape(1))

    assert calls(shape(160)) < 5 * calls(shape(40))
