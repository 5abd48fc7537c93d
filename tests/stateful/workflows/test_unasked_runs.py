"""A run that raises fails the test, unless the test has got that as an answer."""

from __future__ import annotations

import pytest

from tests.testing.test_unasked import KeyedShop, Sell, verdict
from zactor import ActorFailed, Message, Ref, RunParked, Workflow


class Order(Message[int]):
    item: str


class Checkout(Workflow):
    async def run(self, message: Order) -> int:
        if message.item == "bug":
            raise ValueError("a bug")
        try:
            return await self.ask(Ref("shop:a"), Sell(item=message.item))
        except ActorFailed:
            return 0


def checkout(stage):
    stage.add("shop", KeyedShop, shards=1)
    return stage.add("checkouts", Checkout, shards=1)["1"]


def test_a_parked_run_fails_the_test():
    said = verdict(lambda stage: stage.start(checkout(stage), Order(item="bug")))

    assert "checkouts:1 is parked" in said
    assert 'raise ValueError("a bug")' in said


def test_a_parked_run_can_be_expected(virtual):
    virtual.start(checkout(virtual), Order(item="bug"))

    assert "a bug" in virtual.expect_failure(ValueError, "checkouts")


@pytest.mark.parametrize("how", ["ask", "result"])
def test_a_parked_run_of_which_the_test_has_heard_passes(how):
    def play(stage):
        run = checkout(stage)
        stage.start(run, Order(item="bug"))
        with pytest.raises(RunParked):
            stage.result(run) if how == "result" else stage.ask(run, Order(item="bug"))

    assert verdict(play) == ""


def test_a_parked_run_whose_event_the_test_has_read_passes():
    def play(stage):
        stage.start(checkout(stage), Order(item="bug"))
        stage.settle()
        assert stage.logged("run_parked", "checkouts")

    assert verdict(play) == ""


def test_a_workflow_is_an_asker():
    def play(stage):
        assert stage.ask(checkout(stage), Order(item="milk"), 60) == 0

    assert "not reported to any caller" not in verdict(play)
