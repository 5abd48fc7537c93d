"""Without processes: no field of a request is lost or made up, and no undeclared field of an answer is shown."""

from __future__ import annotations

import json
import math
import sys
import types
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Annotated, Any, Generic, Literal, NewType, TypedDict, TypeVar

import msgspec
import numpy as np
import pydantic
import pytest
import typing_extensions
from msgspec import UNSET, UnsetType
from numpy.typing import NDArray
from pydantic import BaseModel, Field

from nodes.gateway.catalog import MessageRoute
from nodes.gateway.errors import GatewayError
from nodes.gateway.mirror import mirror_of
from nodes.gateway.service import GatewayService, plain_here
from zactor import Actor, Message, on
from zactor.kernel.contracts.describe import _contract, contract_of
from zactor.kernel.contracts.inputs import WrongField, accepted
from zactor.kernel.contracts.outputs import rendered
from zactor.kernel.formats.layouts import layout_of
from zactor.kernel.queries.descriptions import FieldArgument, built
from zactor.message import Opaque
from zactor.recording.values import extension, freeze, thaw
from zactor.servers import sidecar
from zactor.values.input.converting import Converter, WrongValueError
from zactor.values.storing import stored
from zactor.values.wire.codec import decoder, encoded, packed, read
from zactor.values.wire.copying import copied

T = TypeVar("T")


def sent(message):
    kind = type(message)
    return read(decoder(kind), kind, encoded(packed(message, kind)))


def posted(kind, body):
    return accepted(kind, json.dumps(body).encode(), "json")


# --- unions
class Refund(BaseModel):
    order: int


class PartRefund(BaseModel):
    order: int
    amount: Decimal = Field(gt=0, alias="cents")
    currency: Literal["EUR", "USD"] = "EUR"


class Batch(BaseModel):
    refunds: list[Refund]


class PartBatch(BaseModel):
    refunds: list[PartRefund]


class Voucher(BaseModel):
    kind: Literal["voucher"]
    order: int


@dataclass
class Receipt:
    order: int


@pydantic.dataclasses.dataclass
class Return:
    order: int


class Legacy(BaseModel):
    order: int

    @pydantic.model_validator(mode="before")
    @classmethod
    def renamed(cls, given):
        return {"order": given["number"]}


class Joined(BaseModel):
    reference: str

    @pydantic.model_validator(mode="before")
    @classmethod
    def joined(cls, given):
        return {"reference": "{shop}-{order}".format(**given)}


PART = {"order": 7, "cents": 100}


@pytest.mark.parametrize("is_written", [False, True])
@pytest.mark.parametrize(
    ("union", "plain", "chosen"),
    [
        (Refund | PartRefund, PART, PartRefund),
        (Refund | PartRefund, PART | {"note": "x"}, PartRefund),
        (Refund | PartRefund, {"order": 7, "cents": None}, Refund),
        (Refund | Receipt, {"order": 7}, Refund),
        (Refund | Receipt, PART, Refund),
        (Legacy | dict, {"number": 7}, Legacy),
        (Joined | Refund, {"shop": "a", "order": 7}, Joined),
        (Return | PartRefund, PART, PartRefund),
        (Batch | PartBatch, {"refunds": [PART]}, PartBatch),
        (Annotated[Refund | Receipt, "note"] | PartRefund, PART, PartRefund),
    ],
)
def test_a_union_takes_the_first_model_that_ignores_the_fewest_keys(union, plain, chosen, is_written):
    assert type(Converter(is_written=is_written).value(union, plain)) is chosen


@pytest.mark.parametrize("is_written", [False, True])
@pytest.mark.parametrize(
    ("union", "wrong"),
    [
        (Refund | PartRefund, {"order": 7, "cents": -1}),
        (Refund | PartRefund, {"order": 7, "currency": "GBP"}),
        (Refund | Voucher, {"order": 7, "kind": "cash"}),
    ],
)
def test_a_field_that_only_a_refusing_model_has_is_not_ignored(union, wrong, is_written):
    with pytest.raises(WrongValueError, match="this key would be lost") as raised:
        Converter(is_written=is_written).value(union, wrong)

    assert raised.value.path == ([*wrong][-1],)


class ById(BaseModel):
    value: int


class ByCode(BaseModel):
    value: str


class ByLetters(BaseModel):
    value: str = Field(pattern="^[a-z]+$")


class ByCodeAndShop(BaseModel):
    value: str
    shop: str


class ByFlag(BaseModel):
    value: bool


class ByIds(BaseModel):
    value: list[ById]


