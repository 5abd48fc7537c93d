"""A peer leaves no change of its files half done when the operator stops waiting, or stops the peer."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from nodes.paxos import messages as paxos
from nodes.raft import messages as raft
from tests.nodes.kv.cluster import KINDS, Town
from zactor.errors import AskTimeout, Refused
from zactor.replication import LogFiles
from zactor.replication.guards.lending import LendState, ReadLoan
from zactor.replication.members.identity_file import IdentityFile
from zactor.replication.messages import Recover
from zactor.storage.disk import Disk
from zactor.testing.faults import Simulated

pytestmark = pytest.mark.costly

PATIENCE_S = 5.0
SNAPSHOT_STEPS = [(Disk, "sync_folder"), (LogFiles, "_carry"), (LogFiles, "write_snapshot")]


@pytest.fixture(params=KINDS)
def kind(request: pytest.FixtureRequest) -> type:
    return KINDS[request.param]


@pytest.fixture
def stage() -> Iterator[Simulated]:
    with Simulated(1) as stage:
        yield stage


def outlast_the_operator(patch: pytest.MonkeyPatch, peer: Any, owner: type, method: str, *, is_done: bool) -> None:
    """Let the next call of a method take too long. If `is_done`, the time passes after the method's work."""
    original = getattr(owner, method)

    async def slow(*values: Any, **named: Any) -> None:
        patch.setattr(owner, method, original)
        if is_done:
            await original(*values, **named)
        await peer.sleep(PATIENCE_S + 0.1)
        if not is_done:
            await original(*values, **named)

    patch.setattr(owner, method, slow)


def take_snapshot(town: Town) -> int:
    messages = raft if town.kind is KINDS["raft"] else paxos
    return town.stage.ask("kv/0", messages.TakeSnapshotNow(), PATIENCE_S)


@pytest.mark.parametrize("is_done", [False, True], ids=["before", "after"])
@pytest.mark.parametrize(("owner", "method"), SNAPSHOT_STEPS, ids=[name for _, name in SNAPSHOT_STEPS])
def test_a_snapshot_goes_on_when_its_asker_gives_up(stage, kind, monkeypatch, owner, method, is_done) -> None:
    town = Town(stage, count=1, kind=kind)
    town.run(lambda kv: kv.put(b"key", b"before"))
    outlast_the_operator(monkeypatch, stage.actor("kv/0"), owner, method, is_done=is_done)

    with pytest.raises(AskTimeout):
        take_snapshot(town)
    stage.run(1.0)
    town.run(lambda kv: kv.put(b"key", b"after"))
    stage.power("kv/0")

    assert town.get(lambda kv: kv.get(b"key")).value == b"after"
    assert len(stage.logged("snapshot_taken")) == 1


def test_a_recovery_goes_on_when_its_asker_gives_up(stage, kind, monkeypatch) -> None:
    town = Town(stage, kind=kind)
    town.run(lambda kv: kv.put(b"key", b"before"))
    town.stores()
    for name in town.names[1:]:
        stage.launcher.stop(name)
    stage.run(3.0)
    outlast_the_operator(monkeypatch, stage.actor("kv/0"), IdentityFile, "remember", is_done=True)

    with pytest.raises(AskTimeout):
        stage.ask("kv/0", Recover(), PATIENCE_S)
    town.run(lambda kv: kv.put(b"other", b""))

    assert town.get(lambda kv: kv.get(b"key")).value == b"before"
    assert len(stage.logged("goes_on_alone")) == 1


def test_a_peer_that_is_stopped_within_a_switch_of_journals_leads_again(stage, kind, monkeypatch) -> None:
    town = Town(stage, count=1, kind=kind)
    town.run(lambda kv: kv.put(b"key", b"before"))
    peer = stage.actor("kv/0")
    outlast_the_operator(monkeypatch, peer, LogFiles, "_carry", is_done=True)
    peer._member_parts.snapshotter.rewrite()
    stage.until(lambda: peer._member_parts.log_files.is_half_switched)
    put = town.begin(lambda kv: kv.put(b"key", b"meanwhile"))
    stage.run(0.05)

    peer._cell.kernel.stopping.stop_nodes(["kv/0"], "the test wants that")
    stage.run(1.0)
    stage.kill("kv/0")

    put.result()
    assert town.get(lambda kv: kv.get(b"key")).value == b"meanwhile"


def test_a_loan_that_is_given_up_ends_the_loan_before_it_with_a_refusal(stage, kind, monkeypatch) -> None:
    Town(stage, count=1, kind=kind).run(lambda kv: kv.put(b"key", b""))
    first = stage.ask("kv/0", LendState())
    outlast_the_operator(monkeypatch, stage.actor("kv/0"), LogFiles, "read_stored", is_done=False)

    with pytest.raises(AskTimeout):
        stage.ask("kv/0", LendState(), PATIENCE_S)

    with pytest.raises(Refused, match="another command has asked for its state"):
        stage.ask("kv/0", ReadLoan(token=first.token))


def test_a_loan_that_is_refused_leaves_the_loan_before_it_whole(stage, kind, monkeypatch) -> None:
    town = Town(stage, count=1, kind=kind)
    town.run(lambda kv: kv.put(b"key", b""))
    first = stage.ask("kv/0", LendState())
    outlast_the_operator(monkeypatch, stage.actor("kv/0"), LogFiles, "write_snapshot", is_done=False)
    stage.actor("kv/0")._member_parts.snapshotter.rewrite()

    with pytest.raises(Refused, match="already taking"):
        stage.ask("kv/0", LendState())

    page = stage.ask("kv/0", ReadLoan(token=first.token))
    assert len(page.items) == 1 + first.stored_count + first.entry_count + first.present_count
