"""A metadata leader repeats the requests and proposals that have failed."""

# ruff: noqa: F811 - parameters name the imported fixtures

from __future__ import annotations

import pytest

from nodes.files import operations as op
from nodes.files.messages import CopyChunk, DropChunks, ListBucket, NoRoom, SetAside, chunk_id
from nodes.files.metaserver import leadership, sweeps
from nodes.files.metaserver.health import ASK_HEALTH
from tests.nodes.files.scripted_servers import (
    FULL,
    SECOND,
    SERVERS,
    A,
    B,
    C,
    Group,
    group,  # noqa: F401 - a fixture
    hold_back,
)
from zactor.errors import Refused
from zactor.replication.members.resizing import MayGo
from zactor.replication.messages import Query, Unavailable

pytestmark = pytest.mark.costly


@pytest.mark.parametrize(
    ("kind", "warnings"),
    [
        (None, {"chunk_never_given"}),
        (ListBucket, set()),
        (DropChunks, {"chunk_never_given", "drop_failed"}),
        (SetAside, {"chunk_never_given", "set_aside_failed"}),
    ],
)
def test_garbage_goes_under_the_fence_of_the_leader_also_after_a_request_has_failed(group, kind, warnings) -> None:
    dead = group.do(op.Create("/empty")).inode
    group.stores[A].held = {chunk_id(dead, 0): (1, 1), chunk_id(dead + 64, 0): (1, 1)}
    group.refusals[A, kind] = Refused("it is busy")
    group.run(2.1)
    assert set(group.warnings()) == warnings

    group.refusals.clear()
    group.run(2)

    assert group.stores[A].held == {}
    fences = {each.fence for removal in (DropChunks, SetAside) for each in group.requests(A, removal)}
    assert fences == {group.leader.namespace.superblock.fence}


@pytest.mark.parametrize("fails", [False, True])
def test_a_scan_goes_on_between_surveys_and_only_a_confirmed_copy_is_entered(monkeypatch, fails) -> None:
    monkeypatch.setattr(sweeps, "SWEEP_NAMES", 1)
    group = Group(repair_after=SECOND // 2).elect()
    for name in "abcd":
        group.do(op.Create(f"/{name}"))
    first, second = group.put("/z").servers
    (spare,) = {A, B, C} - {first, second}
    if fails:
        group.refusals[spare, CopyChunk] = NoRoom("it is full")
    group.virtual.kill(first)

    group.run(1.1)

    assert [[each.name for each in copy.sources] for copy in group.requests(spare, CopyChunk)] == [[second]]
    assert group.chunks("/z")[0].servers == ((first, second) if fails else (second, spare))
    assert ("copy_failed" in group.warnings()) == fails


def test_a_copy_that_a_full_log_could_not_take_is_entered_later() -> None:
    group = Group(repair_after=SECOND // 2).elect()
    first, _ = group.put("/a").servers
    disk = group.virtual.disk
    disk.capacity_bytes = sum(map(len, disk.files.values()))
    for store in group.stores.values():
        store.zone *= 40_000  # so the next reports use up the room that the journal has left
    group.virtual.kill(first)
    group.delays = {(name, CopyChunk): 0.1 for name in SERVERS}
    group.run(1.5)
    assert first in group.chunks("/a")[0].servers

    disk.capacity_bytes = 1 << 40
    group.run(1)

    assert first not in group.chunks("/a")[0].servers


def test_a_copy_gets_the_time_that_its_bytes_need_on_a_slow_path(monkeypatch) -> None:
    monkeypatch.setattr(leadership, "COPY_TIMEOUT_S", 0.1)
    group = Group(repair_after=SECOND // 2).elect()
    first, _ = group.put("/a", size=1 << 16).servers
    group.delays = {(name, CopyChunk): 0.7 for name in SERVERS}
    group.virtual.kill(first)

    group.run(2)

    assert (first in group.chunks("/a")[0].servers, group.events("copy_failed")) == (False, [])


def test_a_leader_whose_claim_has_failed_decides_nothing_and_claims_again(monkeypatch) -> None:
    with monkeypatch.context() as full:
        claims = hold_back(full, op.Lead, FULL)
        group = Group().run(1.5)
    assert (len(claims), group.asked, group.replica("metadata/0").status()[:6]) == (2, [], "leader")
    assert group.ask(MayGo(going=(A,)), "metadata/0").word == "pass"
    with pytest.raises(Unavailable):
        group.ask(Query(body=ASK_HEALTH), "metadata/0")

    assert group.run(1).states() == dict.fromkeys(SERVERS, "up")


@pytest.mark.parametrize(("failure", "count"), [(None, 1), (FULL, 3)])
def test_a_step_of_a_snapshot_is_proposed_again_only_after_a_failure_and_a_survey(group, monkeypatch, failure, count):
    group.put("/a")
    steps = hold_back(monkeypatch, op.ContinueSnapshots, failure)
    group.do(op.TakeSnapshot("/", "s"))
    group.put("/b")

    group.run(2)

    assert len(steps) == count
