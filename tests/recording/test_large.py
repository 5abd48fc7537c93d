"""Recordings of messages with large arrays: they stay cheap, go on, and say what they lack."""

from __future__ import annotations

import sys
import tracemalloc
import types
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from tests.kernel.large import LARGE, MIB, SHAPES, Blob, Camera, GetList, Keeper, Send, got
from zactor import Actor, Message, on
from zactor.cli.replaying import show_outcome
from zactor.debug.replays.replay import Replay
from zactor.kernel.type_checks import CHECKED_COUNT
from zactor.recording import file
from zactor.recording.extract import ActorExtract
from zactor.recording.file import RING_BYTES, Mapped, read
from zactor.recording.recorder import Recorder
from zactor.recording.values import ElidedPiece, operation_digest
from zactor.sim.virtual import Virtual
from zactor.topics import Interest
from zactor.world import InThread

pytestmark = pytest.mark.costly

both = pytest.mark.parametrize("placement", ["local", "remote"])


class Recorded:
    """A camera and its keepers, whose processes are recorded into files."""

    def __init__(self, folder: Path, placement: str, *, is_full: bool, others: int = 0) -> None:
        self.virtual = virtual = Virtual()
        self.folder = folder
        self.homes = {"camera": "front", "keeper": "front" if placement == "local" else "back"}
        self.kernels = {name: virtual.add(name) for name in dict.fromkeys(self.homes.values())}
        self.sinks = {name: Mapped(folder / name, 0 if is_full else RING_BYTES) for name in self.kernels}
        for name, kernel in self.kernels.items():
            Recorder(kernel, self.sinks[name])
        self.front = self.kernels["front"]
        self.back = self.kernels[self.homes["keeper"]]
        self.front.life.add("camera", Camera)
        self.back.life.add("keeper", Keeper)
        viewers = {f"viewer-{index}": virtual.add(f"viewing-{index}") for index in range(others)}
        for name, kernel in viewers.items():
            kernel.life.add(name, Keeper)
        virtual.add("outside")
        virtual.start()
        for name, kernel in viewers.items():
            kernel.subscribing.subscribe(kernel.cells[name], "camera", (Interest(),))
        virtual.run()
        self.outside: Any = virtual.outside("outside")

    def ask(self, name: str, message: Message[Any]) -> Any:
        answer = self.virtual.result(self.outside.ask(self.outside.to(name), message))
        self.virtual.run()
        return answer

    def replay(self, name: str) -> Any:
        return Replay(read(self.folder / self.homes[name]), name).run()

    def events(self) -> list[str]:
        return [event for _, _, event, _ in self.virtual.logs]


