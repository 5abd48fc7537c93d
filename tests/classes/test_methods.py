"""`@method`: the message that a signature makes, its overrides, and what is refused when the class is defined."""

from __future__ import annotations

import abc
import asyncio
import functools
import pickle
import re
import sys
import textwrap
import types
from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Any
from unittest import mock

import pytest

from zactor import Actor, ActorFailed, AsyncClient, Bulk, Later, Message, Ref, Refs, Refused, Topic, field, method, on
from zactor.actor import describe
from zactor.kernel.formats.layouts import layout_of, misfit
from zactor.kernel.topics.missed import count_matching
from zactor.message import is_repeated
from zactor.testing import Stage
from zactor.topics import interest_in
from zactor.values.types.classes import class_named


@dataclass
class Item:
    name: str


def doubled(function):
    @functools.wraps(function)
    def call(*values, **named):
        return 2 * function(*values, **named)

    return call


class Counter(Actor):
    total: int = 0

    def on_start(self) -> None:
        self.waiting: list[Later[str]] = []

    @method
    def add(self, amount: int = 1) -> int:
        """Add to the total."""
        if amount < 0:
            raise Refused("only upwards")
        self.total += amount
        return self.total

    @method
    def add_twice(self, amount: int) -> int:
        self.add(amount)
        return self.add(amount=amount)

    @method(idempotent=True)
    def show(self, first: str, /, second: str = "b", *, third: str, items: list[Item] = [Item("x")]) -> str:  # noqa: B006, B008
        items.append(Item("y"))
        return first + second + third + "".join(each.name for each in items)

    @method
    @doubled
    def size(self, *, content: Bulk) -> int:
        return len(content)

    @method(interleave=True)
    async def slowly(self, seconds: float) -> int:
        await self.sleep(seconds)
        return self.total

    @method(concurrency=2)
    async def words(self, text: str, *, times: int = 1) -> AsyncIterator[str]:
        for word in text.split() * times:
            yield word

    @method
    def wait(self) -> Later[str]:
        self.waiting.append(self.later())
        return self.waiting[-1]

    @method
    def release(self, answer: str, listener: Ref[Caller] | None = None) -> None:
        self.waiting.pop().reply(answer)

    @method
    def count(self) -> int:
        return len(self.waiting)


class Caller(Actor):
    counter: Ref[Counter]
    others: Refs[Counter.add | Counter.size]

    @method
    async def burst(self, times: int) -> int:
        for number in range(times):
            self.tell(self.counter, Counter.add(number))
        return await self.ask(self.counter, Counter.add(0))


def test_the_signature_is_the_message() -> None:
    message = Counter.add(amount=2)

    assert isinstance(message, Message)
    assert (message, message.amount, repr(message)) == (Counter.add(2), 2, "add(amount=2)")
    assert (Counter.add.wire, Counter.add.answer, Counter.add.__doc__) == ("Counter.add", int, "Add to the total.")
    assert (Counter.show.idempotent, Counter.add.idempotent) == (True, False)
    assert pickle.loads(pickle.dumps(message)) == message
    assert class_named(__name__, "Counter.add") is Counter.add
    with pytest.raises(TypeError, match="amuont"):
        Counter.add(amuont=2)
    with pytest.raises(AttributeError):
        message.amount = 3


def test_a_method_and_a_written_class_have_one_layout() -> None:
    class Add(Message[int]):
        amount: int = 1

    assert layout_of(Counter.add).mark == layout_of(Add).mark


def test_each_form_of_method_answers(virtual: Stage) -> None:
    counter = virtual.add("counter", Counter)
    slow = virtual.start_ask(counter, Counter.slowly(1.0))
    waiting = virtual.start_ask(counter, Counter.wait())

    assert virtual.ask(counter, Counter.add()) == 1
    assert virtual.ask(counter, Counter.add_twice(3)) == 7
    assert [virtual.ask(counter, Counter.show("a", third="c")) for _ in range(2)] == ["abcxy"] * 2
    assert virtual.ask(counter, Counter.size(content=b"abc")) == 6
    assert list(virtual.stream(counter, Counter.words("a b", times=2))) == ["a", "b", "a", "b"]
    assert virtual.ask(counter, Counter.count()) == 1
    assert virtual.ask(counter, Counter.release(answer="go")) is None
    assert (waiting.result(), slow.result()) == ("go", 7)
    with pytest.raises(Refused, match="only upwards"):
        virtual.ask(counter, Counter.add(-1))


