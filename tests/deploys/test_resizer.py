"""`up` asks a kind before its actors go."""

from __future__ import annotations

import pytest

from tests.launchers.keeping import Operator, kinds, story
from zactor.cli.commands.save import restore, save
from zactor.errors import UserError
from zactor.launchers.state.memory import read_memory
from zactor.replication.members.resizing import ResizeVerdict, decide

pytestmark = pytest.mark.costly


def shards(count: int) -> dict:
    return {"shard": ("Shard", {"replicas": count})}


def heard() -> list[str]:
    said = [" ".join(each).replace("shard/", "") for each in kinds.Shard.heard]
    kinds.Shard.heard.clear()
    return said


def test_one_no_refuses_and_each_node_needs_one_yes() -> None:
    yes, no, wait, other = (ResizeVerdict(word, word) for word in ("yes", "no", "wait", "pass"))

    assert decide({"a/0": yes, "a/1": other}) == ResizeVerdict("yes", "a/0: yes")
    assert decide({"a/0": yes, "a/1": wait}).word == "wait"
    assert decide({"a/0": wait, "a/1": no}) == ResizeVerdict("no", "a/1: no")
    assert decide({"a/0": yes, "b/0": other, "b/1": other}) == ResizeVerdict("pass", "b/0: pass")


@story
async def test_replicas_come_and_go_while_the_others_follow_without_a_restart(operator: Operator) -> None:
    await operator.up(shards(2))

    await operator.up(shards(3))
    assert operator.said == ["+ shard/2", "= shard: links.peers gets shard/2"]
    assert heard() == ["Welcome 2 | 1 2"]
    kinds.Shard.script["LetGo"] = [ResizeVerdict("wait", "2 left"), ResizeVerdict("yes")]
    await operator.up(shards(1))

    assert heard() == ["MayGo 1 2 | 1 2", "LetGo 1 2 | 1 2"]
    assert operator.incarnation("shard/0") == 1
    assert list(operator.launcher.run.nodes) == ["shard/0"]


@story
async def test_a_refusal_changes_nothing_unless_the_state_is_discarded(operator: Operator) -> None:
    await operator.up(shards(2))
    kinds.Shard.script["MayGo"] = [ResizeVerdict("no", "it has the last copy")]

    with pytest.raises(UserError, match=r"(?s)refuses to remove shard/1.*the last copy.*--discard-state shard/1"):
        await operator.up(shards(1))
    assert await operator.add("shard/1") == 1

    await operator.up(shards(1), discard=["shard/1"])
    assert not (operator.home.state / "shard" / "1").exists()


@story
async def test_actors_that_are_not_let_go_run_on_and_are_welcomed_again(operator: Operator) -> None:
    await operator.up(shards(2))
    kinds.Shard.script["LetGo"] = [ResizeVerdict("no", "the others are full")]
    kinds.Shard.script["Welcome"] = [ResizeVerdict("no", "not now"), ResizeVerdict("yes")]

    assert "the others are full" in (await operator.up(shards(1)))["shard/1"]
    assert heard() == ["MayGo 1 | 1", "LetGo 1 | 1", "Welcome 1 | 1"]

    await operator.down()
    await operator.up(shards(2))
    assert heard() == ["Welcome 1 | 1"]
    assert read_memory(operator.home).leaving == ()


@story
async def test_actors_that_went_while_it_was_down_start_once_more_to_be_let_go(operator: Operator) -> None:
    await operator.up(shards(3))
    await operator.down()
    kinds.Shard.script["MayGo"] = [ResizeVerdict("no", "never")]
    with pytest.raises(UserError, match="never"):
        await operator.up(shards(1))
    kinds.Shard.script.clear()

    await operator.up(shards(1))

    assert heard() == ["MayGo 1 2 | 1 2", "LetGo 1 2 | 1 2"]
    assert list(operator.launcher.run.nodes) == ["shard/0"]
    await operator.down()
    await operator.up(shards(1))
    assert (heard(), operator.said) == ([], [])


@story
async def test_new_actors_join_before_the_old_ones_are_let_go(operator: Operator) -> None:
    def linked(name: str) -> dict:
        return {"shard": ("Shard", {"replicas": 1, "links": {"peers": name}}), name: "Filer"}

    await operator.up(linked("old"))

    await operator.up(linked("new"))

    assert heard() == ["MayGo old | old", "Welcome new | old new", "LetGo old | old new"]
    assert operator.incarnation("shard/0") == 1


@story
async def test_peers_of_a_save_that_the_file_lacks_are_let_go(operator: Operator) -> None:
    file = operator.folder / "t.yaml"
    await operator.up(shards(2))
    await operator.down()
    file.write_text(operator.text(shards(2)))
    save(operator.folder / "saved", str(file))
    file.write_text(operator.text(shards(1)))
    restore(operator.folder / "saved", str(file), yes=True)

    await operator.up(shards(1))

    assert heard() == ["MayGo 1 | 1", "LetGo 1 | 1"]


@story
async def test_a_group_is_not_renamed_and_made_smaller_at_once(operator: Operator) -> None:
    await operator.up(shards(2))

    with pytest.raises(UserError, match="cannot rename the node shard to part and remove its instances shard/1"):
        await operator.up({"part": ("Shard", {"replicas": 1, "was": "shard"})})
