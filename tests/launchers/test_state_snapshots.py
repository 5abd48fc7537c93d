"""An image is taken when all disks stand still at once, of whatever runs, is being started, or has ended."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path

import msgspec
import pytest

from tests.launchers.story import SLOW, Story, instance, topology
from zactor.errors import UserError
from zactor.launchers.backup import coordinator as images
from zactor.live.home.folders import Late
from zactor.live.process import ProcessReport
from zactor.live.state.cow_snapshot import IMAGES, ImageStep

FULL_S = 20.0


def played(folder: Path, scenario: Callable[[Story], Awaitable[None]]) -> None:
    """Play a scenario with processes `a`, `b` and `c`."""

    async def main() -> None:
        story = Story(folder, topology(*(instance(name, SLOW) for name in "abc")))
        await story.up()
        try:
            await scenario(story)
        finally:
            await story.run.stop()

    asyncio.run(main())


def steps(story: Story, process: str) -> list[str]:
    return [step.do for step in story.engine.last(process).steps]


def test_the_moment_comes_when_the_last_disk_stands_still_and_not_before(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("zactor.launchers.backup.coordinator.PATIENCE_S", (60,))  # else a busy machine tries again

    async def scenario(story: Story) -> None:
        slow = story.engine.last("c")
        slow.answers = False
        taking = asyncio.ensure_future(story.run.images.take())
        await story.turns(lambda: slow.steps)
        for _ in range(100):
            await asyncio.sleep(0)
        assert [steps(story, name) for name in "abc"] == [["hold"]] * 3

        slow.answers = True
        slow.on_report(ProcessReport("image", number=slow.steps[0].number, state="held"))
        number = await taking

        assert [steps(story, name) for name in "abc"] == [["hold", "take"]] * 3
        assert {step.number for name in "abc" for step in story.engine.last(name).steps} == {number}
        assert await story.run.images.end() == {}
        assert steps(story, "a") == ["hold", "take", "end"]

    played(tmp_path, scenario)


def test_one_that_does_not_answer_holds_up_nobody_and_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(images, "PATIENCE_S", (0.001, 0.001))

    async def scenario(story: Story) -> None:
        story.engine.last("b").answers = False

        with pytest.raises(Late, match=r"^b: it does not answer: its process is paused, busy or hangs$"):
            await story.run.images.take()

        assert steps(story, "a")[:4] == ["hold", "end", "hold", "end"]
        story.engine.last("b").answers = True
        assert await story.run.images.take()  # nothing is left of the first try

    played(tmp_path, scenario)


def test_there_is_one_image_at_a_time(tmp_path: Path) -> None:
    async def scenario(story: Story) -> None:
        await story.run.images.take()
        with pytest.raises(UserError, match="in progress"):
            await story.run.images.take()
        await story.run.images.end()
        await story.run.images.take()

    played(tmp_path, scenario)


def test_one_that_is_started_meanwhile_keeps_what_the_image_needs(tmp_path: Path) -> None:
    async def scenario(story: Story) -> None:
        await story.run.stop_nodes(["a"], "enough", FULL_S)
        number = await story.run.images.take()
        assert steps(story, "a") == []

        await story.during(story.run.start_nodes(["a"], FULL_S))

        assert story.engine.last("a").assignment.image == number
        await story.run.images.end()
        assert steps(story, "a") == ["end"]
        await story.during(story.run.restart_nodes(["a"], "again", FULL_S))
        assert story.engine.last("a").assignment.image == 0

    played(tmp_path, scenario)


def test_one_that_is_being_started_at_the_moment_is_told_before_it_changes_anything(tmp_path: Path) -> None:
    async def scenario(story: Story) -> None:
        story.engine.last("a").on_exit(1)
        starting = asyncio.ensure_future(story.run.start_nodes(["a"], FULL_S))
        await story.turns(lambda: len(story.engine.started) == 4)  # it has not bound, so it has no book
        books = story.engine.last("a").books

        number = await story.run.images.take()

        assert story.engine.last("a").steps[-1] == ImageStep("join", number)
        assert books == []
        story.engine.last("a").bind()
        story.engine.last("a").ready()
        await starting
        await story.run.images.end()

    played(tmp_path, scenario)


def test_what_could_not_be_kept_ends_the_image_and_is_said(tmp_path: Path) -> None:
    async def scenario(story: Story) -> None:
        images = story.run.images
        number = await images.take()
        left = story.home.state / "b" / IMAGES / str(number)
        left.mkdir(parents=True)

        story.engine.last("b").on_report(ProcessReport("image", number=number, state="lost", because="no room"))
        await images.until_lost()

        assert await images.end() == {"b": "no room"}
        assert not left.parent.exists()
        await images.take()
        assert await images.end() == {}

    played(tmp_path, scenario)


def test_what_a_process_keeps_for_a_launcher_that_has_gone_is_ended(tmp_path: Path) -> None:
    async def scenario(story: Story) -> None:
        story.engine.last("a").on_report(ProcessReport("image", number=7, state="taken"))
        assert story.engine.last("a").steps == [ImageStep("end", 7)]

        await story.run.images.take()
        assert steps(story, "a") == ["end", "hold", "take"]

    played(tmp_path, scenario)


def test_a_host_that_is_away_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(images, "PATIENCE_S", (0.001,))

    async def main() -> None:
        one, two = topology(instance("a"), instance("b")).processes
        two = msgspec.structs.replace(two, host="y")
        story = Story(tmp_path, msgspec.structs.replace(topology(), processes=(one, two)))
        await story.up()
        monkeypatch.setattr(story.engine, "away", lambda: {"y": "it was switched off"})
        story.run.look_at_hosts()
        story.engine.last("b").answers = False
        with pytest.raises(Late, match=r"^b: host y does not answer$"):
            await story.run.images.take()
        await story.run.stop()

    asyncio.run(main())