@pytest.mark.parametrize("process", ["", "shared"], ids=["two processes", "one process"])
def test_many_calls_in_one_turn_keep_their_arguments(virtual: Stage, process: str) -> None:
    virtual.add("counter", Counter, process=process)
    caller = virtual.add("caller", Caller, process=process, counter="counter")

    assert virtual.ask(caller, Caller.burst(100)) == sum(range(100))


def test_a_link_to_a_class_takes_its_messages() -> None:
    links = describe(Caller).links

    assert set(links["counter"].messages) == set(describe(Counter).messages.values())
    assert links["others"].messages == (Counter.add, Counter.size)


class Shape(Actor, abc.ABC):
    @method
    @abc.abstractmethod
    def area(self, scale: int = 1) -> int: ...


class Square(Shape):
    @method
    def area(self, scale: int = 1) -> int:
        return 4 * scale


class Cube(Square):
    def area(self, scale: int = 1) -> int:
        return 6 * super().area(scale)


class Mixin:
    @method
    def name(self) -> str:
        return type(self).__name__


@dataclass
class Named(Mixin, Cube):
    pass


@pytest.mark.parametrize(("kind", "area"), [(Square, 8), (Cube, 48), (Named, 48)])
def test_an_override_takes_the_message_of_its_base(virtual: Stage, kind: type[Shape], area: int) -> None:
    shape = virtual.add("shape", kind)

    assert kind.area is Shape.area
    assert virtual.ask(shape, Shape.area(2)) == area


def test_a_mixin_brings_its_methods(virtual: Stage) -> None:
    assert virtual.ask(virtual.add("shape", Named), Named.name()) == "Named"


def test_a_mock_replaces_the_function(virtual: Stage) -> None:
    message = Square.area(3)

    with mock.patch.object(Square, "area", lambda _self, scale: -scale):
        assert virtual.ask(virtual.add("shape", Square), message) == -3


class Bank(Actor):
    @method(wire="bank.Pay")
    def pay(self, amount: int = field(was="cents"), note: str = field(was="", default="none")) -> str:
        return f"{amount} {note}"

    @method
    def pay_seven(self) -> str:
        return self.pay(7)


class Pay(Message[str], wire="bank.Pay"):
    cents: int
    account: str = field(was="", default="")


def test_a_caller_with_the_written_class_and_the_former_field_is_understood(virtual: Stage) -> None:
    bank = virtual.add("bank", Bank)

    assert misfit(layout_of(Pay), layout_of(Bank.pay)) == ""
    assert virtual.ask(bank, Pay(cents=5)) == "5 none"
    assert virtual.ask(bank, Bank.pay_seven()) == "7 none"
    with pytest.raises(TypeError, match="amount"):
        Bank.pay()


class Add(Message[int], wire="Counter.add"):
    amount: int


class WrittenCounter(Actor):
    @on
    def add(self, message: Add) -> int:
        return message.amount


def test_a_caller_with_the_method_is_understood_by_the_written_class(virtual: Stage) -> None:
    assert virtual.ask(virtual.add("counter", WrittenCounter), Counter.add(4)) == 4


def test_a_written_message_may_have_the_field_answer() -> None:
    class Submit(Message[bool]):
        answer: str

    class Again(Submit):
        times: int = 2

    assert (Submit(answer="42").answer, Submit.answer) == ("42", bool)
    assert (Again(answer="42").answer, Again.answer) == ("42", bool)


HEAD = """\
import dataclasses, functools, threading
from collections.abc import AsyncIterator
from zactor import *
from tests.classes.test_methods import Counter, doubled
"""

