"""How a member judges a slow disk, a flawed folder, another name and its settings, and shows a verdict."""

from __future__ import annotations

import pytest

from zactor.actor import NodeConfig
from zactor.replication.log.diskpace import STALLED_NS, DiskPace
from zactor.replication.members.doubts import doubt_of
from zactor.replication.members.identity import PeerIdentity, renamed
from zactor.replication.members.idle_settings import idle_settings_of_member
from zactor.replication.members.resizing import ResizeVerdict, decide
from zactor.storage.length import EndDoubt


def test_a_wait_for_the_disk_is_usual_during_a_save_and_shortly_after_unless_others_are_faster():
    pace = DiskPace()
    pace.on_quorum(0)
    pace.end(0, has_more=True, is_electing=False)
    assert pace.is_usual(STALLED_NS)
    pace.end(10, has_more=False, is_electing=False)
    assert [pace.is_usual(now_ns) for now_ns in (49, 50)] == [True, False]

    pace.begin(50)
    pace.on_quorum(50)
    pace.should_hand_over(STALLED_NS, STALLED_NS)

    assert not pace.is_usual(STALLED_NS)


@pytest.mark.parametrize(
    ("end", "flaw"), [(EndDoubt.TORN, "its folder is out of date"), (EndDoubt.LOST, "its journal has lost its end")]
)
def test_an_older_folder_outweighs_a_torn_end_but_not_a_lost_one(end, flaw):
    me = PeerIdentity(1, {"a": 1}, is_older=True)

    assert doubt_of("a", me, {"b": None}, "ab", bool, end).because == f"{flaw}, and it waits for b or a leader"


def test_a_member_is_renamed_only_to_the_one_node_that_there_is_and_keeps_its_number():
    assert [renamed("kv/1", ["kv/1"], now) for now in (["db/1"], ["db/1", "other"], [])] == ["db/1", "kv/1", "kv/1"]
    assert [renamed("kv/1", first, ["db/1"]) for first in ([], ["kv/1", "other"])] == ["kv/1", "kv/1"]


def node(name: str, links: dict[str, tuple[str, ...]], *others: NodeConfig, count: int = 1, **settings) -> NodeConfig:
    usual = {"heartbeat": 10**9, "election_timeout": 3 * 10**9, "snapshot_bytes": 4096, "keep_bytes": 0}
    instances = (name, *[f"{name}/{number}" for number in range(1, count)])
    return NodeConfig(name, usual | settings, links, {"peers": others}, instances)


LEARNS = {"acceptors": ("c",)}


@pytest.mark.parametrize(
    ("placed", "said"),
    [
        (node("a", {}, node("a", {}), NodeConfig("b", {}, {}, {})), ""),
        (node("a", {}, keep_bytes=-1), "its keep_bytes of -1 has no effect"),
        (node("a", {}, snapshot_bytes=4095), "its snapshot_bytes of"),
        (node("a", {}, lease=3 * 10**9), ""),
        (node("a", {}, lease=3 * 10**9 - 1), "its lease of"),
        (node("a", {}, election_timeout=30 * 10**9 - 1), ""),
        (node("a", {}, node("b", {"peers": ("a",)}, machine="m")), ""),
        (node("a", {}, node("b", {"peers": ("a",)}, machine="m"), election_timeout=3 * 10**9 - 1), "its election_"),
        (node("a", {}, election_timeout=30 * 10**9), "its election_timeout of 30s is so long"),
        (node("a", LEARNS, node("b", {}, machine="m"), count=2, machine="m"), ""),
        (node("a", LEARNS, node("b", {}, machine="m")), "it links to b, which does not link back"),
        (node("a", LEARNS, node("b", {}), machine="m"), "it links to b, which does not link back"),
        (node("a", {}, node("b", {"peers": ("a",)}, heartbeat=2 * 10**9)), ""),
    ],
)
def test_only_a_setting_that_cannot_be_wanted_is_named(placed, said):
    assert [each[: len(said)] for each in idle_settings_of_member(placed)] == ([said] if said else [])


def test_each_text_of_a_verdict_is_shown_once_with_its_first_actor() -> None:
    texts = {"a/0": "", "a/1": "slow", "a/2": "full", "a/3": "slow"}

    verdict = decide({name: ResizeVerdict("wait", text) for name, text in texts.items()})

    assert verdict.word == "wait"
    assert sorted(verdict.text.split("; ")) == ["a/1: slow", "a/2: full"]
