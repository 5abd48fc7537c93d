"""A value comes back equal or is refused, in the cases to which random classes do not lead."""

from __future__ import annotations

import datetime
import json
import sys
from decimal import Decimal
from pathlib import Path
from typing import Any

import pydantic
import pytest

from tests.support.core_alone import HAS_PLATFORM
from tests.values.samples import Money, module, picture
from zactor import ActorFailed
from zactor.message import detached
from zactor.units import Duration, Nanoseconds
from zactor.values.input import words
from zactor.values.storing import stored
from zactor.values.types.classes import without_imports
from zactor.values.wire import codec
from zactor.values.wire.plain import Unkeepable

if HAS_PLATFORM:
    from tests.stateful.durable.harness import Ground


def sent(value: Any, kind: Any, reader: Any = None) -> Any:
    reader = reader or kind
    return codec.read(codec.decoder(reader), reader, codec.encoded(codec.packed(value, kind)))


@pytest.mark.parametrize(
    ("declared", "written"),
    [
        ("float", "{}"),
        ("float | None", "{}"),
        ("float | str", "{}"),
        ("list[float]", "[0.5, {}]"),
        ("tuple[str, float]", "('a', {})"),
        ("dict[str, float]", "dict(a={})"),
    ],
)
def test_a_float_rounds_no_whole_number(declared: str, written: str) -> None:
    made = module(f"""
class Held(msgspec.Struct):
    value: {declared}
fitting, long = Held({written.format("2**60")}), Held({written.format("2**60 + 1")})
""")

    assert sent(made.fitting, made.Held) == made.fitting
    with pytest.raises(Unkeepable, match=r"Held\.value: a float would round this whole number"):
        sent(made.long, made.Held)
    assert sent(2**60 + 1, float | int) == 2**60 + 1


@pytest.mark.platform
def test_a_durable_actor_sends_only_what_can_be_read() -> None:
    ground = Ground()

    with pytest.raises(ActorFailed, match=r"Do\.code: Expected str, got int: give it a value of its type"):
        ground.ask("self.after(1, Do(code=5))")


def test_validators_run_once_for_input_from_outside_and_never_again() -> None:
    made = module("""
runs = []
class Price(BaseModel):
    cents: int = Field(alias="euros")
    exact: Decimal = Decimal(0)
    token: SecretStr | None = None
    @pydantic.field_validator("cents")
    def in_cents(cls, euros):
        runs.append(euros)
        return euros * 100
""")
    price = words.typed(words.decoder(Any)('{"euros": 2, "exact": 12.10}'), made.Price)
    hidden = price.model_copy(update={"token": pydantic.SecretStr("a")})

    for each in (price, hidden):
        assert sent(each, made.Price) == stored.loads(stored.dumps(each)) == each
    assert (made.runs, price.cents, str(price.exact)) == ([2], 200, "12.10")
    assert stored.loads(stored.dumps(price)).model_fields_set == {"cents", "exact"}
    given = json.loads(words.encode(words.for_topology([hidden], list[made.Price])))
    assert words.typed(given, list[made.Price]) == [hidden]


REFUSED = {
    "datetime": ("datetime(2026, 3, 2, tzinfo=Odd())", "has no name: use zoneinfo"),
    "Money": ("local()", "would not be found again"),
    "Held": ("Held(Connection())", r"Held\.thing: a Connection cannot be"),
    "Any": ("ring", "contains itself"),
}
ODD = """
import datetime as times
class Odd(times.tzinfo):
    def utcoffset(self, at):
        return at and timedelta(hours=1)
def local():
    class Local(Money): ...
    return Local(1)
@dataclasses.dataclass
class Held:
    thing: Any
ring = []
ring.append(ring)
"""


@pytest.mark.parametrize("kind", REFUSED)
def test_what_would_not_come_back_is_refused_when_it_is_written(kind: str) -> None:
    made = module(f"{ODD}value = {REFUSED[kind][0]}\nclass Put(Message[None]):\n    value: {kind}")

    with pytest.raises(TypeError, match=REFUSED[kind][1]):
        codec.encoded(codec.packed(made.Put(value=made.value), made.Put))
    with pytest.raises(TypeError, match=REFUSED[kind][1]):
        stored.dumps(made.value)


def test_a_number_of_numpy_is_sent_as_the_number_and_a_subclass_in_c_is_refused() -> None:
    numpy = pytest.importorskip("numpy")

    assert picture(sent({"a": numpy.float64(0.5)}, Any)) == picture({"a": 0.5})
    with pytest.raises(TypeError, match="a float64 cannot be kept here: make a plain float of it"):
        stored.dumps(numpy.float64(0.5))


@pytest.mark.parametrize("base", ["Message", "msgspec.Struct", "BaseModel"])
def test_a_field_may_take_any_message_struct_or_model(base: str) -> None:
    made = module(
        f"class Inner({base}):\n    items: list[int]\nclass Outer(Message[None]):\n    inner: {base}".replace(
            "Inner(Message)", "Inner(Message[None])"
        )
    )
    message = made.Outer(inner=made.Inner(items=[1]))

    assert sent(message, made.Outer) == detached(message) == message
    assert detached(message).inner.items is not message.inner.items


def test_what_does_no_harm_is_accepted() -> None:
    assert sent([1, 2], tuple[int, ...]) == (1, 2)
    assert sent([datetime.date(2026, 3, 2)], tuple[datetime.date, ...]) == (datetime.date(2026, 3, 2),)
    assert sent({"units": 5}, Money) == Money(5)
    assert sent(5, float) == 5.0


def test_a_number_keeps_the_zeros_at_its_end_for_a_decimal() -> None:
    written = words.number("12.10")

    assert str(words.typed(words.digits_kept(written, Decimal), Decimal)) == "12.10"
    assert [picture(words.digits_kept(written, kind)) for kind in (float, Any)] == [picture(12.1)] * 2


def test_a_duration_keeps_its_unit_where_it_is_declared_or_kept() -> None:
    wait = Nanoseconds(5)

    assert type(sent(wait, Duration)) is type(stored.loads(stored.dumps(wait))) is Nanoseconds
    assert type(sent(wait, int)) is type(stored.loads(stored.dumps(wait), for_people=True)) is int
    assert words.typed("90s", datetime.timedelta) == words.typed("PT90S", datetime.timedelta)


def test_a_renamed_field_of_a_model_in_a_message_is_understood_or_refused() -> None:
    old, new, silent = (
        module(f"class Pay(BaseModel):\n    {line}").Pay
        for line in ("cents: int = 0", "amount: int = field(was='cents', default=0)", "amount: int = 0")
    )

    assert sent(old(cents=250), old, new).amount == sent(new(amount=250), new, old).cents == 250
    with pytest.raises(ValueError, match=r'amount = field\(was="cents"\)'):
        sent(old(cents=250), old, silent)


def test_a_receiver_imports_a_class_unless_the_sender_is_not_trusted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "stranger.py").write_text("import dataclasses\n@dataclasses.dataclass\nclass Thing:\n    size: int\n")
    monkeypatch.syspath_prepend(tmp_path)
    body = codec.encoded(codec.packed(__import__("stranger").Thing(1), Any))
    del sys.modules["stranger"]

    with without_imports(), pytest.raises(ValueError, match="Thing of stranger, which the receiver cannot import"):
        codec.decoder(Any)(body)
    assert codec.decoder(Any)(body) == sys.modules.pop("stranger").Thing(1)
