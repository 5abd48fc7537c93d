"""The balancer as an actor, in the simulator: workers that die, hang, fail and are busy."""

from __future__ import annotations

import re
from collections import Counter
from typing import Any

import pytest

from nodes.balancer.actor import Broker
from nodes.balancer.messages import BalancerReport, Drain, Status, WorkerLost
from zactor.actor import Actor, on
from zactor.errors import ActorFailed, AskTimeout, ConnectionLost, DeadlineExceeded, Overloaded, Refused
from zactor.message import Message
from zactor.sim.virtual import Virtual
from zactor.testing import Simulated

pytestmark = pytest.mark.costly


class Cook(Message[str]):
    dish: str
    takes_s: float = 0.1


class Taste(Message[str]):
    """May be done twice."""

    dish: str
    takes_s: float = 0.1


class No(Refused):
    pass


BEGUN: Counter[str] = Counter()
"""How often each dish was begun, by all kitchens over all their lives."""


class Kitchen(Actor):
    @on
    async def cook(self, message: Cook | Taste) -> str:
        BEGUN[message.dish] += 1
        if message.dish == "no":
            raise No("not that")
        if message.dish == "burnt" and self.ref.name == "kitchen0":
            raise RuntimeError("fire")
        await self.sleep(message.takes_s)
        return f"{message.dish} of {self.ref.name}"


@pytest.fixture
def stage(simulated: Simulated) -> Simulated:
    BEGUN.clear()
    kitchens = [simulated.add(f"kitchen{number}", Kitchen) for number in range(3)]
    simulated.add("broker", Broker, workers=kitchens, idempotent=(Taste.wire,), queue=50)
    return simulated


def test_whoever_asks_does_not_notice_it(stage: Simulated) -> None:
    assert stage.ask("broker", Cook(dish="soup")).startswith("soup of kitchen")


def test_what_a_worker_refuses_with_is_an_answer(stage: Simulated) -> None:
    with pytest.raises(No, match="not that"):
        stage.ask("broker", Taste(dish="no"))

    assert BEGUN == {"no": 1}


def test_all_workers_have_something_to_do(stage: Simulated) -> None:
    answers = [stage.start_ask("broker", Cook(dish=str(number))) for number in range(30)]

    found = [answer.result().split()[-1] for answer in answers]

    assert {found.count(f"kitchen{number}") for number in range(3)} <= {9, 10, 11}


def test_a_request_that_may_be_done_twice_is_done_by_another_worker_when_one_dies(stage: Simulated) -> None:
    answers = [stage.start_ask("broker", Taste(dish=str(number), takes_s=1.0)) for number in range(3)]
    stage.run(0.5)
    stage.kill("kitchen1")

    assert len({answer.result() for answer in answers}) == 3


def test_a_request_that_may_have_begun_is_not_done_again(stage: Simulated) -> None:
    answers = [stage.start_ask("broker", Cook(dish=str(number), takes_s=1.0)) for number in range(3)]
    stage.run(0.5)
    stage.kill("kitchen1")

    found: list[Any] = []
    for answer in answers:
        try:
            found.append(answer.result())
        except WorkerLost:
            found.append(None)

    assert found.count(None) == 1
    assert set(BEGUN.values()) == {1}


def test_a_request_that_may_have_begun_is_no_refusal_to_its_asker(stage: Simulated) -> None:
    """A client that knows no balancer, such as that of a file system, takes `Refused` for "nothing was changed"."""
    answer = stage.start_ask("broker", Cook(dish="soup", takes_s=1.0))
    stage.run(0.5)
    for number in range(3):
        stage.kill(f"kitchen{number}")

    with pytest.raises(ConnectionLost, match="may have begun") as lost:
        answer.result()

    assert not isinstance(lost.value, Refused)
    assert issubclass(DeadlineExceeded, AskTimeout)
    assert not issubclass(DeadlineExceeded, Refused)


def test_a_failure_is_tried_elsewhere_if_that_does_no_harm(stage: Simulated) -> None:
    stage.allow_failures(RuntimeError, "kitchen0")
    for _ in range(3):
        assert stage.ask("broker", Taste(dish="burnt")).startswith("burnt of")


def test_a_failure_reaches_the_asker_if_another_try_could_do_harm(stage: Simulated) -> None:
    answers = [stage.start_ask("broker", Cook(dish="burnt")) for _ in range(3)]

    with pytest.raises(ActorFailed, match="fire"):
        [answer.result() for answer in answers]


def test_the_queue_outlives_all_workers(stage: Simulated) -> None:
    stage.ask("broker", Cook(dish="soup"))
    for number in range(3):
        stage.kill(f"kitchen{number}", stay=True)
    stage.run(0.5)
    answer = stage.start_ask("broker", Cook(dish="cake"))
    stage.run(1.0)
    stage.start("kitchen2")

    assert answer.result() == "cake of kitchen2"


def test_too_much_is_refused_at_once(stage: Simulated) -> None:
    answers = [stage.start_ask("broker", Cook(dish=str(number), takes_s=1.0)) for number in range(60)]

    with pytest.raises(Overloaded, match="50 requests"):
        answers[-1].result()


def test_whoever_gives_up_costs_no_worker_anything(stage: Simulated) -> None:
    for number in range(9):
        stage.start_ask("broker", Cook(dish=f"slow{number}", takes_s=1.0), timeout_s=5.0)
    late = stage.start_ask("broker", Cook(dish="late"), timeout_s=0.5)

    with pytest.raises(AskTimeout):
        late.result()
    stage.run(4.0)

    assert "late" not in BEGUN


def test_a_drained_worker_ends_what_it_has_and_gets_nothing_more(stage: Simulated) -> None:
    answers = [stage.start_ask("broker", Cook(dish=str(number), takes_s=0.5)) for number in range(3)]
    stage.run(0.1)
    stage.ask("broker", Drain(worker="kitchen0"))

    assert any(answer.result().endswith("kitchen0") for answer in answers)
    assert not any(stage.ask("broker", Cook(dish="x")).endswith("kitchen0") for _ in range(9))
    stage.ask("broker", Drain(worker="kitchen0", is_draining=False))
    assert any(stage.ask("broker", Cook(dish="x")).endswith("kitchen0") for _ in range(9))


def test_it_says_how_all_fare(stage: Simulated) -> None:
    stage.ask("broker", Cook(dish="soup"))
    stage.kill("kitchen0", stay=True)
    stage.run(0.5)

    report: BalancerReport = stage.ask("broker", Status())

    assert [(worker.name, worker.state) for worker in report.workers] == [
        ("kitchen0", "gone"),
        ("kitchen1", "well"),
        ("kitchen2", "well"),
    ]
    assert (report.answered, report.refused, report.waiting) == (1, 0, 0)


def test_its_debug_log_says_why_a_worker_was_chosen() -> None:
    virtual = Virtual()
    kernel = virtual.add("p")
    kernel.log_debug = True
    for name in ("kitchen0", "kitchen1"):
        kernel.life.add(name, Kitchen)
    kernel.life.add("broker", Broker, links={"workers": ("kitchen0", "kitchen1")})
    virtual.start()
    outside = virtual.outside("p")
    for _ in range(50):
        virtual.result(outside.ask(outside.to("broker"), Cook(dish="soup")))

    reasons = [fields["because"] for _, _, event, fields in virtual.logs if event == "worker_chosen"]
    assert len(reasons) == 50
    assert reasons[0] == "nobody knows yet how long it takes there"
    assert re.fullmatch(r"it would be done there in \S+ ms, and nowhere sooner", reasons[-1])
