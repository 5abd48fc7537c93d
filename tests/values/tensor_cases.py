"""Tensors of the real torch in each place, and the real tables and pictures. `test_tensors.py` runs this file."""

from __future__ import annotations

import dataclasses
import io
import subprocess
import sys
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import msgspec
import numpy as np
import pandas as pd
import pyarrow as pa
import pydantic
import pytest
import torch
from PIL import Image

from tests.debug.test_changes import changes_by
from tests.docs.pages import examples, page_of
from tests.stateful.durable.harness import Ground
from zactor import Actor, ActorFailed, Bulk, Message, Ref, Stream, Table, TooLarge, Topic, on
from zactor.debug.changes.changes import ChangeFinder
from zactor.debug.replays.replay import Replay
from zactor.errors import Unhandled
from zactor.kernel.contracts.outputs import rendered
from zactor.kernel.formats.layouts import layout_of
from zactor.message import Opaque
from zactor.recording.file import Mapped, read
from zactor.recording.recorder import Recorder
from zactor.recording.values import NotRecordable, freeze
from zactor.sim.virtual import Virtual
from zactor.stateful.sql.unpacking import StoredValues
from zactor.topics import Interest
from zactor.values.arrays.arrays import as_lists
from zactor.values.input import words
from zactor.values.input.exact import exact_json
from zactor.values.storing import stored
from zactor.values.types.comparing import same
from zactor.values.wire import codec
from zactor.values.wire.bulk import copied_pieces, put_together, take_apart

GRID = torch.arange(24.0).reshape(4, 6)
COMPLEX = torch.tensor([1 + 2j, 3 - 4j])
TENSORS = {
    "grid": GRID,
    "transposed": GRID.T,
    "with an offset": GRID[1:],
    "strided": GRID[::2, ::3],
    "expanded": torch.ones(1, dtype=torch.int8).expand(2, 3),
    "one byte": torch.tensor([7], dtype=torch.uint8),
    "empty": torch.zeros(0, 3),
    "empty slice": GRID[2:2],
    "no dimension": torch.tensor(5),
    "nan": torch.tensor([torch.nan, -0.0, torch.inf]),
    "bool": GRID > 5,
    "bfloat16": GRID.to(torch.bfloat16).T,
    "float8": GRID.to(torch.float8_e4m3fn).T,
    "uint16": GRID.to(torch.uint16).T,
    "conjugate": COMPLEX.conj(),
    "negative": COMPLEX[:1].conj().imag,
    "large": torch.arange(20_000.0),
    "large, channels last": torch.rand(2, 3, 80, 80).to(memory_format=torch.channels_last),
}


@dataclasses.dataclass
class Box:
    tensor: torch.Tensor


class Model(pydantic.BaseModel, arbitrary_types_allowed=True):
    tensor: torch.Tensor


class Echo(Message[torch.Tensor]):
    tensor: torch.Tensor
    mask: torch.Tensor | None = None
    array: np.ndarray | None = None


class Checked(Message[list[torch.Tensor]]):
    tensor: torch.Tensor

    def __post_init__(self) -> None:
        assert isinstance(self.tensor, torch.Tensor)


class Nested(Message[list[torch.Tensor]]):
    several: list[torch.Tensor]
    by_name: dict[str, torch.Tensor]
    box: Box
    model: Model
    either: torch.Tensor | np.ndarray | str
    tensor: torch.Tensor
    content: Bulk = b"bytes"


class Listed(Message[None]):
    tensors: list[torch.Tensor]


class Loose(Message[Any]):
    value: Any
    loss: float = 0.0


class Make(Message[torch.Tensor]):
    code: str


class Row(Message[torch.Tensor]):
    number: int


class Rows(Stream[torch.Tensor]):
    size: int


