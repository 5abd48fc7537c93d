"""What a file server says of itself: of its settings, of its room, and of a folder that is not complete."""

from __future__ import annotations

import pytest

from nodes.files.chunkserver.actor import SEGMENT_SIZE, FileServer
from nodes.files.chunkserver.segments import OVERHEAD, RECORD_SIZE_MAX, SEGMENT_SIZE_MAX
from nodes.files.chunkserver.segmentstore import FREE_TO_MERGE
from nodes.files.chunkserver.space import LARGE_DISK_SIZE, ROOM_AGAIN
from nodes.files.messages import BLOCK_SIZE, OVERDRAFT_MAX, NoRoom, Survey, WrongVolume
from tests.nodes.files.servers import VOLUME
from tests.nodes.files.watched import A, B, WatchedStage
from zactor.actor import NodeConfig
from zactor.storage.setbacks import SETBACK
from zactor.topology.facts import idle_settings
from zactor.world import Write

LARGE = bytes(BLOCK_SIZE + 1)


def node(**settings: int) -> NodeConfig:
    return NodeConfig(
        "store", {"capacity": 10 << 30, "segment_size": SEGMENT_SIZE, "scrub_every": 0} | settings, {}, {}
    )


def warnings(stage: WatchedStage, name: str = A) -> dict[str, str]:
    return stage.server(name).early_warnings(frozenset())


def trouble(stage: WatchedStage, name: str = A) -> str:
    """Return what the server's status has behind its size."""
    return stage.server(name).status().partition(" of 10GiB")[2]


# --- settings
@pytest.mark.parametrize(
    ("name", "least", "most"), [("segment_size", RECORD_SIZE_MAX, SEGMENT_SIZE_MAX), ("capacity", 0, (1 << 63) - 1)]
)
def test_a_setting_is_refused_just_beyond_its_limits(name, least, most) -> None:
    values = (least - 1, least, most, most + 1)

    refused = [list(dict(FileServer.check_config(node(**{name: value})))) for value in values]

    assert refused == [[name], [], [], [name]]


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({}, ""),
        ({"capacity": BLOCK_SIZE - 1}, "is too small for almost any file"),
        ({"capacity": BLOCK_SIZE}, ""),
        ({"capacity": 64 << 20, "segment_size": 1 << 20}, ""),
        ({"capacity": 64 << 20, "segment_size": (1 << 20) + 1}, "a segment has at most 1MiB"),
        ({"capacity": 1 << 20, "segment_size": 1 << 20}, "a segment has at most 256KiB"),
        ({"scrub_every": 10**9 - 1}, "without a pause"),
        ({"scrub_every": 10**9}, ""),
    ],
)
def test_a_setting_that_cannot_work_as_meant_gets_a_warning(settings, expected) -> None:
    found = list(idle_settings(FileServer, node(**settings)))

    assert [expected in each for each in found] == ([True] if expected else [])


# --- room
def test_the_room_on_a_small_disk_leaves_enough_to_rewrite_the_fullest_segment() -> None:
    stage = WatchedStage(segment_size=RECORD_SIZE_MAX)
    stage.fill(bytes(40_000), bytes(50_000), LARGE)

    for free, room in ((FREE_TO_MERGE + 50_000 + OVERHEAD + 7, 7), (100, 0)):
        stage.leave_free(free)
        assert stage.survey(A).room == room


def test_the_room_on_a_large_disk_leaves_enough_for_the_overdraft_of_joins() -> None:
    stage = WatchedStage()

    for free, kept in ((LARGE_DISK_SIZE - 1, 0), (LARGE_DISK_SIZE, OVERDRAFT_MAX)):
        stage.leave_free(free)
        assert stage.survey(A).room == free - kept


def test_heads_and_dropped_chunks_take_from_the_room_only_beyond_a_64th_of_the_capacity() -> None:
    stage = WatchedStage(capacity=640_000)
    _, _, large, small = stage.fill(bytes(30_000), LARGE, LARGE, bytes(20_000))
    assert stage.survey(A).room == 640_000 - 50_000 - 2 * len(LARGE)

    stage.drop(A, large, small)

    excess = 20_000 + 3 * OVERHEAD - 640_000 // 64
    assert stage.survey(A).room == 640_000 - 30_000 - len(LARGE) - excess