REFUSED = {
    "def f(self, a) -> int: ...": "`a` has no annotation; write its type",
    "def f(self, a: int): ...": "has no return type; write",
    "def f(self, *args: int) -> int: ...": r"takes \*args, but a message has fixed fields; write one parameter",
    "def f(self, **more: int) -> int: ...": r"takes \*\*more",
    "def f() -> int: ...": "takes no `self`",
    "def f(self, thread: threading.Thread) -> int: ...": "f.thread is a Thread, which no message can hold: make it",
    "def f(self) -> threading.Thread: ...": "the answer to f is a Thread",
    "def f(self, a: 'Missing') -> int: ...": "'Missing' is not defined; define or import it above",
    "def f(self, envelope: Envelope) -> int: ...": "takes an Envelope.*write @on",
    "def f(self, signed: bool) -> int: ...": (
        "`signed`, but that name is reserved in every message; choose another name"
    ),
    "def f(self) -> list[int]: yield 1": "yields in a plain def; write `async def`",
    "async def f(self) -> int: yield 1": "its return type must be an async iterator",
    "async def f(self) -> AsyncIterator[int]: yield 1": r"write @method\(interleave=True\)",
    "def f(self, a: int = 1, b: int = field(was='c')) -> int: ...": "`b` has no default.*write `\\*,` before it",
    "def stop(self) -> None: ...": "uses that name for Actor.stop; choose another name",
    "def on_start(self) -> None: ...": "uses that name for Actor.on_start",
    "def total(self) -> int: ...": "a setting or a link has that name",
    "def waiting(self) -> int: ...": r"line \d+ assigns self.waiting",
    "def add(self, cents: int = 1) -> int: ...": (
        "overrides Counter.add, so it handles the same message and needs the same signature; write `def add"
    ),
    "def add(self, amount: int = 1) -> str: ...": "overrides Counter.add",
    "def add(self, amount: int = 2) -> int: ...": "the same defaults as those of Counter.add",
    "@staticmethod\ndef f(a: int) -> int: ...": "a `def` that takes `self`",
    "def f(self, a: int = None) -> int: ...": r"`a` has the default None; add `\| None`",
    "def f(self, a: object = object()) -> int: ...": "the default of `a` is of the class object",
    "def f(self, a: list[int] = dataclasses.field(default_factory=list)) -> int: ...": "the class Field.*plain value",
    "def f(self, a: int = threading.Lock()) -> int: ...": "which no message can hold",
    "def f(self, _is_stream: bool) -> int: ...": "but that name is reserved in every message",
    "@on\ndef f(self, a: int) -> int: ...": "has both @method and @on",
}


def _error_of(body: str) -> str:
    source = f"{HEAD}class Wrong(Counter):\n{textwrap.indent(body, '    ')}\n"
    with pytest.raises(TypeError) as caught:
        exec(compile(source, "wrong.py", "exec", dont_inherit=True), {"__name__": "wrong"})
    return str(caught.value)


@pytest.mark.parametrize(("definition", "expected"), REFUSED.items(), ids=range(len(REFUSED)))
def test_a_wrong_method_is_refused_with_its_line_and_a_fix(definition: str, expected: str) -> None:
    error = _error_of(f"@method\n{definition}")

    assert error.startswith("wrong.py:6: Wrong."), error
    assert re.search(expected, error), error


@pytest.mark.parametrize(
    ("body", "expected"),
    [
        ("@doubled\n@method\ndef f(self) -> int: ...", "must be the outermost decorator"),
        ("@on\n@method\ndef f(self) -> int: ...", "has both @method and @on"),
        ("@method(interleave=True)\ndef f(self) -> int: ...", "only an async handler"),
        ("@method(idempotent=True)\ndef add(self, amount: int = 1) -> int: ...", "inherited from Counter.add"),
        ("@on\ndef f(self, amount: int) -> int: ...", "for plain parameters write @method"),
        ("class Sign(Message[None]):\n    signed: bool", "Sign has the field `signed`"),
    ],
    ids=range(6),
)
def test_a_wrong_decorator_or_field_is_refused(body: str, expected: str) -> None:
    assert expected in _error_of(body)


def _module(monkeypatch: pytest.MonkeyPatch, source: str, first: str = "") -> Any:
    module = types.ModuleType("written")
    monkeypatch.setitem(sys.modules, "written", module)
    exec(compile(first + HEAD + textwrap.dedent(source), "written.py", "exec", dont_inherit=True), vars(module))
    return module


FUTURE = "from __future__ import annotations\n"


@pytest.mark.parametrize("call", ["Counter.add(self)", "Counter.add(self, a)", "Wrong.add(self, self.total)"])
def test_a_call_by_the_class_with_self_is_refused_since_it_would_run_nothing(call: str) -> None:
    error = _error_of(f"def again(self, a):\n    {call}")

    assert re.match(r"wrong.py:7: \w+.add\(...\) makes a message.*write super\(\).add", error), error


