"""The simulated users of trials notice wrong answers, and report no right one."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from contextlib import closing
from random import Random
from typing import Any

import pytest

from nodes.files import workload
from nodes.files.clients import slips
from nodes.files.clients.client import FilesClient
from nodes.files.clients.sharing_user import SharingUser
from nodes.files.clients.splicing_user import SplicingUser
from tests.nodes.files.conftest import System
from tests.nodes.files.differential import MemoryFiles
from tests.nodes.files.test_judged_ids import PUT, verdict_on
from zactor.judges.workload import ANSWERED, BAD_ANSWER, FINISHED, Workload
from zactor.message import Refs
from zactor.replication.clients import client as session_client

LIES: dict[str, Callable[[bytes], bytes]] = {
    "none": lambda content: content,
    "twice": lambda content: content * 2,
    "changed": lambda content: content[:-1] + b"?",
    "empty": lambda _content: b"",
}


class LyingClient(FilesClient):
    lie = "none"

    async def read(self, path: str, offset: int = 0, size: int | None = None) -> bytes:
        return LIES[self.lie](await super().read(path, offset, size))


class Dice(Random):
    """Gives these values to the draws of so many bits, and then random ones."""

    def __init__(self, bits: int, *values: int) -> None:
        super().__init__(1)
        self._values = {bits: list(values)}

    def getrandbits(self, bits: int) -> int:
        values = self._values.get(bits)
        return values.pop(0) if values else 1 if bits == 16 else super().getrandbits(bits)


class Scripted(Workload):
    """Appends twice to a log and reads it, and then lives through the stories of sharing and of splicing."""

    metadata: Refs[Any]
    lie: str = "none"

    @property
    def rng(self) -> Random:
        return self._dice

    async def run(self) -> None:
        files = LyingClient(self, self.metadata)
        files.lie = self.lie
        await files.create("/first")
        self._dice = Dice(4, 0, 9, 10, 14)
        sharing = SharingUser(self, files, lambda: b"content")
        for _ in range(4):
            await sharing.do_one()
        self._dice = Dice(3, 0)
        await SplicingUser(self, files, lambda: b"content").do_one(is_judged=True)


@pytest.mark.parametrize(
    ("lie", "of_the_log"),
    [
        ("none", []),
        ("twice", ["has append 1 of user 0 twice", "has append 2 of user 0 twice", "has the appends"]),
        ("changed", ["has bytes that nobody appended, after 1 records", "has the appends"]),
        ("empty", ["has the appends"]),
    ],
)
def test_a_user_reports_each_content_that_is_not_what_it_has_written(lie: str, of_the_log: list[str]) -> None:
    system = System(servers=2)
    system.virtual.add("trial")
    system.virtual.processes["trial"].kernel.life.add("trial", Scripted, {"lie": lie}, {"metadata": system.metadata})
    system.virtual.start()
    system.run(7.0)

    reported = [each["because"].partition(" {")[0].partition(":")[0] for each in system.events(BAD_ANSWER)]
    in_stories = ["/.snapshots/story-0-4/a", "/story-0-4/b", "/spliced-0-1-copy", "/spliced-0-1", "/spliced-0-1-link"]
    assert reported == [f"/log-1 {words}" for words in of_the_log] + (in_stories if of_the_log else [])
    assert [len(system.events(name)) for name in ("snapshot_brought_back", "splices_read", FINISHED)] == [1, 1, 1]


class WindowFiller(workload.FilesWorkload):
    """Fills the window of its session once."""

    async def run(self) -> None:
        self._files = FilesClient(self, self.metadata)
        await self._fill_session_window("/")


@pytest.mark.parametrize("window", [4, 16])
def test_a_user_shows_progress_after_a_few_changes_that_wait_for_a_tiny_window(
    window: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    system = System(servers=2)
    waits: Counter[int] = Counter()  # by the number of listings before them
    wait_for_place = session_client._with_room

    def count_wait(opened: Any, search: Any) -> Any:
        if opened.__self__.number:  # else the change waits for the session to open
            waits[len(system.events(ANSWERED))] += 1
        return wait_for_place(opened, search)

    monkeypatch.setattr(session_client, "_with_room", count_wait)
    monkeypatch.setattr(session_client, "WINDOW", window)
    monkeypatch.setattr(workload, "WINDOW", window)
    system.virtual.add("trial")
    system.virtual.processes["trial"].kernel.life.add("trial", WindowFiller, {}, {"metadata": system.metadata})
    system.virtual.start()
    system.run(7.0)

    assert [len(system.events(name)) for name in (BAD_ANSWER, "long_life_left", FINISHED)] == [0, 0, 1]
    assert waits, "the window must overflow"
    assert max(waits.values()) <= 4


def test_each_slip_is_refused_and_only_a_content_that_no_file_has_is_missing() -> None:
    contents = {f"/top/{folder}/log": folder.encode() for folder in slips.FOLDERS}
    rng = Random(1)
    with closing(MemoryFiles()) as files:
        files.run(lambda client: slips.prepare(client, "/top", contents))
        made = {files.run(lambda client: slips.make_one(client, "/top", rng)) for _ in range(30)}
        assert [was_refused for _, was_refused in made] == [True] * 7

        files.rename("/top/jan/log", "/top/feb/log")
        files.symlink("/top/feb/link", "nowhere")
        assert files.run(lambda client: slips.missing_files(client, "/top", contents)) == ["/top/feb/log"]


def test_a_right_listing_is_no_violation_in_a_history_without_copies() -> None:
    assert verdict_on([PUT, ("list", (("a", "1", 7),))]) == "ok"
