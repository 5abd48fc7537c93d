"""`@method` in durable actors, entities and workflows, and stored messages whose handler changes its form."""

from __future__ import annotations

import sys
import textwrap
import types

import pytest

from tests.stateful.checks.places import Deployment
from zactor import Actor, Keyed, Message, Workflow, method
from zactor.testing import Simulated, Stage

pytestmark = pytest.mark.costly


def fetch(url: str) -> str:
    return url.upper()


class Counter(Actor, durable=True):
    total: int = 0

    @method
    def add(self, amount: int) -> int:
        self.total += amount
        return self.total

    @method
    def add_later(self, amounts: list[int]) -> None:
        for amount in amounts:
            self.after(60, Counter.add(amount))

    @method
    def load(self, url: str) -> None:
        self.step(fetch, url, then=Counter.loaded)

    @method
    def loaded(self, result: str) -> None:
        self.add(len(result))


class Counters(Counter, keyed=True):
    pass


class Begin(Message[int]):
    pass


class Visit(Workflow):
    counters: Keyed[Counters]

    async def run(self, message: Begin) -> int:
        self.seen = await self.ask(self.counters["ada"], Counters.add(5))
        await self.sleep(60)
        return self.progress(1)

    @method
    def progress(self, times: int) -> int:
        return self.seen * times


@pytest.mark.parametrize(("kind", "address"), [(Counter, "counter"), (Counters, "counter:ada")])
def test_methods_are_transactions_timers_and_the_ends_of_steps(
    simulated: Simulated, kind: type[Actor], address: str
) -> None:
    simulated.add("counter", kind)
    answers = [simulated.start_ask(address, Counter.add(amount)) for amount in (1, 2, 3)]
    assert [each.result() for each in answers] == [1, 3, 6]
    simulated.ask(address, Counter.add_later([10, 20]))
    simulated.ask(address, Counter.load("tea"))

    simulated.kill("counter")
    simulated.run(70)

    assert simulated.ask(address, Counter.add(0)) == 39


def test_a_workflow_asks_a_method_and_has_one_as_a_query(virtual: Stage) -> None:
    virtual.add("counters", Counters)
    visits = virtual.add("visits", Visit, counters="counters")
    result = virtual.start_ask(visits["1"], Begin(), timeout_s=100)
    virtual.run(1)

    assert virtual.ask(visits["1"], Visit.progress(times=2)) == 10
    virtual.run(60)
    assert result.result() == 5


HEAD = """
from zactor import Actor, Message, field, method, on

class Keeper(Actor, durable=True, keyed=True):
    def on_start(self) -> None:
        self.total = 0
        self.kept: list[Message[None]] = []

    @method
    def keep(self) -> None:
        self.kept.append(make(7))
        self.after(60, make(5))

    @method
    def look(self) -> list[int]:
        return [self.total, *(amount_of(each) for each in self.kept)]

def amount_of(message):
    assert type(message) is type(make(0))
    return message.amount
"""

FORMS = {
    "method": """
        class Cart(Keeper):
            @method{options}
            def {name}(self, amount: int) -> None:
                self.total += amount
        make = Add = Cart.{name}
    """,
    "class": """
        class Add(Message[None]{options}):
            amount: int
        class Cart(Keeper):
            @on
            def {name}(self, message: Add) -> None:
                self.total += message.amount
        make = lambda amount: Add(amount=amount)
    """,
}
FORMS["basket"] = FORMS["method"].replace("Cart(Keeper)", "Cart(Keeper, version=2)").replace("Cart", "Basket")


def _load(monkeypatch: pytest.MonkeyPatch, form: str, options: str = "", name: str = "add") -> type[Actor]:
    module = types.ModuleType("carts")
    monkeypatch.setitem(sys.modules, "carts", module)
    exec(HEAD + textwrap.dedent(FORMS[form]).format(options=options, name=name), vars(module))
    return module.Basket if form == "basket" else module.Cart


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("method", ("class", ', wire="Cart.add"')),
        ("method", ("method", '(wire="Cart.add")', "put")),
        ("class", ("method", '(wire="carts.Add")')),
        ("method", ("basket", '(wire="Cart.add")')),
    ],
    ids=["written out", "renamed", "made a method", "class renamed"],
)
def test_stored_messages_outlive_a_change_of_form(monkeypatch: pytest.MonkeyPatch, old: str, new: tuple[str]) -> None:
    deployment = Deployment(monkeypatch)
    kind = _load(monkeypatch, old)
    with deployment.started({"carts": kind}) as stage:
        stage.ask("carts:ada", kind.keep())

    kind = _load(monkeypatch, *new)
    with deployment.started({"carts": kind}) as stage:
        stage.run(70)
        assert stage.ask("carts:ada", kind.look()) == [5, 7]
