"""Founding, moves, repair and recovery of the copies of a node, in simulation."""

from __future__ import annotations

import itertools

import pytest

from nodes.entities.layout import layout
from tests.nodes.entities.cluster import Cluster, settled
from tests.nodes.entities.storms import storm
from zactor.replication.members.resizing import LetGo, MayGo, StepAside, Welcome
from zactor.sim.world import Knobs
from zactor.stateful.entities.copies import DescribeShards, RecoverShards

pytestmark = pytest.mark.costly


def places(cluster, count, zones=""):
    return [set(row) for row in layout(tuple(zones[:count]) or ("",) * count, cluster.shards, cluster.copies)]


def assert_settles_in_place(cluster, count):
    cluster.settle()
    assert cluster.holders() == places(cluster, count)


@pytest.mark.parametrize(("count", "copies"), [(1, 1), (2, 1), (3, 3), (4, 3)])
def test_the_groups_are_founded_and_serve_in_their_places(count, copies):
    with settled(count, copies) as cluster:
        assert cluster.holders() == places(cluster, count)
        assert (len(cluster.served), len(cluster.logged("node_opened"))) == (cluster.shards, count)


@pytest.mark.extra(but_every=2)
@pytest.mark.parametrize("copies", [1, 3])
def test_from_three_processes_to_five_and_back_no_shard_pauses(copies):
    with settled(3, copies, shards=6) as cluster:
        cluster.run(1)
        for count in (5, 3):
            assert cluster.resize(count).word == "yes"
            assert_settles_in_place(cluster, count)
        assert cluster.longest_pause_s() < 0.25


@pytest.mark.extra
def test_growing_moves_only_the_copies_that_must():
    with settled(3, 3, shards=6, write_s=0) as cluster:
        before = len(cluster.logged("copy_created"))
        cluster.resize(5)
        cluster.settle()

        created = [node.rsplit("/", 2)[0] for node, _ in cluster.logged("copy_created")[before:]]
        assert set(created) == {"carts/3", "carts/4"}
        assert len(created) == sum(len(row - {0, 1, 2}) for row in places(cluster, 5))


@pytest.mark.parametrize(("count", "copies"), [(1, 1), (3, 1)])
def test_groups_of_one_have_only_the_timer_for_scrubbing_while_they_are_idle(count, copies):
    with settled(count, copies, write_s=0) as cluster:
        cluster.run(3)

        kernels = [cluster.launcher.members[name].world.kernel for name in cluster.members]
        timers = [len(cell.timers) for kernel in kernels for cell in kernel.cells.values() if cell.timers]
        assert timers == [1] * cluster.shards


@pytest.mark.extra
def test_copies_lie_in_different_zones_and_a_zone_may_go():
    with settled(5, 3, zones="aabbc") as cluster:
        assert all(sorted("aabbc"[number] for number in row) == list("abc") for row in cluster.holders())

        cluster.kill("carts/0", "carts/1")
        cluster.until_served()


def test_another_copy_leads_at_once_when_a_process_is_killed_and_the_risk_is_named():
    with settled(3, 3) as cluster:
        cluster.kill("carts/1")
        cluster.run(1)

        assert cluster.longest_pause_s() < 0.3
        warning = cluster.warnings()["carts/0"]["quorum_at_risk"]
        assert warning == "without carts/1, one more loss stops shards 0, 1, 2, 3"
        cluster.start("carts/1")
        cluster.settle()


@pytest.mark.extra
def test_another_copy_leads_when_a_process_hangs():
    with settled(3, 3) as cluster:
        cluster.launcher.members["carts/1"].world.pause()
        cluster.run(3)

        assert cluster.longest_pause_s() < 1.6


@pytest.mark.extra
def test_without_a_majority_the_trouble_names_shard_and_processes_and_other_shards_go_on():
    with settled(5, 3, shards=6) as cluster:
        stopped = [shard for shard, row in enumerate(cluster.holders()) if {3, 4} <= row]
        cluster.kill("carts/3", "carts/4")
        cluster.run(2)

        troubles = cluster.placement("carts/0").runtime.troubles
        assert sorted(troubles) == stopped != []
        assert troubles[stopped[0]].startswith(
            f"shard {stopped[0]} of carts has no majority of its copies: carts/3 is missing, carts/4 is missing; "
        )
        cluster.until_served(set(range(6)) - set(stopped))
        assert cluster.resize(3).word == "no"


