"""The broker's settings reach its queues, and order and drains hold while workers come and go. In virtual time."""

from __future__ import annotations

import pytest

from nodes.balancer import Broker
from nodes.balancer.drains import FILE
from nodes.balancer.messages import Drain
from tests.nodes.balancer.test_operators import Who, pool, served, states
from zactor import Actor, ActorFailed, Bulk, Message, Overloaded, Refused, on
from zactor.replication.members.resizing import LetGo, Welcome


class Turn(Message[int]):
    takes_s: float = 0.01


class Urgent(Turn):
    pass


class Parallel(Message[int]):
    pass


class Load(Message[None]):
    content: Bulk


class Burn(Message[None]):
    pass


class Counting(Actor):
    """Answers how many requests it has begun."""

    loads_s: float = 0.0
    _begun: int = 0

    async def on_start(self) -> None:
        await self.sleep(self.loads_s)

    @on
    async def turn(self, message: Turn | Urgent) -> int:
        self._begun += 1
        await self.sleep(message.takes_s)
        return self._begun

    @on(concurrency=2)
    async def parallel(self, message: Parallel) -> int:
        self._begun += 1
        return self._begun

    @on
    def load(self, message: Load) -> None:
        pass

    @on
    def burn(self, message: Burn) -> None:
        raise RuntimeError("fire")


def counting_pool(stage, names=("w",), loads_s=0.0, **settings):
    stage.add("pool", Broker, workers=[stage.add(name, Counting, loads_s=loads_s) for name in names], **settings)
    stage.run(0.1)
    return stage


def relink(stage, *workers: str) -> None:
    stage.kernel("pool").following.change("pool", "workers", workers)
    stage.run(0.1)


def test_the_setting_priorities_lets_a_message_pass_those_that_wait(virtual):
    stage = counting_pool(virtual, concurrency=1, priorities={Urgent.wire: 1})
    stage.start_ask("pool", Turn(takes_s=0.2))
    stage.run(0.1)

    answers = [stage.start_ask("pool", each) for each in (Turn(), Turn(), Urgent())]

    assert [each.result() for each in answers] == [3, 4, 2]


@pytest.mark.parametrize(("idempotent", "attempts"), [((), 1), ((Burn.wire,), 2)])
def test_the_setting_idempotent_lets_a_failed_request_go_to_another_worker(virtual, idempotent, attempts):
    stage = counting_pool(virtual, ("a", "b"), idempotent=idempotent)

    with pytest.raises(ActorFailed):
        stage.ask("pool", Burn())

    assert len(stage.logged("handler_failed")) == attempts


def test_the_setting_queue_bytes_counts_the_bulk_of_a_request(virtual):
    stage = counting_pool(virtual, queue_bytes=1 << 20)

    stage.ask("pool", Load(content=bytes(1 << 21)))  # an empty queue takes any size
    first, second = (stage.start_ask("pool", Load(content=bytes(1 << 19))) for _ in range(2))

    first.result()
    with pytest.raises(Overloaded):
        second.result()


def test_requests_keep_their_order_when_their_handler_gets_a_queue_of_its_own(virtual):
    stage = counting_pool(virtual, loads_s=0.3)

    answers = [stage.start_ask("pool", Parallel()) for _ in range(6)]

    assert [each.result() for each in answers] == [1, 2, 3, 4, 5, 6]


def test_requests_with_the_same_first_field_go_to_the_same_worker(virtual):
    stage = pool(virtual, policy="ring")

    found = [{stage.ask("pool", Who(number=key, takes_s=other / 1e3)) for other in range(4)} for key in range(8)]

    assert {len(workers) for workers in found} == {1}
    assert set().union(*found) == {"old", "new"}


def test_a_worker_that_leaves_the_link_ends_what_it_has_begun_and_gives_the_rest_back(virtual):
    stage = pool(virtual, concurrency=3)
    relink(stage, "old")
    answers = [stage.start_ask("pool", Who(takes_s=0.5)) for _ in range(3)]
    stage.run(0.1)

    relink(stage, "new")

    assert stage.ask("pool", LetGo(going=("old",))).word == "wait"
    assert [each.result() for each in answers] == ["old", "new", "new"]
    assert stage.ask("pool", LetGo(going=("old",))).word == "yes"


def test_a_drain_ends_when_its_worker_leaves_the_link(virtual):
    stage = pool(virtual)
    stage.ask("pool", Drain(worker="old"))

    relink(stage, "new")
    relink(stage, "old", "new")

    assert served(stage) == {"old", "new"}


def test_drains_that_come_while_another_is_saved_are_on_the_disk_when_they_are_answered(simulated):
    stage = pool(simulated)

    for answer in [stage.start_ask("pool", Drain(worker=name)) for name in ("old", "new")]:
        answer.result()
    stage.power("pool")
    stage.run(2)

    assert states(stage) == {"old": "draining", "new": "draining"}


def test_an_up_that_gives_up_ends_its_own_drain(virtual):
    stage = pool(virtual)
    stage.ask("pool", LetGo(going=("old",)))
    assert served(stage) == {"new"}

    stage.ask("pool", Welcome(coming=("old",)))

    assert served(stage) == {"old", "new"}


def test_the_drain_of_up_ends_with_the_process_of_its_worker(simulated):
    stage = pool(simulated)
    stage.ask("pool", LetGo(going=("old",)))

    stage.kill("old")
    stage.run(1)

    assert served(stage) == {"old", "new"}


def test_an_undrain_that_the_disk_did_not_take_can_be_repeated(virtual):
    stage = pool(virtual)
    for name in ("old", "new"):
        stage.ask("pool", Drain(worker=name))
    disk = stage.kernel("pool").world.virtual.disk
    capacity_bytes, disk.capacity_bytes = disk.capacity_bytes, 0
    with pytest.raises(Refused, match="undrained only until the balancer restarts"):
        stage.ask("pool", Drain(worker="old", is_draining=False))

    disk.capacity_bytes = capacity_bytes
    stage.ask("pool", Drain(worker="old", is_draining=False))

    assert b'"old"' not in disk.files["pool", FILE]
