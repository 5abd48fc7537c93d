"""Slow and bad requests hold up no others, and a subclass of `Broker` keeps its own methods."""

from __future__ import annotations

from unittest import mock

import pytest

from nodes.balancer import Broker, Policy
from nodes.balancer.policies import LeastRequest
from zactor import Actor, AskTimeout, Message, Refused, on
from zactor.testing import Stage

pytestmark = pytest.mark.costly


class Work(Message[str]):
    takes_s: float = 0.001
    is_bad: bool = False


class Worker(Actor):
    @on
    async def work(self, message: Work) -> str:
        await self.sleep(message.takes_s)
        if message.is_bad:
            raise Refused("a bad request")
        return self.ref.name


class Pinning(LeastRequest):
    def pick(self, workers, request, now_ns, rng):
        return next((each for each in workers if each.name == "a"), None)


class BySpeed(Policy):
    def pick(self, workers, request, now_ns, rng):
        return max(workers, key=lambda each: 1 / each.execution_ns if each.answered else 0)


class Configured(Broker):
    async def on_start(self) -> None:
        self._apply_settings()
        await super().on_start()

    def _apply_settings(self) -> None:
        self.priorities = {Work.wire: 1}

    def _is_too_large(self, size: int) -> bool:
        return size > 1000


def pool_of(stage: Stage, names: str, kind: type[Broker] = Broker, **settings):
    pool = stage.add("pool", kind, workers=[stage.add(name, Worker) for name in names], **settings)
    stage.run(1)
    return pool


@pytest.mark.parametrize("missed", ["none", "too long", "never begun", "begun late"])
@pytest.mark.parametrize("policy", ["late_binding", "round_robin", f"{__name__}:Pinning"])
def test_quick_requests_behind_a_slow_request_are_answered(virtual, policy, missed):
    pool = pool_of(virtual, "a", policy=policy)
    for _ in range(40):
        virtual.ask(pool, Work(takes_s=0.3))
    for _ in range({"none": 0, "begun late": 1}.get(missed, 5)):
        if missed != "too long":
            virtual.start_ask(pool, Work(takes_s=0.3))
        late = virtual.start_ask(pool, Work(takes_s=0.6), 0.25 if missed == "never begun" else 0.5)
        virtual.run(1)
        with pytest.raises(AskTimeout):
            late.result()

    answers = [virtual.start_ask(pool, Work(takes_s=0.3))]
    answers += [virtual.start_ask(pool, Work(), 0.5) for _ in range(10)]
    virtual.run(1)

    assert [each.result() for each in answers] == ["a"] * 11


@pytest.mark.parametrize(("policy", "names"), [("Pinning", "ab"), ("BySpeed", "a")])
def test_a_policy_goes_on_using_a_worker_that_has_refused_bad_requests(virtual, policy, names):
    pool = pool_of(virtual, names, policy=f"{__name__}:{policy}")
    for _ in range(3):
        with pytest.raises(Refused, match="a bad request"):
            virtual.ask(pool, Work(is_bad=True))

    assert virtual.ask(pool, Work()) == "a"


@pytest.mark.parametrize("policy", ["late_binding", "least_request"])
def test_a_request_does_not_wait_for_a_busy_worker_while_one_that_had_bad_requests_is_idle(virtual, policy):
    pool = pool_of(virtual, "ab", policy=policy)
    for _ in range(30):
        virtual.ask(pool, Work(takes_s=0.3))
    virtual.start_ask(pool, Work(takes_s=1))
    virtual.run(0.4)
    for _ in range(2):
        with pytest.raises(Refused, match="a bad request"):
            virtual.ask(pool, Work(is_bad=True))

    assert virtual.ask(pool, Work(), 0.1) in "ab"


def test_a_subclass_keeps_its_own_private_methods(virtual):
    assert virtual.ask(pool_of(virtual, "a", Configured), Work()) == "a"


@pytest.mark.parametrize("is_of_class", [True, False])
def test_a_mock_of_admit_sees_the_request(virtual, is_of_class):
    pool = pool_of(virtual, "a")
    owner = Broker if is_of_class else virtual.actor(pool)

    with mock.patch.object(owner, "admit", autospec=True, side_effect=owner.admit) as admit:
        virtual.ask(pool, Work())

    assert admit.call_count == 1
