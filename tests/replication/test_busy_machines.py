"""A machine on which all members stand still together deposes no leader, and a leader that hangs alone is replaced."""

import pytest

from tests.launchers.shardkeepers import Add
from tests.replication.groups import NAMES, group, leader_of

pytestmark = [pytest.mark.costly, pytest.mark.parametrize("kind", ["raft", "paxos"])]


def test_pauses_of_all_members_cause_no_election(simulated, tmp_path, kind):
    address = group(simulated, kind, tmp_path)
    before = len(simulated.logged("became_leader"))

    for count in range(1, 5):  # after 5 s, the kernel reports a silent process as down
        for place, name in enumerate(NAMES):
            simulated.pause(name, for_s=count + (count + place) % 3 * 0.05)
        simulated.run(count + 0.5)
        assert simulated.ask(address, Add(), 3.0) == count

    assert len(simulated.logged("became_leader")) == before


def test_a_leader_that_stays_paused_is_replaced_when_the_others_go_on(simulated, tmp_path, kind):
    address = group(simulated, kind, tmp_path)
    leader = leader_of(simulated, kind)

    for name in NAMES:
        simulated.pause(name, for_s=None if name == leader else 2.0)

    assert simulated.ask(address, Add(), 6.0) == 1