@pytest.mark.extra(but_every=2)
@both
@pytest.mark.parametrize("shape", [each for each in SHAPES if each != "many small ones"])
@pytest.mark.parametrize(("size", "is_full"), [(MIB // 2, False), (3 * MIB, False), (LARGE, True)])
def test_only_length_and_checksum_are_kept(
    tmp_path: Path, placement: str, shape: str, size: int, is_full: bool
) -> None:
    run = Recorded(tmp_path, placement, is_full=is_full)

    run.ask("camera", Send(how="ask", shape=shape, size=size))

    assert max(sink._tape.at for sink in run.sinks.values()) < 20_000
    sender = run.replay("camera")
    assert (sender.difference, sender.outputs, sender.unknown) == (None, 2, 0)
    hint = "A recording never stores such data above 8 MiB" if is_full else "To record such data, set `record: full`"
    assert run.replay("keeper").unkept.endswith(f"only their length and checksum were recorded. {hint}")
    assert run.events().count("recording_lacks_bulk") == (len(run.sinks) if is_full else 0)


@both
@pytest.mark.parametrize("shape", ["field", "beside bulk", "list", "many small ones", "checked"])
def test_a_full_recording_has_all_up_to_8_mib(tmp_path: Path, placement: str, shape: str) -> None:
    run = Recorded(tmp_path, placement, is_full=True)

    run.ask("camera", Send(how="ask", shape=shape, size=7 * MIB))
    run.ask("keeper", GetList(size=7 * MIB))

    for name in ("camera", "keeper"):
        outcome = run.replay(name)
        assert (outcome.difference, outcome.unkept, outcome.outputs, outcome.unknown) == (None, "", 2, 0)


@both
def test_a_ring_keeps_small_nested_arrays(tmp_path: Path, placement: str) -> None:
    run = Recorded(tmp_path, placement, is_full=False)

    run.ask("camera", Send(how="ask", shape="many small ones", size=500_000))

    outcome = run.replay("keeper")
    assert (outcome.difference, outcome.unkept, outcome.outputs) == (None, "", 1)


@both
def test_a_replay_notices_another_array_by_its_checksum(
    tmp_path: Path, placement: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    run = Recorded(tmp_path, placement, is_full=False)
    run.ask("camera", Send(how="ask", shape="list", size=LARGE))

    monkeypatch.setattr("tests.kernel.large.array_of", lambda size: np.ones(size, np.uint8))

    assert run.replay("camera").difference.output.startswith("kernel.Nested")


def test_a_reader_makes_no_zeros_for_a_long_piece(tmp_path: Path) -> None:
    run = Recorded(tmp_path, "remote", is_full=False)
    run.ask("camera", Send(how="tell", shape="field", size=2 * MIB))

    (fed,) = [each for turn in ActorExtract(read(tmp_path / "back"), "keeper").all_turns() for each in turn.mail]

    assert [(type(piece), len(piece)) for piece in fed.blobs] == [(ElidedPiece, 2 * MIB), (bytes, 0)]


@pytest.mark.parametrize(("size", "count", "is_full"), [(60_000, 15, False), (5 * MIB, 1, True)])
def test_a_fan_out_does_not_end_the_recording(tmp_path: Path, size: int, count: int, is_full: bool) -> None:
    run = Recorded(tmp_path, "remote", is_full=is_full, others=8)

    for _ in range(2):
        run.ask("camera", Send(how="publish", shape="field", size=size, count=count))

    assert "recording_stopped" not in run.events()
    assert run.replay("camera").difference is None


def test_a_message_with_very_many_short_pieces_does_not_end_the_recording(tmp_path: Path) -> None:
    names = [f"tile_{index}" for index in range(100)]
    fields = {"__annotations__": dict.fromkeys(names, np.ndarray), "__module__": __name__}
    tiles: Any = types.new_class("Tiles", (Message[int],), exec_body=lambda namespace: namespace.update(fields))

    def count(self: Actor, message: Any) -> int:
        return len(names)

    count.__annotations__["message"] = tiles
    run = Recorded(tmp_path, "remote", is_full=False)
    run.back.life.add("tiler", type("Tiler", (Actor,), {"tiles": on(count)}))
    run.virtual.start()

    assert run.ask("tiler", tiles(**dict.fromkeys(names, np.ones(60_000, np.uint8)))) == 100

    assert "recording_stopped" not in run.events()


@both
@pytest.mark.parametrize("size", [100_000, 2 * MIB, LARGE])
def test_the_recorder_keeps_no_message_alive(tmp_path: Path, placement: str, size: int) -> None:
    run = Recorded(tmp_path, placement, is_full=False)
    run.ask("camera", Send(how="tell", shape="bulk", size=size))
    content = got(run.back)[0].content

    run.back.cells["keeper"].actor.got.clear()  # type: ignore[union-attr]

    unshared = object()  # Python 3.14 counts one reference fewer
    assert sys.getrefcount(content) == sys.getrefcount(unshared)


@pytest.mark.parametrize("is_full", [False, True])
@pytest.mark.parametrize("is_closed", [False, True])
def test_a_replay_says_that_its_recording_has_ended_early(
    tmp_path: Path, is_full: bool, is_closed: bool, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(file, "FULL_SEGMENT_BYTES", 1 << 18)
    monkeypatch.setattr(file, "RING_SEGMENT_BYTES", 1 << 18)
    run = Recorded(tmp_path, "remote", is_full=is_full)
    assert not read(tmp_path / "back").ended_early
    monkeypatch.setattr(file, "FREE_BYTES_MIN", 1 << 60)

    for _ in range(100):
        run.ask("keeper", Blob(content=bytes(3001)))
    if is_closed:
        run.sinks["back"].close()

    recording = read(tmp_path / "back")
    show_outcome(recording, Replay(recording, "keeper").run(), as_json=False)
    first, second = capsys.readouterr().out.splitlines()
    assert "outputs as recorded" in first
    assert second.startswith("  the recording has ended early, so nothing is known of later inputs: ")
    assert second.endswith("MiB are left on the disk")
    assert recording.damage == []


class Text(Message[str]):
    content: bytes = b""
    answer_size: int = 0


class Writer(Actor):
    @on
    def text(self, message: Text) -> str:
        return "x" * message.answer_size


@pytest.mark.parametrize("small_count", [0, CHECKED_COUNT])
@pytest.mark.parametrize("message", [Text(content=bytes(LARGE)), Text(answer_size=LARGE)], ids=["message", "answer"])
def test_what_two_processes_would_refuse_passes_within_one_with_a_warning(
    tmp_path: Path, small_count: int, message: Text
) -> None:
    run = Recorded(tmp_path, "local", is_full=False)
    run.front.life.add("writer", Writer)
    run.virtual.start()
    run.outside = run.virtual.outside("front")
    for _ in range(small_count):
        run.ask("writer", Text())

    for _ in range(2):
        assert len(run.ask("writer", message)) == message.answer_size

    (warning,) = [fields for _, _, event, fields in run.virtual.logs if event == "value_cannot_travel"]
    assert "to another process; the limit is 8388608 bytes" in warning["because"]


@pytest.mark.parametrize("wrap", [bytes, lambda content: Blob(content=content)])
def test_the_digest_of_a_call_does_not_copy_large_bulk(wrap: Any) -> None:
    call = InThread(len, (wrap(bytes(LARGE)),))

    tracemalloc.start()
    digest = operation_digest(1, call)
    _, peak = tracemalloc.get_traced_memory()
    tracemalloc.stop()

    assert peak < MIB
    assert digest != operation_digest(1, InThread(len, (wrap(bytes(LARGE + 1)),)))
