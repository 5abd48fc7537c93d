"""One table of types and inputs, for each way in: a setting, `--set`, `zactor ask`, and the body of a request."""

import dataclasses
import datetime as dt
import json
import re
from collections import OrderedDict, deque
from collections.abc import Callable, Mapping, Sequence
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, Generic, NamedTuple, NewType, NotRequired, TypeVar

import msgspec
import pydantic
import pytest
from typing_extensions import TypeAliasType, TypedDict

from tests.values.test_words import actor_of
from zactor import Duration, Secret, UserError
from zactor.kernel.contracts.inputs import WrongField, accepted
from zactor.kernel.queries.describing import Write
from zactor.kernel.queries.descriptions import FieldArgument
from zactor.message import decoder
from zactor.testing.stage import stage_settings
from zactor.topology import model
from zactor.topology.plugins import registry
from zactor.topology.plugins.settings import typed_settings
from zactor.topology.read import read
from zactor.values.input import words
from zactor.values.texts.text import join
from zactor.values.wire import codec

T = TypeVar("T")

SECOND = 10**9


class Rule(msgspec.Struct, frozen=True):
    limit: int = 100


class Options(TypedDict):
    limit: NotRequired[int]
    wait: NotRequired[Duration]


class Pair(NamedTuple):
    rule: Rule
    weight: int = 1


class Page(msgspec.Struct, Generic[T]):
    item: T


class Allow(msgspec.Struct, tag=True):
    limit: int = 100


class Deny(msgspec.Struct, tag=True):
    limit: int = 100


class Exact(pydantic.BaseModel, strict=True):
    limit: int


@pydantic.dataclasses.dataclass
class Checked:
    limit: pydantic.PositiveInt = 100


@dataclasses.dataclass
class Login:
    password: Secret
    tries: pydantic.PositiveInt = 1


NamedRule = NewType("NamedRule", Rule)
Rules = TypeAliasType("Rules", list[Rule])

RIGHT: list[tuple[Any, str, Any]] = [
    (int, "5.0", 5),
    (float | int, "5", 5),
    (list[Decimal | int], "[5]", [5]),
    (Sequence[Rule], '[{"limit": 5}]', [Rule(5)]),
    (Mapping[str, Rule], '{"a": {}}', {"a": Rule()}),
    (deque[Rule], "[{}]", deque([Rule()])),
    (Rules, '[{"limit": 5}]', [Rule(5)]),
    (Pair, '[{"limit": 5}]', Pair(Rule(5))),
    (Options, '{"limit": 5, "wait": "2s"}', {"limit": 5, "wait": 2 * SECOND}),
    (Sequence[Duration], '["2s"]', [2 * SECOND]),
    (Sequence[Decimal], "[1.10]", [Decimal("1.10")]),
    (Page[Decimal], '{"item": 1.10}', Page(Decimal("1.10"))),
    (list[Allow | Deny], '[{"type": "Deny"}]', [Deny()]),
    (list[dt.timedelta], '["PT2S"]', [dt.timedelta(seconds=2)]),
    (list[Annotated[str, pydantic.AfterValidator(str.lower)]], '["Ada"]', ["ada"]),
    (Checked, '{"limit": 5}', Checked(5)),
    (list[Annotated[Duration, pydantic.Field(gt=0)]], '["2s"]', [2 * SECOND]),
]

WRONG: list[tuple[Any, str, str]] = [
    (list[Rule], '[{"limt": 5}]', "value[0].limt"),
    (dict[str, Rule | None], '{"a": {"limt": 5}}', "value.a.limt"),
    (Page[Rule], '{"item": {}, "itm": 1}', "value.itm"),
    (Sequence[Rule], '[{"limit": "5"}]', "value[0].limit"),
    (Mapping[str, int], '{"a": 1, "b": 1.5}', "value.b"),
    (Sequence[Duration], '["soon"]', "value[0]"),
    (Allow | Deny, '{"limit": 5}', "value.type"),
    (Page[Rule], "{}", "value.item"),
    (Sequence[Rule], '[{"limt": 5}]', "value[0].limt"),
    (Mapping[str, Rule], '{"a": {"limt": 5}}', "value.a.limt"),
    (OrderedDict[str, Rule], '{"a": {"limt": 5}}', "value.a.limt"),
    (list[Options], '[{"limt": 5}]', "value[0].limt"),
    (Pair, '[{"limt": 5}]', "value[0].limt"),
    (NamedRule, '{"limt": 5}', "value.limt"),
    (Page[Rule], '{"item": {"limt": 5}}', "value.item.limt"),
    (Allow | Deny, '{"type": "Deny", "limt": 5}', "value.limt"),
    (Rule | int, '{"limt": 5}', "value.limt"),
    (Exact, '{"limit": "5"}', "value.limit"),
    (pydantic.PositiveInt, "-1", "value"),
    (NewType("Count", pydantic.PositiveInt), "-1", "value"),
    (list[pydantic.PositiveInt], "[-1]", "value[0]"),
    (dict[pydantic.PositiveInt, str], '{"-1": "a"}', "value.-1"),
    (Checked, '{"limit": -1}', "value.limit"),
]


