"""A watch begins at its call, misses nothing behind other changes, and gets each revision whole."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from nodes.kv import Election, KvClient, backlog, watches
from nodes.kv import operations as op
from nodes.kv.judges import judge_watches
from nodes.kv.locks import observe
from nodes.kv.models import GOES_ON
from nodes.kv.revisions import judge_lease_ids
from tests.nodes.kv.cluster import KINDS, Town
from tests.nodes.kv.machine import Machine
from tests.nodes.kv.test_copies import DirectCaller, run
from zactor.judges.history import History
from zactor.message import encode
from zactor.testing.faults import Simulated

pytestmark = pytest.mark.costly


@pytest.fixture(params=KINDS)
def town(request: pytest.FixtureRequest) -> Iterator[Town]:
    with Simulated(1) as stage:
        yield Town(stage, ("user", "other"), kind=KINDS[request.param])


async def begin_watch(kv: KvClient):
    return kv.watch(b"key")


def first_value(town: Town, watch) -> bytes:
    return town.get(lambda kv: anext(watch)).items[0].value


@pytest.mark.parametrize("fault", ["none", "cut off", "stopped", "paused"])
def test_a_watch_from_now_begins_at_its_call_whatever_replica_is_away(town: Town, fault: str) -> None:
    town.get(lambda kv: kv.put(b"key", b"first"), "other")
    if fault == "cut off":
        town.stage.partition("kv/0", "kv/1", "kv/2")
    elif fault == "stopped":
        town.stage.launcher.stop("kv/0")
    elif fault == "paused":
        town.stage.pause("kv/0")
    town.stage.run(1.5)
    town.get(lambda kv: kv.put(b"key", b"earlier"), "other")

    watch = town.get(begin_watch)
    town.stage.run(0.5)
    town.get(lambda kv: kv.put(b"key", b"later"), "other")

    assert first_value(town, watch) == b"later"


@pytest.mark.parametrize("has_leader", [True, False])
def test_a_watch_has_the_changes_that_its_client_begins_right_after_the_call(town: Town, has_leader: bool) -> None:
    async def watch_and_put(kv: KvClient) -> list[bytes]:
        watch = kv.watch(b"key")
        puts = [kv.put(b"key", value) for value in (b"1", b"2")]
        if not has_leader:
            await puts.pop(0)
        values = [(await anext(watch)).items[0].value]
        for put in puts:
            await put
        return [*values, (await anext(watch)).items[0].value]

    town.get(lambda kv: kv.put(b"key", b"earlier"))
    if not has_leader:
        town.stage.launcher.stop(town.leader())

    assert town.get(watch_and_put) == [b"1", b"2"]


def test_a_watch_that_nobody_reads_holds_no_change_back_for_good(town: Town) -> None:
    town.get(begin_watch)

    assert town.get(lambda kv: kv.put(b"key", b"")).revision == 2
    assert not town.stage.actor("user")._client._session._marks


def test_no_number_of_other_changes_hides_one(monkeypatch: pytest.MonkeyPatch, town: Town) -> None:
    monkeypatch.setattr(watches, "SCAN_MAX", 2)

    async def story(kv: KvClient) -> None:
        first = Election(b"boss", await kv.hold(600))
        await first.campaign(b"ada")
        observed = observe(kv, b"boss")
        assert (await anext(observed)).value == b"ada"
        start = kv.revision + 1
        for each in range(9):
            await kv.put(b"visits/%d" % each, b"")
        assert not await kv.changed(op.WatchFrom(b"key", start=start), 0)
        await kv.put(b"key", b"")
        await first.proclaim(b"bob")
        assert await kv.changed(op.WatchFrom(b"key", start=start), 0)
        assert (await anext(observed)).value == b"bob"

    town.run(story)


@pytest.mark.parametrize("is_waiting", [True, False])
def test_a_large_revision_comes_whole_even_if_the_backlog_cannot_hold_it(
    monkeypatch: pytest.MonkeyPatch, town: Town, is_waiting: bool
) -> None:
    monkeypatch.setattr(watches, "PART_SIZE", 100)
    monkeypatch.setattr(backlog, "CHANGES_MAX", 16)
    keys = [b"pages/%02d" % each for each in range(40)]
    start = town.get(lambda kv: kv.transaction((), [op.Put(key, b"") for key in keys])).revision + 1
    seen = []

    async def follow(kv: KvClient) -> None:
        async for changes in kv.watch(b"", b"", start=start):
            seen.append([item.key for item in changes.items])

    async def change(kv: KvClient) -> None:
        await kv.put(b"before", b"")
        await kv.delete(b"pages/", op.prefix_end(b"pages/"))
        await kv.put(b"after", b"")

    if is_waiting:
        town.begin(follow)
    town.run(change, "other")
    if not is_waiting:
        town.begin(follow)

    town.stage.until(lambda: len(seen) == 3)
    assert seen == [[b"before"], keys, [b"after"]]


def test_a_client_that_takes_no_parts_never_gets_one(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watches, "PART_SIZE", 1)
    machine = Machine()
    first = machine.put(b"a")
    large = machine.do(op.Transaction(success=(op.Put(b"b", b""), op.Put(b"c", b"")))).revision

    before = machine.watch(1, b"", b"", start=first)
    whole = op.decode_changes(machine.store.watch(1, encode(("watch", b"", b"", large))))

    assert (before.revision, len(before.items)) == (large - 1, 1)
    assert (whole.revision, [item.key for item in whole.items]) == (large, [b"b", b"c"])


def test_the_whole_revision_of_an_older_replica_replaces_the_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    caller = DirectCaller()
    revision = caller.machine.do(op.Transaction(success=(op.Put(b"b", b""), op.Put(b"c", b"")))).revision
    sizes = iter([1, 1 << 20])
    caller.meanwhile = lambda: monkeypatch.setattr(watches, "PART_SIZE", next(sizes))

    changes = run(anext(caller.client.watch(b"", b"", start=revision)))

    assert ([item.key for item in changes.items], len(caller.asked)) == ([b"b", b"c"], 2)


@pytest.mark.parametrize(("key", "end"), [(b"z", b"a"), (b"a", b"a"), (b"", None)])
@pytest.mark.parametrize("method", ["watch", "range", "delete"])
def test_a_range_that_can_hold_no_key_gets_a_warning(key: bytes, end: bytes | None, method: str) -> None:
    with pytest.warns(UserWarning, match="can hold no"):
        getattr(DirectCaller().client, method)(key, end)


def test_an_actor_has_that_warning_in_its_log(town: Town) -> None:
    town.get(lambda kv: kv.range(b"z", b"a"))

    assert len(town.stage.logged("empty_range")) == 1


def test_a_token_ends_with_its_lease(town: Town) -> None:
    async def story(kv: KvClient) -> None:
        expired, released = Election(b"a", await kv.hold(1.0)), Election(b"b", await kv.hold(60.0))
        for each in (expired, released):
            await each.campaign(b"")
            assert each.token
        await released.lock.lease.release()
        await kv.door.sleep(1.0)
        assert [expired.token, released.token, expired.lock.token] == [0, 0, 0]

    town.run(story)


PUT = ("put", ("a", "1"), [5])
SHOWN = [5, [[5, "a", "1"]]]


@pytest.mark.parametrize(("pause_ns", "word"), [(0, "ok"), (1, "violation")])
def test_only_the_watch_right_after_a_list_whose_answer_is_hidden_may_have_any_place(pause_ns: int, word: str) -> None:
    now_ns = 0
    history = History(lambda: now_ns)
    history.unknown(history.invoke("ann", "list", key="0"))
    now_ns += pause_ns
    for function, arguments, result in (PUT, ("watch", (5, GOES_ON), SHOWN)):
        history.complete(history.invoke("ann", function, *arguments, key="0"), result)

    assert judge_watches(history.operations()).word == word


@pytest.mark.parametrize(
    ("calls", "said"),
    [
        ([("list", (), [4, []]), PUT, ("watch", (5, GOES_ON), SHOWN), ("changed", (5,), True)], ""),
        ([PUT, ("watch", (5, GOES_ON), SHOWN)], "a revision that this store never returned"),
        ([PUT, ("watch_now", (), SHOWN)], "acknowledged before the watch began"),
        ([PUT, ("changed", (3,), False)], "has missed"),
    ],
)
def test_the_judge_of_watches_sees_wrong_places(calls: list, said: str) -> None:
    history = History(lambda: 0)
    for function, arguments, result in calls:
        history.complete(history.invoke("ann", function, *arguments, key="0"), result)

    verdict = judge_watches(history.operations())

    assert verdict.word == ("violation" if said else "ok")
    assert said in verdict.because


def test_the_judges_see_a_late_watch_and_a_lease_that_is_given_twice() -> None:
    history = History(lambda: 0)
    watch = history.invoke("ann", "watch_now", key="0")
    for revision in (4, 5):
        history.complete(history.invoke("ann", "put", "a", str(revision), key="0"), [revision])
        history.complete(history.invoke("ann", "grant", 800), [2, 2])
    history.complete(watch, [5, [[5, "a", "5"]]])

    assert "for new changes missed revision 4" in judge_watches(history.operations()).because
    assert judge_lease_ids(history.operations()).because == "two leases have the id 2"
