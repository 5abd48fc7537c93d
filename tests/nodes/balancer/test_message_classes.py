"""A balancer learns from its workers what a message does not say: that it is idempotent, and where its sets are."""

from __future__ import annotations

from dataclasses import dataclass
from random import Random
from typing import Any

import msgspec
import pydantic
import pytest
from msgspec.msgpack import decode, encode

from nodes.balancer import Broker
from zactor import Actor, Message, Ref, method, on
from zactor.errors import ActorFailed, Failure, Unhandled
from zactor.values.types.type_descriptions import describe_type
from zactor.values.wire.unordered import sorted_within, unordered_paths


class Resize(Message[None], idempotent=True):
    pass


class Charge(Message[None]):
    pass


@dataclass
class Query:
    words: list[int]
    tags: frozenset[int]


class Model(pydantic.BaseModel):
    tags: set[int]


class Row(msgspec.Struct, array_like=True, tag=True):
    tags: set[int]
    inner: Row | None = None


class Worker(Actor):
    @on
    def work(self, message: Resize | Charge) -> None:
        self.log.info("begun")
        if self.ref.name == "w0":
            raise OSError("its disk is away")
        self.log.info("done")

    @method
    def by_dict(self, key: dict[int, int]) -> str:
        return self.ref.name

    @method
    def by_query(self, key: Query) -> str:
        return self.ref.name

    @method
    def by_model(self, key: Model) -> str:
        return self.ref.name


class Sender(Actor):
    pool: Ref[Resize | Charge]

    @method
    def go(self, is_idempotent: bool) -> None:
        for _ in range(8):
            self.tell(self.pool, Resize() if is_idempotent else Charge())


@pytest.mark.costly
@pytest.mark.parametrize("is_idempotent", [True, False])
def test_a_job_from_another_process_is_retried_if_it_is_idempotent(simulated, is_idempotent):
    simulated.allow_failures()
    pool = simulated.add("pool", Broker, workers=[simulated.add(f"w{number}", Worker) for number in range(2)])
    sender = simulated.add("sender", Sender, pool=pool)
    simulated.run(1)

    simulated.ask(sender, Sender.go(is_idempotent))
    simulated.run(3)

    assert len(simulated.logged("begun")) > len(simulated.logged("done"))
    assert len(simulated.logged("done" if is_idempotent else "begun")) == 8


class OlderWorker(Actor):
    @on
    def work(self, message: Charge) -> None:
        pass


def test_a_retry_that_finds_no_handler_does_not_deny_the_first_attempt(virtual):
    virtual.allow_failures()
    virtual.add("pool", Broker, workers=[virtual.add("w0", Worker), virtual.add("w1", OlderWorker)])
    virtual.run(1)
    errors = set()

    for _ in range(6):
        before = len(virtual.logged("begun"))
        with pytest.raises(Failure) as raised:
            virtual.ask("pool", Resize())
        errors.add((len(virtual.logged("begun")) - before, raised.type))

    assert errors == {(1, ActorFailed), (0, Unhandled)}


@pytest.mark.parametrize(
    "make",
    [
        lambda items: Worker.by_dict(dict.fromkeys(items, 0)),
        lambda items: Worker.by_query(Query([], frozenset(items))),
        lambda items: Worker.by_model(Model(tags=items)),
    ],
)
def test_equal_keys_reach_one_worker(virtual, make):
    virtual.add("pool", Broker, workers=[virtual.add(f"w{number}", Worker) for number in range(4)], policy="ring")
    virtual.run(1)
    colliding = [0, 64, 128, 192]  # so a set keeps their order

    assert len({virtual.ask("pool", make(Random(seed).sample(colliding, 4))) for seed in range(10)}) == 1


@pytest.mark.parametrize(
    ("kind", "make", "is_unordered"),
    [
        (set[int] | None, lambda items: items, True),
        (list[frozenset[int]], lambda items: [items, [1]], True),
        (tuple[int, set[int]], lambda items: [1, items], True),
        (dict[frozenset[int], set[int]], lambda items: {tuple(items): items}, True),
        (Any, lambda items: [{"a": dict.fromkeys(items)}], True),
        (Row, lambda items: ["Row", items, ["Row", items, None]], True),
        (Query, lambda items: {"words": items, "tags": []}, False),
        (tuple[int, ...], lambda items: items, False),
        (Any, lambda items: items, False),
        (set[int], str, False),
    ],
)
def test_only_the_order_of_sets_and_dicts_is_lost(kind, make, is_unordered):
    rng = Random(1)
    paths = list(unordered_paths(describe_type(kind)))
    for count in (0, 1, 2, 15, 16, 100):
        items = rng.sample(range(1000), count)

        found = sorted_within(encode(make(items)), paths)

        assert found == encode(make(sorted(items) if is_unordered else items)), decode(found)
