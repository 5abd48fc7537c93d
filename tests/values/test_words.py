"""A value of a declared type is the same, whichever way it comes."""

from __future__ import annotations

import dataclasses
import datetime as dt
import enum
import json
import math
import os
import types
import uuid
from collections.abc import Callable
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, Generic, Literal, TypeVar

import msgspec
import pydantic
import pytest

from tests.support.typed_messages import build_message
from zactor.actor import Actor, on
from zactor.context import Later
from zactor.debug.replays.replay import Replay
from zactor.errors import UserError
from zactor.live.output.logs import Lines
from zactor.message import Message, Ref
from zactor.recording.file import Mapped, read
from zactor.recording.recorder import Recorder
from zactor.sim.virtual import Virtual
from zactor.topology import model
from zactor.topology.build import Node, Topology, load
from zactor.topology.plugins import registry
from zactor.topology.plugins.settings import typed_settings
from zactor.topology.read import read as read_topology
from zactor.units import ByteSize, Duration
from zactor.values.input import words
from zactor.values.wire import codec

T = TypeVar("T")


class Colour(enum.Enum):
    RED = "red"


class Level(enum.IntEnum):
    HIGH = 3


class Money(msgspec.Struct, frozen=True):
    units: int
    currency: str = "EUR"


class Share(float):
    """A number of a class of its own, as numpy has them."""


class Scalar:
    """What numpy's numbers are, beside Python's."""

    shape = ()

    def item(self) -> int:
        return 7


@dataclasses.dataclass(frozen=True)
class Place:
    street: str


class Train(pydantic.BaseModel, frozen=True):
    leaves: dt.datetime
    stops: tuple[str, ...] = ()


@dataclasses.dataclass(frozen=True)
class Ticket:
    bought: dt.datetime
    price: Decimal = Decimal(0)


@dataclasses.dataclass(frozen=True)
class Stamped(Generic[T]):
    at: dt.datetime
    value: T


class Box(msgspec.Struct, frozen=True, rename={"from_": "from"}):
    from_: str
    size: ByteSize
    inner: Box | None = None


KOLKATA = dt.timezone(dt.timedelta(hours=5, minutes=30))
MORNING = dt.datetime(2026, 3, 2, 1, 15, tzinfo=KOLKATA)
HUGE = 25 * 10**18 << 64

PLAIN: list[tuple[Any, Any]] = [
    (bool, True),
    (int, -5),
    (int, (1 << 64) - 1),
    (int, 1 << 64),
    (int, -HUGE),
    (float, 1.5),
    (float, 5e-324),
    (float, math.inf),
    (str, "true"),
    (str, "né ☂"),
    (Decimal, Decimal("1.10")),
    (Decimal, Decimal("0.12345678901234567890123")),
    (dt.date, dt.date(2026, 3, 2)),
    (dt.time, dt.time(1, 2, 3)),
    (dt.datetime, MORNING),
    (dt.datetime, MORNING.replace(tzinfo=None)),
    (dt.timedelta, dt.timedelta(days=1, seconds=2.5)),
    (uuid.UUID, uuid.UUID(int=5)),
    (Path, Path("scans/new")),
    (Ref, Ref("store/0")),
    (tuple[int, ...], (1, HUGE)),
    (frozenset[str], frozenset(["a"])),
    (tuple[dt.datetime, ...], (MORNING,)),
    (tuple[Decimal, dt.date], (Decimal("2.50"), dt.date(2026, 3, 2))),
]
"""Types and values that a reader knows without a class of the sender's."""

OWN: list[tuple[Any, Any]] = [
    (ByteSize, 10_000_001),
    (Duration, 90 * 10**9 + 1),
    (tuple[Duration, ...], (5_000_000, 0)),
    (Colour, Colour.RED),
    (Level, Level.HIGH),
    (Literal["low", "high"], "high"),
    (int | None, None),
    (Path | None, Path("a b")),
    (dt.datetime | None, MORNING),
    (Money, Money(5, "CHF")),
    (Money, Money(HUGE)),
    (Box, Box("né", 2048, Box("b", 1))),
    (Place, Place("Main")),
    (Train, Train(leaves=MORNING, stops=("Pune",))),
    (Ticket, Ticket(MORNING, Decimal("9.90"))),
    (Stamped[int], Stamped(MORNING, 5)),
    (Annotated[int, {"unit": "km"}], 5),
]