def test_a_method_may_make_messages_of_its_own_class(monkeypatch: pytest.MonkeyPatch) -> None:
    body = "return Counter.add(self.total), Counter.add(a), Counter.add(amount=a), isinstance(a, Counter.add), self"

    _module(monkeypatch, f"class Right(Counter):\n  def one(self, a): {body}\n  def two(self): Counter.add, self")


@pytest.mark.parametrize("first", ["", FUTURE], ids=["plain", "future"])
def test_a_method_may_have_the_name_of_a_type(monkeypatch: pytest.MonkeyPatch, virtual: Stage, first: str) -> None:
    source = """
        class Shelf(Actor):
            items: list[int] = [1]

            @method
            def list(self) -> list[int]:
                return self.items
    """
    shelf = _module(monkeypatch, source, first).Shelf

    assert virtual.ask(virtual.add("shelf", shelf), shelf.list()) == [1]


@pytest.mark.skipif(sys.version_info >= (3, 14), reason="the type is found there")
def test_a_type_that_a_method_hides_is_refused() -> None:
    body = "@method\ndef int(self) -> None: ...\n@method\ndef f(self, a: int) -> None: ..."

    assert "the type of `a` is hidden by a method" in _error_of(body)


@pytest.mark.skipif(sys.version_info < (3, 12), reason="the syntax is new")
def test_a_method_knows_the_type_parameters_of_its_class(monkeypatch: pytest.MonkeyPatch) -> None:
    source = "class Box[T](Actor):\n  @method\n  def put(self, item: T) -> T: ..."

    assert _module(monkeypatch, source, FUTURE).Box.put(1).item == 1


def test_defaults_that_fit_their_types_are_taken(monkeypatch: pytest.MonkeyPatch) -> None:
    pytest.importorskip("numpy")
    parameters = "a: numpy.ndarray = numpy.ones(2), b: Any = None, c: Annotated[int | None, ''] = None"
    line = f"def f(self, {parameters}) -> None: ..."
    source = f"class A(Actor):\n  @method\n  {line}\nclass B(A):\n  {line}"
    module = _module(monkeypatch, source, "import numpy\nfrom typing import *\n")

    assert module.B.f is module.A.f


class Clumsy(Actor):
    @method
    def plan(self) -> None:
        self.every(1, self.plan)  # type: ignore[arg-type]

    @method
    def pass_on(self, to: Ref[Any]) -> None:
        self.tell(to, Clumsy.plan)


def test_what_is_given_in_place_of_a_message_or_a_node_gets_its_fix(virtual: Stage) -> None:
    one, other = virtual.add("one", Clumsy), virtual.add("other", Clumsy, process="far")
    kind: Any = Clumsy.plan

    with pytest.raises(TypeError, match=r"call it to make a message: Clumsy.plan\(...\)"):
        virtual.ask(one, kind)
    with pytest.raises(TypeError, match="Clumsy is a class, and no address"):
        virtual.ask(Clumsy, kind())
    with pytest.raises(ActorFailed, match=r"self.plan is the function; its message is Clumsy.plan\(...\)"):
        virtual.ask(one, kind())
    with pytest.raises(ActorFailed, match="is no message; make one by a call"):
        virtual.ask(other, Clumsy.pass_on(one))


class Prices(Actor):
    @method
    def changed(self, value: int) -> None: ...


class Stocks(Actor):
    @method
    def changed(self, value: int) -> None: ...

    @method(wire="shop.Sold")
    def sell(self, value: int) -> None: ...


class Sold(Message[None], wire="shop.Sold"):
    value: int


class Market(Actor):
    news: Topic[Prices.changed | Stocks.changed | Stocks.sell]  # type: ignore[valid-type]

    @method
    def tick(self) -> None:
        for message in (Prices.changed(1), Stocks.changed(2), Stocks.sell(3)):
            self.publish(self.news, message)


@pytest.mark.parametrize(("kind", "value"), [(Prices.changed, 1), (Stocks.changed, 2), (Stocks.sell, 3), (Sold, 3)])
def test_a_client_subscribes_to_the_method_of_one_class(virtual: Stage, kind: Any, value: int) -> None:
    async def first_news(client: AsyncClient) -> Any:
        news = client.subscribe("market", kind)
        await asyncio.sleep(0.1)
        await client.ask("market", Market.tick())
        return await anext(news)

    virtual.add("market", Market)

    assert virtual.run(first_news) == kind(value=value)


