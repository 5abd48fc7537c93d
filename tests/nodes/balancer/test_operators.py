"""Settings and commands of operators: each one acts, lasts and tells the truth, or `check` names it."""

from __future__ import annotations

from collections import Counter
from pathlib import Path

import pytest

from nodes.balancer import Broker
from nodes.balancer.drains import FILE
from nodes.balancer.messages import Drain, Status
from nodes.balancer.policies import BY_NAME
from nodes.balancer.status import partial_drains
from tests.nodes.balancer.test_core import World
from zactor import Actor, Message, on
from zactor.errors import ActorFailed, Refused, UserError
from zactor.replication.members.resizing import LetGo, Welcome
from zactor.topology.costs import without_effect
from zactor.topology.read import read


class Who(Message[str], idempotent=True):
    number: int = 0
    takes_s: float = 0.0


class Worker(Actor):
    @on
    async def who(self, message: Who) -> str:
        await self.sleep(message.takes_s)
        if message.number < 0:
            raise RuntimeError("fire")
        return self.ref.name


def pool(stage, **settings):
    workers = [stage.add(name, Worker) for name in ("old", "new")]
    stage.add("pool", Broker, workers=workers, **{"policy": "round_robin"} | settings)
    stage.run(0.5)
    return stage


def served(stage) -> set[str]:
    stage.run(1)
    return {each.result() for each in [stage.start_ask("pool", Who(number=number)) for number in range(20)]}


def states(stage) -> dict[str, str]:
    return {each.name: each.state for each in stage.ask("pool", Status()).workers}


# --- weights
@pytest.mark.parametrize("policy", BY_NAME)
def test_a_weight_of_0_means_no_requests_also_no_retries(virtual, policy):
    stage = pool(virtual, policy=policy, weights={"old": 0})

    assert (served(stage), states(stage)["old"]) == ({"new"}, "unused")
    with pytest.raises(ActorFailed, match="fire"):
        stage.ask("pool", Who(number=-1), 1)
    assert not stage.logged("handler_failed", "old")
    assert stage.logged("handler_failed", "new")


@pytest.mark.parametrize("policy", ["weighted_round_robin", "weighted_random"])
def test_a_light_worker_is_found_at_once_while_the_heavy_one_is_drained(policy):
    world = World(policy, workers=0)
    world.balancer.join("heavy", 1e9)
    world.balancer.join("light", 1e-9)
    for is_draining in (True, False):
        world.balancer.drain("heavy", is_draining=is_draining)
        for _ in range(5):
            request = world.admit()
            world.act()
            world.balancer.answered(request, request.worker, world.now_ns)

    assert Counter(each.worker.name for each in world.sent) == {"light": 5, "heavy": 5}


def test_requests_that_no_worker_may_get_are_named_in_the_log(virtual):
    stage = pool(virtual, weights={"old": 0})
    stage.ask("pool", Drain(worker="new"))
    stage.start_ask("pool", Who())
    stage.run(1.5)

    because = "no worker may get requests: old has the weight 0, new is drained"
    assert [each["because"] for each in stage.logged("no_worker")] == [because]
    assert stage.actor("pool").early_warnings(frozenset()) == {"no_worker": because}


# --- drains
def test_a_drain_outlives_a_kill_of_the_balancer_and_so_does_its_end(simulated):
    stage = pool(simulated)
    stage.ask("pool", Drain(worker="old"))
    stage.kill("pool")
    assert (served(stage), states(stage)["old"]) == ({"new"}, "draining")

    stage.ask("pool", Drain(worker="old", is_draining=False))
    stage.kill("pool")
    assert served(stage) == {"old", "new"}


def test_each_answered_change_of_the_drains_outlives_a_power_failure(simulated):
    stage = pool(simulated)

    for is_draining in (True, False, True, False, True):  # a power failure keeps unsynced data by chance
        stage.ask("pool", Drain(worker="old", is_draining=is_draining))
        stage.power("pool")
        stage.run(15)  # so that the launcher does not give the process up
        assert (states(stage)["old"] == "draining") == is_draining


def test_a_drain_that_a_later_replica_lacks_is_named(virtual):
    stage = pool(virtual)
    stage.ask("pool", Drain(worker="old"))
    stage.add("later", Broker, workers=["old", "new"])
    stage.run(0.5)

    def warnings() -> list[str]:
        return list(partial_drains({name: stage.ask(name, Status()) for name in ("pool", "later")}))

    assert warnings() == ["old is drained, but gets requests from later; repeat: zactor balancer drain old"]
    stage.ask("later", Drain(worker="old"))
    assert warnings() == []


def test_a_drain_ends_with_a_word_if_its_worker_was_restarted_while_the_balancer_was_down(simulated):
    stage = pool(simulated)
    stage.ask("pool", Drain(worker="old"))
    stage.kill("pool", stay=True)
    stage.kill("old")
    stage.run(1)
    stage.start("pool")

    assert served(stage) == {"old", "new"}
    assert [each["because"] for each in stage.logged("worker_undrained")] == ["it was restarted"]


