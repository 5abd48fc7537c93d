"""A step asks the nodes of its own topology."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.nodes.gateway.serving import served
from tests.stateful.workflows import askers
from tests.stateful.workflows.askers import Add, Adding, Counter, Counters, DurableCounter, Go
from zactor import Attempt, Failure, Refused, RunParked


def result_of(stage, key, **fields):
    stage.start(f"runs:{key}", Go(**fields), 30)
    return stage.result(f"runs:{key}", 60)


def add_nodes(stage):
    stage.add("plain", Counter)
    stage.add("durable", DurableCounter)
    stage.add("entities", Counters, shards=1)
    stage.add("runs", Adding, shards=1)


def test_a_step_asks_each_sort_of_node_and_a_key_makes_its_attempts_count_once(simulated):
    add_nodes(simulated)

    assert result_of(simulated, 1, node="plain", has_key=False) == 2
    assert result_of(simulated, 2, node="durable") == 1
    assert result_of(simulated, 3, node="entities:ada") == 1
    assert result_of(simulated, 4, node="entities:ada", has_key=False) == 3


@pytest.mark.parametrize(
    ("fields", "error", "text"),
    [
        ({"node": "durable", "count": -1}, Refused, "^no$"),
        ({"node": "plain"}, RunParked, "plain is not durable"),
        ({"node": "nobody", "has_key": False}, Failure, "nobody"),
        ({"node": "durable", "is_async": False}, RunParked, "await attempt.ask_async"),
    ],
)
def test_the_step_gets_the_error_of_its_ask(virtual, fields, error, text):
    add_nodes(virtual)

    with pytest.raises(error, match=text):
        result_of(virtual, 1, **fields)


def test_an_attempt_of_a_test_has_no_topology():
    with pytest.raises(RuntimeError, match="belongs to no topology"):
        Attempt().ask("plain", Add())


@pytest.mark.extra
@pytest.mark.live
def test_a_thread_and_a_coroutine_ask_over_real_sockets():
    kinds = {"durable": "DurableCounter", "entities": "Counters", "runs": "Adding"}
    with served({node: {"kind": f"./askers.py:{kind}"} for node, kind in kinds.items()}, Path(askers.__file__)) as shop:
        cases = (("durable", "false", "1"), ("entities:ada", "false", "1"), ("entities:ada", "true", "2"))
        for key, (node, is_async, total) in enumerate(cases):
            shop.zactor(f"workflow start runs:{key} Go node={node} is_async={is_async}")
            assert shop.zactor(f"workflow result runs:{key} --timeout 60s") == total
        assert "differs" not in shop.zactor("replay runs:0") + shop.zactor("replay durable")
