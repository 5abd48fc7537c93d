"""A metadata leader surveys its file servers, and follows a topology that adds or removes some."""

# ruff: noqa: F811 - parameters name the imported fixtures

from __future__ import annotations

import pytest

from nodes.files import operations as op
from nodes.files.messages import Superseded, Survey, WrongVolume, chunk_id
from nodes.files.metaserver.leadership import UNLINKED
from tests.nodes.files.scripted_servers import (
    SECOND,
    SERVERS,
    A,
    B,
    C,
    Group,
    group,  # noqa: F401 - a fixture
)
from zactor.errors import Refused
from zactor.message import encode
from zactor.replication.members.resizing import LetGo, MayGo, ResizeVerdict, Welcome
from zactor.replication.messages import Query

pytestmark = pytest.mark.costly


def test_a_survey_tells_a_server_what_the_leader_knows_and_an_idle_leader_writes_nothing(group) -> None:
    superblock = group.leader.namespace.superblock
    applied, events = group.leader.applied, group.virtual.events

    group.run(3)

    assert group.virtual.events - events < 500

    first, *_, last = group.requests(B)
    assert (first.volume, first.fence, first.store, first.lacking) == (superblock.volume, superblock.fence, 0, None)
    assert (last.store, last.lacking, last.index, last.since_ns) == (2, 0, applied, first.since_ns)
    assert (group.leader.applied, group.warnings()) == (applied, [])
    assert (group.ask(Welcome(coming=(A,))).word, group.run(0.1).leader.applied) == ("yes", applied)
    group.put("/a")
    assert len(group.run(0.1).events("snapshot_taken")) == len(group.events("namespace_opened")) == 1
    assert superblock.volume != Group(seed=2).elect().leader.namespace.superblock.volume


def test_a_slow_server_has_one_survey_at_a_time_and_more_time_after_its_first(group) -> None:
    group.delays[A, Survey] = 2.5
    group.put("/a")
    group.stores[A].held[chunk_id(1_000, 0)] = (1, 1)

    group.run(4.5)

    assert (len(group.requests(A)), len(group.requests(B)), group.warnings()) == (3, 5, [])


def test_a_new_leader_judges_no_server_before_the_namespace_has_all_first_reports() -> None:
    group = Group().elect()
    silent, _ = group.put("/a").servers
    group.delays[silent, Survey] = 0.3
    group.restart("metadata/0")
    group.elect()
    assert group.leader.status() == "files: 1, puts in progress: 0, servers: 2 of 3"
    assert op.decode_answer(group.ask(Query(body=encode(op.GetStat("/"))))).kind == "folder"
    assert op.decode_answer(group.ask(Query(body=encode(op.GetProblems()), level="eventual"))).names == 1

    group.virtual.run(seconds=1, until=lambda: group.leader.may_go(MayGo(going=(C,))).word != "pass")

    assert [each.is_up for each in group.leader.namespace.servers.table] == [True] * 3


