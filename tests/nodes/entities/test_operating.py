"""A placement answers the commands of an operator, and notices folders that do not fit. In the simulator."""

from __future__ import annotations

import pytest
from msgspec.structs import astuple, replace

from nodes.entities import placement, placement_file, reviews
from nodes.entities.reports import GoOnAlone
from tests.nodes.entities.cluster import Cluster, settled
from zactor.replication.members.resizing import LetGo, MayGo, StepAside, Welcome
from zactor.stateful.entities.copies import DescribeShards, DrainProcesses, RecoverShards

pytestmark = pytest.mark.costly

FIRST, SECOND = ("carts/0",), ("carts/1",)
YES, WAIT = ("yes", ""), ("wait", "")


@pytest.fixture
def pair():
    """Two processes with one shard each."""
    with settled(2, 1, shards=2, write_s=0) as cluster:
        yield cluster


def answer(cluster, message, names=FIRST):
    return astuple(cluster.ask(names, message)[0])


def test_a_process_that_reads_its_copies_leaves_the_answers_about_its_own_node_to_others(monkeypatch):
    monkeypatch.setattr(placement.ShardPlacement, "enrol", lambda *_: None)
    with Cluster(2, 1, shards=1, write_s=0) as cluster:
        cluster.until(lambda: cluster.placement("carts/0"))
        assert cluster.warnings()["carts/0"] == {"starting": "it reads its copies"}
        for names, verdict in ((SECOND, ("pass", "it starts")), (("orders/1",), YES)):
            for message in (MayGo(going=names), LetGo(going=names), Welcome(coming=names)):
                assert answer(cluster, message) == verdict
        assert answer(cluster, DrainProcesses(going=SECOND)) == ("pass", "it starts")
        assert answer(cluster, StepAside()) == YES
        assert "still loading its shards" in str(cluster.ask(FIRST, DescribeShards()))
        assert "is busy in" in str(cluster.ask(FIRST, GoOnAlone(shard=0, lineage=(1,))))
        starting = cluster.placement("carts/0")
        assert (starting.status(), starting.beginning) == ("reads its copies", "in progress")
        cluster.run(1)
        assert cluster.warnings()["carts/0"] == {"state_outdated": "it reads its copies"}


def test_a_drain_outlasts_a_restart_and_ends_with_a_welcome(pair):
    drain, question = DrainProcesses(going=SECOND), DrainProcesses(going=SECOND, only_asks=True)
    assert answer(pair, question) == ("no", "carts/1 was not drained")
    assert answer(pair, drain, SECOND) == ("pass", "it goes")
    assert answer(pair, drain) == WAIT
    pair.agree(drain, seconds=3)
    pair.restart("carts/0")

    assert (answer(pair, question), pair.holders()) == (YES, [{0}, {0}])
    assert list(pair.warnings()["carts/1"]) == ["drained"]
    assert answer(pair, MayGo(going=FIRST)) == ("no", "no process of carts would be left")
    pair.agree(Welcome(coming=SECOND), seconds=3)
    assert ({1} in pair.holders(), len(pair.logged("node_opened"))) == (True, 2)


def test_a_process_gets_its_copies_back_if_its_announced_removal_does_not_come(pair, monkeypatch):
    monkeypatch.setitem(reviews.PATIENCE_NS, "leaving", 2 * 10**9)
    first, second = pair.ask(pair.members, LetGo(going=SECOND))
    assert (first.text.startswith("1 of 2 shards are not done"), astuple(second)) == (True, WAIT)

    pair.run(1.5)
    assert pair.holders() == [{0}, {0}]
    pair.until(lambda: {1} in pair.holders(), 2)


def test_a_process_steps_aside_when_all_know_of_it_but_not_for_a_question_nor_without_a_majority():
    with settled(3, 3, shards=1, write_s=0) as cluster:
        reports = cluster.placement("carts/1").census.reports
        assert (answer(cluster, StepAside(only_asks=True)), reports[0].is_aside) == (YES, False)
        assert [answer(cluster, StepAside(), SECOND) for _ in range(2)] == [WAIT, YES]
        for names, is_aside in ((FIRST, True), (SECOND, False)):
            assert (answer(cluster, Welcome(coming=names), SECOND), reports[1].is_aside) == (YES, is_aside)
        cluster.kill("carts/2")
        cluster.run(0.5)

        refusal = "shard 0 would have no majority: carts/2 is missing; start it first"
        for message in (StepAside(only_asks=True), StepAside()):
            assert (answer(cluster, message), reports[0].is_aside) == (("wait", refusal), False)


def test_a_dry_recovery_changes_nothing(pair):
    assert pair.ask(FIRST, RecoverShards()) == [("each shard of carts has a majority; nothing to do",)]
    pair.kill("carts/1")
    pair.run(0.5)

    assert "You can start carts/1, restore a backup" in str(pair.ask(FIRST, RecoverShards()))
    assert pair.ask(FIRST, RecoverShards(may_be_empty=True, is_dry=True)) == [("shard 1 begins empty in carts/0",)]
    assert pair.holders() == [{0}, {1}]


def test_lost_folders_are_given_up_only_on_request_and_with_all_processes_also_after_a_restart(pair):
    for name in pair.members:
        pair.kill(name)
        pair.put_back(name, {}, "lost")
    pair.restart("carts/0")
    assert "waits for carts/1" in str(pair.ask(FIRST, RecoverShards(may_be_empty=True)))
    assert (answer(pair, StepAside()), pair.placement("carts/0").beginning) == (YES, "held up")
    pair.restart("carts/0")
    pair.restart("carts/1")

    assert "has lost the folders of carts/0, carts/1" in str(pair.ask(FIRST, RecoverShards()))


@pytest.mark.parametrize(("fields", "text"), [({"shards": 3}, "3 shards, not 2"), ({"genesis": 5}, "different nodes")])
def test_a_process_with_the_folder_of_another_node_is_named(pair, fields, text):
    other = pair.placement("carts/1")
    other.file.memory = replace(other.file.memory, **fields)

    pair.ask(FIRST, DescribeShards())

    assert text in pair.warnings()["carts/0"]["wrong_folder"]


@pytest.mark.parametrize("count", [1, 2])
def test_a_damaged_file_of_a_placement_is_rebuilt_and_a_missing_shard_stays_missing(count):
    with settled(count, 1, shards=1, write_s=0) as cluster:
        cluster.kill("carts/0")
        machine = cluster.sim.machines["carts/0"]
        machine.put_back({key: each for key, each in machine.copy().items() if key[1] == placement_file.MEMORY})
        machine.files["carts/0/@shards", placement_file.MEMORY][-1] ^= 1

        cluster.restart("carts/0")

        assert cluster.warnings()["carts/0"].keys() == {"quorum_lost", "state_lost"}