@pytest.mark.extra
def test_a_missing_copy_is_replaced_after_repair_after_and_moves_back():
    with settled(4, 3, repair_s=3) as cluster:
        before = cluster.holders()
        cluster.kill("carts/0")
        cluster.run(2.5)
        assert cluster.holders() == before

        cluster.until(lambda: not cluster.warnings())
        cluster.kill("carts/1")
        cluster.until_served()
        cluster.start("carts/0", "carts/1", run_s=1)
        cluster.settle()
        assert cluster.holders() == before


def test_a_process_that_starts_later_takes_over_that_another_was_given_up():
    with settled(3, 3, write_s=0, repair_s=8) as cluster:
        cluster.kill("carts/0")
        cluster.run(8.1)
        before = len(cluster.logged("transfer_begun"))

        cluster.add("carts/3", "carts/4")

        assert cluster.agree(Welcome(coming=("carts/3", "carts/4")), cluster.members[1:], seconds=4).word == "yes"
        cluster.until(lambda: not cluster.warnings(), seconds=3)
        assert len(cluster.logged("transfer_begun")) - before <= cluster.shards


def test_processes_that_disagree_about_who_is_missing_do_not_pass_the_lead_back_and_forth():
    with settled(4, 3, shards=6, write_s=0, repair_s=600) as cluster:
        for way in itertools.permutations(["carts/0", "carts/1"]):
            cluster.sim.network.shut(*way)
        cluster.run(7)
        before = len(cluster.logged("transfer_begun"))

        cluster.run(5)

        assert len(cluster.logged("transfer_begun")) == before


@pytest.mark.extra(but_every=2)
@pytest.mark.parametrize("name", ["carts/0", "carts/2"])
@pytest.mark.parametrize(("is_old", "cause"), [(False, None), (False, "lost"), (True, None), (True, "older")])
def test_a_lost_or_older_folder_rejoins(name, is_old, cause):
    with settled(3, 3, shards=2) as cluster:
        old = cluster.sim.machines[name].copy()
        cluster.run(0.5)
        cluster.restart_with(name, old if is_old else {}, cause, run_s=0.5)
        cluster.settle()
        cluster.kill("carts/1")

        cluster.until_served()
        assert sum(fields["is_first"] for _, fields in cluster.logged("copy_created")) == 2


def test_new_processes_do_not_found_the_node_again():
    with settled(3, 3, shards=2) as cluster:
        cluster.kill(*cluster.members)
        cluster.put_back("carts/0", {})
        served = len(cluster.served)
        cluster.start("carts/0")
        cluster.add("carts/3", "carts/4")
        cluster.run(5)

        assert len(cluster.served) == served
        assert "waits for carts/1, carts/2" in cluster.warnings()["carts/3"]["no_group"]
        cluster.start("carts/1", "carts/2")
        cluster.settle()


@pytest.mark.parametrize("name", ["carts/0", "carts/1"])
def test_the_only_copy_is_never_taken_for_an_empty_shard(name):
    with settled(2, 1) as cluster:
        lost = [shard for shard, row in enumerate(cluster.holders()) if int(name[-1]) in row]
        served = len(cluster.served)
        cluster.restart_with(name, {}, run_s=5)

        assert len(cluster.served) == served
        assert "zactor state recover carts --empty" in cluster.warnings()[name]["state_lost"]
        assert cluster.warnings()[name]["quorum_lost"].endswith(f"(also shard {lost[1]})")
        assert "--empty" in str(cluster.ask([name], RecoverShards())[0])
        cluster.forget(lost)
        (lines,) = cluster.ask([name], RecoverShards(may_be_empty=True))
        assert lines == tuple(f"shard {shard} begins empty in {name}" for shard in lost)
        cluster.settle()


@pytest.mark.parametrize("is_full", [False, True])
def test_a_node_that_has_lost_all_folders_begins_empty_only_on_request(is_full):
    with settled(1, 1) as cluster:
        cluster.restart_with("carts/0", {}, "lost", run_s=2)

        assert "has lost the folders of carts/0" in cluster.warnings()["carts/0"]["state_lost"]
        cluster.forget(range(4))
        machine = cluster.sim.machines["carts/0"]
        machine.limit(0 if is_full else None)
        assert cluster.ask(["carts/0"], RecoverShards(may_be_empty=True)) == [("carts begins empty",)]
        cluster.run(1)
        machine.limit(None)
        cluster.settle()


