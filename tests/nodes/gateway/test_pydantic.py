"""Without processes: callers meet the rules of pydantic, and get only the fields that an answer declares."""

from __future__ import annotations

import datetime
import json
from collections.abc import Sequence
from dataclasses import dataclass
from decimal import Decimal
from typing import Annotated, Any, Literal, NamedTuple, TypedDict

import jsonschema
import msgspec
import pydantic
import pytest
from annotated_types import MaxLen
from pydantic import AfterValidator, BaseModel, BeforeValidator, ConfigDict, Field, PositiveInt, StringConstraints
from pydantic.alias_generators import to_camel

from zactor import Actor, Message, UserError, on
from zactor.kernel.contracts.describe import contract_of
from zactor.kernel.contracts.inputs import WrongField, accepted
from zactor.kernel.contracts.outputs import rendered
from zactor.kernel.contracts.schemas import schema_of
from zactor.kernel.formats.layouts import layout_of
from zactor.kernel.queries.descriptions import FieldArgument, built


class Cat(BaseModel, alias_generator=to_camel):
    pet_type: Literal["cat"]


class Dog(BaseModel, alias_generator=to_camel):
    pet_type: Literal["dog"]
    barks: float


class Exact(BaseModel):
    model_config = ConfigDict(strict=True)
    count: int = 0
    day: datetime.date | None = None
    pair: tuple[int, int] = (0, 0)
    content: bytes = b""


class Tree(BaseModel):
    kind: str | Tree


@pydantic.dataclasses.dataclass
class Window:
    size: int = Field(default=3, gt=0)


class Turn(msgspec.Struct):
    weight: PositiveInt = 1


class Generate(Message[str]):
    tokens: Annotated[int, Field(gt=0, le=256, description="The most tokens.")] = 16
    seeds: list[PositiveInt] | None = None
    prompt: Annotated[str, StringConstraints(strip_whitespace=True, max_length=3)] = ""
    doubled: Annotated[int, AfterValidator(lambda number: 2 * number)] = 0
    stops: Annotated[tuple[str, ...], BeforeValidator(lambda text: text.split(","))] = ()
    turns: Annotated[tuple[Turn, ...], MaxLen(1)] = ()
    price: Annotated[Decimal, Field(decimal_places=2)] = Decimal(0)
    pet: Annotated[Cat | Dog, Field(discriminator="pet_type")] | None = None
    exact: Exact | None = None
    tree: Tree | None = None
    window: Window | None = None


@pytest.mark.parametrize(
    ("name", "written", "value"),
    [
        ("tokens", "256", 256),
        ("seeds", "[1]", [1]),
        ("prompt", '" abc "', "abc"),
        ("doubled", "2", 4),  # once
        ("stops", '"a,b"', ("a", "b")),
        ("turns", '[{"weight": 2}]', (Turn(2),)),
        ("price", "12.10", Decimal("12.10")),
        ("pet", '{"petType": "dog", "barks": 1}', Dog(petType="dog", barks=1)),
        ("exact", '{"day": "2026-03-02", "pair": [1, 2]}', Exact(day=datetime.date(2026, 3, 2), pair=(1, 2))),
        ("tree", '{"kind": {"kind": "leaf"}}', Tree(kind=Tree(kind="leaf"))),
        ("window", "{}", Window(3)),
    ],
)
def test_a_field_has_the_value_that_pydantic_makes(name, written, value):
    found = getattr(accepted(Generate, f'{{"{name}": {written}}}'.encode(), "json"), name)

    assert (found, repr(found)) == (value, repr(value))


@pytest.mark.parametrize(
    ("body", "path"),
    [
        ({"tokens": 257}, ("tokens",)),
        ({"seeds": [1, 0]}, ("seeds", 1)),
        ({"prompt": "abcd"}, ("prompt",)),
        ({"turns": [{}, {}]}, ("turns",)),
        ({"turns": [{"weight": 0}]}, ("turns", 0, "weight")),
        ({"pet": {"petType": "dog", "barks": "loud"}}, ("pet", "dog", "barks")),
        ({"exact": {"count": "5"}}, ("exact", "count")),
        ({"window": {"size": 0}}, ("window", "size")),
    ],
)
def test_a_broken_rule_is_refused_with_its_path_and_the_schema_says_so(body, path):
    schema, is_plain = schema_of(Generate, "validation")

    for form, content in (("json", json.dumps(body).encode()), ("msgpack", msgspec.msgpack.encode(body))):
        with pytest.raises(WrongField) as raised:
            accepted(Generate, content, form)
        assert raised.value.path == path
    assert not is_plain  # else the gateway would check it without the rules
    assert not jsonschema.Draft202012Validator(schema).is_valid(body)


def test_a_strict_model_takes_the_bytes_of_msgpack():
    body = msgspec.msgpack.encode({"exact": {"content": b"\xff", "day": "2026-03-02"}})

    assert accepted(Generate, body, "msgpack").exact == Exact(content=b"\xff", day=datetime.date(2026, 3, 2))


def test_the_command_line_has_the_same_rules():
    assert built(Generate, (FieldArgument("doubled", b"3"),)).doubled == 6
    with pytest.raises(UserError, match=r"Generate\.tokens: input should be less than or equal to 256"):
        built(Generate, (FieldArgument("tokens", b"999"),))


class Sample(Message[int]):
    tokens: int = Field(16, le=256)


class Sampler(Actor):
    @on
    def sample(self, message: Sample) -> int:
        return message.tokens


def test_a_message_with_a_field_of_pydantic_as_its_default_is_not_served():
    assert "write tokens: Annotated[" in contract_of(Sampler, layout_of).left_out["Sample"]


class User(BaseModel):
    user_name: str = Field(serialization_alias="name")


class StoredUser(User):
    password: str


class Team(BaseModel):
    lead: User


@dataclass
class Event:
    pass


@dataclass
class Login(Event):
    name: str


@dataclass
class StoredLogin(Login):
    password: str


class Row(NamedTuple):
    login: Login


class Options(TypedDict):
    login: Login


USER, LOGIN = StoredUser(user_name="a", password="hunter2"), StoredLogin("a", "hunter2")
SHOWN, WHOLE = {"name": "a"}, {"name": "a", "password": "hunter2"}


@pytest.mark.parametrize(
    ("declared", "value", "shown"),
    [
        (User, USER, SHOWN),
        (Team, Team(lead=USER), {"lead": SHOWN}),
        (Login | None, LOGIN, SHOWN),
        (Sequence[Login], (LOGIN,), [SHOWN]),
        (str | dict[str, list[User]], {"all": [USER]}, {"all": [SHOWN]}),
        (tuple[int, Login], (1, LOGIN), [1, SHOWN]),
        (Row, Row(LOGIN), [SHOWN]),
        (Options, {"login": LOGIN}, {"login": SHOWN}),
        (User | StoredUser, USER, WHOLE),
        (Any, [USER, LOGIN], [WHOLE, WHOLE]),
        (Event, LOGIN, WHOLE),  # a base class without fields
    ],
)
def test_an_answer_of_a_subclass_has_only_the_declared_fields(declared, value, shown):
    assert rendered(value, declared) == shown