class Worker(Actor):
    """Answers with what it has got, and writes into that at once."""

    echoes: Topic[Echo]
    seen: list[Any] = []  # noqa: RUF012

    def kept(self, *tensors: torch.Tensor) -> list[torch.Tensor]:
        copies = []
        for tensor in tensors:
            copies.append(tensor.clone())
            tensor.copy_(torch.zeros(()))
        Worker.seen += tensors
        return copies

    @on
    def echo(self, message: Echo) -> torch.Tensor:
        self.publish(self.echoes, message)
        return self.kept(message.tensor)[0]

    @on
    def checked(self, message: Checked) -> list[torch.Tensor]:
        return self.kept(message.tensor)

    @on
    def nested(self, message: Nested) -> list[torch.Tensor]:
        inner = (*message.several, *message.by_name.values(), message.box.tensor, message.model.tensor)
        return self.kept(*inner, message.either, message.tensor)

    @on
    def listed(self, message: Listed) -> None:
        pass

    @on
    def loose(self, message: Loose) -> Any:
        return message.value

    @on
    def make(self, message: Make) -> torch.Tensor:
        return eval(message.code)

    @on(batch=4)
    def row(self, messages: list[Row]) -> list[torch.Tensor]:
        return GRID[[message.number for message in messages]]

    @on(interleave=True)
    async def rows(self, message: Rows) -> AsyncIterator[torch.Tensor]:
        for number in range(2):
            yield torch.full((message.size,), number)


class Relay(Actor):
    @on(interleave=True)
    async def relay(self, message: Opaque) -> Opaque:
        return await self.ask(Ref("worker"), message)


class Pair:
    """A worker in the process `p`, and an asker in this or another one."""

    def __init__(self, process: str, file: Path | None = None, ring_bytes: int = 0) -> None:
        self.virtual = Virtual()
        self.kernels = {name: self.virtual.add(name) for name in "pq"}
        self.kernels["p"].life.add("worker", Worker, {})
        self.kernels["q"].life.add("relay", Relay, {})
        if file is not None:
            Recorder(self.kernels["p"], Mapped(file, ring_bytes))
        self.virtual.start()
        self.outside = self.virtual.outside(process)
        Worker.seen.clear()

    def ask(self, message: Any, name: str = "worker") -> Any:
        return self.virtual.result(self.outside.ask(self.outside.to(name), message))


def check(came: Any, sent: torch.Tensor) -> None:
    assert (type(came), came.dtype, came.shape) == (torch.Tensor, sent.dtype, sent.shape)
    assert repr(came.tolist()) == repr(sent.tolist())
    assert came.is_contiguous()
    assert not came.is_inference()
    assert not sent.numel() or came.data_ptr() != sent.data_ptr()
    came.detach_().copy_(torch.zeros(()))


@pytest.mark.parametrize(("process", "name"), [("p", "worker"), ("q", "worker"), ("q", "relay")])
def test_a_tensor_arrives_equal_and_writeable_wherever_it_stands(process: str, name: str, tmp_path: Path) -> None:
    pair = Pair(process, tmp_path / "p.rec")
    for t in TENSORS.values():
        before = repr(t.tolist())
        nested = Nested(several=[t, t], by_name={"a": t}, box=Box(t), model=Model(tensor=t), either=t, tensor=t)
        answers = [pair.ask(Echo(tensor=t), name), *pair.ask(Checked(tensor=t), name), *pair.ask(nested, name)]

        assert len(answers) == 9
        for came in answers:
            check(came, t)
        assert repr(t.tolist()) == before
    outcome = Replay(read(tmp_path / "p.rec"), "worker", Worker).run()
    assert (outcome.difference, outcome.outputs) == (None, 3 * len(TENSORS))


