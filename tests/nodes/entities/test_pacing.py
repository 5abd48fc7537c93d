"""What the shards of a process cost: one commit in each pass when it is busy, and nothing when it is idle."""

from __future__ import annotations

from functools import partial

from nodes.entities import records
from nodes.entities.records import RecordService
from tests.launchers.shardkeepers import Add, Cart
from tests.nodes.entities.cluster import settled
from zactor import Actor, Keyed, Message, on
from zactor.stateful.entities.store import wake


class Call(Message[int]):
    count: int


class Caller(Actor):
    carts: Keyed[Add]

    @on
    async def calls(self, message: Call) -> int:
        return max([await self.ask(self.carts[self.ref.name], Add()) for _ in range(message.count)])


def test_the_shards_of_a_busy_process_commit_in_turns(virtual, monkeypatch):
    virtual.add("carts", Cart, shards=24)
    virtual.ask("carts:first", Add())
    kernel, times, propose = virtual.kernel("carts"), [], RecordService.propose

    def noting(service, order, no_space):
        propose(service, lambda body: (times.append(kernel.now_ns), order(body))[1], no_space)

    monkeypatch.setattr(RecordService, "propose", noting)
    answers = [virtual.start_ask(f"carts:{number}", Add()) for number in range(200)]
    assert [answer.result() for answer in answers] == [1] * 200
    assert 24 <= len(times) == len(set(times)) < 50


def test_groups_of_one_have_no_timer_while_they_are_idle(virtual):
    virtual.add("carts", Cart, shards=3)
    virtual.ask("carts:ada", Add())
    virtual.run(3600.0)  # with the one merge for former values
    kernel = virtual.kernel("carts")
    handled = kernel.handled
    virtual.run(30 * 86_400.0)
    assert kernel.handled == handled
    assert virtual.ask("carts:ada", Add()) == 2


def test_callers_of_a_shard_with_copies_do_not_stay_in_two_groups(virtual, monkeypatch):
    virtual.add("carts", Cart, shards=1, replicas=3, copies=3)
    for name in "ab":
        virtual.add(name, Caller, carts="carts")
        virtual.ask(name, Call(count=1))
    commits, bodies_of = [], records.bodies_of
    monkeypatch.setattr(records, "bodies_of", lambda changes: commits.append(changes) or bodies_of(changes))
    first = virtual.start_ask("a", Call(count=30))
    virtual.until(lambda: len(commits) > 2)

    assert [virtual.ask("b", Call(count=30)), first.result()] == [31, 31]
    assert len(commits) < 40


def test_a_shard_queues_once_keeps_its_turn_for_one_record_and_needs_none_behind_a_record_in_flight():
    with settled(2, 2, shards=6, write_s=0) as cluster:
        cluster.run(0.1)
        runtime = cluster.placement("carts/0").runtime
        first, second, third = runtime.stores.values()
        turns, verdicts = [], []

        def ask(*stores):
            verdicts.append([store.ask_to_keep(partial(turns.append, store.shard)) for store in stores])

        def commit():
            ask(first, second, second)
            second.keep({b"e": b"1"}, list)
            second.keep({b"e": b"2"}, list)
            ask(second)

        for turn in (partial(ask, first, second, second), commit, partial(ask, first, second, third)):
            wake(runtime, turn)
            cluster.run(0.1)

    assert verdicts == [[True, False, False], [True, True, True], [True], [True, False, False]]
    assert turns == [second.shard, second.shard, third.shard]