@pytest.mark.parametrize("cause", [None, "restored"])
def test_an_older_folder_does_not_serve_a_shard_that_has_moved_on(cause):
    with settled(1, 1) as cluster:
        old = cluster.sim.machines["carts/0"].copy()
        cluster.resize(2)
        moved = [shard for shard, row in enumerate(cluster.holders()) if 1 in row]
        cluster.run(0.5)
        cluster.forget(set(range(4)) - set(moved))
        cluster.restart_with("carts/0", old, cause, run_s=1)

        assert_settles_in_place(cluster, 2)


@pytest.mark.parametrize("do_they_return", [False, True])
def test_shards_go_on_from_one_copy_when_their_majority_is_gone(do_they_return):
    with settled(3, 3, shards=2) as cluster:
        cluster.is_writing = False
        cluster.run(0.3)
        for name in ("carts/0", "carts/1"):
            cluster.kill(name)
            if not do_they_return:
                cluster.put_back(name, {}, "lost")
                cluster.start(name)
        cluster.run(2)

        (lines,) = cluster.ask(["carts/2"], RecoverShards())
        assert [line.partition(",")[0] for line in lines] == [
            f"shard {shard} goes on from the copy of carts/2" for shard in (0, 1)
        ]
        cluster.is_writing = True
        cluster.until_served()
        cluster.start("carts/0", "carts/1", run_s=1)
        cluster.settle()
        assert len(cluster.logged("copy_given_up")) == 4 * do_they_return


@pytest.mark.parametrize("file", ["snapshot", "journal", "copy"])
def test_a_damaged_copy_rejoins(file):
    with settled(3, 3, shards=1) as cluster:
        cluster.run(2)
        cluster.kill("carts/1")
        for (folder, name), content in cluster.sim.machines["carts/1"].files.items():
            if folder.endswith("@0") and name.startswith(file):
                place = len(content.rstrip(b"\0")) // 3
                content[place : place + 8] = b"damaged!"
        cluster.start("carts/1", run_s=3)
        cluster.settle()
        cluster.kill("carts/0")
        cluster.run(2)

        cluster.until_served()
        replaced = [node for node, _ in cluster.logged("copy_removed") + cluster.logged("copy_given_up")]
        if file == "snapshot":  # only the damaged blocks are repaired
            assert ({node for node, _ in cluster.logged("block_repaired")}, replaced) == ({"carts/1/shards/0"}, [])
        else:
            assert replaced == ["carts/1/shards/0"] or (file == "journal" and cluster.logged("journal_damaged"))


def test_a_lost_folder_rejoins_although_nothing_is_written():
    with settled(3, 3, shards=2, write_s=0) as cluster:
        cluster.restart_with("carts/1", {}, run_s=0.5)
        assert_settles_in_place(cluster, 3)


@pytest.mark.parametrize("is_asked", [True, False])
@pytest.mark.extra
def test_a_dead_process_can_be_removed_with_or_without_asking(is_asked):
    with settled(4, 3, shards=2) as cluster:
        cluster.kill("carts/3")
        if is_asked:
            assert cluster.resize(3).word == "yes"
        else:
            cluster.remove("carts/3")
        cluster.run(0.2)
        assert_settles_in_place(cluster, 3)


@pytest.mark.extra
def test_a_shard_moves_although_more_entries_are_in_flight_than_a_learner_may_lack():
    with Cluster(1, 1, shards=2, write_s=0.0005, knobs=Knobs(latency_ns=25_000_000, sync_ns=100_000)) as cluster:
        cluster.snapshot_bytes = 1 << 20
        cluster.settle()
        cluster.add("carts/1")

        cluster.until(lambda: cluster.holders() == places(cluster, 2), 4)


def test_a_copy_that_is_created_again_is_another_member():
    with settled(1, 1, shards=2, write_s=0) as cluster:
        cluster.resize(2)
        for message in [LetGo(going=("carts/1",)), Welcome(coming=("carts/1",))] * 2:
            cluster.agree(message)

        members = [fields["member"] for _, fields in cluster.logged("copy_created")]
        assert len(set(members)) == len(members) == 7


def restart(cluster, name):
    assert cluster.agree(StepAside(), [name]).word == "yes"
    cluster.kill(name)
    cluster.start(name, run_s=0.5)
    assert cluster.agree(Welcome(coming=(name,))).word == "yes"


def test_new_code_leads_only_when_a_majority_runs_it_and_no_shard_pauses():
    with settled(3, 3) as cluster:
        cluster.version = 2
        restart(cluster, "carts/0")
        cluster.run(1)
        assert {version for _, _, version in cluster.served} == {1}

        restart(cluster, "carts/1")
        restart(cluster, "carts/2")
        cluster.settle()
        assert set(cluster.written.values()) == {2}
        assert cluster.longest_pause_s() < 0.25