@pytest.mark.parametrize("size", [3, 20_000, 3_000_000])
@pytest.mark.parametrize("owns_blobs", [False, True])
def test_tensors_and_arrays_travel_beside_the_body(size: int, owns_blobs: bool) -> None:
    tensor = torch.rand(size)
    for message in (Echo(tensor=tensor, array=np.ones(2)), Listed(tensors=[tensor, tensor])):
        body, pieces = take_apart(message)
        blobs = copied_pieces(pieces)

        came = put_together(codec.decoder(type(message)), codec.encoded(body), blobs, owns_blobs=owns_blobs)

        assert len(codec.encoded(body)) < 200
        assert same(came, message)
        first = came.tensor if isinstance(came, Echo) else came.tensors[0]
        first += 1
        assert (blobs != copied_pieces(pieces)) == (owns_blobs and size > 3)
        assert isinstance(came, Echo) or torch.equal(came.tensors[1], tensor)


@pytest.mark.parametrize("process", ["p", "q"])
def test_a_tensor_can_be_written_though_it_was_sent_in_inference_mode(process: str) -> None:
    with torch.inference_mode():
        answers = [Pair(process).ask(Loose(value=tensor + 1)) for tensor in (GRID, TENSORS["empty"])]

    check(answers[0], GRID + 1)
    check(answers[1], TENSORS["empty"])


class Listener(Actor):
    @on
    def echo(self, message: Echo) -> torch.Tensor:
        Worker.seen.append(message.tensor.clone())
        return message.tensor.zero_()


def test_each_subscriber_has_a_tensor_of_its_own() -> None:
    pair = Pair("q")
    for process, kernel in pair.kernels.items():
        for name in (f"{process}1", f"{process}2"):
            kernel.life.add(name, Listener)
            pair.virtual.start()
            kernel.subscribing.subscribe(kernel.cells[name], "worker", (Interest(),))
    pair.virtual.run()

    pair.ask(Echo(tensor=TENSORS["large"]))
    pair.virtual.run()

    assert [torch.equal(each, TENSORS["large"]) for each in Worker.seen] == [False] + [True] * 4


class Reader(Actor):
    @on
    async def make(self, message: Make) -> torch.Tensor:
        rows = [row.add_(1) async for row in self.stream(Ref("worker"), Rows(size=int(message.code)))]
        return await self.in_thread(torch.stack, rows)


@pytest.mark.parametrize("process", ["p", "q"])
def test_batches_streams_and_threads_take_tensors(process: str) -> None:
    pair = Pair(process)
    pair.kernels[process].life.add("reader", Reader)
    pair.virtual.start()

    check(pair.ask(Row(number=2)), GRID[2])
    for size in (2, 20_000):
        check(pair.ask(Make(code=str(size)), "reader"), torch.tensor([[1], [2]]).expand(2, size))


def test_a_checkpoint_does_not_take_the_tensors_of_an_actor_which_may_share_their_memory() -> None:
    with pytest.raises(NotRecordable):
        freeze({"weights": GRID, "row": GRID[0]})


class Mirror(Actor):
    @on
    def echo(self, message: Echo) -> torch.Tensor:
        return message.tensor


def test_a_tensor_of_which_a_ring_has_only_the_checksum_is_sent_on_as_recorded(tmp_path: Path) -> None:
    pair = Pair("q", tmp_path / "p.rec", 8 << 20)
    pair.kernels["p"].life.add("mirror", Mirror)
    pair.virtual.start()

    pair.ask(Echo(tensor=TENSORS["large"]), "mirror")

    outcome = Replay(read(tmp_path / "p.rec"), "mirror", Mirror).run()
    assert (outcome.difference, outcome.outputs) == (None, 1)


# --- refusals
class Marked(torch.Tensor):
    pass


@pytest.mark.parametrize("left_bytes", [0, 92])
@pytest.mark.parametrize("view", ["grid", "grid.T", "grid[3]", "grid[1:, 5]", "torch.nn.Parameter(grid)"])
def test_a_tensor_that_reaches_beyond_its_storage_is_never_read(view: str, left_bytes: int) -> None:
    grid = GRID.clone()
    tensor = eval(view, {"grid": grid, "torch": torch})
    grid.untyped_storage().resize_(left_bytes)

    for process in "pq":
        for message in (Echo(tensor=tensor), Listed(tensors=[tensor])):
            with pytest.raises(TypeError, match="storage was freed"):
                Pair(process).ask(message)
    with pytest.raises(TypeError, match="storage was freed"):
        Pair("q").ask(Loose(value=tensor))
    with pytest.raises(TypeError, match="storage was freed"):
        stored.dumps(tensor)
    assert "storage was freed" in as_lists(tensor)
    finder = ChangeFinder()
    finder.look({"weights": tensor})
    assert list(finder.unfollowed) == ["weights"]


