"""Arrays of numpy in messages, answers, durable state and JSON."""

from __future__ import annotations

import dataclasses
import random
import subprocess
import sys
from pathlib import Path
from typing import Any

import msgspec
import numpy as np
import pydantic
import pytest
from numpy.typing import NDArray

from tests.support.core_alone import HAS_PLATFORM
from zactor import Actor, ActorFailed, Bulk, Message, Ref, Table, on
from zactor.debug.replays.replay import Replay
from zactor.errors import TooLarge, Unhandled
from zactor.kernel.formats.layouts import layout_of
from zactor.kernel.formats.wire import BULK, lane_of
from zactor.message import Opaque
from zactor.recording.file import Mapped, read
from zactor.recording.recorder import Recorder
from zactor.sim.virtual import Virtual
from zactor.values.arrays import arrays
from zactor.values.input import words
from zactor.values.wire import codec
from zactor.values.wire.bulk import split, split_answer

if HAS_PLATFORM:
    from tests.stateful.durable.harness import Ground

GRID = np.arange(24, dtype=np.float32).reshape(4, 6)
ARRAYS = {
    "grid": GRID,
    "transposed": GRID.T,
    "strided": GRID[::2, ::-3],
    "broadcast": np.broadcast_to(np.int8(1), (2, 3)),
    "empty": np.zeros((0, 3)),
    "no dimension": np.array(5),
    "nan": np.array([np.nan, -0.0, np.inf]),
    "big endian": np.array([1, 2], ">i4"),
    "times": np.array(["2026-03-02T01:02:03.000000004", "NaT"], "datetime64[ns]"),
    "texts": np.array(["né", ""]),
    "complex": np.array([1j]),
    "records": np.ones(2, np.dtype([("a", "u1"), ("b", "f8", (2,)), ("c", [("d", "?")])], align=True)),
    "large": np.arange(8200.0),
}


@dataclasses.dataclass
class Box:
    array: np.ndarray


class Model(pydantic.BaseModel, arbitrary_types_allowed=True):
    array: np.ndarray


class Result(msgspec.Struct):
    array: np.ndarray


class Echo(Message[np.ndarray]):
    array: NDArray[np.float32]
    mask: np.ndarray | None = None


class Checked(Message[Result | None]):
    array: np.ndarray

    def __post_init__(self) -> None:
        assert type(self.array) is not arrays._placeholder_class(np.ndarray)


class Nested(Message[list[Any]]):
    several: list[np.ndarray]
    by_name: dict[str, np.ndarray]
    box: Box
    model: Model
    either: np.ndarray | str
    anything: Any
    array: np.ndarray
    content: Bulk = b"bytes"


class Make(Message[np.ndarray]):
    code: str


class Worker(Actor):
    seen: list[Any] = []  # noqa: RUF012

    @on
    def echo(self, message: Echo) -> np.ndarray:
        Worker.seen.append(message.array)
        return message.array.copy()

    @on
    def checked(self, message: Checked) -> Result | None:
        Worker.seen.append(message.array)
        return Result(message.array.copy())

    @on
    def nested(self, message: Nested) -> list[Any]:
        found = [*message.several, *message.by_name.values(), message.box.array, message.model.array]
        Worker.seen += (found := [*found, message.either, message.anything, message.array])
        return [each.copy() for each in found]

    @on
    def make(self, message: Make) -> np.ndarray:
        return eval(message.code)


class Relay(Actor):
    """Passes messages on undecoded, as a balancer does."""

    @on(interleave=True)
    async def relay(self, message: Opaque) -> Opaque:
        return await self.ask(Ref("worker"), message)


class Pair:
    """A worker in the process `p`, and an asker in this or another one."""

    def __init__(self, process: str, file: Path | None = None) -> None:
        self.virtual = Virtual()
        kernel = self.virtual.add("p")
        kernel.life.add("worker", Worker, {})
        self.virtual.add("q").life.add("relay", Relay, {})
        if file is not None:
            Recorder(kernel, Mapped(file, 0, 0))
        self.virtual.start()
        self.outside = self.virtual.outside(process)
        Worker.seen.clear()

    def ask(self, message: Any, name: str = "worker") -> Any:
        return self.virtual.result(self.outside.ask(self.outside.to(name), message))


def check(came: Any, sent: Any, *, is_writeable: bool = False) -> None:
    assert (type(came), came.dtype, came.shape) == (np.ndarray, sent.dtype, sent.shape)
    assert came.tobytes() == sent.tobytes() if came.dtype.names is None else (came == sent).all()
    assert (came.flags.writeable, came.flags.aligned, np.shares_memory(came, sent)) == (is_writeable, True, False)


@pytest.mark.costly
@pytest.mark.parametrize(("process", "name"), [("p", "worker"), ("q", "worker"), ("q", "relay")])
def test_an_array_arrives_equal_and_read_only_wherever_it_stands(process: str, name: str, tmp_path: Path) -> None:
    pair = Pair(process, tmp_path / "p.rec")
    for a in ARRAYS.values():
        Worker.seen.clear()
        nested = Nested(several=[a], by_name={"a": a}, box=Box(a), model=Model(array=a), either=a, anything=a, array=a)
        answers = [pair.ask(Echo(array=a), name), pair.ask(Checked(array=a), name).array, *pair.ask(nested, name)]

        assert len(answers) == len(Worker.seen) == 9
        for came in answers + Worker.seen:
            check(came, a)
    assert GRID.flags.writeable
    outcome = Replay(read(tmp_path / "p.rec"), "worker", Worker).run()
    assert (outcome.difference, outcome.unkept) == (None, "")