def _setting(annotation: Any, written: str, *overrides: str) -> Any:
    kind = actor_of(annotation, has_field=False)[0]
    text = f"name: t\nnodes:\n  a: {{kind: '{registry.lend(kind)}'{written}}}\n"
    topology = read(text, Path("t.yaml"), inline=True, overrides={"--set": overrides})
    sent = msgspec.json.decode(words.encode(topology.processes[0].instances[0]), type=model.Instance)
    return typed_settings(kind, sent.settings)["value"]


def by_topology(annotation: Any, text: str) -> Any:
    return _setting(annotation, f", settings: {{value: {text}}}")


def by_set(annotation: Any, text: str) -> Any:
    return _setting(annotation, "", f"a.value={text}")


def by_ask(annotation: Any, text: str) -> Any:
    kind, told = actor_of(annotation)
    made = Write(node="a", message="Told", words=(FieldArgument("value", text.encode()),)).answered(kind)
    return codec.read(decoder(told), told, made.body).value


def by_request(annotation: Any, text: str) -> Any:
    try:
        return accepted(actor_of(annotation)[1], f'{{"value": {text}}}'.encode(), "json").value
    except WrongField as wrong:
        raise UserError(f"{join(*wrong.path)}: {wrong}") from None


Way = Callable[[Any, str], Any]

OF_PEOPLE = [by_topology, by_set, by_ask]


def shown(value: Any) -> str:
    """Return the id of a parameter. It is the same in each worker, so it has no address."""
    return re.sub(" at 0x[0-9a-f]+", "", str(value))


@pytest.mark.parametrize("way", [*OF_PEOPLE, by_request])
@pytest.mark.parametrize(("annotation", "text", "value"), RIGHT, ids=shown)
def test_each_way_gives_the_same_value(way: Way, annotation: Any, text: str, value: Any) -> None:
    assert repr(way(annotation, text)) == repr(value)


@pytest.mark.parametrize("way", [*OF_PEOPLE, by_request])
@pytest.mark.parametrize(("annotation", "text", "place"), WRONG, ids=shown)
def test_each_way_refuses_the_same_part(way: Way, annotation: Any, text: str, place: str) -> None:
    with pytest.raises(UserError) as raised:
        way(annotation, text)

    assert f"{place}: " in str(raised.value)


@pytest.mark.parametrize(("annotation", "text", "place"), WRONG, ids=shown)
def test_a_stage_refuses_the_same_part_of_a_setting(annotation: Any, text: str, place: str) -> None:
    with pytest.raises(TypeError, match=re.escape(f"{place}: ")):
        stage_settings(actor_of(annotation)[0], {"value": json.loads(text)})


@pytest.mark.parametrize(
    ("annotation", "text", "error"),
    [
        (Annotated[int, pydantic.AfterValidator(len)], "5", "value: a validator of this setting raised TypeError"),
        (Sequence[Duration], "[5]", "expected a duration"),
    ],
    ids=shown,
)
def test_a_setting_that_cannot_be_checked_is_refused(annotation: Any, text: str, error: str) -> None:
    with pytest.raises(UserError, match=error):
        by_topology(annotation, text)


class Lenient(pydantic.BaseModel):
    retries: int = 3


def test_a_model_in_a_setting_ignores_no_misspelt_field() -> None:
    assert by_topology(list[Lenient], "[{retries: 5, comment: a}]") == [Lenient(retries=5)]
    with pytest.raises(UserError, match=r"retrys: no field has this name\. Did you mean 'retries'"):
        by_topology(list[Lenient], "[{retrys: 5}]")


@pytest.mark.parametrize(
    ("annotation", "text", "value"),
    [
        (Sequence[dt.timedelta], '["2s"]', [dt.timedelta(seconds=2)]),
        (list[float | str], '["inf"]', [float("inf")]),
        (Allow, "{}", Allow()),
    ],
    ids=shown,
)
@pytest.mark.parametrize("way", OF_PEOPLE)
def test_a_person_may_write_short_forms(way: Way, annotation: Any, text: str, value: Any) -> None:
    assert way(annotation, text) == value


@pytest.mark.parametrize(
    "plain", ["hush-hush", {"password": "hush-hush", "tries": 0}, {"password": "hush-hush", "pasword": "hush-hush"}]
)
def test_no_error_quotes_a_value_beside_a_secret(plain: Any) -> None:
    with pytest.raises(words.WrongValueError) as raised:
        words.typed([plain], Sequence[Login])

    assert "hush" not in str(raised.value)
