"""The order of a turn's inputs, and the inputs that a restart or a change of watchers must not leave behind."""

from __future__ import annotations

from typing import Any

import pytest

from tests.kernel.pools import Limited, Parse, Peek, Pool, Serial, Worker
from zactor.actor import Actor, Down, Up, on
from zactor.message import Message, Ref


class Tick(Message[None]):
    n: int
    fails: bool = False


class Arm(Message[None]):
    ticks: tuple[Tick, ...]
    is_periodic: bool = False


class Clocked(Worker):
    @on
    def arm(self, message: Arm) -> None:
        for tick in message.ticks:
            (self.every if message.is_periodic else self.after)(1, tick)

    @on
    async def tick(self, message: Tick) -> None:
        assert not message.fails
        self.log.info("tick", n=message.n)
        await self.nap([message.n], 0.1)


def test_due_timers_come_before_older_mail_and_one_at_a_time() -> None:
    pool = Pool("near", Clocked)
    pool.start(Arm(ticks=(Tick(n=2), Tick(n=3))), Serial(n=1, seconds=2), Serial(n=4))

    pool.run(2.05)
    assert pool.actor().begun == [1, 2]
    pool.end()
    assert pool.actor().begun == [1, 2, 3, 4]


def test_a_timer_that_is_due_behind_a_failure_does_not_reach_the_new_object() -> None:
    pool = Pool("near", Clocked)
    pool.start(Arm(ticks=(Tick(n=1, fails=True), Tick(n=2))))

    pool.end()

    assert pool.logged("tick") == []


def test_a_periodic_timer_leaves_out_missed_times_and_keeps_its_phase() -> None:
    pool = Pool("far", Clocked)
    pool.ask(Arm(ticks=(Tick(n=1),), is_periodic=True))
    pool.virtual.pause("worker")
    pool.run(3.5)
    pool.virtual.resume("worker")

    counts = []
    for _ in range(3):
        pool.run(0.3)
        counts.append(len(pool.logged("tick")))

    assert counts == [1, 2, 2]


@pytest.mark.parametrize("count", [1, 3])
def test_a_key_error_of_a_handler_is_a_failure_and_its_message_is_handled_once(count: int) -> None:
    class Looker(Worker):
        @on
        def peek(self, message: Peek) -> int:
            self.log.info("looked")
            raise KeyError(Peek)

    pool = Pool("near", Looker)

    assert pool.outcomes(pool.start(*[Peek()] * count)) == ["ActorFailed"] * count
    assert len(pool.logged("looked")) == count


def test_unknown_messages_in_a_burst_never_reach_the_handler_of_the_message_before() -> None:
    class Plain(Actor):
        @on
        def limited(self, message: Limited) -> int:
            return message.n

    pool = Pool("near", Plain)

    asks = pool.start(Limited(n=1), Serial(n=2), Serial(n=3), Limited(n=4))

    assert pool.outcomes(asks) == [1, "Unhandled", "Unhandled", 4]


class Watch(Message[None]):
    is_on: bool = True


class Watcher(Actor):
    def on_start(self) -> None:
        self.seen: list[str] = []

    @on
    def look(self, message: Watch) -> None:
        (self.watch if message.is_on else self.unwatch)(Ref("worker"))

    @on
    def down(self, message: Down) -> None:
        self.seen.append("ended" if message.final else "down")

    @on
    def up(self, message: Up) -> None:
        self.seen.append("up")


def watchers(pool: Pool, *homes: str) -> list[Any]:
    refs = [pool.kernel(home).life.spawn(Watcher, f"watcher-{index}") for index, home in enumerate(homes)]
    for ref in refs:
        order(pool, ref, Watch())
    return refs


def order(pool: Pool, ref: Any, message: Watch) -> None:
    ref.cell.kernel.tell(ref.cell, ref, message)
    pool.run()


@pytest.mark.parametrize("place", ["near", "far"])
def test_one_watcher_that_looks_away_leaves_the_other_of_its_process_watching(place: str) -> None:
    pool = Pool(place)
    first, second = watchers(pool, "caller", "caller")

    order(pool, first, Watch(is_on=False))
    pool.start(Parse(text="no number"))
    pool.run(5)

    assert (first.cell.actor.seen, second.cell.actor.seen) == ([], ["down", "up"])


@pytest.mark.parametrize("place", ["near", "far"])
def test_a_new_watch_hears_again_that_its_actor_has_ended(place: str) -> None:
    pool = Pool(place)
    (watcher,) = watchers(pool, "caller")
    pool.kernel("worker").life.stop("worker")
    pool.run()

    for is_on in (True, False, True):
        order(pool, watcher, Watch(is_on=is_on))

    assert watcher.cell.actor.seen == ["ended", "ended"]


def test_the_loss_of_one_watching_process_leaves_the_watch_of_another() -> None:
    pool = Pool()
    watcher, _ = watchers(pool, "caller", "relay")

    pool.virtual.kill("relay")
    pool.start(Parse(text="no number"))
    pool.run(5)

    assert watcher.cell.actor.seen == ["down", "up"]


def test_a_paused_process_may_send_again_to_a_node_that_has_stopped_and_is_back() -> None:
    pool = Pool(mailbox_size=1)
    for _ in range(4):
        pool.caller.say("worker", Serial(n=1))
    pool.run()
    life = pool.kernel("worker").life

    life.stop("worker")
    pool.run()
    life.add("worker", Worker)
    life.start()

    assert pool.ask(Peek()) == 0


@pytest.mark.parametrize("sort", ["timers", "results", "queued"])
def test_a_turn_takes_no_more_timers_results_or_queued_messages_than_its_kind_says(sort: str) -> None:
    class Short(Worker):
        turn_messages = 2

        @on(concurrency=1)
        async def tick(self, message: Tick) -> None:
            if message.n:
                self.begun.append(message.n)
            else:
                await self.sleep(1)

        def on_turn_end(self) -> None:
            self.batches.append(self.begun)
            self.begun = []

    pool = Pool("near", Short)
    actor = pool.actor()
    for n in range(sort != "queued", 6):
        if sort == "results":
            actor.then(actor.sleep(0), lambda *_, n=n: actor.begun.append(n))
        else:
            actor.after(0, Tick(n=n))
    if sort != "queued":
        pool.start(Tick(n=6))
    pool.run(2)

    assert [each for each in actor.batches if each] == [[1, 2], [3, 4], [5] if sort == "queued" else [5, 6]]


def test_the_end_of_an_interleaved_handler_lets_no_message_pass_a_plain_one_that_waits() -> None:
    pool = Pool("near")
    pool.start(Limited(n=1), Serial(n=2, seconds=5), Serial(n=3))
    pool.run(2)

    assert pool.actor().begun == [1, 2]


@pytest.mark.parametrize("method", ["tell", "send", "ask"])
def test_each_event_names_its_message_its_cause_and_the_timer_at_the_root(method: str) -> None:
    class Hop(Actor):
        @on
        def tick(self, message: Tick) -> None:
            self.log.info("hop")
            if message.n:
                getattr(self, method)(self.spawn(Hop), Tick(n=message.n - 1))

    pool = Pool("near", Hop)
    pool.actor().log.info("hop")
    pool.actor().after(0, Tick(n=3))
    pool.run()

    outside, *hops = pool.logged("hop")
    ids = [each["message_id"] for each in hops]
    assert (list(outside), len(set(ids))) == (["hlc"], 4)
    assert [(each["cause"], each["root_id"]) for each in hops] == [(cause, ids[0]) for cause in (None, *ids[:3])]
