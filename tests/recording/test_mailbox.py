"""`trace`, `replay` and `view` find the same turn for each message, and so does the scan in C."""

from __future__ import annotations

import random
from collections import deque
from pathlib import Path
from typing import Any

import msgspec
import pytest

from tests.view.test_readers import rows_of
from zactor.debug.request.tree import RequestTree
from zactor.debug.runs.trace import Traces
from zactor.kernel.formats.wire import Frame, Letter
from zactor.message import encode
from zactor.recording import scan
from zactor.recording.extract import ActorExtract
from zactor.recording.file import DROPPED, FORMAT, HEAD, MAIL, RECEIVED, TAKEN, MemoryRecording, read
from zactor.recording.mailbox import RecordedMailbox
from zactor.recording.scan import DEAD, WITHDRAWN, RecordingScan
from zactor.recording.tape import not_compiled

TICK_NS = 1 << 20
"""The time between two turns. Such a time is its own stamp."""

FIRST_ID = 1 << 50


class Story:
    """The entries that a recorder would write of a mailbox, and the truth: the time at which each message was taken."""

    def __init__(self, seed: int) -> None:
        self.entries: list[list[Any]] = []
        self.taken_ns: dict[int, int] = {}
        self.dropped: set[int] = set()
        self.ids: list[int] = []
        self._local: set[int] = set()
        self._mailbox: deque[int] = deque()
        self._deferred: list[int] = []
        self._listed = 0
        self._has_gaps = False
        self._now_ns = 0
        self._chance = random.Random(seed)
        steps = [self._frame, self._tell, self._turn, self._defer, self._return]
        for step in self._chance.choices(steps, [8, seed % 2, 10, 1, 1], k=60):
            step()

    def _new_id(self) -> int:
        self.ids.append(FIRST_ID + len(self.ids))
        return self.ids[-1]

    def _frame(self) -> None:
        numbers = [self._new_id() for _ in range(self._chance.randint(1, 4))]
        letters = [Letter(0, 1, 2, number, 0, number, TICK_NS, msgspec.Raw(b"\x90")) for number in numbers]
        frame = Frame(1, 0, 0, (0, 0, 0), ["m.Job", "worker", "desk"], letters)
        self.entries.append([RECEIVED, "q", [], 1, encode(frame)])
        if self._chance.random() < 0.2:  # the mailbox is full
            self.dropped.add(numbers[-1])
            self.entries.append([DROPPED, numbers.pop(), "worker", 1])
        self._mailbox += numbers

    def _tell(self) -> None:
        self._mailbox.append(self._new_id())
        self._local.add(self._mailbox[-1])

    def _turn(self) -> None:
        offered = list(self._mailbox)[: self._chance.randint(1, 6)]
        if not offered:
            return
        new = offered[self._listed :]
        rows: Any = [[each, 0, each, "near", "m.Job", []] if each in self._local else each for each in new]
        if new and self._local.isdisjoint(self._mailbox) and not self._has_gaps:
            rows = {new[0]: len(new)}
        self._has_gaps = self._has_gaps and (len(offered) < len(self._mailbox) or bool(self._deferred))
        self._now_ns += TICK_NS
        self.entries.append([MAIL, "worker", [0, 0, self._now_ns, self._now_ns], len(offered), rows or None])
        count = self._chance.randint(1, len(offered))
        if count < len(offered):
            self.entries.append([TAKEN, "worker", count])
        self._listed = max(self._listed, len(offered)) - count
        for _ in range(count):
            self.taken_ns[self._mailbox.popleft()] = self._now_ns

    def _defer(self) -> None:
        for place, number in reversed(list(enumerate(self._mailbox))):
            if number not in self._local and self._chance.random() < 0.5:
                del self._mailbox[place]
                self._deferred.append(number)
                self._has_gaps = True
                if place < self._listed:
                    self._listed -= 1
                    self.entries.append([DROPPED, number, "worker", 0])

    def _return(self) -> None:
        self._mailbox += sorted(self._deferred)
        self._deferred = []

    def written(self, folder: Path, *, without: int = 0) -> Path:
        """Write a recording, which lacks the first entries if `without` is given."""
        recording = MemoryRecording()
        for entry in [[HEAD, FORMAT, "p", 1, {"instances": []}], *self.entries[without:]]:
            recording.keep((entry,))
        recording.write(folder / "p.1.rec")
        return folder / "p.1.rec"


@pytest.mark.parametrize("seed", range(8))
def test_a_replay_a_view_and_a_trace_have_each_message_in_the_turn_that_took_it(tmp_path: Path, seed: int) -> None:
    story = Story(seed)
    path = story.written(tmp_path)

    replayed = {mail.id: turn.when[3] for turn in ActorExtract(read(path), "worker").all_turns() for mail in turn.mail}
    table = RecordingScan(path)
    rows = list(map(table.row, range(len(table))))
    traces = Traces([path])
    traced = [RequestTree(traces, number, number).top for number in story.ids]

    assert replayed == story.taken_ns
    assert {row.id: row.handled for row in rows if row.handled} == story.taken_ns
    assert {each.id: each.handled_ns for each in traced if each.handled_ns} == story.taken_ns
    assert (
        story.dropped
        <= {row.id for row in rows if row.flags & (DEAD | WITHDRAWN)}
        <= set(story.ids) - set(story.taken_ns)
    )
    assert {each.id for each in traced if each.dead_letter == "it came, and was dropped"} == story.dropped


@pytest.mark.skipif(bool(not_compiled), reason=not_compiled)
@pytest.mark.parametrize("without", [0, 7, 20])
def test_c_follows_a_mailbox_as_python_does(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, without: int) -> None:
    assert scan.compiled(), "compile it: python -m zactor.recording.compile"
    for seed in range(20):
        path = Story(seed).written(tmp_path, without=without)
        in_c = rows_of(RecordingScan(path))
        with monkeypatch.context() as patch:
            patch.setattr(scan, "compiled", lambda: None)

            assert rows_of(RecordingScan(path)) == in_c, seed


class Mail(msgspec.Struct):
    id: int
    text: str = ""


def test_a_kept_message_that_comes_again_is_offered_twice() -> None:
    mailbox = RecordedMailbox(lambda row: Mail(row[0]), Mail)
    arrived = [Mail(1, "first"), Mail(2), Mail(1, "again")]
    for mail in arrived:
        mailbox.arrive(mail)

    assert mailbox.offer(3, {1: 3}) == arrived
