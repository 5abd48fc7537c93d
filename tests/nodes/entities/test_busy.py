"""Long work deposes nobody: a process whose loop is busy keeps its shards, and one that is stopped or hung does not."""

from __future__ import annotations

import pytest

from tests.launchers.shardkeepers import Add, Cart
from zactor import Failure

pytestmark = pytest.mark.costly

NAMES = ["box/0", "box/1", "box/2"]


@pytest.fixture
def leader(simulated) -> str:
    simulated.add("box", Cart, shards=1, replicas=3, copies=3, hung_after="10s")
    assert simulated.ask("box:a", Add(), 30.0) == 1
    simulated.run(2.0)
    return simulated.leader("box:a")


@pytest.mark.parametrize("busy", ["the leader", "the followers", "all"])
def test_a_long_turn_causes_no_election(simulated, leader, busy):
    before = len(simulated.logged("became_leader"))
    for name in NAMES:
        if busy == "all" or (name == leader) == (busy == "the leader"):
            simulated.do("busy", name, for_s=7.0)
            simulated.run(0.3)

    assert simulated.ask("box:a", Add(), 20.0) == 2
    simulated.run(3.0)
    assert len(simulated.logged("became_leader")) == before


def test_a_leader_that_stays_busy_is_named_and_then_counts_as_hung(simulated, leader):
    simulated.do("busy", leader)

    with pytest.raises(Failure, match=f"shard 0 of box waits for {leader}: its loop is blocked by") as raised:
        simulated.ask("box:a", Add(count=0), 4.0)
    assert "no leader" not in str(raised.value)
    assert simulated.ask("box:a", Add(), 9.0) == 2


@pytest.mark.parametrize("fault", ["pause", "partition"])
def test_a_busy_leader_that_is_stopped_or_cut_off_is_replaced_as_an_idle_one(simulated, leader, fault):
    simulated.do("busy", leader)
    simulated.run(2.0)

    getattr(simulated, fault)(leader)
    assert simulated.ask("box:a", Add(), 2.5) == 2


def test_callers_of_a_process_alone_do_not_read_that_it_has_no_leader(simulated):
    simulated.add("box", Cart, shards=1)
    simulated.ask("box:a", Add(), 30.0)
    simulated.do("busy", "box")

    with pytest.raises(Failure, match=r"shard 0 of box got no answer from box: its loop is blocked.*`loop_blocked`"):
        simulated.ask("box:a", Add(), 3.0)
    simulated.kill("box", stay=True)
    with pytest.raises(Failure, match="has no leader: box is stopped"):
        simulated.ask("box:a", Add(), 3.0)