CHANGEABLE: list[tuple[Any, Any]] = [
    (dict[str, Decimal], {"a": Decimal("1.10")}),
    (dict[int, str], {7: "seven"}),
    (dict[str, Any], {"a": [1, None, "x"], "b": {"c": 0.5}}),
    (list[Money], [Money(1)]),
    (set[int], {1, 2}),
]
"""Those of which the receiver gets a copy."""


def actor_of(annotation: Any, *, has_field: bool = True) -> tuple[type[Actor], Any]:
    """An actor with a setting of a type, and its message, which has a field of it and is answered by it."""
    names = {"__module__": __name__}
    fields = names | {"__annotations__": {"value": annotation} if has_field else {}}
    told = types.new_class("Told", (Message[annotation],), {}, lambda body: body.update(fields))

    def take(self: Any, message: Any) -> Any:
        type(self).seen.append(getattr(message, "value", None))
        return message.value if has_field else self.value

    take.__annotations__ = {"message": told, "return": annotation}
    own = names | {"__annotations__": {"value": annotation}, "take": on(take), "seen": []}
    holder: Any = types.new_class("Holder", (Actor,), {}, lambda body: body.update(own))
    return holder, told


def same(one: Any, other: Any) -> bool:
    """Whether they are equal, of one type, and times are at the same place."""
    if isinstance(one, dt.datetime) and isinstance(other, dt.datetime):
        return one == other and one.utcoffset() == other.utcoffset()
    if isinstance(one, tuple) and isinstance(other, tuple):
        return len(one) == len(other) and all(map(same, one, other))
    if isinstance(one, Train | Ticket | Stamped) and type(one) is type(other):
        return all(same(value, getattr(other, name)) for name, value in vars(one).items())
    return bool(one == other) and type(one) is type(other) and str(one) == str(other)


# --- the ways: each is given a type and a value, and returns what came
def by_word(annotation: Any, value: Any, _folder: Path) -> Any:
    shown = words.written(value, annotation)
    word = json.loads(shown) if shown[:1] == '"' else shown
    return build_message(actor_of(annotation)[0], "Told", [f"value={word}"], None).value  # type: ignore[attr-defined]


def by_body(annotation: Any, value: Any, _folder: Path) -> Any:
    body = f'{{"value": {_json(value, annotation)}}}'
    return build_message(actor_of(annotation)[0], "Told", [], body).value  # type: ignore[attr-defined]


def by_topology(annotation: Any, value: Any, _folder: Path) -> Any:
    return _setting(annotation, f", settings: {{value: {_json(value, annotation)}}}")


def by_set(annotation: Any, value: Any, _folder: Path) -> Any:
    return _setting(annotation, "", f"a.value={_json(value, annotation)}")


def _json(value: Any, annotation: Any) -> str:
    """The text that is shown of a value; a quantity stands in quotation marks."""
    shown = words.written(value, annotation)
    try:
        json.loads(shown)
    except ValueError:
        return json.dumps(shown)
    return shown


def _setting(annotation: Any, written: str, *overrides: str) -> Any:
    """A setting as the process of its node has it, to which the topology goes as JSON."""
    kind = actor_of(annotation, has_field=False)[0]
    text = f"name: t\nnodes:\n  a: {{kind: '{registry.lend(kind)}'{written}}}\n"
    return _sent(read_topology(text, Path("t.yaml"), inline=True, overrides={"--set": overrides}), kind)


def by_program(annotation: Any, value: Any, _folder: Path) -> Any:
    kind = actor_of(annotation, has_field=False)[0]
    return _sent(load(Topology(name="t", nodes={"a": Node(kind, settings={"value": value})}), inline=True), kind)


def _sent(topology: model.Topology, kind: type[Actor]) -> Any:
    sent = msgspec.json.decode(words.encode(topology.processes[0].instances[0]), type=model.Instance)
    return typed_settings(kind, sent.settings)["value"]


