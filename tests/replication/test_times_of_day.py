"""The log's clock stands still while a group is down. A time that people see is a time of day all the same."""

from __future__ import annotations

import pytest

from tests.nodes.kv.cluster import KINDS, Town
from zactor.debug.display.commands import NO_MACHINE, paxos_commands, raft_commands
from zactor.replication.log.log_pages import ReadLog
from zactor.replication.messages import Recover
from zactor.sim.heap import WALL_NS
from zactor.testing.faults import Simulated

pytestmark = pytest.mark.costly

SECOND_NS = 10**9


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("has_snapshot", [False, True])
def test_a_command_after_a_stop_is_dated_when_it_was_made(kind: str, has_snapshot: bool) -> None:
    with Simulated(1) as stage:
        town = Town(stage, count=2, kind=KINDS[kind])
        town.get(lambda kv: kv.put(b"first", b""))
        town.restart(lambda _name: stage.run(30.0))
        town.get(lambda kv: kv.put(b"second", b""))
        made = pytest.approx(WALL_NS + stage.now_ns, abs=SECOND_NS)
        town.stores()
        assert stage.actor("kv/0")._member_parts.log_service.time_ns != made

        last = stage.ask(town.leader(), ReadLog(first=1, count=100)).entries[-1]
        shown = raft_commands(0, last.body, NO_MACHINE) if kind == "raft" else paxos_commands(last.body, NO_MACHINE)
        assert shown.time_ns == made

        if has_snapshot:
            town.snapshot_and_restart()
            town.leader()
        stage.launcher.stop("kv/1")
        stage.run(2.0)
        assert stage.ask("kv/0", Recover(), 30.0).time_ns == made