@pytest.mark.extra
def test_a_restart_that_would_cost_a_majority_is_refused():
    with settled(3, 3) as cluster:
        cluster.kill("carts/2")

        verdict = cluster.agree(StepAside(), ["carts/0"])
        assert verdict.word == "no"
        assert "carts/2 is missing" in verdict.text

        cluster.start("carts/2")  # the next command waits anew, until carts/0 has heard of it
        assert cluster.agree(StepAside(), ["carts/0"]).word == "yes"


@pytest.mark.parametrize(("before", "after"), [(1, 3), (3, 1)])
@pytest.mark.extra
def test_the_number_of_copies_changes(before, after):
    with settled(3, before) as cluster:
        cluster.copies = after
        for name in cluster.members:
            restart(cluster, name)
        assert_settles_in_place(cluster, 3)


def test_a_process_receives_one_snapshot_at_a_time():
    with settled(1, 1, shards=6, knobs=Knobs(sync_ns=5_000_000)) as cluster:
        cluster.run(3)
        cluster.resize(2)

        times = [at_ns for at_ns, _, _, event, _ in cluster.events if event == "snapshot_installed"]
        assert len(times) >= 3
        assert min(later - earlier for earlier, later in itertools.pairwise(times)) > 5_000_000


def test_the_status_has_leaders_copies_and_moves():
    with settled(3, 3, shards=3) as cluster:
        assert cluster.agree(MayGo(going=("carts/2",))).text.endswith("each shard is left with 2 of its 3 copies")
        cluster.kill("carts/2")
        cluster.run(1)

        (shards,) = cluster.ask(["carts/0"], DescribeShards())
        assert {each.leader for each in shards} == {"carts/0", "carts/1"}
        assert all((each.copies[2].process, each.copies[2].state) == ("carts/2", "down") for each in shards)
        assert all(each.copies[2].lag > 5 for each in shards)


def test_a_leader_steers_again_after_a_disk_was_full_only_between_two_checks():
    with settled(3, 3, shards=1) as cluster:
        cluster.run(1)
        (leader,) = [copy for name in cluster.members if (copy := cluster.copy(name, 0)).pilot]
        disk_space = leader.parts.disk_space
        disk_space.on_peer_full(leader.parts.roster.others[0].name)
        leader.pilot.steer()  # this decision leaves the full copy out
        assert not leader.pilot.is_steering

        disk_space._full_until_ns.clear()
        leader.pilot.check(leader.now_ns())

        assert leader.pilot.is_steering


@pytest.mark.parametrize("seed", [1])
@pytest.mark.extra
def test_no_answered_record_is_lost_in_faults_and_moves(seed):
    storm(seed)


@pytest.mark.parametrize("copies", [1, 3])
def test_each_group_is_founded_where_it_leads_and_gets_its_voters_at_once(copies):
    with settled(4, copies, write_s=0) as cluster:
        assert len(cluster.logged("copy_created")) == copies * cluster.shards
        assert len(cluster.logged("copies_change")) == (cluster.shards if copies > 1 else 0)
        assert not cluster.logged("transfer_begun")


@pytest.mark.parametrize("is_lost", [False, True])
def test_a_founding_begins_again_without_a_second_group_when_a_planned_process_restarts(is_lost):
    with Cluster(3, 1, shards=3, write_s=0) as cluster:
        while not (cluster.logged("copy_created") if is_lost else cluster.placement("carts/0") and _plan(cluster)):
            cluster.run(0.0002)
        name = next(node[:7] for node, _ in cluster.logged("copy_created")) if is_lost else "carts/1"
        genesis = cluster.placement("carts/0").file.memory.genesis
        cluster.kill(name)
        if is_lost:
            cluster.put_back(name, {})
        cluster.start(name)
        cluster.settle()

        assert cluster.placement("carts/0").file.memory.genesis != genesis
        assert cluster.holders() == places(cluster, 3)


def _plan(cluster):
    return cluster.placement("carts/0").census.reports[0].founders


def test_a_founder_that_begins_again_takes_no_copy_from_a_leader_of_the_old_founding():
    with Cluster(3, 3, shards=3, write_s=0, knobs=Knobs(sync_ns=20_000_000)) as cluster:
        while not cluster.logged("copies_change"):
            cluster.run(0.002)
        founder = cluster.placement("carts/0")
        founder._founder.undoes = True
        founder.reviews.note_change()

        cluster.settle(seconds=2.5)
