"""C code ignores numpy's flag. Whoever writes into a received array changes that array alone, in each place."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import numpy as np
import pytest

from tests.support.arrays import unguarded
from zactor import Actor, Message, Ref, TooLarge, Topic, on
from zactor.debug.replays.replay import Replay
from zactor.message import Opaque
from zactor.recording.file import Mapped, read
from zactor.recording.recorder import Recorder
from zactor.sim.virtual import Virtual
from zactor.topics import Interest
from zactor.values.wire.bulk import copied_pieces, put_together, take_apart
from zactor.values.wire.codec import Unkeepable, decoder, encoded

pytestmark = pytest.mark.costly

sizes = pytest.mark.parametrize("size", [1, 100, 100_000])


class Parts(Message[list[int]]):
    field: np.ndarray
    listed: list[np.ndarray]
    anything: Any

    def arrays(self) -> list[np.ndarray]:
        return [self.field, *self.listed, self.anything]


class SendOn(Message[list[int]]):
    parts: Parts


class Publish(Message[None]):
    size: int


class Echo(Message[np.ndarray]):
    array: np.ndarray


def parts_of(size: int) -> Parts:
    array = np.full(size, 7, np.uint8)
    return Parts(field=array, listed=[array, array], anything=array)


def firsts_before_a_write(parts: Parts) -> list[int]:
    firsts = []
    for array in parts.arrays():
        firsts.append(int(array[0]))
        unguarded(array)[0] += 1
    return firsts


class Writer(Actor):
    def on_start(self) -> None:
        self.seen: list[list[int]] = []

    @on
    def parts(self, message: Parts) -> list[int]:
        self.seen.append(firsts_before_a_write(message))
        return self.seen[-1]

    @on
    def echo(self, message: Echo) -> np.ndarray:
        return message.array


class Source(Actor):
    frames: Topic[Parts]

    @on
    def publish_parts(self, message: Publish) -> None:
        parts = parts_of(message.size)
        self.publish(self.frames, parts)
        parts.field[0] = 0

    @on
    async def send_on(self, message: SendOn) -> list[int]:
        answer = self.ask(Ref("writer"), message.parts)
        firsts_before_a_write(message.parts)
        return await answer  # type: ignore[no-any-return]


class Repeater(Actor):
    """Passes a message on twice, as a balancer does after a worker has failed."""

    @on
    async def repeat(self, message: Opaque) -> Opaque:
        await self.ask(Ref("writer"), message)
        return await self.ask(Ref("writer"), message)


def world_with(**processes: dict[str, type[Actor]]) -> tuple[Virtual, dict[str, Any], Any]:
    virtual = Virtual()
    kernels = {process: virtual.add(process) for process in processes}
    for process, kinds in processes.items():
        for name, kind in kinds.items():
            kernels[process].life.add(name, kind)
    virtual.add("outside")
    virtual.start()
    outside: Any = virtual.outside("outside")
    return virtual, kernels, lambda name, message: virtual.result(outside.ask(outside.to(name), message))


@sizes
def test_no_subscriber_sees_the_write_of_another_or_of_the_publisher(size: int) -> None:
    writers = {"p": "ab", "q": "cd", "r": "e"}
    kinds: dict[str, Any] = {process: dict.fromkeys(names, Writer) for process, names in writers.items()}
    kinds["p"]["source"] = Source
    virtual, kernels, ask = world_with(**kinds)
    cells = [kernels[process].cells[name] for process, names in writers.items() for name in names]
    for cell in cells:
        cell.kernel.subscribing.subscribe(cell, "source", (Interest(),))
    virtual.run()

    ask("source", Publish(size=size))
    virtual.run()

    assert [cell.actor.seen for cell in cells] == [[[7] * 4]] * 5
    assert bytes([7])[0] == 7


@sizes
@pytest.mark.parametrize("is_near", [True, False])
@pytest.mark.parametrize("kind", [Source, Repeater])
def test_an_array_that_is_sent_on_and_then_written_arrives_as_it_was_sent(
    size: int, is_near: bool, kind: type[Actor]
) -> None:
    if is_near:
        _, _, ask = world_with(p={"middle": kind, "writer": Writer})
    else:
        _, _, ask = world_with(p={"middle": kind}, q={"writer": Writer})

    assert ask("middle", SendOn(parts=parts_of(size)) if kind is Source else parts_of(size)) == [7] * 4


@sizes
@pytest.mark.parametrize("sender", ["p", "q"])
def test_a_recording_has_the_array_as_it_arrived(size: int, sender: str, tmp_path: Path) -> None:
    virtual = Virtual()
    kernel = virtual.add("p")
    virtual.add("q")
    kernel.hooks.owns_blobs = True
    kernel.life.add("writer", Writer)
    Recorder(kernel, Mapped(tmp_path / "p.rec", 0, 0))
    virtual.start()
    outside: Any = virtual.outside(sender)

    assert virtual.result(outside.ask(outside.to("writer"), parts_of(size))) == [7] * 4

    outcome = Replay(read(tmp_path / "p.rec"), "writer", Writer).run()
    assert (outcome.difference, outcome.outputs, outcome.unkept) == (None, 1, "")


@sizes
def test_only_a_long_piece_becomes_an_array_without_a_copy(size: int) -> None:
    body, pieces = take_apart(Echo(array=np.zeros(size, np.uint8)))
    blobs = copied_pieces(pieces)

    message = put_together(decoder(Echo), encoded(body), blobs, owns_blobs=True)

    assert (message.array.base is blobs[0]) == (size > 100)


@pytest.mark.parametrize("sender", ["p", "q"])
def test_an_array_of_which_a_ring_has_only_the_checksum_is_sent_on_as_recorded(sender: str, tmp_path: Path) -> None:
    virtual = Virtual()
    kernel = virtual.add("p")
    virtual.add("q")
    kernel.life.add("writer", Writer)
    Recorder(kernel, Mapped(tmp_path / "p.rec", 8 << 20))
    virtual.start()
    outside: Any = virtual.outside(sender)

    for size in (100_000, 2_000_000):
        virtual.result(outside.ask(outside.to("writer"), Echo(array=np.ones(size, np.uint8))))

    outcome = Replay(read(tmp_path / "p.rec"), "writer", Writer).run()
    assert (outcome.difference, outcome.outputs) == (None, 2)
    assert bytes([1]) * 100_000 not in (tmp_path / "p.rec").read_bytes()


# --- refusals that name the way that works
class Many(Message[None]):
    arrays: list[np.ndarray]


class Anything(Message[None]):
    value: Any


def test_very_many_small_arrays_are_refused_with_the_call_that_joins_them() -> None:
    long_header = np.zeros(1, [("x" * 9000, "u1")])  # in the place of 300,000 arrays, which take seconds
    _, _, ask = world_with(p={"writer": Writer})

    with pytest.raises(TooLarge, match=r"a Many with 1,000 arrays has .* numpy\.stack"):
        ask("writer", Many(arrays=[long_header] * 1000))
    assert take_apart(Many(arrays=[np.zeros(1)] * 1000))[1] == ()


@pytest.mark.parametrize(
    ("module", "name", "way"),
    [
        ("pandas.core.frame", "DataFrame", "to_parquet"),
        ("pyarrow.lib", "Table", "Arrow's format"),
        ("PIL.Image", "Image", r"numpy\.asarray\(image\)"),
    ],
)
def test_a_table_or_a_picture_is_refused_with_the_way_that_works(module: str, name: str, way: str) -> None:
    """`tensor_cases.py` has the real classes."""
    subclass = type("Sub", (type(name, (), {"__module__": module}),), {})

    with pytest.raises(Unkeepable, match=rf"Anything\.value: a Sub cannot be sent: declare .*{way}"):
        take_apart(Anything(value=subclass()))
