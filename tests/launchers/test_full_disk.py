"""A run whose disk is full: processes are told what they need, and what died meanwhile comes back."""

from __future__ import annotations

import asyncio
import errno
from pathlib import Path
from typing import Any

import pytest

from tests.launchers.story import Story
from zactor.launchers import processes
from zactor.live.home import runfiles
from zactor.live.home.folders import Home
from zactor.storage import atomic


class Full:
    """A disk that takes nothing while `is_full`."""

    def __init__(self, patch: pytest.MonkeyPatch) -> None:
        self.is_full = False
        self._write_whole = atomic.write_whole
        patch.setattr(runfiles, "write_whole", self._write)
        patch.setattr(runfiles, "RETRY_S", 0.001)
        patch.setattr(processes, "FREE_SPACE_S", 0.001)
        patch.setattr(Home, "has_free_space", lambda _home: not self.is_full)

    def _write(self, *given: Any, **named: Any) -> None:
        if self.is_full:
            raise OSError(errno.ENOSPC, "No space left on device")
        self._write_whole(*given, **named)


@pytest.fixture
def disk(monkeypatch: pytest.MonkeyPatch) -> Full:
    return Full(monkeypatch)


def test_processes_are_told_of_a_restart_and_the_file_follows_when_there_is_room(tmp_path: Path, disk: Full) -> None:
    async def main() -> None:
        story = Story(tmp_path)
        await story.up()
        before = story.book()
        disk.is_full = True

        story.engine.last("a").on_exit(-9)
        await story.turns(lambda: len(story.engine.started) == 3)
        story.engine.last("a").bind()

        assert story.engine.last("b").books[-1].processes["a"].endpoint == "ipc://a.2"
        assert story.book() == before
        disk.is_full = False
        await story.turns(lambda: story.book() != before)
        assert story.book() == story.engine.last("b").books[-1]
        assert [news[2] for news in story.told if news[0] == "files"] == ["unwritten", "written"]
        await story.run.stop()

    asyncio.run(main())


def test_an_output_that_cannot_be_written_keeps_nobody_from_coming_back(tmp_path: Path) -> None:
    async def main() -> None:
        story = Story(tmp_path)
        await story.up()

        def full(event: str, name: str, state: str, because: str) -> None:
            raise OSError(errno.ENOSPC, "No space left on device")

        story.run._log._receive = full
        story.engine.last("a").on_exit(-9)
        await story.turns(lambda: len(story.engine.started) == 3)
        await story.run.stop()

    asyncio.run(main())


def test_a_process_that_fails_too_often_on_a_full_disk_comes_back_when_there_is_room(
    tmp_path: Path, disk: Full
) -> None:
    async def main() -> None:
        story = Story(tmp_path)
        await story.up()
        disk.is_full = True
        for count in (3, 4):
            story.engine.last("a").on_exit(1)
            await story.turns(lambda: len(story.engine.started) == count)  # noqa: B023 - it ends here
        story.engine.last("a").on_exit(1)

        assert story.told[-1] == ("process", "a", "waiting", "exit 1; 2 restarts in 60 s, and the disk is full")
        assert story.engine.last("b").books[-1].processes["a"].gone is None
        disk.is_full = False
        await story.turns(lambda: len(story.engine.started) == 5)
        await story.run.stop()

    asyncio.run(main())
