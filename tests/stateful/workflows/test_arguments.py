"""Each attempt gets the same arguments, and a run sees the same objects with and without a replay."""

from __future__ import annotations

import abc
import asyncio
import functools
import hashlib
import io
import itertools
import operator
import random
import threading
from dataclasses import dataclass
from types import MappingProxyType, MethodType

import httpx
import pytest

from tests.stateful.workflows.kinds import Stock
from tests.stateful.workflows.test_reports import after_a_crash


class Cart:
    def __init__(self, total):
        self.total = total
        self.itself = self

    def apply_coupon(self):
        return take_off(self)


class SlottedCart(abc.ABC):  # noqa: B024
    __slots__ = ("total",)

    def __init__(self, total):
        self.total = total


class ComparedCart(Cart):
    """It has `==`, and holds something that cannot be copied."""

    def __init__(self, total):
        super().__init__(total)
        self.client = httpx.Client(transport=httpx.MockTransport(print))

    def __eq__(self, other):
        return self.total == other.total

    __hash__ = None


@dataclass
class Order:
    cart: Cart


@dataclass(frozen=True)
class Overdrawn(Exception):
    missing: int


def holding(workflow, cart):
    workflow.cart = cart
    return workflow


def take_off_own(workflow):
    return take_off(workflow.cart)


class Mailer:
    def __init__(self):
        self.sent = []

    def send(self, text):
        self.sent.append(text)


class LockedMailer(Mailer):
    def __init__(self):
        super().__init__()
        self.lock = threading.Lock()


MAILER = Mailer()
totals: list[int] = []


@pytest.fixture(autouse=True)
def _nothing_before():
    totals.clear()
    MAILER.sent.clear()


def take_off(cart):
    cart.total -= 30
    totals.append(cart.total)
    if len(totals) == 1:
        raise ConnectionError


@pytest.mark.parametrize(
    ("kind", "call"),
    [
        (Cart, lambda self, cart: self.step(take_off, cart, retries=1)),
        (SlottedCart, lambda self, cart: self.step(take_off, cart=cart, retries=1)),
        (ComparedCart, lambda self, cart: self.step(take_off, cart, retries=1)),
        (Cart, lambda self, cart: self.step(lambda orders: take_off(orders[0].cart), [Order(cart)], retries=1)),
        (Cart, lambda self, cart: self.step(cart.apply_coupon, retries=1)),
        (Cart, lambda self, cart: self.step(functools.partial(take_off, cart), retries=1)),
        (Cart, lambda self, cart: self.step(lambda: take_off(cart), retries=1)),
        (Cart, lambda self, cart: self.step(lambda own=cart: take_off(own), retries=1)),
        (Cart, lambda self, cart: self.step(lambda carts: take_off(*carts), {1: cart}.values(), retries=1)),
        (Cart, lambda self, cart: self.step(lambda carts: take_off(carts[1]), MappingProxyType({1: cart}), retries=1)),
        (Cart, lambda self, cart: holding(self, cart).step(lambda: take_off(self.cart), retries=1)),
        (Cart, lambda self, cart: holding(self, cart).step(MethodType(take_off_own, self), retries=1)),
    ],
    ids=[
        "plain",
        "slots",
        "with a client",
        "nested",
        "method",
        "partial",
        "closure",
        "default",
        "view",
        "proxy",
        "self in a lambda",
        "method of self",
    ],
)
def test_neither_the_run_nor_the_next_attempt_sees_what_an_attempt_has_changed(runs, kind, call):
    async def run(self):
        cart = kind(100)
        step = call(self, cart)
        cart.total += 1
        await step
        return cart.total

    runs.stage.allow_failures(ConnectionError, "runs")
    assert (after_a_crash(runs, run), totals) == (101, [70, 70])


def test_a_long_chain_of_objects_is_copied_whole(runs):
    def last_of(cart):
        while cart.itself is not cart:
            cart = cart.itself
        take_off(cart)

    async def run(self):
        carts = [Cart(100) for _ in range(1000)]
        for cart, following in itertools.pairwise(carts):
            cart.itself = following
        await self.step(last_of, carts[0], retries=1)
        return carts[-1].total

    runs.stage.allow_failures(ConnectionError, "runs")
    assert (after_a_crash(runs, run), totals) == (100, [70, 70])


def test_a_lambda_has_the_values_of_its_call(runs):
    async def run(self):
        steps = []
        for number in range(3):
            steps.append(self.step(lambda: number))  # noqa: B023
        return await self.gather(*steps)

    assert after_a_crash(runs, run) == [0, 1, 2]


def test_resources_and_objects_from_outside_of_the_run_are_passed_on(runs):
    of_the_test, made = Mailer(), []

    async def run(self, go):
        made[:] = LockedMailer(), httpx.Client(transport=httpx.MockTransport(print))
        await self.step(Mailer.send, MAILER, "global")
        await self.step(of_the_test.send, "closure")
        return await self.step(lambda *given: [one is other for one, other in zip(given, made, strict=True)], *made)

    assert (runs.finish(run), MAILER.sent, of_the_test.sent) == ([True, True], ["global"], ["closure"])


class Cursor(itertools.count):
    execute = print


class Single:
    def __deepcopy__(self, _copies):
        return self


