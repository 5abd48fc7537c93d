"""Clients outlive `down --delete-state`: nothing of the former store is taken for something of the new one."""

from __future__ import annotations

from random import Random

import pytest

from nodes.kv import Election, KvClient, Lock
from nodes.kv import operations as op
from nodes.kv.locks import observe
from tests.nodes.kv.cluster import KINDS, Town
from zactor.replication.members import bootstrap, identity, identity_file
from zactor.replication.members.origin import FORMER_TOKEN_MAX, ORIGIN_MAX, ORIGIN_MIN, origin_of
from zactor.replication.messages import OpenSession, SessionExpired, Submit
from zactor.testing.faults import Simulated

pytestmark = pytest.mark.costly


@pytest.fixture(params=KINDS)
def town(request: pytest.FixtureRequest, simulated_stage: Simulated) -> Town:
    return Town(simulated_stage, ("old", "new"), kind=KINDS[request.param])


@pytest.fixture
def simulated_stage():
    with Simulated(1) as stage:
        yield stage


async def fill(kv: KvClient, count: int = 10) -> int:
    return max([(await kv.put(b"key", b"%d" % each)).revision for each in range(count)])


def test_each_answered_put_is_made_and_revisions_count_from_1(town: Town) -> None:
    first = town.get(lambda kv: kv.put(b"beat", b"1"), "old")
    town.begin_anew()

    again = town.get(lambda kv: kv.put(b"order/1", b"paid"), "new")
    town.get(lambda kv: kv.put(b"beat", b"2"), "old")
    town.get(lambda kv: kv.put(b"order/2", b"paid"), "new")

    assert first.revision == again.revision == 2
    assert [list(store.items.by_key) for store in town.stores()] == [[b"order/1", b"beat", b"order/2"]] * 3


def test_a_former_holder_has_no_lease_no_token_and_no_condition(town: Town) -> None:
    async def take(kv: KvClient) -> Lock:
        lock = Lock(b"deploy", await kv.hold(600))
        assert await lock.acquire(wait_s=1)
        return lock

    former = town.get(take, "old")
    token, condition = former.token, former.condition
    town.begin_anew()
    present = town.get(take, "new")

    done = town.get(lambda kv: kv.transaction((condition,), (op.Put(b"version", b"stale"),)), "old")

    assert (done.succeeded, former.token, present.token) == (False, 0, token)
    with pytest.raises(op.NoLease):
        town.get(lambda kv: kv.keep_alive(former.lease.id), "old")
    town.get(lambda kv: former.release(), "old")
    assert town.get(lambda kv: kv.transaction((present.condition,)), "new").succeeded


@pytest.mark.parametrize("later_count", [0, 3, 30], ids=["empty", "behind", "ahead"])
@pytest.mark.parametrize("has_asked", [False, True], ids=["the watch finds out", "a read finds out"])
def test_a_watch_of_the_former_store_is_compacted(town: Town, later_count: int, has_asked: bool) -> None:
    async def begin(kv: KvClient):
        watch = kv.watch(b"key", start=await fill(kv))
        await anext(watch)
        return watch

    watch = town.get(begin, "old")
    town.begin_anew()
    if later_count:
        town.get(lambda kv: fill(kv, later_count), "new")
    if has_asked:
        town.get(lambda kv: kv.get(b"key"), "old")

    with pytest.raises(op.Compacted, match="begun again"):
        town.get(lambda kv: anext(watch), "old")


def test_a_revision_of_the_former_store_starts_no_watch_and_delays_no_read(town: Town) -> None:
    revision = town.get(fill, "old")
    town.begin_anew()

    assert town.get(lambda kv: kv.get(b"key", level="session"), "old") is None
    with pytest.raises(op.Compacted, match="begun again"):
        town.get(lambda kv: anext(kv.watch(b"key", start=revision + 1)), "old")


def test_a_token_that_a_new_client_is_given_still_holds(town: Town) -> None:
    revision = town.get(fill, "old")
    town.stage.actor("new")._client.revision = revision

    assert town.get(lambda kv: kv.get(b"key", level="session"), "new").modified == revision


def test_an_observer_shows_the_leader_of_the_new_store(town: Town) -> None:
    async def lead(kv: KvClient, value: bytes) -> None:
        await Election(b"boss", await kv.hold(600)).campaign(value)

    async def follow(kv: KvClient):
        await lead(kv, b"ada")
        observed = observe(kv, b"boss")
        assert (await anext(observed)).value == b"ada"
        return observed

    observed = town.get(follow, "old")
    town.begin_anew()
    town.get(lambda kv: lead(kv, b"bob"), "new")

    assert town.get(lambda kv: anext(observed), "old").value == b"bob"


def test_a_session_of_the_former_group_has_expired_also_for_a_change_without_an_origin(town: Town) -> None:
    stage = town.stage
    session = stage.ask(town.leader(), OpenSession())
    town.get(fill, "old")
    town.begin_anew()
    assert stage.ask(town.leader(), OpenSession()) != session

    with pytest.raises(SessionExpired):
        stage.ask(town.leader(), Submit(session=session, sequence=1, acknowledged_below=1, bodies=(b"",)))


def test_the_origin_outlives_snapshots_and_restarts(town: Town) -> None:
    before = town.get(lambda kv: kv.grant(600), "old")
    town.snapshot_and_restart()

    after = town.get(lambda kv: kv.grant(600), "old")

    assert ORIGIN_MIN < before < after < before + 10
    assert len({store.digest() for store in town.stores()}) == 1


@pytest.mark.parametrize("kind", KINDS)
def test_a_group_with_an_older_founder_numbers_as_before(
    monkeypatch: pytest.MonkeyPatch, simulated_stage: Simulated, kind: str
) -> None:
    tokens = iter([7, FORMER_TOKEN_MAX + 1, FORMER_TOKEN_MAX + 2])
    for module in (identity_file, bootstrap):
        monkeypatch.setattr(module, "draw_token", lambda _rng: next(tokens))
    town = Town(simulated_stage, kind=KINDS[kind])

    assert town.get(lambda kv: kv.grant(600)) == 2
    assert not any(town.stage.actor(name)._member_parts.log_files.has_origin for name in town.names)


def test_origins_differ_and_leave_room_below_the_limit_of_json() -> None:
    rng = Random(1)
    origins = {origin_of({name: identity.draw_token(rng) for name in "abc"}) for _ in range(1000)}

    assert len(origins) == 1000
    assert ORIGIN_MIN <= min(origins) < max(origins) < ORIGIN_MAX
