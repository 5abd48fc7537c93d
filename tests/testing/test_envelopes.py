"""Stories, failures and lost messages show the user's own message, and never the envelope that has carried it."""

from __future__ import annotations

from typing import Any

import pytest

from zactor import Actor, ActorFailed, Message, Ref, Refused, Secret, Unhandled, Workflow, on, start_of
from zactor.testing import Stage

pytestmark = pytest.mark.platform


class Order(Message[str]):
    item: str


class Reserve(Message[int]):
    item: str


class Stock(Actor, durable=True):
    @on
    def reserve(self, message: Reserve) -> int:
        if message.item == "poison":
            raise ValueError("it is poison")
        if message.item == "gold":
            raise Refused("sold out")
        return 7


def price(item: str) -> dict[str, object]:
    if item == "air":
        raise Refused("it has no price")
    return {"cents": 250, "token": Secret("hunter2")}


class Checkout(Workflow):
    stock: Ref[Reserve]

    async def run(self, order: Order) -> str:
        await self.step(price, order.item)
        await self.ask(self.stock, Reserve(item=order.item))
        return "ok"


class Priced(Message[None]):
    result: dict[str, Any] | None = None
    error: str = ""


class Till(Actor, durable=True):
    @on
    def order(self, message: Order) -> str:
        self.step(price, message.item, then=Priced())
        return "soon"

    @on
    def priced(self, _message: Priced) -> None:
        raise ValueError("the till is broken")


def story_of(virtual: Stage, item: str) -> str:
    virtual.add("checkouts", Checkout, stock=virtual.add("stock", Stock))
    virtual.ask("checkouts:1", start_of(Order(item=item)))
    virtual.run(1.0)
    story = virtual.story(whole=True)
    assert [line for line in story.splitlines() if "\\x" in line or "hunter2" in line] == []
    return story


@pytest.mark.parametrize(
    ("item", "parts"),
    [
        ("tea", ["<- Order(item='tea')", "<- Reserve(item='tea')", "AskAnswered(answer=7"]),
        ("gold", ['AskAnswered(error="Refused: sold out"']),
    ],
)
def test_a_story_has_the_messages_answers_and_errors_of_a_run(virtual: Stage, item: str, parts: list[str]) -> None:
    story = story_of(virtual, item)

    assert [part for part in parts if part not in story] == [], story


def test_a_failure_names_the_message_that_a_workflow_has_asked(virtual: Stage) -> None:
    virtual.allow_failures(ActorFailed, "checkouts")
    story_of(virtual, "poison")

    assert virtual.logged("handler_failed", "stock")[0]["message"] == "Reserve(item='poison')"


def test_a_dead_letter_has_the_name_of_the_first_message(virtual: Stage) -> None:
    virtual.add("stock", Stock)

    with pytest.raises(Unhandled, match="stock handles"):
        virtual.ask("stock", start_of(Order(item="tea")))

    assert virtual.logged("dead_letter")[0]["message"] == "Order"


@pytest.mark.parametrize(
    ("item", "part"), [("tea", "result={'cents': 250"), ("air", "error='Refused: it has no price'")]
)
def test_the_failure_after_a_step_has_the_outcome_of_the_step(virtual: Stage, item: str, part: str) -> None:
    virtual.ask(virtual.add("till", Till), Order(item=item))
    virtual.run(1.0)

    story = virtual.story(whole=True)
    assert part in virtual.logged("handler_failed", "till")[0]["message"]
    assert [line for line in story.splitlines() if "\\x" in line or "hunter2" in line] == []