class Closing:
    close = print


OUTSIDE = [{}.keys(), functools.partial(print), itertools.count(), asyncio.Queue(), lambda sent=MAILER: sent]
MAILERS = {number: Mailer() for number in range(1000)}


@pytest.mark.parametrize(
    ("make", "is_passed_on"),
    [
        (lambda self: [hashlib.sha256(), random.Random(1), memoryview(bytearray(1)), io.StringIO(), self], False),
        (lambda self: [memoryview(b"a"), memoryview(bytearray()), operator.itemgetter(1), Cursor(), Single()], True),
        (lambda self: [self.log, io.BufferedWriter(io.BytesIO()), Cart, io, len, take_off, LockedMailer()], True),
        (lambda self: [Closing(), Stock.__new__(Stock), MAILER, MAILER.send, random.Random(1).choice], True),
        (lambda self: [], True),
    ],
    ids=["data", "without a copy", "resources", "of others", "only globals"],
)
def test_each_attempt_gets_a_copy_of_data_and_all_else_itself(virtual, runs, make, is_passed_on):
    def compare(given, ids):
        totals.append([id(each) in ids for each in given])
        raise ConnectionError

    async def run(self, go):
        made = make(self) or [*OUTSIDE, MAILERS[0]]
        await self.step(compare, made, list(map(id, made)), retries=1, pause_s=0)

    virtual.allow_failures(ConnectionError, "runs")
    runs.begin(run)
    assert list(map(set, totals)) == [{is_passed_on}] * 2, totals
    assert not virtual.logged("step_shares_object")


def test_keywords_and_the_lists_of_a_lambda_are_copied_too(runs):
    def take(items):
        return take_off(Cart(items.pop()))

    async def run(self):
        items = [100]
        await self.gather(
            self.step(take, items=items, retries=1), self.step(lambda: take(items)), self.step(str, items.pop())
        )

    runs.stage.allow_failures(ConnectionError, "runs")
    assert (after_a_crash(runs, run), totals) == (None, [70] * 3)


def test_a_generator_from_outside_serves_several_steps_until_an_attempt_may_still_read_it(runs):
    runs.stage.allow_failures("is used up", "runs")
    rows = (each for each in "abc")

    async def run(self, go):
        totals[:] = await self.step(next, rows), await self.step(next, rows)
        await self.step(asyncio.sleep, 9, result=(each for each in "a"), timeout_s=0.1, retries=1)

    runs.begin(run)
    assert (totals, "`result` (a generator) is used up" in runs.status().error) == (["a", "b"], True)


def upload(name, rows):
    totals.append(len(list(rows)))
    if len(totals) == 1:
        raise ConnectionError("503")


@pytest.mark.parametrize("make", [lambda: iter([1, 2]), lambda: io.BytesIO(b"1\n2\n")], ids=["iterator", "buffer"])
def test_an_iterator_that_can_be_copied_is_whole_for_each_attempt(runs, make):
    runs.stage.allow_failures(ConnectionError, "runs")
    runs.finish(lambda self, go: self.step(upload, "a", make(), retries=1))
    assert totals == [2, 2]


@pytest.mark.parametrize("kind", ["generator", "map", "TextIOWrapper", "repeat"])
def test_an_argument_that_is_used_up_parks_the_run_before_the_next_attempt(virtual, runs, kind):
    async def run(self, go):
        rows = (each for each in "12")
        given = {"map": map(int, rows), "TextIOWrapper": io.TextIOWrapper(io.BytesIO(b"1\n2\n"))}
        given["repeat"] = itertools.repeat(1, 2)
        await self.step(upload, "a", given.get(kind, rows), retries=3)

    virtual.allow_failures(ConnectionError, "runs")
    virtual.allow_failures("is used up", "runs")
    runs.begin(run, then_s=60)
    assert f"the step upload has failed, and its argument `rows` (a {kind}) is used up" in runs.status().error
    runs.retry()
    runs.result()
    assert totals == [2, 2]


def test_a_generator_that_an_attempt_has_not_touched_goes_to_the_next_one_and_is_empty_afterwards(runs):
    def first_of(rows, _unread_file):
        totals.append(0)
        return 1 // (len(totals) - 1) * next(rows)

    async def run(self):
        rows = (each for each in "abc")
        return await self.step(first_of, rows, io.BufferedReader(io.BytesIO()), retries=1), list(rows)

    runs.stage.allow_failures(ZeroDivisionError, "runs")
    assert after_a_crash(runs, run) == ("a", [])


def test_a_second_step_cannot_get_the_same_generator_whatever_the_run_catches(runs):
    async def run(self, go):
        rows = (each for each in "abc")
        for _ in range(2):
            try:
                await self.step(max, rows)
            except Exception:
                continue

    runs.stage.allow_failures(TypeError, "runs")
    runs.begin(run)
    assert "argument 1 (a generator) is used up by an earlier step" in runs.status().error


def test_the_fields_of_an_exception_that_is_a_dataclass_reach_the_run(runs):
    def pay():
        raise Overdrawn(missing=5)

    async def run(self, go):
        try:
            await self.step(pay)
        except Overdrawn as error:
            return error.missing

    runs.stage.allow_failures(Overdrawn, "runs")
    assert runs.finish(run) == 5