@pytest.mark.filterwarnings("ignore::UserWarning")
@pytest.mark.parametrize("process", ["p", "q"])
@pytest.mark.parametrize(
    ("code", "fix"),
    [
        ("torch.ones(2, requires_grad=True) * 2", ".detach()"),
        ("torch.ones((), requires_grad=True)", ".detach()"),
        ("torch.nn.Parameter(torch.ones(2), requires_grad=False)", ".detach()"),
        ("torch.eye(2).to_sparse().requires_grad_()", ".detach().to_dense()"),
        ("torch.eye(2).to_sparse_csr()", ".to_dense()"),
        ("torch.quantize_per_tensor(torch.ones(2), 0.1, 0, torch.qint8)", ".dequantize()"),
        ("torch.ones(2).as_subclass(Marked)", ".as_subclass(torch.Tensor)"),
        ("torch.ones(2, dtype=torch.uint8).view(torch.bits8)", ".view(torch.uint8)"),
        ("torch.nested.nested_tensor([torch.ones(1), torch.ones(2)])", "unbind"),
        ("torch.ones(2, device='meta')", "load_state_dict"),
    ],
)
def test_what_would_not_come_back_is_refused_with_the_calls_that_make_it_fit(process: str, code: str, fix: str) -> None:
    pair = Pair(process)
    tensor = eval(code)

    for message in (Echo(tensor=tensor), Listed(tensors=[tensor]), Checked(tensor=tensor)):
        with pytest.raises(TypeError, match=r"^(Echo|Listed|Checked)\.tensors?: a .*tensor") as raised:
            pair.ask(message)
        assert fix in str(raised.value)
    with pytest.raises(ActorFailed) as failed:
        pair.ask(Make(code=code))
    assert fix in str(failed.value)
    if fix[0] == ".":
        check(pair.ask(Make(code=f"({code}){fix}")), eval(f"tensor{fix}"))


def test_a_tensor_on_another_device_is_refused() -> None:
    with torch._subclasses.FakeTensorMode():  # this needs no GPU
        tensor = torch.empty(2, device="cuda")

    with pytest.raises(TypeError, match=r"is on the device cuda:0 .* write tensor\.cpu\(\)"):
        Pair("q").ask(Echo(tensor=tensor))


@pytest.mark.parametrize("process", ["p", "q"])
def test_an_array_is_no_tensor_and_the_reverse(process: str) -> None:
    with pytest.raises(TypeError, match=r"Echo\.tensor: .*torch\.from_numpy"):
        Pair(process).ask(Echo(tensor=np.ones(2)))
    with pytest.raises(TypeError, match=r"Echo\.array: .*or declare a torch\.Tensor"):
        Pair(process).ask(Echo(tensor=GRID, array=GRID))


def test_a_tensor_beyond_the_limit_is_refused_before_any_copy() -> None:
    with pytest.raises(TooLarge):
        Pair("q").ask(Echo(tensor=torch.zeros(1).expand(1 << 24, 1 << 24)))


@pytest.mark.parametrize(
    "header",
    [
        {"dtype": "<f4", "shape": [3], "piece": 0},
        {"dtype": "<f4", "shape": [2], "piece": 9},
        {"dtype": ">f4", "shape": [2], "piece": 0},
        {"dtype": "qint8", "shape": [8], "piece": 0},
        {"dtype": ["<f4"], "shape": [2], "piece": 0},
        {"dtype": "<f4", "shape": [0, 1 << 63], "data": b""},
        {"piece": 0},
        [[1], []],
        5,
    ],
)
def test_bytes_that_make_no_tensor_are_unhandled(header: Any) -> None:
    body = msgspec.Raw(codec.encode([header]))
    with pytest.raises(Unhandled, match=r"array|tensor"):
        Pair("q").ask(Opaque(name=Echo.wire, body=body, blobs=(bytes(8), b"", b""), layout=layout_of(Echo)))


