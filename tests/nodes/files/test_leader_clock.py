"""How the time of day gets into the metadata log, and into the times of files."""

# ruff: noqa: F811 - parameters name the imported fixtures

from __future__ import annotations

import pytest

from nodes.files import operations as op
from nodes.files.metaserver import upgrading
from nodes.files.metaserver.leadership import CLOCK_JUMP_NS
from tests.nodes.files.scripted_servers import (
    SECOND,
    Group,
    group,  # noqa: F401 - a fixture
    hold_back,
)
from zactor.message import encode
from zactor.sim import virtual as virtual_world

pytestmark = pytest.mark.costly


@pytest.mark.parametrize("sign", [1, -1])
def test_the_clock_is_set_once_when_small_jumps_add_up_to_more_than_the_limit(group, monkeypatch, sign) -> None:
    group.run(1)
    settings = hold_back(monkeypatch, op.SetClock, None)
    counts = []
    for jump_ns in (CLOCK_JUMP_NS * 9 // 10, CLOCK_JUMP_NS // 5, CLOCK_JUMP_NS // 5):
        monkeypatch.setattr(virtual_world, "WALL_NS", virtual_world.WALL_NS + sign * jump_ns)
        group.run(1)
        counts.append(len(settings))

    assert counts == [0, 1, 1]


def test_beside_an_older_replica_the_time_of_day_stays_out_of_the_log(monkeypatch) -> None:
    monkeypatch.setattr(upgrading, "ASK_IDS", encode(("unknown",)))
    group = Group(2, survey_every=SECOND // 10).elect()

    monkeypatch.setattr(virtual_world, "WALL_NS", virtual_world.WALL_NS + SECOND)

    assert group.run(0.2).leader.namespace.superblock.lag_ends_ns == 0


@pytest.mark.parametrize("how", ["the computer sleeps", "no leader runs"])
def test_the_times_of_files_follow_the_time_of_day(group, monkeypatch, how) -> None:
    if how == "no leader runs":
        group.restart("metadata/0", 3_600)
        group.elect()
    else:
        group.run(1)
        monkeypatch.setattr(virtual_world, "WALL_NS", virtual_world.WALL_NS + 3_600 * SECOND)
        group.run(1)

    made = group.do(op.Create("/a"))

    assert made.mtime_ns == pytest.approx(virtual_world.WALL_NS + group.virtual.now_ns, rel=0, abs=SECOND // 10)
