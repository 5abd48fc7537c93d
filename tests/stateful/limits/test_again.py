"""A key can run again, a client can retry a parked run, and hooks stand around each attempt."""

from __future__ import annotations

import pytest

from zactor import Actor, IdempotencyKeyReused, Message, NoSuchEntity, RunParked, Workflow, on
from zactor.stateful.durable.messages import ListAside

events: list[str] = []
broken: set[str] = set()


class Sync(Message[None]):
    name: str = "a"
    is_async: bool = False


class Finish(Message[None]):
    pass


def push(name: str, idempotency_key: str) -> str:
    events.append(name)
    if name in broken:
        raise ConnectionError(name)
    return idempotency_key


async def push_async(name: str, idempotency_key: str) -> str:
    return push(name, idempotency_key)


class Syncing(Workflow):
    async def run(self, message: Sync) -> str:
        if message.name == "waits":
            await self.receive(Finish)
        return await self.step(push_async if message.is_async else push, message.name, retries=1)


@pytest.fixture
def stage(virtual):
    events.clear()
    broken.clear()
    virtual.add("syncs", Syncing, shards=1, retention="20s")
    return virtual


def test_start_says_whether_it_has_started_and_again_gives_new_keys(stage):
    assert stage.start("syncs:1", Sync()).is_new is True
    first = stage.result("syncs:1")

    assert stage.start("syncs:1", Sync()).is_new is False
    assert stage.start("syncs:1", Sync(), again=True).is_new is True
    assert stage.result("syncs:1") != first
    assert events == ["a", "a"]


def test_again_leaves_a_run_that_has_not_ended_and_nothing_of_the_old_run_reaches_the_new(stage):
    stage.tell("syncs:1", Finish())
    stage.start("syncs:1", Sync())
    stage.result("syncs:1")
    stage.start("syncs:1", Sync(name="waits"), again=True)
    stage.run(25)  # beyond the retention of the first run

    with pytest.raises(IdempotencyKeyReused):
        stage.start("syncs:1", Sync(), again=True)
    status = stage.start("syncs:1", Sync(name="waits"), again=True)
    assert (status.is_new, status.waits_for, status.ended_ns) == (False, "receive Finish", 0)
    stage.cancel("syncs:1")
    stage.start("syncs:1", Sync(name="waits"), again=True)
    assert stage.cancel("syncs:1").status == "cancelled"


@pytest.mark.parametrize("later_s", [1, 25])
def test_a_repeated_start_with_an_idempotency_key_starts_no_second_run(stage, later_s):
    stage.start("syncs:1", Sync(), again=True, idempotency_key="click 7")
    stage.run(later_s)

    assert stage.start("syncs:1", Sync(), again=True, idempotency_key="click 7").is_new
    stage.run(1)
    assert events == ["a"]
    with pytest.raises(IdempotencyKeyReused):
        stage.start("syncs:1", Sync(name="b"), again=True, idempotency_key="click 7")


def test_a_client_retries_a_parked_run(stage):
    broken.add("a")
    stage.start("syncs:1", Sync())
    for _ in range(2):
        with pytest.raises(RunParked):
            stage.result("syncs:1")
        assert len(stage.ask("syncs#0", ListAside())) == 1
        assert not stage.start("syncs:1", Sync(), again=True).is_new
        if len(events) > 2:
            broken.clear()
        assert stage.retry("syncs:1").status == "running"

    assert stage.result("syncs:1")
    assert stage.retry("syncs:1").status == "done"
    assert stage.ask("syncs#0", ListAside()) == ()
    with pytest.raises(NoSuchEntity):
        stage.retry("syncs:2")


class Hooks:
    @staticmethod
    def before_attempt():
        events.append("(")

    @classmethod
    def after_attempt(cls):
        events.append(")")


class HookedRun(Hooks, Syncing):
    pass


class HookedActor(Hooks, Actor, durable=True):
    @on
    def sync(self, message: Sync) -> None:
        self.step(push_async if message.is_async else push, message.name, retries=1, then=Finish)

    @on
    def finish(self, message: Finish) -> None:
        pass


class OwnMethod(Syncing):
    def before_attempt(self):
        events.append("own")


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize(("kind", "expected"), [(HookedRun, "(a)(a)"), (HookedActor, "(a)(a)"), (OwnMethod, "aa")])
def test_static_hooks_stand_around_each_attempt_also_one_that_fails(stage, kind, expected, is_async):
    stage.allow_failures(ConnectionError, "hooked")
    broken.add("a")
    stage.add("hooked", kind, **({} if kind is HookedActor else {"shards": 1}))
    stage.tell("hooked" if kind is HookedActor else "hooked:1", Sync(is_async=is_async))
    stage.run(3)

    assert "".join(events) == expected


def test_a_stand_in_replaces_a_step_with_its_hooks(stage):
    stage.stand_ins[push] = lambda name, idempotency_key: "instead"
    stage.add("hooked", HookedRun, shards=1)
    stage.start("hooked:1", Sync())

    assert (stage.result("hooked:1"), events) == ("instead", [])
