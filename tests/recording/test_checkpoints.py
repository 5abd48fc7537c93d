"""A recording that begins anew has nothing of the old file, and checkpoints only of actors without work in progress."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

from zactor import Actor, Later, on
from zactor.live.process import LiveRecordings
from zactor.message import Message, encode
from zactor.recording.file import ACTOR, CHECKPOINT, KIND, Mapped, read
from zactor.recording.recorder import Recorder
from zactor.recording.values import PIECE_BYTES, ElidedBytes, checksum_of, decode_entries, freeze, keep, thaw
from zactor.sim.virtual import Virtual


class Begin(Message[None]):
    work: str
    address: str = ""


class Promise(Message[None]):
    pass


@pytest.mark.parametrize("work", ["none", "a handler", "a later", "a write", "a commit"])
def test_a_recording_that_begins_anew_has_checkpoints_of_idle_actors_and_nothing_older(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, work: str
) -> None:
    monkeypatch.setattr("zactor.recording.file.FREE_BYTES_MIN", 0)
    promises = []

    class Worker(Actor):
        @on(interleave=True)
        async def begin(self, message: Begin) -> None:
            if message.work == "a handler":
                await self.sleep(10)
            elif message.work == "a write":
                self.disk.append("file", b"x")
            elif message.work == "a commit":
                self.disk.commit(1)

        @on
        def promise(self, message: Promise) -> Later[None]:
            promises.append(self.later())  # outside of the actor, whose state stays fit for a checkpoint
            return promises[-1]

    virtual, path = Virtual(), tmp_path / "p.1.rec"
    kernel = virtual.add("p")
    sink = Mapped(path, 0, 1 << 16)
    recorder = Recorder(kernel, sink)
    for name in ("idle", "worker"):
        kernel.life.add(name, Worker)
    virtual.start()
    outside = virtual.outside("p")
    outside.ask(outside.to("worker"), Begin(work=work, address="10 Main Street"))
    if work == "a later":
        outside.ask(outside.to("worker"), Promise())
    kernel.run()
    assert b"Main Street" in path.read_bytes()

    assert LiveRecordings(SimpleNamespace(kernel=kernel), path, sink).begin_anew() == []
    recorder.close()

    assert b"Main Street" not in path.read_bytes()
    saved = {entry[ACTOR] for _, entry in read(path).records if entry[KIND] == CHECKPOINT}
    assert ("idle" in saved, "worker" in saved) == (True, work == "none")


@pytest.mark.parametrize(
    ("piece", "is_kept"),
    [
        (b"x" * PIECE_BYTES, True),
        (b"x" * (PIECE_BYTES + 1), False),
        (b"journal" + bytes(PIECE_BYTES), True),
        (bytes(PIECE_BYTES + 1) + b"x\0", False),
    ],
    ids=["at the bound", "beyond it", "padded with zeros", "with more among the zeros"],
)
def test_a_ring_gives_a_piece_back_whole_or_says_that_it_has_only_its_checksum(piece: bytes, is_kept: bool) -> None:
    in_ring, in_full = decode_entries(encode([keep(piece, full=False), keep(piece, full=True)]))

    assert in_full == piece
    assert (in_ring == piece, isinstance(in_ring, ElidedBytes)) == (is_kept, not is_kept)
    assert (len(in_ring), checksum_of(in_ring)) == (len(piece), checksum_of(piece))


def test_a_full_disk_ends_the_recording_with_one_warning_and_not_the_actor(tmp_path: Path, monkeypatch) -> None:
    class Counter(Actor):
        @on
        def begin(self, message: Begin) -> None:
            self.log.info("handled")

    monkeypatch.setattr("zactor.recording.file.FREE_BYTES_MIN", 0)
    virtual = Virtual()
    kernel = virtual.add("p")
    recorder = Recorder(kernel, Mapped(tmp_path / "p.1.rec", 0, 1 << 16))
    kernel.life.add("counter", Counter)
    virtual.start()
    outside = virtual.outside("p")
    monkeypatch.setattr("zactor.recording.file.FREE_BYTES_MIN", 1 << 70)

    for _ in range(10):
        virtual.result(outside.ask(outside.to("counter"), Begin(work="x" * 10_000)))
    recorder.close()

    events = [event for _, _, event, _ in virtual.logs]
    assert (events.count("recording_stopped"), events.count("handled")) == (1, 10)
    assert read(tmp_path / "p.1.rec").damage == []


class Counts(msgspec.Struct):
    answers: int


def test_a_field_that_was_appended_after_the_recording_gets_its_default(monkeypatch: pytest.MonkeyPatch) -> None:
    recorded = msgspec.msgpack.encode([freeze(Counts(3))])
    newer = msgspec.defstruct("Counts", [("answers", int), ("refusals", int, 7)])
    monkeypatch.setitem(globals(), "Counts", newer)

    assert thaw(decode_entries(recorded)) == [newer(3, 7)]