class ByCodes(BaseModel):
    value: list[ByCode]


class ByPrice(BaseModel):
    value: float


@pytest.mark.parametrize(
    ("first", "later", "value", "is_later"),
    [
        (ById, ByCode, "007", True),
        (ByFlag, ById, 1, True),
        (ById, ByFlag, True, True),
        (ByIds, ByCodes, [{"value": "007"}], True),
        (ById, ByCode, 7, False),
        (ByCode, ById, "007", False),
        (ById, ByLetters, "007", False),
        (ById, ByCodeAndShop, "007", False),
        (ById, ByPrice, "007", False),
        (ByPrice, ById, 7, False),
    ],
)
@pytest.mark.parametrize("is_written", [False, True])
def test_a_union_takes_the_model_that_needs_no_conversion(first, later, value, is_later, is_written):
    converter = Converter(is_written=is_written)

    [in_list] = converter.value(list[first] | list[later], [{"value": value}])

    assert type(converter.value(first | later, {"value": value})) is type(in_list) is (later if is_later else first)


@pytest.mark.parametrize(("text", "value"), [("007", "007"), ("1_0", "1_0"), ("12.10", Decimal("12.10")), ("a", "a")])
def test_a_text_becomes_the_decimal_of_a_union_only_if_it_keeps_its_characters(text, value):
    assert Converter().value(Decimal | str, text) == value
    assert Converter().value(Decimal | int, "007") == Decimal(7)


# --- fields that a caller has left out
class Address(BaseModel):
    city: str | None = None
    street: str | None = None


class Change(BaseModel):
    addresses: list[Address]


class Update(Message[Change]):
    change: Change | None


class Patch(Message[None]):
    name: str | UnsetType = UNSET
    address: Address | UnsetType | None = UNSET
    count: int = 0


class Rename(Message[None]):
    name: str | UnsetType = UNSET


WAYS = {
    "passed on": lambda message: sent(Update(change=message.change)),
    "copied": copied,
    "copied by pydantic": lambda message: Update(change=message.change.model_copy(deep=True)),
    "stored": lambda message: stored.loads(stored.dumps(message)),
    "recorded": lambda message: thaw(msgspec.msgpack.decode(encoded(freeze(message)), ext_hook=extension)),
}


@pytest.mark.parametrize("way", WAYS)
def test_exclude_unset_knows_what_the_caller_left_out(way):
    body = {"change": {"addresses": [{"city": None}]}}
    by_code = Update(change=Change(addresses=[Address(city=None)]))

    for message in (posted(Update, body), built(Update, [FieldArgument("", json.dumps(body).encode())]), by_code):
        arrived = sent(WAYS[way](sent(message))).change

        assert arrived.model_dump(exclude_unset=True) == body["change"]
        answer = read(decoder(Change), Change, encoded(packed(arrived, Change)))
        assert answer.model_dump(exclude_unset=True) == body["change"]


@pytest.mark.parametrize("message", [Rename(), Patch(count=1), Patch(name="a"), Patch(address=Address(city="b"))])
def test_a_field_of_a_message_may_stay_unset(message):
    assert sent(posted(type(message), rendered(message))) == message


ORDERS = """
from decimal import Decimal
from enum import Enum
from pydantic import BaseModel, HttpUrl
from zactor import Actor, Message, on

Size = Enum("Size", {"SMALL": "s"})

class Line(BaseModel):
    size: str
    price: int
    link: HttpUrl
    note: str = ""

class Order(BaseModel):
    lines: list[Line]
    note: str = ""

class Place(Message[None]):
    order: Order | None
"""


@pytest.mark.parametrize(
    "change",
    [
        ("Order", "Sale"),
        ("Line", "Item"),
        ("price: int", "price: float"),
        (
            "class Place(Message[None]):\n    order: Order",
            "class Sale(Order): ...\nclass Place(Message[None]):\n    order: Sale",
        ),
        ("size: str", "size: Size"),
        ("price: int", "price: Decimal"),
        ("list[Line]", "tuple[Line, ...]"),
    ],
)
def test_a_callers_model_follows_the_changes_that_a_dump_follows(change, monkeypatch):
    def version(source):
        monkeypatch.setitem(sys.modules, "orders", module := types.ModuleType("orders"))
        exec(source, vars(module))
        return module.Place

    body = {"order": {"lines": [{"size": "s", "price": 5, "link": "https://shop.example/"}]}}
    old = version(ORDERS)
    content = encoded(packed(posted(old, body), old))
    new = version(ORDERS.replace(*change))

    arrived = read(decoder(new), new, content)

    expected = posted(new, body)
    assert repr(arrived) == repr(expected)
    assert sent(arrived).order.model_dump(exclude_unset=True) == expected.order.model_dump(exclude_unset=True)