def test_fields_and_large_answers_travel_beside_the_body() -> None:
    large = ARRAYS["large"]
    for body, blobs in (split(Echo(array=large)), split_answer(large, Echo), split_answer(Result(large), Checked)):
        assert len(codec.encoded(body)) < 100
        assert blobs[0] == large.tobytes()
    assert lane_of(Echo(array=GRID)) == BULK
    arrived = arrays.received(large)
    assert split(Echo(array=arrived))[1][0] is not arrived.base
    assert split(Echo(array=arrived[::-1]))[1][0] == large[::-1].tobytes()


def test_the_limit_is_that_of_a_message() -> None:
    pair, most = Pair("q"), np.zeros((8 << 20) - 200, np.uint8)
    assert pair.ask(Echo(array=most)).shape == most.shape
    with pytest.raises(TooLarge):
        pair.ask(Echo(array=np.zeros(1 << 30, np.uint8), mask=np.zeros(1)))
    with pytest.raises(TooLarge):
        pair.ask(Make(code="np.broadcast_to(0.0, 1 << 28)"))
    with pytest.raises(TooLarge):  # and no MemoryError
        pair.ask(Echo(array=np.broadcast_to(0.0, (1 << 24, 1 << 24))))


@pytest.mark.parametrize("process", ["p", "q"])
@pytest.mark.parametrize(
    ("code", "text"),
    [
        ("np.array([None])", "an array of objects"),
        ("np.zeros(99_999, [('a', 'O')])", "an array of objects"),
        ("np.ma.masked_array([1], [True])", "its mask"),
        ("[1.0]", "numpy.asarray"),
    ],
)
def test_what_would_not_come_back_is_refused_when_it_is_sent(process: str, code: str, text: str) -> None:
    pair = Pair(process)
    with pytest.raises(TypeError, match=rf"Echo\.array: .*{text}"):
        pair.ask(Echo(array=eval(code)))
    with pytest.raises(ActorFailed, match=text):
        pair.ask(Make(code=code))


@pytest.mark.parametrize(
    "header",
    [
        {"dtype": "<f4", "shape": [3], "piece": 0},
        {"dtype": "<f4", "shape": [2], "piece": 1},
        {"dtype": "<f4", "shape": [-1], "piece": 0},
        {"dtype": "|O", "shape": [1], "piece": 0},
        {"dtype": [["a", "|O"]], "shape": [1], "piece": 0},
        {"dtype": "no type", "shape": [1], "piece": 0},
        {"dtype": "<f4", "shape": [1 << 40, 1 << 40], "data": b""},
        {"piece": 0},
        5,
    ],
)
def test_bytes_that_do_not_fit_their_shape_are_unhandled(header: Any) -> None:
    body = msgspec.Raw(codec.encode([header]))
    with pytest.raises(Unhandled, match="array"):
        Pair("q").ask(Opaque(name=Echo.wire, body=body, blobs=(bytes(8),), layout=layout_of(Echo)))


def test_random_headers_give_an_array_of_these_bytes_or_a_value_error() -> None:
    rng = random.Random(1)
    atoms = ["<f4", "|u1", "O", "V0", "U1", "(2,)i2", "S8", "f4,f4", "(", "", 0, 1, 2, 8, -1, True, None, 1.0, b"", {}]

    def value(depth: int) -> Any:
        return (
            [value(depth - 1) for _ in range(rng.randrange(4))] if depth and rng.random() < 0.5 else rng.choice(atoms)
        )

    made = 0
    for _ in range(3000):
        try:
            array = arrays.array_of({"dtype": value(3), "shape": rng.choice([value(1), [1], [2], [8]])}, bytes(8))
        except ValueError:
            continue
        made += 1
        assert (array.nbytes, array.dtype.hasobject) == (8, False)
    assert made > 20


class Keeper(Actor, durable=HAS_PLATFORM):
    rows: Table[str, Any]

    @on
    def echo(self, message: Echo) -> np.ndarray:
        if message.mask is None:
            self.rows["came"], self.rows["own"] = message.array, np.zeros(2)
            self.tell(Ref("b"), Echo(array=message.array, mask=GRID))
        else:
            self.rows["told"] = message.mask
        return message.array


@pytest.mark.platform
def test_a_durable_actor_takes_keeps_and_tells_arrays() -> None:
    ground, large = Ground(p={"a": Keeper}, q={"b": Keeper}), ARRAYS["large"]
    check(ground.ask(Echo(array=large)), large)
    ground.run()
    ground.restart("p")
    ground.restart("q")

    check(ground.cell("a").actor.rows["came"], large)
    check(ground.cell("a").actor.rows["own"], np.zeros(2), is_writeable=True)
    check(ground.cell("b").actor.rows["told"], GRID)


def test_json_has_nested_lists() -> None:
    check(words.typed([[1, 2.5]], NDArray[np.float32]), np.array([[1, 2.5]], np.float32))
    check(words.typed([1, 2], NDArray[np.floating] | None), np.array([1, 2]))
    check(words.typed([255], NDArray[np.uint8]), np.array([255], np.uint8))
    assert words.to_json({"a": ARRAYS["nan"]}) == '{"a":["NaN",-0.0,"Infinity"]}'
    assert words.plain(ARRAYS["times"]) == ["2026-03-02T01:02:03.000000004", "NaT"]
    for wrong in ([[1], [1, 2]], [1.5], [256], [-1], ["1"], [None], [1, "a"], [{}], [10**30], 5, {"piece": 0}):
        with pytest.raises(words.WrongValueError, match="array"):
            words.typed(wrong, NDArray[np.uint8])


def test_a_program_without_arrays_does_not_import_numpy() -> None:
    code = "import sys, zactor.values.wire.bulk, zactor.values.input.words; assert 'numpy' not in sys.modules"
    subprocess.run([sys.executable, "-c", code], check=True)
