"""Without its notes, a value has the bytes that it has if nobody needs them. With them, it is quick all the same."""

import dataclasses
import datetime
import enum
import json
import sys
import uuid
from decimal import Decimal
from typing import Annotated, Any, Literal, NamedTuple

import msgspec
import pytest
from pydantic import (
    AnyUrl,
    BaseModel,
    ConfigDict,
    Field,
    PlainSerializer,
    RootModel,
    computed_field,
    create_model,
    field_serializer,
    field_validator,
)

from zactor import Actor, Message, field, method
from zactor.kernel.contracts.inputs import accepted
from zactor.kernel.formats.wire import GATEWAY
from zactor.sim.virtual import Virtual
from zactor.values.storing import stored
from zactor.values.types.models import exact_dump
from zactor.values.wire.codec import decoder, encoded, packed, read
from zactor.values.wire.notes import GROWTH_MAX, own_size, without_notes


class Color(enum.Enum):
    RED = 1
    BLUE = 2


class Inner(BaseModel):
    count: int = 1


class Computed(BaseModel):
    count: int = 1

    @computed_field
    def twice(self) -> int:
        return 2 * self.count


class Aliased(BaseModel):
    model_config = ConfigDict(serialize_by_alias=True)
    count: int = Field(1, alias="Count")


class Open(BaseModel, extra="allow"):
    count: int = 1


class Renamed(BaseModel):
    count: int = field(was="number", default=1)


class Numbers(RootModel[list[int]]):
    pass


@dataclasses.dataclass
class Point:
    x: int
    color: Color


class Pair(NamedTuple):
    count: int
    color: Color


def holder(name: str, kind: Any) -> Any:
    """Return a class of messages whose models have a field of this type, and one with a default."""
    model = create_model(f"Of{name}", __module__=__name__, value=(kind, ...), comment=(str, ""))
    globals()[model.__name__] = model
    return type(Message)(f"Send{name}", (Message,), {"__annotations__": {"items": list[model]}, "__module__": __name__})


FIELDS = {
    "Text": (str, "given"),
    "Float": (float, 1),
    "Member": (Color, 2),
    "Literal": (Literal["a", "b"], "b"),
    "Time": (datetime.datetime, "2020-01-01T00:00:00.5+01:00"),
    "Utc": (datetime.datetime, "2020-01-01T00:00:00Z"),
    "Day": (datetime.date, "2020-01-01"),
    "Span": (datetime.timedelta, "P400D"),
    "Id": (uuid.UUID, str(uuid.UUID(int=5))),
    "Money": (Decimal, "1.50"),
    "Bytes": (bytes, "tea"),
    "Url": (AnyUrl, "http://localhost/a"),
    "Huge": (int, 1 << 70),
    "Keys": (dict[int, Color], {"1": 2}),
    "TruthKeys": (dict[bool, int], {"true": 1}),
    "TimeKeys": (dict[datetime.datetime, int], {"2020-01-01T00:00:00Z": 1}),
    "NamedTuple": (Pair, [1, 2]),
    "Loose": (dict[str, Any], {"label": [1, {"given": None}]}),
    "Tuple": (tuple[int, str], [1, "a"]),
    "Nested": (list[Inner | None], [{}, None, {"count": 2}]),
    "Dataclass": (Point, {"x": 1, "color": 1}),
    "Computed": (Computed, {}),
    "Aliased": (Aliased, {}),
    "Open": (Open, {"more": 2}),
    "Renamed": (Renamed, {}),
    "Root": (Numbers, [1]),
    "Serialized": (Annotated[int, PlainSerializer(str)], 5),
}
MESSAGES = {name: holder(name, kind) for name, (kind, _) in FIELDS.items()}


def from_caller(kind: Any, *items: Any) -> Any:
    return accepted(kind, json.dumps({"items": items}).encode(), "json")


def body_of(message: Any) -> bytes:
    return encoded(packed(message, type(message)))