# --- answers
@dataclass
class User:
    name: str


@dataclass
class StoredUser(User):
    note: str


class Row(TypedDict):
    name: str


class Profile(BaseModel):
    name: str


class Open(BaseModel, extra="allow"):
    name: str


@dataclass
class Page(Generic[T]):
    items: list[T]
    following: Page[T] | None = None


@dataclass
class Derived:
    name: str
    note: str = field(init=False)


class Computed(Profile):
    @pydantic.computed_field
    def note(self) -> str:
        return "private"


@pydantic.dataclasses.dataclass
class ComputedUser(User):
    @pydantic.computed_field
    def note(self) -> str:
        return "private"


class Excluded(Profile):
    note: str = Field("", exclude=True)


class ExtraRow(typing_extensions.TypedDict, extra_items=str):
    name: str


class UsualRow(typing_extensions.TypedDict):
    name: str


@pydantic.with_config({"extra": "allow"})
class OpenRow(typing_extensions.TypedDict):
    name: str


ROW = {"name": "Ada", "note": "private"}

WRAPPERS = [
    (lambda kind: kind, lambda value: value),
    (lambda kind: list[NewType("Item", kind) | None], lambda value: [None, value, value]),
    (lambda kind: dict[str, tuple[int, kind]], lambda value: {"a": [1, value]}),
    (lambda kind: Page[kind], lambda value: {"items": [], "following": {"items": [value]}}),
]


@pytest.fixture
def events(monkeypatch):
    found = []
    monkeypatch.setattr(sidecar, "log", lambda level, event, fields: found.append(fields))
    return found


def route_of(kind):
    return MessageRoute("users", "users", _contract(kind, layout_of(kind), False), None, is_published=False)


@pytest.mark.parametrize(("wrap_type", "wrap"), WRAPPERS)
@pytest.mark.parametrize(
    ("kind", "has_note"),
    [(each, False) for each in (User, Row, UsualRow, Profile, Excluded, pydantic.RootModel[Profile])]
    + [(each, True) for each in (ComputedUser, ExtraRow, OpenRow)]
    + [(each, True) for each in (Open, Derived, Computed, User | StoredUser, User | dict[str, str], Any)],
)
def test_a_dict_in_place_of_a_class_shows_only_the_declared_fields(kind, has_note, wrap_type, wrap, events):
    class Get(Message[wrap_type(kind)]):
        pass

    route = route_of(Get)
    output = Opaque(name="", body=msgspec.Raw(encoded(wrap(ROW))))

    for _ in range(2):
        assert plain_here(route, output) == wrap(ROW if has_note else {"name": "Ada"})
    assert [each["fields"] for each in events] == ([] if has_note else [["note"]])
    assert "private" not in repr(events)


@pytest.mark.parametrize(("value", "kind"), [(ROW, Row), (StoredUser(**ROW), User)])
def test_the_nodes_process_omits_and_names_them_too(value, kind):
    with pytest.warns(UserWarning, match=f"{kind.__name__} lacks: note$"):
        assert rendered([value], list[kind]) == [{"name": "Ada"}]


@pytest.mark.parametrize(("wrap_type", "wrap"), WRAPPERS)
def test_an_answer_may_have_the_keys_of_a_later_type_of_a_union(wrap_type, wrap):
    assert rendered(wrap(ROW), wrap_type(Row) | wrap_type(dict)) == wrap(ROW)


# --- strings for bytes
@dataclass
class Part:
    content: bytes | None


def through_gateway(kind, body, form):
    """Convert a body as a gateway does: by itself if it can, and else as the node does."""
    contract = _contract(kind, layout_of(kind), False)
    try:
        if not contract.has_plain_fields:
            return accepted(kind, body if form == "json" else encoded(body), form)
        route = MessageRoute("users", "users", contract, mirror_of(contract.fields), is_published=False)
        return read(decoder(kind), kind, GatewayService.message_here(None, route, body, form).body)
    except (WrongField, GatewayError) as refusal:
        return str(refusal)


def message_with(annotation, **more):
    body = {"__annotations__": {"value": annotation} | dict.fromkeys(more, float), "__module__": __name__}
    return type(Message)("Given", (Message,), body | more)


