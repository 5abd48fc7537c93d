"""A durable actor whose feed is full replays from a checkpoint, with the same pages for its readers."""

from __future__ import annotations

import pytest

from tests.stateful.feeds.kinds import Speak, Speaker
from zactor.debug.replays.replay import Replay
from zactor.recording.file import Mapped, read
from zactor.recording.recorder import Recorder
from zactor.sim.virtual import Virtual
from zactor.stateful.feeds.messages import ReadFeed

pytestmark = pytest.mark.extra

SEGMENT = 1 << 16


def test_a_replay_begins_at_a_checkpoint_although_a_reader_always_waits(tmp_path):
    virtual = Virtual(7)
    for process in ("p", "q"):
        virtual.add(process)
    kernel = virtual.processes["p"].kernel
    kernel.life.add("talks", Speaker)
    Recorder(kernel, Mapped(tmp_path / "p.rec", 2 * SEGMENT, SEGMENT))
    virtual.start()
    outside = virtual.outside("q")
    talks = outside.to("talks")
    after = 0
    for _ in range(60):
        waiting = outside.ask(talks, ReadFeed(after=after, waits=True), 600)
        virtual.run(seconds=2)
        virtual.result(outside.ask(talks, Speak(text="abc", failures=1)))
        while (page := virtual.result(waiting)).items[-1].value() != "spoken":
            waiting = outside.ask(talks, ReadFeed(after=page.after, waits=True), 600)
        after = page.after
    virtual.run(seconds=1)
    recording = read(tmp_path / "p.rec")

    outcome = Replay(recording, "talks").run()

    assert (recording.from_start, outcome.difference) == (False, None)
    assert outcome.outputs > 20