@pytest.mark.parametrize("name", FIELDS)
def test_a_model_without_its_notes_is_the_dump_of_a_model_with_all_fields_set(name: str) -> None:
    kind = MESSAGES[name]
    _, value = FIELDS[name]
    message = from_caller(kind, {"value": value}, {"value": value}, {"value": value, "comment": ""})
    model = type(message.items[0])
    dumps = encoded([[exact_dump(model.model_validate({"value": value}))[0]] * 3])
    body = body_of(message)

    assert b"given" in body
    assert without_notes(body) == dumps
    assert own_size(body) == max(len(dumps), len(body) // GROWTH_MAX)
    for _ in range(2):  # the second time, the reader knows the models
        arrived = read(decoder(kind), kind, body)
        assert arrived == message
        assert [each.model_fields_set for each in arrived.items] == [{"value"}, {"value"}, {"value", "comment"}]


def test_models_with_the_same_set_fields_do_not_share_that_set() -> None:
    kind = MESSAGES["Text"]
    body = body_of(from_caller(kind, *[{"value": "a"}] * 3))

    read(decoder(kind), kind, body).items[1].comment = "set now"

    assert [each.model_fields_set for each in read(decoder(kind), kind, body).items] == [{"value"}] * 3


class Maker(Actor):
    @method
    def make(self) -> Inner:
        return Inner()


class Loose(Message[None]):
    value: Any


@pytest.mark.parametrize("value", [Color.BLUE, (Color.BLUE,), {Color.BLUE: [Point(1, Color.RED)]}, Renamed(count=2)])
def test_a_value_of_any_type_loses_its_labels_and_stays_equal(value: Any) -> None:
    body = body_of(Loose(value=value))

    bare = without_notes(body)

    assert len(bare) < len(body)
    assert b"label" not in bare
    assert b"was" not in bare
    assert read(decoder(Loose), Loose, bare).value == value


def test_the_bytes_of_a_user_are_never_changed_and_count_with_a_part_at_least() -> None:
    inner = stored.dumps_for_readers(Color.RED)
    body = body_of(Loose(value=[inner, Color.RED]))
    padded = inner.replace(b"\xa5label\xc4", b"\xa5label\xc6\0\1\0\0" + bytes(65535 - inner[inner.index(b"label") + 6]))

    assert read(decoder(Loose), Loose, without_notes(body)).value == [inner, Color.RED]
    assert own_size(padded) == len(padded) // GROWTH_MAX


def test_damaged_bytes_stay_as_they_are() -> None:
    body = body_of(Loose(value=Color.RED))
    odd = msgspec.msgpack.encode([msgspec.msgpack.Ext(stored.TAG, b"object"), "label"])

    assert [without_notes(each) for each in (body[:-1], odd)] == [body[:-1], odd]


def calls_for(kind: Any, item: dict[str, Any], count: int) -> float:
    """Return the Python calls for each model of a request, from the caller's JSON to the receiver's message."""
    content = json.dumps({"items": [item] * count}).encode()
    calls = 0

    def counted(_frame: Any, event: str, _argument: Any) -> None:
        nonlocal calls
        calls += event == "call"

    sys.setprofile(counted)
    try:
        read(decoder(kind), kind, body_of(accepted(kind, content, "json")))
    finally:
        sys.setprofile(None)
    return calls / count


@pytest.mark.costly
def test_the_note_of_an_omitted_field_costs_few_calls() -> None:
    with_notes = calls_for(MESSAGES["Text"], {"value": "a"}, 1000)

    assert with_notes < 1.3 * calls_for(MESSAGES["Text"], {"value": "a", "comment": ""}, 1000)


class Handle:
    def __eq__(self, other: object) -> bool:
        return isinstance(other, Handle)


class OnlyDumped(BaseModel, arbitrary_types_allowed=True):
    handle: Handle
    inner: list[Inner]
    comment: str = ""

    @field_serializer("handle")
    def written(self, _handle: Handle) -> str:
        return "handle"

    @field_validator("handle", mode="before")
    @classmethod
    def made(cls, _given: Any) -> Handle:
        return Handle()


@pytest.mark.parametrize("count", range(4))
def test_a_model_that_is_stored_as_its_dump_keeps_its_set_fields(count: int) -> None:
    model = OnlyDumped(handle=Handle(), inner=[Inner()] * count)
    body = encoded(packed([model] * 2, list[OnlyDumped]))

    for came in (stored.loads(stored.dumps(model)), *read(decoder(list[OnlyDumped]), list[OnlyDumped], body)):
        assert came.model_dump(exclude_unset=True) == {"handle": "handle", "inner": [{}] * count}
    assert msgspec.msgpack.decode(without_notes(body)) == [model.model_dump()] * 2


@pytest.mark.parametrize(("process", "has_notes"), [("@client", True), (f"{GATEWAY}api", False)])
def test_only_a_gateway_gets_an_answer_without_its_set_fields(process: str, has_notes: bool) -> None:
    virtual = Virtual()
    virtual.add("p").life.add("maker", Maker, {})
    virtual.add(process)
    virtual.start()
    outside = virtual.outside(process)

    answer = virtual.result(outside.ask(outside.to("maker"), Maker.make()))

    assert answer.model_fields_set == (set() if has_notes else {"count"})
