"""A bug in a user's policy is named, fails at most the request that met it, and restarts nothing."""

from __future__ import annotations

from typing import Any

import pytest

from nodes.balancer import Broker, Policy
from nodes.balancer.policies import PolicyName
from nodes.balancer.policies.checked import METHODS, OCCASIONAL_METHODS, objection, occasional_bugs
from zactor import Actor, Message, on
from zactor.errors import ActorFailed, Failure, UserError

WRONG = {
    "raises": lambda: {}["x"],
    "text": lambda: "w0",
    "generator": lambda: (each for each in ()),
    "coroutine": lambda: _nothing(),
}
BUG: dict[str, Any] = {}
"""The method of `Buggy` that is wrong, and what it does."""


async def _nothing() -> None:
    pass


class Cook(Message[str]):
    dish: str = "soup"


class Kitchen(Actor):
    @on
    def cook(self, message: Cook) -> str:
        if message.dish == "burnt":
            raise RuntimeError("fire")
        return self.ref.name


class Buggy(Policy):
    has_runs = True

    def pick(self, workers, request, now_ns, rng):
        if b"bad" in bytes(request.message.body):
            return BUG["pick"]()
        return workers[0]


def _hook(name: str) -> Any:
    return lambda self, *values: BUG[name]() if name in BUG else getattr(Policy, name)(self, *values)


for _name in METHODS[1:]:
    setattr(Buggy, _name, _hook(_name))


@pytest.fixture
def stage(simulated):
    BUG.clear()
    workers = [simulated.add(f"w{number}", Kitchen) for number in range(2)]
    simulated.add("pool", Broker, workers=workers, policy=f"{__name__}:Buggy")
    return simulated


@pytest.mark.parametrize(
    ("bug", "said"),
    [
        ("raises", r"has raised KeyError: 'x' \(.*test_policy_bugs.py:\d+\)"),
        ("text", "has returned 'w0'; expected one of `workers`"),
        ("generator", "has returned a generator"),
        ("coroutine", "has returned a coroutine"),
    ],
)
def test_a_bug_in_pick_fails_only_its_caller(stage, bug, said):
    BUG["pick"] = WRONG[bug]
    broker = stage.actor("pool")
    before, bad, after = (stage.start_ask("pool", Cook(dish=dish)) for dish in ("soup", "bad", "cake"))

    with pytest.raises(ActorFailed, match=f"the policy Buggy.pick {said}"):
        bad.result()
    assert {before.result(), after.result()} <= {"w0", "w1"}
    assert stage.actor("pool") is broker
    assert "Buggy.pick" in broker.early_warnings(frozenset())["policy_failed"]
    stage.run(61)
    assert not broker.early_warnings(frozenset())


def test_a_pick_of_a_worker_that_is_gone_is_a_bug(stage):
    stage.ask("pool", Cook())
    former = stage.actor("pool").linked_workers.rest.workers.all["w1"]
    BUG["pick"] = lambda: former
    stage.kill("w1", stay=True)
    stage.run(1)

    with pytest.raises(ActorFailed, match="has returned w1, which is gone"):
        stage.ask("pool", Cook(dish="bad"))


def test_a_forgotten_return_is_named_and_holds_up_no_other_request(stage):
    BUG["pick"] = lambda: None
    stage.ask("pool", Cook())
    bad = stage.start_ask("pool", Cook(dish="bad"))

    assert stage.ask("pool", Cook(), 0.2) in ("w0", "w1")
    with pytest.raises(Failure, match=r"Buggy.pick has returned None while all workers were idle; is a `return`"):
        bad.result()
    assert len(stage.logged("request_declined")) == 1


@pytest.mark.costly
@pytest.mark.parametrize("bug", ["raises", "generator", "coroutine"])
@pytest.mark.parametrize("method", METHODS[1:])
def test_a_bug_in_another_method_is_logged_and_fails_no_request(stage, method, bug):
    BUG[method] = WRONG[bug]
    broker = stage.actor("pool")
    broker._cell.kernel.log_debug = True
    answers = [stage.start_ask("pool", Cook()) for _ in range(6)]
    assert all(each.result() for each in answers)
    with pytest.raises(ActorFailed, match="fire"):
        stage.ask("pool", Cook(dish="burnt"))
    stage.run(1)

    assert stage.ask("pool", Cook())
    assert stage.actor("pool") is broker
    assert stage.logged("policy_failed")[0]["because"].startswith(f"the policy Buggy.{method} has r")


class Forgetful(Policy):
    def pick(self, workers, request, now_ns, rng):
        min(workers, key=lambda each: each.name)


async def _async(self, *values):
    return None


def _generator(self, *values):
    yield None


@pytest.mark.parametrize(
    ("attributes", "said"),
    [
        *(({name: _async}, f"Mine.{name} is async") for name in METHODS if name not in OCCASIONAL_METHODS),
        *(({name: _generator}, f"Mine.{name} is a generator") for name in METHODS if name not in OCCASIONAL_METHODS),
        ({"on_sent": lambda self, worker: None}, "on_sent has other parameters than (self, worker, request, now_ns)"),
        ({"pick": Policy.pick}, "Mine has no method pick(self, workers, request, now_ns, rng)"),
        ({"pick": Forgetful.pick}, "Mine.pick has no `return`"),
        ({"credit": 0}, "Mine.credit is 0"),
        ({"__init__": lambda self, size: None}, "Mine() has raised TypeError"),
    ],
)
def test_a_bug_that_needs_no_request_is_found_in_the_class(attributes, said):
    assert said in objection(type("Mine", (Buggy,), attributes))


@pytest.mark.parametrize("name", OCCASIONAL_METHODS)
def test_a_bug_in_a_method_that_may_never_be_called_is_only_a_warning(name):
    kind = type("Mine", (Buggy,), {name: _async})

    assert objection(kind) == ""
    assert list(occasional_bugs(kind())) == [f"Mine.{name} is async, and a policy cannot wait; write `def`"]


def test_a_topology_with_such_a_policy_is_refused():
    with pytest.raises(UserError, match=r"Forgetful\.pick has no `return`"):
        PolicyName.__metadata__[0].parse(f"{__name__}:Forgetful")