def test_a_full_disk_offers_no_room_and_warns_until_enough_is_free_again() -> None:
    stage = WatchedStage()
    stage.leave_free(0)
    with pytest.raises(NoRoom):
        stage.fill(LARGE)

    stage.leave_free(ROOM_AGAIN - 1)
    assert (stage.survey(A).room, trouble(stage)) == (0, ", full")
    assert warnings(stage) == {"capacity_nearly_used": "0B of 10GiB are used; its disk is full: free some space"}
    stage.leave_free(ROOM_AGAIN)
    assert (stage.survey(A).room, trouble(stage), warnings(stage)) == (ROOM_AGAIN, "", {})


def test_a_server_warns_from_nine_tenths_of_its_capacity_on() -> None:
    stage = WatchedStage(capacity=1_000)
    stage.fill(bytes(899))
    assert warnings(stage) == {}

    stage.store(b"x", [A])

    assert "raise `capacity`" in warnings(stage)["capacity_nearly_used"]


# --- the folder
def test_a_survey_writes_only_if_it_brings_a_higher_fence() -> None:
    stage = WatchedStage()
    writes = []
    for fence in (0, 5, 5, 6):
        stage.ask(A, Survey(volume=VOLUME, fence=fence))
        writes.append(len(stage.done(Write)))

    assert writes == [0, 2, 2, 4]


def test_a_server_warns_of_another_volume_until_its_own_returns_and_of_a_swapped_folder_at_once() -> None:
    stage = WatchedStage(2)
    with pytest.raises(WrongVolume) as refusal:
        stage.survey(A, VOLUME + 1)
    assert warnings(stage) == {"state_lost": str(refusal.value)}
    stage.survey(A)
    assert warnings(stage) == {}

    stage.disk.files[B, "volume"] = stage.disk.files[A, "volume"].copy()
    stage.reboot(B)

    assert warnings(stage, B)["state_lost"].startswith(f"the disk of {B} is that of {A}")
    assert trouble(stage, B) == f", out of service: its folder is that of {A}"


@pytest.mark.parametrize(("has_chunks", "warning"), [(False, "state_lost"), (True, "state_outdated")])
def test_a_folder_that_the_leader_does_not_know_is_lost_if_empty_and_else_takes_the_known_number(has_chunks, warning):
    stage = WatchedStage()
    own = stage.survey(A).store
    stage.fill(*[b"x"] * has_chunks)

    stage.ask(A, Survey(volume=VOLUME, store=own + 1))

    assert (list(warnings(stage)), trouble(stage)) == ([warning], ", its folder is being checked")
    stage.lose_power(A)
    stage.restart(A)
    assert stage.survey(A).store == own + has_chunks


def test_a_setback_lasts_over_restarts_until_a_later_survey_misses_nothing() -> None:
    stage = WatchedStage()
    stage.ask(A, Survey(volume=VOLUME, lacking=0))
    stage.disk.files[A, SETBACK] = bytearray(b'{"cause": "lost", "wall_ns": 1}')
    for _ in range(2):
        stage.reboot()
        assert [stage.ask(A, Survey(volume=VOLUME, lacking=count)).is_behind for count in (0, 3)] == [True, True]
    assert (trouble(stage), warnings(stage)["state_lost"][:17]) == (", 3 missing", "it lacks 3 chunks")

    stage.ask(A, Survey(volume=VOLUME, lacking=0))

    assert (trouble(stage), warnings(stage), len(stage.events("folder_complete"))) == ("", {}, 1)
    stage.reboot()
    assert not stage.survey(A).is_behind


def test_a_folder_counts_as_outdated_only_if_it_lacks_more_than_its_damaged_chunks() -> None:
    stage = WatchedStage()
    stage.damage(b"small")
    found = []
    for lacking in (1, 2, 0):
        stage.ask(A, Survey(volume=VOLUME, lacking=lacking))
        found.append(list(warnings(stage)))

    assert found == [["chunks_missing"], ["state_outdated"], []]
