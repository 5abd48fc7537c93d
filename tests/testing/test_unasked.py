"""A failure that no asker gets fails the test."""

from __future__ import annotations

import pytest

from tests.support.core_alone import HAS_PLATFORM, KEYED
from zactor import Actor, ActorFailed, Failure, Message, Ref, Refused, on
from zactor.testing import Simulated
from zactor.testing.stage import in_virtual_time


class Sell(Message[int]):
    item: str


class SellLater(Message[None]):
    pass


class Pass(Message[None]):
    how: str


class Shop(Actor):
    @on
    def sell(self, message: Sell) -> int:
        if message.item == "refused":
            raise Refused("not today")
        return {"tea": 3}[message.item]

    @on
    def sell_later(self, message: SellLater) -> None:
        self.after(1.0, Sell(item="late"))


class DurableShop(Shop, durable=HAS_PLATFORM):
    pass


class KeyedShop(Shop, **KEYED):
    pass


class AsyncShop(Actor):
    @on
    async def sell(self, message: Sell) -> int:
        await self.sleep(0.001)
        return {"tea": 3}[message.item]


class BatchShop(Actor):
    @on(batch=8)
    def sell(self, messages: list[Sell]) -> list[int]:
        return [{"tea": 3}[each.item] for each in messages]


class Clerk(Actor):
    @on
    async def pass_on(self, message: Pass) -> None:
        if message.how == "wrong":
            self.tell(Ref("shop"), Sell(item=b"tea"))
        elif message.how == "catch":
            with pytest.raises(ActorFailed):
                await self.ask(Ref("shop"), Sell(item="milk"))
        else:
            self.tell(Ref("shop"), Sell(item="milk"))


def open_shop(stage, kind):
    if kind == "pool":
        stage.add("worker", Shop)
        return stage.add("shop", "balancer.broker", workers=["worker"])
    shop = stage.add("shop", kind, **({"shards": 1} if kind is KeyedShop else {}))
    return shop["a"] if kind is KeyedShop else shop


def verdict(play, stage=None):
    """Return the error with which a test would fail, or ""."""
    has_played = False
    try:
        with stage or in_virtual_time() as entered:
            play(entered)
            entered.run(2.0)
            has_played = True
    except AssertionError as error:
        if not has_played:
            raise
        return str(error)
    return ""


KINDS = [Shop, AsyncShop, BatchShop, "pool", DurableShop, pytest.param(KeyedShop, marks=pytest.mark.platform)]


@pytest.mark.parametrize("kind", KINDS)
def test_a_told_handler_that_raises_fails_the_test_with_its_traceback(kind):
    said = verdict(lambda stage: stage.tell(open_shop(stage, kind), Sell(item="milk")))

    assert "KeyError: 'milk'" in said
    assert 'test_unasked.py", line' in said


@pytest.mark.parametrize("kind", KINDS)
def test_an_asked_handler_that_raises_fails_only_its_ask_which_shows_where(kind):
    def play(stage):
        with pytest.raises(ActorFailed) as caught:
            stage.ask(open_shop(stage, kind), Sell(item="milk"))
        assert 'test_unasked.py", line' in str(caught.value.__cause__)
        assert "/kernel/" not in str(caught.value.__cause__)

    assert verdict(play) == ""


@pytest.mark.parametrize("kind", [Shop, DurableShop, pytest.param(KeyedShop, marks=pytest.mark.platform)])
def test_a_timer_has_no_asker_and_a_refusal_is_no_failure(kind):
    assert "'late'" in verdict(lambda stage: stage.ask(open_shop(stage, kind), SellLater()))
    assert verdict(lambda stage: stage.tell(open_shop(stage, kind), Sell(item="refused"))) == ""


@pytest.mark.parametrize(("how", "found"), [("tell", "KeyError"), ("wrong", "clerk: wrong_type: Sell for shop")])
def test_a_message_within_a_process_fails_the_test(how, found):
    def play(stage):
        stage.add("shop", Shop, process="both")
        stage.ask(stage.add("clerk", Clerk, process="both"), Pass(how=how))

    assert found in verdict(play)