def test_a_leader_answers_about_its_servers_while_a_later_report_waits_for_its_commit() -> None:
    group = Group(2, survey_every=SECOND // 10, election_timeout=SECOND).elect().run(0.2)
    group.virtual.pause(*group.followers)
    group.stores[A].room -= 1

    group.run(0.2)

    assert group.leader.namespace.servers.record(A).room != group.stores[A].room
    assert (group.states(), group.ask(MayGo(going=(A,))).word) == (dict.fromkeys(SERVERS, "up"), "yes")


def test_a_leader_without_file_servers_waits_for_no_survey() -> None:
    group = Group(linked=()).elect()

    assert group.leader.is_serving
    assert group.do(op.MakeFolder("/a")) == op.Done()


def test_a_leader_serves_on_when_servers_fail_while_another_has_not_answered_yet() -> None:
    group = Group()
    group.delays[C, Survey] = 0.9
    group.elect()
    group.refusals[A, Survey] = WrongVolume("it is another")
    group.restart(A, 0.01)
    group.run(0.02)
    assert (group.events("server_refused") != [], group.leader.is_serving) == (True, True)

    group.relink(servers=(B, C))

    assert group.leader.is_serving


@pytest.mark.parametrize(
    ("refusal", "state", "event", "is_outdated"),
    [
        (Refused("it is busy"), "away", "server_lost", False),
        (WrongVolume("it is another"), "lost", "server_refused", False),
        (Superseded("it knows more"), "lost", "server_refused", True),
    ],
)
def test_a_server_that_refuses_is_out_of_service_until_it_answers(group, refusal, state, event, is_outdated) -> None:
    group.refusals[A, Survey] = refusal
    group.run(1)
    assert (group.states()[A], group.warnings(), group.leader.is_outdated) == (state, [event], is_outdated)
    assert ("state_outdated" in group.leader.early_warnings(frozenset())) == is_outdated

    group.refusals.clear()
    group.run(1)

    assert (group.states()[A], group.leader.early_warnings(frozenset())) == ("up", {})


def test_a_server_that_shows_the_folder_of_another_is_refused(group) -> None:
    group.stores[C].store = group.stores[A].store

    assert group.run(1).warnings() == ["store_replaced", "server_refused"]


def test_puts_wait_shortly_for_a_stopped_server_and_one_that_is_back_is_surveyed_at_once(group) -> None:
    group.virtual.processes[A].kernel.life.stop(A)
    group.virtual.kill(B)
    group.run(4.2)
    assert (group.states(), group.leader.ended) == ({A: "lost", B: "away", C: "up"}, {A})

    group.restart(B)
    group.run(0.1)

    assert group.states()[B] == "up"


def test_the_status_counts_servers_and_chunks_that_lack_copies(group) -> None:
    first, second = group.put("/a").servers
    lines = []
    for name in (first, second):
        group.virtual.kill(name)
        lines.append(group.run(0.02).leader.status())

    assert lines == [
        "files: 1, puts in progress: 0, servers: 2 of 3, 1 chunks lack copies",
        "1 chunks out of reach; files: 1, puts in progress: 0, servers: 1 of 3, too few for 2 copies",
    ]


def test_a_leader_follows_its_link_and_ignores_the_late_answer_of_a_removed_server() -> None:
    group = Group(linked=(A, B)).elect()
    group.put("/a")
    group.do(op.Drain(B))
    group.delays[A, Survey] = 0.5
    group.run(1.1)
    surveys = len(group.requests(B))

    group.relink(servers=(B, C))
    assert (group.states(), len(group.requests(B))) == ({A: "lost", B: "up", C: "up"}, surveys)
    group.run(0.6)

    assert (group.states()[A], group.warnings()) == ("lost", ["server_lost"])
    assert (group.losses(), group.leader.namespace.servers.record(B).is_leaving) == ([(A, UNLINKED)], True)


def test_a_new_leader_loses_the_servers_that_are_not_linked_and_waits_for_no_removed_one(group) -> None:
    group.linked = (A, B)
    group.delays[B, Survey] = 0.9
    group.restart("metadata/0")
    group.elect()
    assert (group.losses(), group.leader.is_serving) == ([(C, UNLINKED)], False)

    group.relink(servers=(A,))

    assert group.leader.is_serving


def test_up_gets_the_worse_verdict_and_a_welcome_asks_only_servers_that_are_not_up(group) -> None:
    first, second = group.put("/a").servers
    assert group.ask(MayGo(going=(first, second), coming=("metadata/1",))).word == "no"
    assert group.ask(MayGo(going=(first, second), coming=("store/3",))) == ResizeVerdict("yes")
    assert group.ask(MayGo(going=(first, second, "other"))).text.count("other") == 0
    assert group.ask(MayGo(going=(first, second, "metadata/0"))) == group.ask(MayGo(going=("metadata/0",)))
    assert group.ask(LetGo(going=(first, "other"))) == ResizeVerdict("wait", f"draining {first}")

    group.refusals[second, Survey] = Refused("it is busy")
    group.run(1)
    group.asked.clear()
    verdict = group.ask(Welcome(coming=(first, second, "other")))
    group.run(0.02)

    assert verdict.text == f"{first} takes no files yet, {second} takes no files yet (it is busy)"
    assert [name for name, message in group.asked if isinstance(message, Survey)] == [second]


def test_a_refusal_to_up_does_not_tell_of_the_progress_of_the_replicas() -> None:
    group = Group(3).elect()
    first, second = group.put("/a").servers
    group.refusals = {(name, Survey): WrongVolume("it is another") for name in (first, second)}
    group.run(1).do(op.Drain(first))

    verdict = group.ask(LetGo(going=(first, group.followers[0])))

    assert (verdict.word, verdict.text) == ("no", group.ask(LetGo(going=(first,))).text)


def test_a_new_leader_decides_about_other_nodes_before_it_knows_its_servers() -> None:
    group = Group()
    group.delays[C, Survey] = 0.9
    group.elect()

    assert [group.ask(kind(going=("other",))).word for kind in (MayGo, LetGo)] == ["yes", "yes"]
    assert [group.ask(Welcome(coming=(name,))).word for name in ("other", A)] == ["yes", "pass"]
