"""The clocks that processes get from a topology's `clock` are no nodes, so nobody misses their folders."""

from __future__ import annotations

import shutil

import pytest

from tests.cli.transcript import Place
from tests.docs.pages import ROOT
from zactor.launchers.state.files import states_in
from zactor.launchers.state.memory import Record, StateMemory, StatePlace, read_memory, write_memory
from zactor.live.home.folders import Home
from zactor.live.state.stamps import STAMP


@pytest.mark.parametrize(
    ("folders", "listed"),
    [(["clock/time", "clock/store/0"], []), (["clock"], ["clock"]), (["clock/0", "clock/1"], ["clock/0", "clock/1"])],
    ids=["of processes", "a user's node", "its replicas"],
)
def test_a_survey_lists_only_the_nodes_that_are_called_clock(tmp_path, folders, listed):
    for name in folders:
        (tmp_path / name).mkdir(parents=True)
        (tmp_path / name / STAMP).write_text("1")

    assert sorted(states_in(tmp_path).plain) == listed


def test_the_records_that_earlier_releases_have_made_of_them_are_dropped(tmp_path):
    home = Home(tmp_path, "t")
    names = ["clock", "clock/0", "clock/store/0", "clock/time", "store/0"]
    write_memory(home, StateMemory(records={name: Record(StatePlace(), name, "") for name in names}))

    assert list(read_memory(home).records) == ["clock", "clock/0", "store/0"]


@pytest.fixture
def place():
    place = Place()
    shutil.copy(ROOT / "configs/ntp.yaml", place.folder)
    yield place
    place.close()


@pytest.mark.extra
@pytest.mark.live
def test_a_topology_with_a_clock_is_saved_and_starts_again(place):
    for line in ("up -d ntp.yaml", "save saved", "down", "up -d ntp.yaml", "down", "restore saved -t ntp.yaml --yes"):
        done = place.run(f"zactor {line}")
        assert done.code == 0, done.err

    assert "not in the file" not in place.run("zactor up -d ntp.yaml").out
