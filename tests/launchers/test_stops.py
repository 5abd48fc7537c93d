"""The order in which a launcher stops processes, and what it says of those that do not stop in time."""

from __future__ import annotations

import asyncio
from pathlib import Path

import msgspec
import pytest

from tests.launchers.story import PATIENCE_S, Story, instance, life, topology
from zactor.cli.common import with_stops
from zactor.launchers.process_state import STOPPED_FILE, RequestOutcome
from zactor.topology.model import Instance
from zactor.topology.stopping import ENDING_S, stop_seconds, waves_of


@pytest.fixture(autouse=True)
def no_time_for_endings(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zactor.launchers.process_state.ENDING_S", 0)


def within(timeout_s: float, of: Instance) -> Instance:
    return msgspec.structs.replace(of, stop_within_ns=int(timeout_s * 1e9))


def test_a_process_is_told_when_the_nodes_that_link_to_it_have_stopped(tmp_path: Path) -> None:
    async def main() -> None:
        story = Story(tmp_path)
        await story.up()
        receiver, sender = story.engine.started
        sender.stops = False
        stop = asyncio.ensure_future(story.run.stop())

        await story.turns(lambda: sender.stopped)
        assert not receiver.stopped
        sender.on_report(life("b", "stopped", "the topology goes down"))
        await story.turns(lambda: receiver.stopped)
        sender.on_exit(0)
        await stop

        assert not story.run.has_lost_work
        assert not (story.home.run_folder(story.run_id) / STOPPED_FILE).exists()

    asyncio.run(main())


def test_down_finds_the_nodes_that_were_killed_and_those_that_left_work(tmp_path: Path) -> None:
    async def main() -> None:
        crews = [within(0.01, instance("late")), instance("cut"), instance("tired"), instance("quick")]
        story = Story(tmp_path, topology(*crews))
        await story.up()
        late, cut, tired, _ = story.engine.started
        late.stops = cut.stops = tired.stops = False
        stop = asyncio.ensure_future(story.run.stop())
        await story.turns(lambda: cut.stopped)

        cut.on_report(life("cut", "stopped", "killed: its on_stop did not end"))
        tired.on_report(life("tired", "stopped", "unfinished: 4 messages were left"))
        cut.on_exit(0)
        tired.on_exit(0)
        await stop

        found = msgspec.json.decode(
            (story.home.run_folder(story.run_id) / STOPPED_FILE).read_bytes(), type=RequestOutcome
        )
        assert (list(found.given_up()), story.run.has_lost_work) == (["late", "cut", "tired"], True)
        assert "more than 10ms, raise its stop_timeout" in found.given_up()["late"]
        assert found.given_up()["tired"] == "unfinished: 4 messages were left"

    asyncio.run(main())


def test_a_restart_goes_on_after_a_kill_and_counts_it_once_as_a_failure(tmp_path: Path) -> None:
    async def main() -> None:
        story = Story(tmp_path, topology(within(0.01, instance("a"))))
        await story.up()
        story.engine.last("a").stops = False

        first = await story.during(story.run.restart_nodes(["a"], "why not", PATIENCE_S))
        second = await story.during(story.run.restart_nodes(["a"], "why not", PATIENCE_S))

        assert first.done == second.done == {"a": "restarted"}
        assert (list(first.failed), first.late, second.failed) == (["a"], False, {})

    asyncio.run(main())


def test_the_waits_of_commands_add_up_the_timeouts_along_the_links() -> None:
    inside = (within(1, instance("front", to=("middle",))), within(2, instance("middle", to=("store",))))
    chain = topology(within(60, instance("store")), inside, within(30, instance("beside", to=("store",))))

    assert [[each.name for each in wave] for wave in waves_of(chain.processes)] == [["front", "beside"], ["store"]]
    assert stop_seconds(chain.processes[:2]) == 1 + 2 + 60 + 2 * ENDING_S
    assert with_stops(30, chain, {"store"}) > 60 + ENDING_S
    assert with_stops(30, chain, {"front"}) == 30


def test_a_waiter_that_pauses_between_its_looks_misses_no_change(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("zactor.launchers.processes.SLOW_LOOK_S", -1)

    async def main() -> None:
        story = Story(tmp_path)
        await story.up()
        looks = {"slow": 0, "quick": 0}

        def slow() -> bool:
            looks["slow"] += 1
            sum(range(100_000))
            return story.run.nodes["a"].state == "restarting"

        def quick() -> None:
            looks["quick"] += 1

        waiters = [asyncio.ensure_future(story.run._until(each)) for each in (slow, quick)]
        await story.turns(lambda: all(looks.values()))
        story.engine.last("a").on_report(life("a", "restarting", "it has failed"))

        await asyncio.wait_for(waiters[0], PATIENCE_S)
        waiters[1].cancel()

    asyncio.run(main())
