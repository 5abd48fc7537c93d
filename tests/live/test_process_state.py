"""What a live process does with state folders, snapshots, and the files of its earlier incarnations."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import Mock

import pytest

from tests.launchers.story import instance
from tests.live.lone_process import (
    as_before,  # noqa: F401 - a fixture
    reports_of,
)
from tests.live.running import eventually_in_loop
from zactor.live.assignment import ProcessReport
from zactor.live.book import Book, BookEntry
from zactor.live.process import NodeProcess
from zactor.live.state.cow_snapshot import ImageStep
from zactor.live.state.stamps import Expected, StateMissing
from zactor.storage.statefolder import STATE_NOTE, durable_folder
from zactor.world import Append, Listen

pytestmark = pytest.mark.live

LOST = Expected("lost", stamp=1)


def nothing(_process: NodeProcess) -> None:
    """The scenario of a process that is only made."""


def test_a_node_without_its_state_stays_down_and_its_neighbour_starts(tmp_path: Path) -> None:
    def scenario(process: NodeProcess) -> None:
        process.start_node(instance("later"), {"later": Expected("later", stamp=1)})
        assert [*process.world.kernel.cells] == ["a"]

    reports = reports_of(tmp_path, scenario, "lost", "a", expected={"lost": LOST})

    assert [(each.node, each.state) for each in reports] == [("lost", "stopped"), ("later", "stopped")]
    assert all("is missing" in each.because for each in reports)


@pytest.mark.parametrize("nodes", [["lost"], ["lost", "second"]])
def test_a_process_whose_nodes_all_lack_their_state_does_not_start(tmp_path: Path, nodes: list[str]) -> None:
    with pytest.raises(StateMissing, match="--discard-state lost"):
        reports_of(tmp_path, nothing, *nodes, expected=dict.fromkeys(nodes, LOST))


@pytest.mark.parametrize(
    ("steps", "states"),
    [
        ("hold 1, take 1, end 1", ["held", "taken", "ended"]),
        ("take 1", ["lost"]),
        ("hold 1, take 2", ["held", "lost"]),
        ("hold 1, end 1, take 1", ["held", "ended", "lost"]),
        ("hold 2, end 1, take 2", ["held", "ended", "taken"]),
        ("join 1", ["taken"]),
    ],
)
def test_a_snapshot_is_taken_only_from_a_disk_that_still_stands_for_it(tmp_path: Path, steps: str, states) -> None:
    def scenario(process: NodeProcess) -> None:
        for step, number in map(str.split, steps.split(", ")):
            process.use_image(ImageStep(step, int(number)))

    assert [each.state for each in reports_of(tmp_path, scenario)] == states


def test_a_process_that_starts_during_a_snapshot_joins_it(tmp_path: Path) -> None:
    assert reports_of(tmp_path, nothing, image=7) == [ProcessReport("image", number=7, state="taken")]


@pytest.mark.parametrize(
    ("record", "failed", "left"),
    [
        ("off", (), {"p.1.rec", "p.2.rec"}),
        ("off", (2,), {"p.1.rec", "p.2.rec"}),
        ("off", (1,), {"p.first.rec", "p.2.rec"}),
        ("full", (1,), {"p.1.rec", "p.2.rec", "p.3.rec"}),
    ],
)
def test_a_start_keeps_short_recordings_a_first_failure_and_full_ones(tmp_path: Path, record, failed, left) -> None:
    for incarnation in (1, 2):
        (tmp_path / f"p.{incarnation}.rec").touch()

    reports_of(tmp_path, nothing, record=record, incarnation=3, failed=failed)

    assert {path.name for path in tmp_path.glob("*.rec")} == left


def test_a_restarted_process_removes_only_older_sockets_and_finds_only_a_nodes_own_states(tmp_path, monkeypatch):
    def scenario(process: NodeProcess) -> None:
        process.world.bind = str
        assert process.bind() == f"ipc://{run}/socket.2"
        assert process.world.recordings.states_aside("a") == [f"the older state {tmp_path}/aside/a.1"]
        assert process.world.hooks.shared_memory is None

    monkeypatch.setenv("ZACTOR_SHARED_MEMORY", "no")
    run = tmp_path / "runs" / "run"
    for path in (*(run / f"socket.{number}" for number in "123"), tmp_path / "aside/a.1", tmp_path / "aside/ab.1"):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch()
    reports_of(run, scenario, incarnation=2)
    assert {path.suffix for path in run.glob("socket.*")} == {".2", ".3"}


def test_a_node_that_writes_gets_one_folder_and_its_files_and_its_port_end_with_the_process(tmp_path: Path) -> None:
    async def scenario(process: NodeProcess) -> None:
        process.world.kernel.complete = complete = Mock()
        process.world.begin(1, Listen("a", "udp://127.0.0.1:*"))
        process.use_book(Book(1, "run", {"a": "p"}, {"p": BookEntry(1, 1)}))
        await eventually_in_loop(lambda: process.world.kernel.cells["a"].state == "ready")
        for token, folder in enumerate(("a", "a/@child", durable_folder("p")), 2):
            process.world.begin(token, Append(folder, "file", b"x"))
        await eventually_in_loop(lambda: complete.call_count == 4)
        await process.close()

    assert [each.keeps for each in reports_of(tmp_path, scenario) if each.state == "ready"] == [False, True]
    assert (tmp_path / "state" / durable_folder("p") / STATE_NOTE).exists()
