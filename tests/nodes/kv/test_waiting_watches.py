"""A watch of the store waits for a majority, and can be made anywhere."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from nodes.kv import KvClient
from nodes.kv import operations as op
from nodes.kv.watcher import Watcher
from tests.nodes.kv.cluster import KINDS, Town
from zactor import AsyncClient, Ref
from zactor.replication.messages import Unavailable
from zactor.testing.faults import Simulated

pytestmark = pytest.mark.costly

GIVE_UP_S = 2.0


@pytest.fixture(params=KINDS)
def town(request: pytest.FixtureRequest) -> Iterator[Town]:
    with Simulated(1) as stage:
        town = Town(stage, ("user", "other"), kind=KINDS[request.param])
        town.get(lambda kv: kv.put(b"key", b"earlier"), "other")
        user = stage.actor("user")
        user._client = KvClient(user, user.peers, GIVE_UP_S)
        yield town


def lose_majority(town: Town, *, keeps_leader: bool = False) -> list[str]:
    leader = town.leader()
    kept = leader if keeps_leader else next(name for name in town.names if name != leader)
    away = [name for name in town.names if name != kept]
    for name in away:
        town.stage.launcher.stop(name)
    town.stage.run(1)
    return away


def begin_reading(town: Town) -> list[bytes]:
    values: list[bytes] = []

    async def read(kv: KvClient) -> None:
        async for changes in kv.watch(b"key"):
            values.append(changes.items[0].value)

    town.begin(read)
    return values


async def make_watch(kv: KvClient):
    return kv.watch(b"key")


@pytest.mark.parametrize("keeps_leader", [False, True])
def test_a_watch_waits_for_a_majority_and_gets_the_first_change_after_it(town: Town, keeps_leader: bool) -> None:
    away = lose_majority(town, keeps_leader=keeps_leader)
    values = begin_reading(town)
    town.stage.run(3 * GIVE_UP_S)

    town.stage.pause("user")  # so the put gets ahead of the watch
    town.stage.start(away[0])
    town.get(lambda kv: kv.put(b"key", b"later"), "other")
    town.stage.resume("user")
    town.stage.run(5)

    assert values == [b"later"]


def test_a_watch_outlives_a_put_of_its_client_that_gives_up_in_time(town: Town) -> None:
    away = lose_majority(town)
    values = begin_reading(town)
    town.stage.run(GIVE_UP_S / 2)

    async def put_in_vain(kv: KvClient) -> float:
        began_ns = kv.door.now_ns()
        with pytest.raises(Unavailable):
            await kv.put(b"key", b"never sent")
        return (kv.door.now_ns() - began_ns) / 1e9

    assert GIVE_UP_S * 0.9 < town.get(put_in_vain) < GIVE_UP_S * 1.2
    town.stage.start(away[0])
    town.stage.run(1)
    town.get(lambda kv: kv.put(b"key", b"own"))
    town.stage.run(1)

    assert values == [b"own"]


def test_a_watch_that_is_read_late_has_the_changes_since_the_majority_came_back(town: Town) -> None:
    away = lose_majority(town)
    watch = town.get(make_watch)
    with pytest.raises(Unavailable):
        town.get(lambda kv: kv.put(b"key", b"never sent"))
    town.stage.start(away[0])
    town.get(lambda kv: kv.put(b"key", b"later"), "other")

    assert town.get(lambda kv: anext(watch)).items[0].value == b"later"


def test_a_watch_that_was_cut_off_from_a_lasting_leader_has_no_earlier_change(town: Town) -> None:
    town.stage.partition("user", *town.names, "other")
    watch = town.get(make_watch)
    town.stage.run(8)
    town.stage.heal()
    town.get(lambda kv: kv.put(b"key", b"own"))

    assert town.get(lambda kv: anext(watch)).items[0].value == b"own"


def test_changed_says_no_without_a_majority_and_holds_no_change_back_afterwards(town: Town) -> None:
    lose_majority(town)

    assert not town.get(lambda kv: kv.changed(op.WatchFrom(b"key"), 1))
    assert not town.stage.actor("user")._client._session._marks


def test_a_watch_ends_if_no_replica_answers(town: Town) -> None:
    for name in town.names:
        town.stage.launcher.stop(name)

    with pytest.raises(Unavailable):
        town.get(lambda kv: anext(kv.watch(b"key")))
    assert not town.stage.actor("user")._client._session._marks


def test_a_watch_can_be_made_before_its_client_is_entered() -> None:
    watch = KvClient(AsyncClient("nowhere"), Ref("kv/0")).watch(b"key")

    with pytest.raises(RuntimeError, match="async with"):
        anext(watch).send(None)


def test_a_watch_that_could_not_ask_at_its_call_begins_at_its_first_read(town: Town, monkeypatch) -> None:
    user = town.stage.actor("user")
    with monkeypatch.context() as patch:
        patch.setattr(type(user), "ask", None)
        watch = user._client.watch(b"key")
    values = []

    async def read(_kv: KvClient) -> None:
        values.append((await anext(watch)).items[0].value)

    town.begin(read)
    town.stage.run(1)
    town.get(lambda kv: kv.put(b"key", b"later"), "other")
    town.stage.run(1)

    assert values == [b"later"]


async def put_without_await(kv: KvClient) -> None:
    kv.put(b"key", b"first")
    kv.put(b"key", b"second")


@pytest.mark.parametrize("pause_s", [None, 0.0, 10.0])
def test_a_put_that_nobody_awaits_is_sent_behind_a_watch_that_nobody_reads(town: Town, pause_s: float | None) -> None:
    town.get(lambda kv: kv.put(b"opens", b"the session"))

    async def watch_and_put(kv: KvClient):
        watch = kv.watch(b"key")
        if pause_s is not None:
            await kv.door.sleep(pause_s)
        await put_without_await(kv)
        return watch

    watch = town.get(watch_and_put)
    town.stage.run(1)

    assert town.get(lambda kv: kv.get(b"key"), "other").value == b"second"
    assert town.get(lambda kv: anext(watch)).items[0].value == b"first"


def test_such_a_put_is_also_sent_if_the_watch_was_made_without_a_majority(town: Town) -> None:
    town.get(lambda kv: kv.put(b"opens", b"the session"))
    away = lose_majority(town)
    watch = town.get(make_watch)
    town.stage.run(8)
    town.stage.start(away[0])
    town.leader()

    town.run(put_without_await)
    town.stage.run(GIVE_UP_S + 1)

    assert town.get(lambda kv: kv.get(b"key"), "other").value == b"second"
    assert town.get(lambda kv: anext(watch)).items[0].value == b"first"


def test_such_a_put_is_also_sent_by_an_async_client(town: Town) -> None:
    async def story(door: AsyncClient) -> list[bytes]:
        kv = KvClient(door, [door.ref(name) for name in town.names])
        await kv.put(b"opens", b"the session")
        watch = kv.watch(b"key")
        await put_without_await(kv)
        await door.sleep(1)
        return [(await kv.get(b"key")).value, (await anext(watch)).items[0].value]

    assert town.stage.run(story) == [b"second", b"first"]


@pytest.mark.parametrize("is_cut_off", [False, True])
@pytest.mark.parametrize("closed", [(), (0,), (1,), (3, 2), (3, 2, 1, 0)])
def test_each_of_several_watches_has_the_put_that_follows_it(
    town: Town, closed: tuple[int, ...], is_cut_off: bool
) -> None:
    town.get(lambda kv: kv.put(b"opens", b"the session"))

    async def watch_and_put_in_turns(kv: KvClient):
        watches = []
        for number in range(4):
            watches.append(Watcher(kv._session, op.WatchFrom(b"key")))
            kv.put(b"key", b"%d" % number)
        for number in closed:
            watches[number].close()
        return watches

    if is_cut_off:
        town.stage.partition("user", *town.names, "other")
    watches = town.get(watch_and_put_in_turns)
    town.stage.run(0.5)
    town.stage.heal()
    town.stage.run(8)

    assert town.get(lambda kv: kv.get(b"key"), "other").value == b"3"
    assert not town.stage.actor("user")._client._session._marks
    for number in {0, 1, 2, 3} - set(closed):
        items = town.get(lambda kv, watch=watches[number]: watch.poll(1)).items
        assert b"%d" % number in [item.value for item in items]