def test_an_up_that_gives_up_leaves_the_drain_of_an_operator(virtual):
    stage = pool(virtual)
    stage.ask("pool", Drain(worker="old"))
    stage.ask("pool", LetGo(going=("old",)))
    stage.ask("pool", Welcome(coming=("old",)))

    assert served(stage) == {"new"}


@pytest.mark.parametrize("is_draining", [True, False])
def test_a_command_for_a_worker_that_is_away_is_refused(simulated, is_draining):
    stage = pool(simulated)
    stage.kill("old", stay=True)
    stage.run(1)

    with pytest.raises(Refused, match="it is away, and nothing was changed; connected workers: new"):
        stage.ask("pool", Drain(worker="old", is_draining=is_draining))


def test_the_drain_of_a_worker_that_is_away_can_be_ended_but_not_repeated(simulated):
    stage = pool(simulated)
    stage.ask("pool", Drain(worker="old"))
    stage.kill("old", stay=True)
    stage.run(1)

    with pytest.raises(Refused, match="old is not a connected worker"):
        stage.ask("pool", Drain(worker="old"))
    stage.ask("pool", Drain(worker="old", is_draining=False))


@pytest.mark.parametrize("slip", ["kill", "undrain"])
def test_a_drain_that_ends_before_its_worker_is_idle_claims_no_success(simulated, slip):
    stage = pool(simulated)
    for _ in range(2):
        stage.start_ask("pool", Who(takes_s=3))
    stage.run(0.5)
    drain = stage.start_ask("pool", Drain(worker="old"))
    stage.run(0.5)
    if slip == "kill":
        stage.kill("old")
    else:
        stage.ask("pool", Drain(worker="old", is_draining=False))

    with pytest.raises(Refused, match="before it had answered all requests"):
        drain.result()


def test_a_drain_that_the_disk_does_not_take_says_so_and_can_be_repeated(virtual):
    stage = pool(virtual)
    disk = stage.kernel("pool").world.virtual.disk
    capacity_bytes, disk.capacity_bytes = disk.capacity_bytes, 0
    with pytest.raises(Refused, match="old is drained only until the balancer restarts"):
        stage.ask("pool", Drain(worker="old"))
    assert served(stage) == {"new"}

    disk.capacity_bytes = capacity_bytes
    stage.ask("pool", Drain(worker="old"))

    assert b'"old"' in disk.files["pool", FILE]


# --- check
TOPOLOGY = """\
name: shop
nodes:
  front: {kind: balancer.broker, links: {workers: cook}, settings: {%s}}
  cook: {kind: balancer.worker, replicas: 2}
"""


def checked(settings: str) -> str:
    return "\n".join(without_effect(read(TOPOLOGY % settings, Path("shop.yaml"))))


@pytest.mark.parametrize(
    ("settings", "said"),
    [
        ("policy: least_request, weights: {cook: -1}", "the weight of cook is -1; expected 0 for no requests"),
        ("policy: least_request, weights: {cook: .inf}", "weights"),
        ("policy: least_request, weights: {cook: .nan}", "weights"),
        ("queue_bytes: 0B", "each request would be refused"),
        ("listen: 'tcp://0.0.0.0:5555', keys: false", "so programs need keys"),
        ("listen: 'tcp://127.0.0.1:70000'", "expected an address"),
        ("listen: 'ipc://a', plain: mmi.mine", "are reserved for the balancer"),
    ],
)
def test_a_senseless_setting_is_refused(settings, said):
    with pytest.raises(UserError, match=said):
        checked(settings)


@pytest.mark.parametrize(
    ("settings", "said"),
    [
        ("weights: {cook/0: 2}", "has no effect under the policy late_binding"),
        ("policy: least_request, weights: {cok: 2}", "no worker has that name. Did you mean 'cook'?"),
        ("weights: {cook/2: 0}", "no worker has that name"),
        ("policy: least_request, listen: 'ipc://a', weights: {plain: 2}", "all workers of a service have the same"),
        ("weights: {cook: 0}", "all its linked workers have the weight 0"),
        ("priorities: {Job: 1}", "Did you mean 'balancer.Job'?"),
        ("idempotent: [balancer.Ordr]", "Did you mean 'balancer.Order'?"),
        ("expiry: 5s", "its setting `expiry` has no effect without `listen`"),
        ("plain: echo", "its setting `plain` has no effect without `listen`"),
        ("keys: true", "its setting `keys` has no effect without `listen`"),
        ("queue: 0", "its queue is 0"),
        ("queue: -1", "its queue is -1"),
        ("weights: {cook: -1}", "the weight of cook is -1; expected 0 for no requests"),
        ("policy: least_request, weights: {cook: 1.0e+10}", "the weight of cook is 1e+10"),
        ("plain: mmi.mine", "its setting `plain` has no effect without `listen`"),
        ("target: 0s, patience: 0s", "drops each request that has to wait"),
    ],
)
def test_a_setting_without_effect_is_named(settings, said):
    assert said in checked(settings)


def test_settings_that_act_are_not_named():
    weights = "policy: weighted_random, weights: {cook/0: 0, cook: 2}, priorities: {balancer.Job: 1}"

    assert not checked(f"{weights}, listen: 'tcp://*:5555', idempotent: [resize], expiry: 0s, concurrency: 2")