def by_mail(annotation: Any, value: Any, _folder: Path, process: str = "p") -> Any:
    kind, told = actor_of(annotation)
    virtual = _virtual(kind, value)
    outside = virtual.outside(process)
    answer = virtual.result(outside.ask(outside.to("a"), told(value=value)))
    assert same(answer, value), f"it was answered as {answer!r}"
    return kind.seen[0]  # type: ignore[attr-defined]


def by_wire(annotation: Any, value: Any, folder: Path) -> Any:
    return by_mail(annotation, value, folder, "q")


def by_replay(annotation: Any, value: Any, folder: Path, process: str = "p") -> Any:
    kind, told = actor_of(annotation)
    virtual = _virtual(kind, value, folder / "p.rec")
    outside = virtual.outside(process)
    virtual.result(outside.ask(outside.to("a"), told(value=value)))
    kind.seen.clear()  # type: ignore[attr-defined]
    outcome = Replay(read(folder / "p.rec"), "a", kind).run()
    assert (outcome.difference, outcome.unkept) == (None, "")
    return kind.seen[0]  # type: ignore[attr-defined]


def by_replay_of_frames(annotation: Any, value: Any, folder: Path) -> Any:
    return by_replay(annotation, value, folder, "q")


def _virtual(kind: type[Actor], value: Any, recording: Path | None = None) -> Virtual:
    """Two processes; an actor of that kind is in the first one."""
    virtual = Virtual()
    kernel = virtual.add("p")
    virtual.add("q")
    kernel.life.add("a", kind, {"value": value})
    if recording is not None:
        Recorder(kernel, Mapped(recording, 0, 1 << 20))
    virtual.start()
    return virtual


def by_answer_of_json(annotation: Any, value: Any, _folder: Path) -> Any:
    shown = json.loads(words.to_json(words.plain(value)), parse_float=words.number)
    return words.typed(shown, annotation, is_code=True)


def by_log(annotation: Any, value: Any, folder: Path) -> Any:
    log = Lines(folder / "log.jsonl")
    log.add({"hlc": 1, "event": "seen", "value": value})
    log.close()
    event = json.loads((folder / "log.jsonl").read_text(), parse_float=words.number)
    return words.typed(event["value"], annotation, is_code=True)


WAYS = [by_word, by_body, by_topology, by_set, by_mail, by_wire, by_replay, by_replay_of_frames]
WAYS += [by_answer_of_json, by_log, by_program]

each_way = pytest.mark.parametrize("way", WAYS, ids=[way.__name__ for way in WAYS])


def each_of(values: list[tuple[Any, Any]]) -> pytest.MarkDecorator:
    return pytest.mark.parametrize(("annotation", "value"), values, ids=[f"{value!r}"[:40] for _, value in values])


@each_way
@each_of(PLAIN + OWN)
def test_a_value_is_the_same_by_every_way(way: Callable[..., Any], annotation: Any, value: Any, tmp_path: Path) -> None:
    if annotation is Ref and way in (by_topology, by_set, by_program):
        pytest.skip("that is a link")
    if annotation in (Duration, tuple[Duration, ...]) and way is by_program:
        pytest.skip("a program writes it as a file has it")
    assert same(way(annotation, value, tmp_path), value)


@pytest.mark.parametrize("process", ["p", "q"])
@each_of(CHANGEABLE)
def test_what_can_be_changed_is_the_same_as_a_setting_and_as_an_answer(
    annotation: Any, value: Any, process: str
) -> None:
    assert same(by_topology(annotation, value, Path()), value)
    assert same(by_set(annotation, value, Path()), value)

    kind, told = actor_of(annotation, has_field=False)
    virtual = _virtual(kind, value)
    outside = virtual.outside(process)
    assert same(virtual.result(outside.ask(outside.to("a"), told())), value)


ANY = [value for _, value in PLAIN] + [[1, (HUGE, {2})], {"a": {dt.date(2026, 3, 2): (MORNING,)}}, {(1, HUGE): b"\xff"}]


