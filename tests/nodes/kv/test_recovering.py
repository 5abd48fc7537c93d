"""After `recover`, nothing in the store has a number that a lost change may have had."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from nodes.kv import operations as op
from nodes.kv.client import KvClient
from nodes.kv.locks import Lock
from tests.nodes.kv.cluster import KINDS, Town
from tests.nodes.kv.machine import Machine, denied, restored
from zactor.errors import Failure
from zactor.message import encode
from zactor.replication.messages import Recover
from zactor.replication.requests.session_records import SKIPPED, encode_recovery
from zactor.replication.requests.sessions import Sessions
from zactor.testing.faults import Simulated

FIRST = 10**15
ORIGIN = 1 << 40


# --- the store alone
def renumbered(machine: Machine, sure: int, *outcomes: object) -> list[object]:
    following, answers = machine.store._renumber_after_recovery(sure, FIRST, [*map(encode, outcomes), b""])
    machine.store.rewound(following)
    machine.index = following
    assert answers.pop() == b""
    assert restored(machine.store).digest() == machine.store.digest()
    return [*map(op.decode_outcome, answers)]


def test_only_the_revisions_after_the_sure_one_change_and_they_keep_their_order() -> None:
    machine = Machine()
    first, sure = machine.put(b"rewritten"), machine.put(b"kept")
    machine.do(op.Transaction(success=(op.Put(b"b", b""), op.Put(b"a", b""))))
    machine.put(b"deleted")
    machine.put(b"rewritten", b"later")
    machine.do(op.Delete(b"deleted"))

    renumbered(machine, sure)

    assert machine.ask(op.Range(b"", b"")) == op.Page(
        FIRST + 2,
        (
            op.Item(b"a", b"", FIRST, FIRST, 1),
            op.Item(b"b", b"", FIRST, FIRST, 1),
            op.Item(b"kept", b"", sure, sure, 1),
            op.Item(b"rewritten", b"later", first, FIRST + 1, 2),
        ),
    )


@pytest.mark.parametrize(
    ("record", "index"), [(encode((6, 0, 50)), 100), (encode_recovery(0, 50), 100 + SKIPPED)], ids=["stored", "new"]
)
def test_only_a_record_that_says_so_makes_a_count_above_its_floor_jump(record: bytes, index: int) -> None:
    assert Sessions(Machine().store).apply(100, 0, [record]) == ([None], index + 1)


def test_a_doubtful_lease_gets_another_id_and_keeps_its_keys_and_its_end() -> None:
    machine = Machine()
    machine.store.take_origin(ORIGIN)
    kept, doubtful = machine.do(op.Grant(9 * 10**9)), machine.do(op.Grant(5 * 10**9))
    machine.put(b"of kept", lease=kept.lease)
    machine.put(b"of doubtful", lease=doubtful.lease)

    (answer,) = renumbered(machine, kept.revision, doubtful)

    assert answer == op.Granted(FIRST, ORIGIN + FIRST, doubtful.ttl_ns)
    assert machine.ask(op.GetLease(ORIGIN + FIRST)).keys == (b"of doubtful",)
    assert denied(machine.do(op.KeepAlive(doubtful.lease))) is op.NoLease
    machine.wait(4.9)
    assert machine.keys() == [b"of doubtful", b"of kept"]
    machine.wait(0.1)
    assert (machine.keys(), machine.ask(op.GetLease(kept.lease)).keys) == ([b"of kept"], (b"of kept",))


def test_an_answer_that_a_client_may_still_ask_for_agrees_with_the_new_numbers() -> None:
    machine = Machine()
    sure = machine.do(op.Put(b"sure", b""))
    machine.put(b"key", b"one")
    read = machine.do(op.Transaction(success=(op.Get(b"key"),)))

    answers = renumbered(machine, sure.revision, sure, read)

    assert answers == [sure, op.Done(FIRST + 1, True, (op.Found(FIRST + 1, machine.get(b"key")),))]
    assert machine.put(b"key") > FIRST + 1


# --- in a group
@pytest.fixture(params=KINDS)
def town(request: pytest.FixtureRequest) -> Iterator[Town]:
    with Simulated(1) as stage:
        town = Town(stage, ("first", "second"), kind=KINDS[request.param])
        for user in ("first", "second"):
            town.run(lambda kv: kv.put(b"early", b""), user)
        town.stores()
        yield town


def cut_off_with_a_change(town: Town, script) -> tuple[str, object]:
    """Let only the leader get the first user's change, and the others elect another leader."""
    survivor = town.leader()
    others = [name for name in town.names if name != survivor]
    town.stage.partition(survivor, *others, "second")
    town.stage.partition("first", *others)
    answer = town.begin(script, "first")
    town.stage.run(1.0)
    return survivor, answer