@pytest.mark.parametrize("event", ["wrong_type", "on_stop_failed"])
def test_a_failure_whose_event_the_test_has_read_passes(event):
    class Parent(Actor):
        async def on_start(self):
            child = self.spawn(type("Child", (Actor,), {"on_stop": lambda _self: 1 / 0}), "child")
            await self.sleep(0.1)
            self.stop(child)

    def play(stage):
        stage.add("parent", Parent)
        stage.add("shop", Shop, process="both")
        stage.ask(stage.add("clerk", Clerk, process="both"), Pass(how="wrong"))
        stage.run(1.0)
        stage.allow_failures(KeyError, "shop")
        assert stage.logged(event)

    said = verdict(play)

    assert "1 failure not reported" in said
    assert ("wrong_type" in said) == (event != "wrong_type")


def test_an_actor_is_an_asker_too():
    def play(stage):
        stage.add("shop", Shop)
        stage.tell(stage.add("clerk", Clerk), Pass(how="catch"))

    assert "not reported to any caller" not in verdict(play)


@pytest.mark.parametrize("hook", ["on_start", "on_stop"])
def test_a_hook_has_no_asker(hook):
    def fail(self):
        raise OSError("no door")

    class Parent(Actor):
        async def on_start(self):
            child = self.spawn(type("Child", (Actor,), {hook: fail}), "child")
            await self.sleep(0.1)
            self.stop(child)

    assert "no door" in verdict(lambda stage: stage.add("parent", Parent))


def test_a_process_that_was_killed_still_reports():
    def play(stage):
        shop = stage.add("shop", Shop)
        stage.kill(shop)
        stage.run(5.0)
        stage.tell(shop, Sell(item="milk"))

    assert "KeyError" in verdict(play, Simulated(1))


def test_an_expected_failure_passes_and_each_call_takes_one(virtual):
    shop = virtual.add("shop", Shop)
    virtual.tell(shop, Sell(item="milk"))

    assert virtual.expect_failure(LookupError, shop) == "shop: KeyError: 'milk'"
    with pytest.raises(AssertionError, match="the failure KeyError did not occur outside of an ask"):
        virtual.expect_failure(KeyError)


@pytest.mark.parametrize(
    ("allowed", "passes"),
    [
        ((), True),
        (((OSError, KeyError),), True),
        ((KeyError, "shop"), True),
        (("milk",), True),
        ((Failure,), False),
        ((KeyError, "sho"), False),
    ],
)
@pytest.mark.parametrize("is_before", [True, False])
def test_only_the_failures_that_fit_are_allowed(allowed, passes, is_before):
    def play(stage):
        if is_before:
            stage.allow_failures(*allowed)
        stage.tell(stage.add("shop", Shop), Sell(item="milk"))
        stage.settle()
        if not is_before:
            stage.allow_failures(*allowed)

    assert (verdict(play) == "") == passes


def test_an_instance_in_place_of_a_class_is_refused(virtual):
    with pytest.raises(TypeError, match="expected an exception class"):
        virtual.allow_failures(KeyError("milk"))


TESTS = """
import pytest
from tests.testing.test_unasked import Sell, Shop

def fail(stage):
    stage.tell(stage.add("shop", Shop), Sell(item="milk"))
    stage.settle()

def test_silent(virtual):
    fail(virtual)

def test_fails_by_itself(virtual):
    fail(virtual)
    assert False

@pytest.mark.xfail
def test_known(simulated):
    fail(simulated)
"""


@pytest.mark.parametrize(
    ("setting", "outcomes"),
    [
        ("", {"failed": 2, "xfailed": 1}),
        ("zactor_strict = false", {"failed": 2, "xfailed": 1}),
        ("zactor_strict = false\nzactor_unexplained = ignore", {"passed": 1, "failed": 1, "xpassed": 1}),
    ],
)
def test_a_test_fails_once_unless_both_settings_ask_for_less(pytester, setting, outcomes):
    pytester.makeini(f"[pytest]\n{setting}")
    pytester.makepyfile(test_shop=TESTS)

    pytester.runpytest_inprocess("-p", "no:cacheprovider").assert_outcomes(**outcomes)
