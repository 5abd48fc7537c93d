"""The rule for values where random classes do not lead: copies, refusals, secrets, input from outside, limits."""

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
from zactor import Actor, ActorFailed, Message, Overloaded, on
from zactor.message import detached
from zactor.sim.virtual import Virtual
from zactor.topics import Interest
from zactor.units import Duration, Nanoseconds
from zactor.values import codec, stored, words
from zactor.values.classes import without_imports
from zactor.values.secret import blanked, holds_secret

if HAS_PLATFORM:
    from tests.stateful.durable.harness import Do, Ground
    from zactor.stateful.durable.export import attributes_of


def sent(value: Any, kind: Any, reader: Any = None) -> Any:
    reader = reader or kind
    return codec.read(codec.decoder(reader), reader, codec.encoded(codec.packed(value, kind)))


class Numbers(Message[list[int]]):
    numbers: list[int]


class Keeper(Actor):
    mailbox_size = 2

    def on_start(self) -> None:
        self.seen: list[list[int]] = []

    @on
    async def take(self, message: Numbers) -> list[int]:
        self.seen.append(message.numbers)
        await self.sleep(1)
        return message.numbers


def keeper(process: str) -> tuple[Virtual, Any, Any]:
    virtual = Virtual()
    kernel = virtual.add("p")
    virtual.add("q")
    kernel.life.add("keeper", Keeper, {})
    virtual.start()
    return virtual, virtual.outside(process), kernel.cells["keeper"]


@pytest.mark.parametrize("process", ["p", "q"])
def test_a_message_is_what_it_was_when_it_was_sent(process: str) -> None:
    virtual, outside, cell = keeper(process)
    numbers, target = [0], outside.to("keeper")
    for number in range(1, 6):
        numbers[0] = number
        if number < 3:
            outside.tell(target, Numbers(numbers=numbers))
        else:
            outside.send(target, Numbers(numbers=numbers), 60)  # some wait for room
    numbers[0] = 0
    virtual.run(10)

    assert cell.actor.seen == [[1], [2], [3], [4], [5]]


@pytest.mark.parametrize("process", ["p", "q"])
def test_an_ask_to_a_full_mailbox_is_overloaded(process: str) -> None:
    virtual, outside, _ = keeper(process)
    waits = [outside.ask(outside.to("keeper"), Numbers(numbers=[number]), 60) for number in range(3)]

    with pytest.raises(Overloaded, match="the mailbox of keeper holds 2 messages"):
        virtual.result(waits[2])
    assert virtual.result(waits[1]) == [1]


@pytest.mark.parametrize("process", ["p", "q"])
@pytest.mark.platform
def test_each_subscriber_timer_and_told_actor_has_a_copy_of_its_own(process: str) -> None:
    made = module("""
class Items(Message[None]):
    items: list[int]
class Go(Message[None]):
    pass
seen = []
class Taker(Actor):
    @on
    def take(self, message: Items) -> None:
        seen.append(list(message.items))
        message.items.append(9)
class Sender(Taker, durable=True):
    news: Topic[Items]
    @on
    def go(self, message: Go) -> None:
        self.items = [1]
        self.publish(self.news, Items(items=self.items))
        self.after(0.1, Items(items=self.items))
        self.tell(Ref("one"), Items(items=self.items))
        self.items.append(2)
""")
    takers = {"one": made.Taker, "two": made.Taker}
    ground = Ground(**{"p": {"a": made.Sender} | takers} if process == "p" else {"p": {"a": made.Sender}, "q": takers})
    for name in takers:
        ground.cell(name).kernel.life.add_topics(name, {"a": (Interest(),)}, {}, {})
    ground.run(1)
    ground.ask(made.Go())
    ground.run(1)

    assert made.seen == [[1]] * 4


@pytest.mark.platform
def test_a_message_that_cannot_change_is_shared_and_not_prepared() -> None:
    made = module("class Pay(Message[None]):\n    money: Money\n    days: tuple[date, ...]\n    note: str = ''")
    message = made.Pay(money=Money(1), days=(datetime.date(2026, 3, 2),))

    assert detached(message) is message
    assert codec.packed(message, made.Pay) is message
    assert codec.packer(Do) is None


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


def test_a_secret_of_pydantic_is_blanked_in_recordings_and_hidden_from_people() -> None:
    value = [pydantic.SecretStr("x" * 40), pydantic.SecretBytes(b"hunter2")]
    content = blanked(stored.dumps(value))

    assert b"xxx" not in content
    assert b"787878" not in content
    assert [each.get_secret_value() for each in stored.loads(content)] == ["***", "***"]
    assert blanked(stored.dumps(stored.loads(content)[:1])) == blanked(stored.dumps(value[:1]))
    assert words.to_json(words.plain(value)) == words.to_json(stored.loads(stored.dumps(value), for_people=True))
    assert holds_secret({"a": value})
    assert not holds_secret({"a": [1]})


def test_a_replay_writes_blanked_secret_bytes_as_they_were_recorded() -> None:
    content = blanked(stored.dumps(pydantic.SecretBytes(b"hunter2")))

    assert blanked(stored.dumps(stored.loads(content))) == content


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

    with without_imports():
        assert codec.decoder(Any)(body) == {"size": 1}
    assert codec.decoder(Any)(body) == sys.modules.pop("stranger").Thing(1)


@pytest.mark.platform
def test_keys_with_the_same_text_are_all_shown() -> None:
    ground = Ground()
    ground.ask("self.table.update({1: 'a', '1': 'b', None: 'c'}); self.seen.append({'2': 'a', 2: 'b'})")
    state = words.plain(attributes_of(ground.cell("a").durable.entries))

    assert state["table"] == {"1 (int)": "a", "1": "b", "None": "c"}
    assert state["seen"] == [{"2 (str)": "a", "2": "b"}]
    assert words.to_json(words.plain({Decimal(1): "a", "1": "b"})) == '{"1 (Decimal)":"a","1":"b"}'


def test_a_stored_model_is_shown_as_pydantic_dumps_it_with_what_that_hides() -> None:
    made = module("""
class Waits(pydantic.RootModel[list[timedelta]]): ...
class Job(BaseModel):
    waits: Waits
    note: bytes
    token: SecretStr
    hidden: int = Field(1, exclude=True)
job = Job(waits=[90], note=b"text", token="abc")
""")
    content = stored.dumps(made.job)
    shown = json.loads(words.to_json(words.plain(stored.loads(content, for_people=True))))

    assert shown == made.job.model_dump(mode="json") | {"hidden": 1}
    assert stored.loads(content) == made.job