# --- types that do not say "tensor"
def test_any_has_tensors_and_what_earlier_releases_took() -> None:
    loss = torch.tensor(0.5, requires_grad=True)

    came = Pair("q").ask(Loose(value={"grid": GRID, "large": TENSORS["large"], "loss": loss}, loss=loss))
    near = Pair("p").ask(Loose(value=[loss]))

    check(came["grid"], GRID)
    check(came["large"], TENSORS["large"])
    assert (type(came["loss"]), came["loss"]) == (float, 0.5)
    assert near[0].requires_grad
    assert near[0] is not loss
    with pytest.raises(TypeError, match=r"Loose\.value: .*\.detach\(\)"):
        Pair("q").ask(Loose(value=loss.expand(2)))


class Keeper(Actor, durable=True):
    start: torch.Tensor = torch.zeros(2)
    total = torch.zeros(2)
    rows: Table[str, Any]

    @on
    def echo(self, message: Echo) -> torch.Tensor:
        self.total += 1
        self.start.add_(2)
        self.rows[f"{len(self.rows)}"] = message.tensor
        return message.tensor


def test_a_durable_actor_keeps_tensors_and_their_changes_in_place() -> None:
    ground = Ground(p={"a": Keeper, "b": Keeper})
    for tensor in TENSORS.values():
        check(ground.ask(Echo(tensor=tensor)), tensor)
    ground.run()
    ground.restart("p")

    actor = ground.cell("a").actor
    for number, tensor in enumerate(TENSORS.values()):
        check(actor.rows[f"{number}"], tensor)
    assert (actor.total.tolist(), actor.start.tolist()) == ([len(TENSORS)] * 2, [2 * len(TENSORS)] * 2)
    assert ground.cell("b").actor.total.tolist() == Keeper.total.tolist() == [0, 0]
    with pytest.raises(TypeError, match=r"cannot be kept here: .*\.detach\(\)"):
        stored.dumps(torch.ones(2, requires_grad=True))


def test_json_has_nested_lists() -> None:
    check(words.typed([[1, 2.5]], torch.Tensor), torch.tensor([[1, 2.5]]))
    check(words.typed([[1]], list[torch.Tensor] | None)[0], torch.tensor([1]))
    assert rendered(Box(TENSORS["bfloat16"]), Box) == {"tensor": GRID.T.tolist()}
    assert words.to_json({"a": TENSORS["nan"]}) == '{"a":["NaN",-0.0,"Infinity"]}'
    assert words.for_topology(torch.tensor(0.5), float) == 0.5
    check(
        words.typed(words.for_topology(TENSORS["bfloat16"], torch.Tensor), torch.Tensor, is_code=True),
        TENSORS["bfloat16"],
    )
    assert "sparse_coo" in words.to_json(torch.eye(2).to_sparse())
    assert exact_json(TENSORS["one byte"]) == b'{"$Tensor":"Bw==","dtype":"|u1","shape":[1]}'
    for wrong in ([[1], [1, 2]], ["1"], [None], [{}], [10**30], [1e300], 5, {"piece": 0}):
        with pytest.raises(words.WrongValueError, match=r"array|tensor"):
            words.typed(wrong, torch.Tensor)


def output_of(code: str) -> str:
    return subprocess.run([sys.executable, "-c", code], check=True, capture_output=True, text=True).stdout