def recover(town: Town, survivor: str, *, is_restarted: bool = False) -> None:
    for name in town.names:
        if name != survivor or is_restarted:
            town.stage.launcher.stop(name)
    town.stage.run(0.1)
    if is_restarted:
        town.stage.start(survivor)
    town.stage.heal()
    town.stage.run(1.0)
    town.stage.ask(survivor, Recover(), 10.0)


@pytest.mark.costly
@pytest.mark.parametrize("is_restarted", [False, True], ids=["running", "restarted"])
def test_a_change_at_the_end_of_the_log_gets_no_revision_of_a_lost_change(town: Town, is_restarted: bool) -> None:
    written = []

    async def put(kv: KvClient) -> None:
        written.append(await kv.put(b"key", b"first"))

    early = town.get(lambda kv: kv.get(b"early"), "first")
    survivor, answer = cut_off_with_a_change(town, put)
    lost = town.get(lambda kv: kv.put(b"key", b"second"), "second")

    recover(town, survivor, is_restarted=is_restarted)

    answer.result()
    item = town.get(lambda kv: kv.get(b"key"), "second")
    assert (item.value, item.version, item.modified) == (b"first", 1, written[0].revision)
    assert item.created == item.modified > lost.revision + 10**9
    assert is_restarted or town.get(lambda kv: kv.get(b"early"), "second") == early
    for name in town.names:
        if name != survivor:
            town.stage.start(name)
    town.stage.run(3.0)
    assert len({store.digest() for store in town.stores()}) == 1
    assert len(town.stage.logged("snapshot_installed")) == 2, "a snapshot replaces the entry"


@pytest.mark.costly
def test_the_holder_of_a_lost_lease_cannot_renew_the_lease_that_had_the_same_id(town: Town) -> None:
    survivor, _ = cut_off_with_a_change(town, lambda kv: kv.grant(600))
    lease = town.get(lambda kv: kv.hold(600), "second")

    recover(town, survivor)

    with pytest.raises(Failure, match="LeaseLost: there is no lease"):
        town.run(lambda _kv: lease.renew(), "second")
    assert len(town.stage.actor(survivor).hosted.leases.by_id) == 1


@pytest.mark.costly
def test_a_lock_that_the_survivor_knows_to_be_committed_is_still_held(town: Town) -> None:
    lock = Lock(b"lock", town.get(lambda kv: kv.hold(600), "second"))
    town.run(lambda _kv: lock.acquire(), "second")
    survivor, _ = cut_off_with_a_change(town, lambda kv: kv.put(b"key", b""))

    recover(town, survivor)

    town.run(lambda _kv: lock.lease.renew(), "second")
    assert town.get(lambda kv: kv.transaction((lock.condition,)), "second").succeeded


@pytest.mark.costly
@pytest.mark.parametrize("steps", range(0, 24, 2))
@pytest.mark.extra(but_every=4)
def test_a_survivor_that_loses_power_during_the_recovery_still_renumbers(town: Town, steps: int) -> None:
    stage = town.stage
    survivor, _ = cut_off_with_a_change(town, lambda kv: kv.put(b"key", b"first"))
    lost = town.get(lambda kv: kv.put(b"key", b"second"), "second")
    for name in town.names:
        if name != survivor:
            stage.launcher.stop(name)
    stage.heal()
    stage.run(1.0)
    machine = stage.sim.machines[survivor]
    answer = stage.start_ask(survivor, Recover(), 10.0)
    for _ in range(steps):  # one more operation of the disk each time
        seen = machine.copy()
        stage.until(lambda: machine.copy() != seen or answer.done)  # noqa: B023

    stage.power(survivor)
    stage.run(3.0)
    if not stage.actor(survivor).is_serving:
        stage.ask(survivor, Recover(), 10.0)

    item = town.get(lambda kv: kv.get(b"key"), "second")
    assert (item.value, item.modified > lost.revision + 10**9) == (b"first", True)
