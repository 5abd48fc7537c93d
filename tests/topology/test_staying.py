"""The processes of a node with shards stay on their hosts."""

from __future__ import annotations

import pytest

from tests.docs.pages import ROOT
from zactor.deploys.rollout.rolling import holding_back, to_empty
from zactor.topology.placement import staying
from zactor.topology.read import read

pytestmark = pytest.mark.platform


def on(hosts, count):
    known = ", ".join(f"{name}: {{address: 10.0.0.{ord(name)}}}" for name in hosts)
    spread = f"replicas: {count}, hosts: [{', '.join(hosts)}]"
    nodes = f"counters: {{kind: ./counters.py:Counter, {spread}}}, plain: {{kind: hello.greeter, {spread}}}"
    return read(f"name: t\nhosts: {{{known}}}\nnodes: {{{nodes}}}", ROOT / "tests/stateful/entities/t.yaml")


@pytest.mark.parametrize(
    ("before", "after", "count", "expected"),
    [("abcde", "bcde", 4, "ebcd"), ("abc", "cba", 3, "abc"), ("abc", "abcde", 5, "abcde"), ("abc", "bc", 3, "bbc")],
)
def test_a_process_keeps_its_host_if_that_still_gets_one(before, after, count, expected):
    wanted = on(after, count)

    processes = staying(wanted, on(before, len(before))).processes

    assert "".join(each.host for each in processes[:count]) == expected
    assert "".join(each.instances[0].sharding.zone for each in processes[:count]) == expected
    assert processes[count:] == wanted.processes[count:]


def test_a_process_with_the_only_copies_is_emptied_before_it_moves_and_keeps_its_host_until_then():
    running = on("ab", 2)
    wanted = staying(on("bc", 2), running)

    between = holding_back(running, wanted, ["counters/0"])

    assert to_empty(["counters/0", "counters/1"], running, wanted) == ["counters/0"]
    assert [each.host for each in between.processes] == list("abbc")
    assert between.hosts.keys() == set("abc")
    assert to_empty(["counters/0"], on("a", 1), on("b", 1)) == []