@pytest.mark.parametrize(
    ("annotation", "wrap"),
    [
        (bytes, lambda each: each),
        (bytearray, lambda each: each),
        (dict[str, list[Part]], lambda each: {"a": [{"content": each}]}),
        (tuple[Decimal, bytes], lambda each: ["1", each]),
    ],
)
def test_msgpack_has_bytes_so_a_string_is_not_taken_for_base64(annotation, wrap):
    kind = message_with(annotation)

    assert "use_bin_type" in through_gateway(kind, {"value": wrap("password")}, "msgpack")
    assert "b'password'" in repr(through_gateway(kind, {"value": wrap(b"password")}, "msgpack").value)
    assert "b'a'" in repr(through_gateway(kind, json.dumps({"value": wrap("YQ==")}).encode(), "json").value)


class Weight(BaseModel):
    grams: float
    limit: float = math.inf


@pytest.mark.parametrize(
    ("annotation", "value", "form"),
    [
        (Decimal, b'"Infinity"', "json"),
        (list[Decimal], b'["1", "sNaN"]', "json"),
        (dict[Decimal, int], b'{"-inf": 1}', "json"),
        (tuple[Decimal, float], b"[1, 1e999]", "json"),
        (Weight, b'{"grams": "inf"}', "json"),
        (float, math.inf, "msgpack"),
        (dict[str, Any], {"a": [math.nan]}, "msgpack"),
        (Decimal, -math.inf, "msgpack"),
        (NDArray[np.float32], [1, math.nan], "msgpack"),
    ],
)
def test_no_caller_gives_nan_or_an_infinity(annotation, value, form):
    body = b'{"value": %b}' % value if form == "json" else {"value": value}

    assert "expected a finite number" in through_gateway(message_with(annotation), body, form)


def test_a_default_may_be_infinite_and_bytes_may_look_so():
    looks_so = msgspec.msgpack.encode(math.inf)

    assert through_gateway(message_with(Weight), {"value": {"grams": 1}}, "msgpack").value.limit == math.inf
    assert through_gateway(message_with(bytes), {"value": looks_so}, "msgpack").value == looks_so
    assert through_gateway(message_with(int, limit=math.inf), {"value": 1}, "msgpack").limit == math.inf


def test_the_gateway_itself_shows_an_answer_with_unset_fields():
    class Fetch(Message[list[Address]]):
        pass

    route = route_of(Fetch)
    output = Opaque(name="", body=encoded(packed([Address(city="Oslo")], list[Address])))

    assert plain_here(route, output) == [{"city": "Oslo", "street": None}]


NORTH, SOUTH = (type(Message)("Get", (Message,), {}, wire=f"{each}.Get") for each in ("north", "south"))


class Namesakes(Actor):
    @on
    def north(self, message: NORTH) -> None: ...

    @on
    def south(self, message: SOUTH) -> None: ...


def test_neither_of_two_messages_with_one_name_is_served():
    contract = contract_of(Namesakes, layout_of)

    assert "Get" not in contract.handled
    assert contract.left_out["Get"] == "it may mean north.Get or south.Get; rename one of these classes"


# --- keys that are declared in other ways
class Camel(msgspec.Struct, rename="camel"):
    user_id: int


@dataclass
class Square:
    side: int

    @pydantic.computed_field(return_type=int)
    def area(self):
        return self.side**2


class Drawing(BaseModel):
    square: Square


class Sender(typing_extensions.TypedDict):
    name: Annotated[str, Field(alias="from")]


class Letter(BaseModel, serialize_by_alias=True):
    sender: Sender


@pytest.mark.parametrize(
    ("kind", "value", "expected"),
    [
        (Camel, {"user_id": 1, "hash": 2}, {"user_id": 1}),
        (Drawing, Drawing(square=Square(2)), {"square": {"side": 2, "area": 4}}),
        (Letter, Letter(sender={"from": "ada"}), {"sender": {"from": "ada"}}),
        (dict[str, Camel] | Any, {"a": {"b": 1}}, {"a": {"b": 1}}),
    ],
)
@pytest.mark.filterwarnings("ignore:a gateway's callers")
def test_an_answer_keeps_each_declared_key(kind, value, expected, monkeypatch):
    monkeypatch.setattr(sidecar, "log", lambda *_: None)
    message = types.new_class("Fetch", (Message[kind],), exec_body=lambda body: body.update(__module__=__name__))
    route = MessageRoute("node", "node", _contract(message, layout_of(message), False), None, is_published=False)
    assert plain_here(route, Opaque(name="", body=encoded(packed(value, kind)))) == expected == rendered(value, kind)