def test_a_subscriber_misses_only_the_method_of_its_own_class() -> None:
    published = {("news", Prices.changed): {None: 1}, ("news", Stocks.changed): {None: 2}}

    assert count_matching(published, (interest_in(Stocks.changed, "*"),)) == (2, True)


class Oven(Actor):
    @method(interleave=True, repeated=True)
    async def warm(self) -> None:
        await self.sleep(1)

    @method(concurrency=2)
    async def bake(self) -> None:
        await self.sleep(1)

    @method
    def fill(self, trays: list[int] = [], nested: list[list[int]] = [[]]) -> int:  # noqa: B006
        trays.append(1)
        nested[0].append(1)
        return len(trays) + len(nested[0])

    load = fill

    @method
    def label(
        self,
        *,
        text: str = field(was="name", default="none"),
        tags: list[str] = field(was="", default_factory=list),  # noqa: B008
    ) -> str:
        return f"{text} {tags}"

    @method
    def plain_label(self) -> str:
        return self.label()


class SlowOven(Oven):
    async def warm(self) -> None:
        await self.sleep(2)

    async def bake(self) -> None:
        await self.sleep(2)


class QuickOven(Oven):
    def warm(self) -> None:
        pass

    def bake(self) -> None:
        pass


@pytest.mark.parametrize(("kind", "seconds"), [(Oven, [1, 2]), (SlowOven, [2, 4]), (QuickOven, [0, 0])])
def test_an_override_that_waits_keeps_the_interleaving_and_the_concurrency_of_its_base(
    virtual: Stage, kind: type[Oven], seconds: list[int]
) -> None:
    oven = virtual.add("oven", kind)
    taken = []
    for message in (Oven.warm(), Oven.bake()):
        began_ns = virtual.now_ns
        for answer in [virtual.start_ask(oven, message, 60) for _ in range(3)]:
            answer.result()
        taken.append(round((virtual.now_ns - began_ns) / 1e9))

    assert taken == seconds


def test_each_message_has_defaults_of_its_own_and_a_second_name_is_the_same_message(virtual: Stage) -> None:
    oven = virtual.add("oven", Oven)
    Oven.fill().trays.append(1)
    Oven.fill().nested[0].append(1)

    assert Oven.load is Oven.fill
    assert virtual.ask(oven, Oven.load()) == 2
    assert virtual.ask(oven, Oven.label()) == virtual.ask(oven, Oven.plain_label()) == "none []"
    assert (is_repeated(Oven.warm), is_repeated(Oven.bake)) == (True, False)


def test_an_override_may_repeat_the_options_of_its_base() -> None:
    class Same(Oven):
        @method(interleave=True, repeated=True)
        async def warm(self) -> None: ...

    assert Same.warm is Oven.warm


@pytest.mark.parametrize(
    ("body", "expected"),
    [
        ("def add(self, *, amount: int = 1) -> int: ...", "overrides Counter.add"),
        ("def add(self, amount: float = 1) -> int: ...", "overrides Counter.add"),
        ("def release(self, answer: str = '', listener: Ref | None = None) -> None: ...", "overrides Counter.release"),
        (
            "async def slowly(self, seconds: float) -> int:\n    super().slowly(seconds)",
            "does not await Counter.slowly",
        ),
        ("@method\ndef f(*, a: int) -> int: ...", "takes no `self`"),
        ("@method\ndef f(self, a: Envelope | None) -> int: ...", "takes an Envelope"),
        ("@method\n@classmethod\ndef f(cls) -> int: ...", "a `def` that takes `self`"),
        ("@method\n@property\ndef f(self) -> int: ...", "cannot be a property"),
        ("@method('shop.F')\ndef f(self) -> int: ...", "takes only keyword options"),
        ("@method(concurrency=2)\ndef f(self) -> int: ...", "a plain def handles one message at a time"),
    ],
    ids=range(10),
)
def test_a_near_miss_of_a_method_or_of_its_override_is_refused(body: str, expected: str) -> None:
    assert expected in _error_of(body)
