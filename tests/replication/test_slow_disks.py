"""A leader that cannot write hands over, and a slow disk under all members deposes nobody."""

from __future__ import annotations

import pytest

from tests.launchers.shardkeepers import Add
from tests.replication.groups import KINDS, NAMES, group, leader_of
from zactor import Failure
from zactor.live.state.disk import DiskWarnings

pytestmark = pytest.mark.costly


def slow_down(stage, name: str, sync_s: float) -> None:
    stage.do("slow_disk", name, times=max(1, round(sync_s * 1e9 / 15 / stage.sim.knobs.sync_ns)))


def elections(stage) -> int:
    return len(stage.logged("became_leader"))


@pytest.mark.parametrize("kind", KINDS)
def test_calls_go_on_when_the_disk_of_the_leader_stalls(simulated, tmp_path, kind):
    address = group(simulated, kind, tmp_path)
    leader, before = leader_of(simulated, kind), elections(simulated)
    simulated.do("stall_disk", leader)

    for count in range(1, 7):
        assert simulated.ask(address, Add(), 3.0) == count
        simulated.run(0.1 if kind != "shard" else 3.0)  # a shard goes back to its preferred copy, if that is well
    assert leader_of(simulated, kind) != leader
    assert elections(simulated) == before + 1


@pytest.mark.parametrize("kind", KINDS)
def test_calls_go_on_soon_after_all_disks_were_very_slow_for_a_moment(simulated, tmp_path, kind):
    address = group(simulated, kind, tmp_path)
    for name in NAMES:
        simulated.do("slow_disk", name, for_s=0.5, times=1_000_000)

    assert simulated.ask(address, Add(), 10.0) == 1


@pytest.mark.parametrize("kind", KINDS)
def test_a_leader_whose_disk_is_much_slower_than_the_others_hands_over_once(simulated, tmp_path, kind):
    address = group(simulated, kind, tmp_path)
    leader, before = leader_of(simulated, kind), elections(simulated)
    slow_down(simulated, leader, 0.7)

    for count in range(1, 31):
        assert simulated.ask(address, Add(), 30.0) == count
        simulated.run(0.5)
    assert leader_of(simulated, kind) != leader
    assert elections(simulated) == before + 1


@pytest.mark.parametrize("kind", KINDS)
def test_slow_disks_under_all_members_depose_nobody_and_still_elect(simulated, tmp_path, kind):
    address = group(simulated, kind, tmp_path)
    leader, before = leader_of(simulated, kind), elections(simulated)
    for name in NAMES:
        slow_down(simulated, name, 1.2)

    for count in range(1, 13):
        assert simulated.ask(address, Add(), 30.0) == count
    assert elections(simulated) == before
    simulated.kill(leader, stay=True)
    simulated.until(lambda: elections(simulated) > before, 15.0)
    simulated.run(5.0)
    assert simulated.ask(address, Add(), 60.0) == 13


@pytest.mark.platform
def test_a_disk_that_is_slow_and_fast_by_turns_gets_its_shard_back_only_when_it_stays_fast(simulated, tmp_path):
    address = group(simulated, "shard", tmp_path)
    preferred, before = leader_of(simulated, "shard"), elections(simulated)

    def call(times: int) -> None:
        for _ in range(times):
            simulated.ask(address, Add(), 30.0)
            simulated.run(0.5)

    for _ in range(3):
        slow_down(simulated, preferred, 0.7)
        call(10)
        simulated.heal()
        call(6)
    assert elections(simulated) == before + 1
    call(26)
    assert leader_of(simulated, "shard") == preferred


@pytest.mark.parametrize(("fault", "word"), [("stall_disk", "stalled"), ("full_disk", "full")])
@pytest.mark.platform
def test_callers_of_a_shard_alone_learn_what_is_wrong_with_its_disk(simulated, tmp_path, fault, word):
    address = group(simulated, "shard", tmp_path, copies=1)
    simulated.do(fault, "box/0")

    with pytest.raises(Failure, match=f"shard 0 of box cannot write: the disk of box/0 is {word}"):  # noqa: PT012
        for _ in range(20):  # small records still fit into the space that the journal has
            simulated.ask(address, Add(), 4.0)
    simulated.heal()
    assert simulated.ask(address, Add(), 10.0) > 0


@pytest.mark.platform
def test_callers_learn_of_the_full_disk_of_a_shard_that_starts_again(simulated, tmp_path):
    address = group(simulated, "shard", tmp_path, copies=1)
    simulated.do("full_disk", "box/0")
    simulated.sim.machines["box/0"].capacity_bytes = 1  # another program takes the space that the start frees
    simulated.kill("box/0")

    with pytest.raises(Failure, match="the disk of box/0 is full"):
        simulated.ask(address, Add(count=0), 6.0)
    simulated.heal()
    assert simulated.ask(address, Add(), 10.0) == 1


@pytest.mark.parametrize("kind", KINDS)
def test_messages_between_copies_are_no_losses(simulated, tmp_path, kind):
    address = group(simulated, kind, tmp_path)
    leader = leader_of(simulated, kind)
    follower = next(name for name in NAMES if name != leader)
    simulated.pause(follower)
    simulated.ask(address, Add(), 10.0)
    simulated.launcher.stop(follower)
    simulated.run(2.0)

    kernel = simulated.kernel(leader)
    assert set(+kernel.dead) <= {"taken back"}
    assert not kernel.peers.lost_messages


def test_a_process_warns_while_its_disk_is_slow_stalled_or_full():
    disk = DiskWarnings()
    for token in range(5):
        assert disk.found(token) == {}
        disk.begin(token, token)
        disk.end(token, token + 0.25)
    assert disk.found(5.0) == {"disk_slow": "the last 5 syncs were slow; the last took 250 ms"}
    disk.begin(5, 5.0)
    disk.on_full("journal.1: No space left on device", 18.0)
    assert disk.found(20.0).keys() == {"disk_stalled", "disk_full"}
    disk.end(5, 20.0)
    assert disk.found(30.0) == {}