def test_tools_show_a_stored_tensor_without_any_library() -> None:
    names = ("transposed", "bfloat16", "bool", "no dimension", "empty")
    content = stored.dumps([TENSORS[name] for name in names])
    code = f"import sys; from zactor.values.storing import stored; print(stored.loads({content!r}, for_people=True))"

    shown = output_of(f"{code}; assert not {{'torch', 'numpy'}} & set(sys.modules)")

    assert shown == f"{[TENSORS[name].tolist() for name in names]}\n"
    assert stored.loads(stored.dumps(COMPLEX), for_people=True)["dtype"] == "complex64"


def test_a_query_reads_a_stored_tensor_as_lists() -> None:
    reader = StoredValues(None, set(), {})

    assert reader.read(codec.decode_any(stored.dumps({"grid": GRID}))) == {"grid": GRID.tolist()}


def test_a_value_that_names_a_tensor_imports_torch_if_it_may_and_needs_no_numpy() -> None:
    code = f"""
import sys
sys.modules["numpy"] = None
from zactor.values.storing import stored
from zactor.values.types import classes
content = {stored.dumps(TENSORS["bfloat16"])!r}
try:
    with classes.without_imports():
        stored.loads(content)
except ValueError as problem:
    print(problem)
print(stored.loads(stored.dumps(stored.loads(content).T)).tolist())
"""
    refusal, values = output_of(code).splitlines()

    assert "torch is not loaded: install it" in refusal
    assert values == str(GRID.tolist())


# --- tables and pictures
FRAME = pd.DataFrame({"name": ["a", None], "at": pd.to_datetime(["2026-03-02", None]), "n": [1, 2]}, index=[5, 7])


@pytest.mark.parametrize(
    ("value", "way"),
    [
        (FRAME, "to_parquet"),
        (FRAME["n"], "to_numpy"),
        (pa.table({"n": [1]}), "Arrow's format"),
        (pa.record_batch({"n": [1]}), "Arrow's format"),
        (Image.new("RGB", (2, 2)), "asarray"),
    ],
)
def test_a_table_or_a_picture_is_refused_with_the_way_that_works(value: Any, way: str) -> None:
    with pytest.raises(TypeError, match=way):
        Pair("q").ask(Loose(value=value))


def test_the_recipes_of_the_guide_bring_a_table_and_a_picture_back() -> None:
    (example,) = (each for each in examples(page_of("arrays")) if each.section == "tables")
    recipe: dict[str, Any] = {"__name__": __name__}
    exec(compile(example.text, "arrays.md", "exec", dont_inherit=True), recipe)
    image = Image.effect_noise((4, 3), 50).convert("RGB")

    body, pieces = take_apart(recipe["rows_of"](pa.Table.from_pandas(FRAME)))
    rows = put_together(codec.decoder(recipe["Rows"]), codec.encoded(body), copied_pieces(pieces))

    pd.testing.assert_frame_equal(recipe["table_of"](rows).to_pandas(), FRAME)
    pd.testing.assert_frame_equal(pd.read_parquet(io.BytesIO(FRAME.to_parquet())), FRAME)
    assert Image.fromarray(Pair("q").ask(Loose(value=np.asarray(image)))) == image


@pytest.mark.parametrize(
    ("tensor", "statement", "expected"),
    [
        (torch.zeros(3, 3).T, "x[1, 2] = 1", ["x[1, 2]: 0.0 -> 1.0"]),
        (torch.zeros(2, dtype=torch.bfloat16), "x[1] = 1", ["x[1]: 0.0 -> 1.0"]),
        (torch.tensor(False), "x |= True", ["x: False -> True"]),
        (torch.full((2,), float("nan")), "x = x.clone()", []),
        (torch.zeros(1), "x = x.long()", ["x: tensor([0.]) -> tensor([0])"]),
        (torch.nn.LayerNorm(1), "x.weight.data.fill_(2)", ["x._parameters['weight'][0]: 1.0 -> 2.0"]),
    ],
)
def test_a_replay_finds_the_changed_items_of_a_tensor(tensor: Any, statement: str, expected: list[str]) -> None:
    assert changes_by(tensor, statement) == expected
