"""A caretaker retries all runs now and then. That must not use up the attempts of a step that pauses."""

from __future__ import annotations

import pytest

from zactor import Attempt, Message, RetryAfter, Workflow
from zactor.stateful.workflows import failing_steps
from zactor.testing.faults import Simulated

pytestmark = [pytest.mark.costly, pytest.mark.platform]

attempts: list[int] = []
errors: list[Exception] = []


class Order(Message[str]):
    pass


async def charge(attempt: Attempt) -> str:
    attempts.append(attempt.number)
    if errors:
        raise errors[0].with_traceback(None)
    return "paid"


class Checkout(Workflow):
    async def run(self, order: Order) -> str:
        try:
            return await self.step(charge, retries=2, pause_s=360)
        except (RetryAfter, OSError):
            return "by invoice"


@pytest.fixture
def shop():
    with Simulated(1) as stage:
        stage.allow_failures(OSError, "orders")
        yield stage


@pytest.fixture(autouse=True, params=[RetryAfter(360), OSError("the bank is closed")], ids=["told", "usual"])
def order(request, shop):
    attempts.clear()
    errors[:] = [request.param]
    shop.add("orders", Checkout)
    shop.start("orders:1", Order())
    shop.run(1)


def retry(shop, times, every_s=1):
    for _ in range(times):
        shop.retry("orders:1")
        shop.run(every_s)


@pytest.mark.parametrize("crashes", [False, True])
def test_forced_attempts_leave_a_step_all_its_retries(shop, crashes):
    retry(shop, 3)
    if crashes:
        shop.kill("orders")
    shop.run(340)
    assert (shop.status("orders:1").status, attempts) == ("running", [1, 2, 3, 4])

    shop.run(40)
    assert (shop.status("orders:1").status, attempts) == ("running", [1, 2, 3, 4, 5])

    shop.run(380)
    assert (shop.result("orders:1"), attempts) == ("by invoice", [1, 2, 3, 4, 5, 6])


def test_a_step_gives_up_at_its_time_however_often_it_is_retried(shop):
    retry(shop, 14, every_s=50)
    assert shop.status("orders:1").status == "running"

    retry(shop, 1, every_s=60)
    assert shop.status("orders:1").status == "done"


def test_a_forced_attempt_that_succeeds_ends_the_step(shop):
    errors.clear()
    retry(shop, 1)

    assert shop.status("orders:1").status == "done"
    assert shop.result("orders:1") == "paid"


def test_a_forced_attempt_may_bring_the_next_one_forward(shop):
    errors[:] = [RetryAfter(10)]
    retry(shop, 1, every_s=15)

    assert attempts == [1, 2, 3]


def test_retries_cannot_fill_a_history(shop, monkeypatch):
    monkeypatch.setattr(failing_steps, "FORCED_MAX", 2)
    retry(shop, 5)

    assert (shop.status("orders:1").status, attempts) == ("running", [1, 2, 3])
    assert shop.logged("pause_kept")
