"""`ready` waits for the shards, and a save does without a minority."""

from __future__ import annotations

import asyncio
import shutil

import pytest
import typer

from tests.launchers.keeping import PATIENCE_S, Operator, story
from tests.launchers.test_state_shards import add, carts, restored, saved
from zactor.cli.commands.save import save
from zactor.launchers.backup import coordinator
from zactor.launchers.backup.minorities import needed
from zactor.live.home.folders import Late
from zactor.live.process import NodeProcess
from zactor.topology.read import read

pytestmark = [pytest.mark.platform, pytest.mark.costly]

THREE = carts(copies=3, shards=1)


async def save_without(operator: Operator, *silent: str) -> None:
    use_image = NodeProcess.use_image

    def answer(process, step) -> None:
        if process._assignment.process not in silent:
            use_image(process, step)

    file = operator.folder / "t.yaml"
    file.write_text(operator.text(THREE))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(NodeProcess, "use_image", answer)
        patch.setattr(coordinator, "PATIENCE_S", (0.3,))
        await asyncio.to_thread(save, operator.folder / "saved", str(file))


@story
async def test_a_copy_can_stop_as_soon_as_the_first_up_is_ready(operator: Operator) -> None:
    await operator.up(THREE)
    await operator.launcher.run.stop_nodes(["carts/0"], "a test", PATIENCE_S)

    assert await add(operator, "carts:ada") == 1


@story
async def test_a_save_does_without_a_silent_minority_and_not_without_a_majority(operator: Operator) -> None:
    await operator.up(THREE)
    await operator.launcher.run.degraded()
    assert await add(operator, "carts:ada") == 1
    with pytest.raises(Late, match="carts/0: it does not answer"):
        await save_without(operator, "carts/0", "carts/1")

    await save_without(operator, "carts/0")

    assert not (operator.folder / "saved/state/carts/0").exists()
    assert await add(operator, "carts:ada") == 2
    await restored(operator, THREE)
    assert await add(operator, "carts:ada") == 2


@story
async def test_a_save_does_without_a_lost_folder_unless_another_copy_is_damaged(operator: Operator) -> None:
    await operator.up(THREE)
    await add(operator, "carts:ada")
    await operator.down()
    shutil.rmtree(operator.home.state / "carts/2")
    await saved(operator, THREE)

    for journal in (operator.home.state / "carts/1").rglob("journal.*"):
        journal.unlink()

    with pytest.raises(typer.Exit):
        await saved(operator, THREE)


@pytest.mark.parametrize(
    ("keys", "spared"),
    [
        ("kind: raft.peer, replicas: 5, links: {peers: box}, settings: {machine: kv.store}", 2),
        ("kind: paxos.peer, replicas: 4, links: {peers: box}, settings: {machine: kv.store}", 1),
        ("kind: paxos.peer, replicas: 3, links: {peers: box}, settings: {machine: kv.store, phase1: 3, phase2: 1}", 0),
        ("kind: files.server, replicas: 5", 0),
    ],
)
def test_only_a_minority_of_a_group_with_majorities_is_spared(tmp_path, keys: str, spared: int) -> None:
    topology = read(f"name: t\nnodes:\n  box: {{{keys}}}\n", tmp_path / "t.yaml")
    names = topology.nodes["box"].instances()

    assert needed(topology, names[:spared]) == []
    assert needed(topology, names[: spared + 1]) == names[: spared + 1]