@pytest.mark.parametrize("way", [by_mail, by_wire, by_replay, by_replay_of_frames], ids=lambda way: way.__name__)
@pytest.mark.parametrize("value", ANY, ids=lambda value: f"{value!r}"[:40])
def test_a_value_is_the_same_where_any_may_stand(way: Callable[..., Any], value: Any, tmp_path: Path) -> None:
    assert same(way(Any, value, tmp_path), value)
    assert same(way(tuple[Any, ...], (1, value), tmp_path), (1, value))


@pytest.mark.parametrize(("value", "number"), [(Share(0.5), 0.5), (Scalar(), 7), (Level.HIGH, 3)])
def test_a_number_of_a_library_is_the_number_that_it_is(value: Any, number: float, tmp_path: Path) -> None:
    assert codec.decoder(float)(codec.encode(value)) == number
    assert words.to_json({"a": [value]}) == f'{{"a":[{number}]}}'
    assert by_log(float, value, tmp_path) == number


def test_a_misspelt_key_within_a_value_is_a_mistake_like_any_other() -> None:
    holder, _ = actor_of(tuple[Money, ...])
    wrong = [{"units": 5, "curency": "CHF"}]
    with pytest.raises(UserError, match=r"value\[0\]\.curency: Money has no field 'curency'\. Did you mean 'currency'"):
        typed_settings(holder, {"value": wrong})
    with pytest.raises(UserError, match=r"Told\.value\[0\]\.curency: Money has no field"):
        build_message(holder, "Told", [], json.dumps({"value": wrong}))
    with pytest.raises(UserError, match=r"value\.stret: Place has no field 'stret'\. Did you mean 'street'"):
        typed_settings(actor_of(Place)[0], {"value": {"stret": "Main"}})


def test_a_model_says_which_of_its_fields_is_wrong() -> None:
    holder, _ = actor_of(Train)
    with pytest.raises(UserError, match=r"value\.leaves: input should be a valid datetime"):
        typed_settings(holder, {"value": {"leaves": "soon", "stops": [5]}})
    with pytest.raises(UserError, match=r"Told\.value\.leaves: field required"):
        build_message(holder, "Told", [], '{"value": {}}')


def test_a_type_that_can_never_be_sent_is_refused_when_its_handler_is_made() -> None:
    with pytest.raises(TypeError, match=r"Told\.value is a complex, which no message can hold: make it a Message"):
        actor_of(complex)
    with pytest.raises(TypeError, match=r"the answer to Told is a complex, which no message can hold"):
        actor_of(tuple[complex, ...], has_field=False)


def test_the_error_for_a_later_in_a_message_has_a_fix_that_fits_a_later() -> None:
    with pytest.raises(TypeError, match=r"Told\.value is a Later, which no message can hold: keep it in a dict"):
        actor_of(list[Later[int]])


def test_a_word_for_any_is_json_or_else_text() -> None:
    holder, _ = actor_of(Any)
    told: list[Any] = [build_message(holder, "Told", [f"value={word}"], None) for word in ("5", "[1.5]", "red", "null")]

    assert [message.value for message in told] == [5, [1.5], "red", None]


def test_a_word_that_is_no_utf8_is_bytes_and_no_text() -> None:
    word = "value=" + os.fsdecode(b"caf\xe9")

    assert build_message(actor_of(bytes)[0], "Told", [word], None).value == b"caf\xe9"  # type: ignore[attr-defined]
    with pytest.raises(UserError, match=r"Told\.value: the text must be valid UTF-8"):
        build_message(actor_of(str)[0], "Told", [word], None)


def test_a_type_may_have_no_hash() -> None:
    assert codec.packed(5, Annotated[int, {"unit": "km"}]) == 5


@pytest.mark.parametrize("content", [b"\x92\xa3odd\x01", b"\x92\xa4date\xa4soon", b"\x92\xa3set\x91\x91\x01", b"\xc1"])
def test_an_extension_that_makes_no_sense_is_refused(content: bytes) -> None:
    with pytest.raises(codec.UNDECODABLE):
        codec.decode_any(codec.encode(msgspec.msgpack.Ext(codec.TYPED, content)))
