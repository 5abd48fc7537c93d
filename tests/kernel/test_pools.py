"""Handlers with `concurrency` and `batch`, and what follows from their exceptions."""

from __future__ import annotations

from typing import Any

import pytest

from tests.kernel.pools import PLACES, Double, Limited, Parse, Peek, Pool, Serial, Slow, Worker
from zactor.actor import Actor, on
from zactor.context import Later
from zactor.errors import ActorFailed, Refused
from zactor.kernel.cell import GATEWAY
from zactor.kernel.formats.wire import SHIELDED
from zactor.message import Envelope, Message, Ref
from zactor.sim.virtual import Outside
from zactor.supervision import Supervision


@pytest.fixture(params=PLACES)
def pool(request: Any) -> Pool:
    return Pool(request.param)


# --- concurrency
def test_so_many_messages_run_at_a_time_and_others_pass_those_that_wait(pool: Pool) -> None:
    asks = pool.start(*[Limited(n=n) for n in range(1, 11)])

    assert pool.ask(Peek()) == 3
    assert pool.waiting() == 7
    assert pool.outcomes(asks) == [100 // n for n in range(1, 11)]
    assert (pool.actor().most, pool.actor().begun) == (3, list(range(1, 11)))
    assert 5.0 < pool.virtual.now_ns / 1e9 < 5.1  # virtual time begins at 1 s
    pool.end()


@pytest.mark.parametrize("place", ["near", "far"])
def test_messages_that_wait_for_a_place_count_against_the_mailbox(place: str) -> None:
    pool = Pool(place, mailbox_size=5)
    asks = []
    for n in range(1, 11):
        asks += pool.start(Limited(n=n))
        pool.run()

    assert pool.outcomes(asks)[7:] == [12, "Overloaded", "Overloaded"]
    assert pool.outcomes(pool.start(*[Peek()] * 5)) == [0] * 5
    pool.end()


def test_a_message_whose_deadline_passes_while_it_waits_is_never_begun(pool: Pool) -> None:
    asks = pool.start(*[Limited(n=n) for n in range(1, 6)], timeout_s=0.5)

    assert pool.outcomes(asks) == ["AskTimeout"] * 5
    pool.end()
    assert pool.actor().begun == pool.actor().cancelled == [1, 2, 3]


def test_an_object_that_is_no_message_does_not_end_the_process_of_a_pool() -> None:
    pool = Pool("near")
    worker = pool.actor()

    worker.tell(worker.ref, "hello")

    assert pool.ask(Limited(n=1)) == 100


def test_an_exception_fails_its_request_alone(pool: Pool) -> None:
    before = pool.actor()

    assert pool.outcomes(pool.start(*[Limited(n=n % 2) for n in range(40)])) == ["ActorFailed", 100] * 20
    assert pool.actor() is before
    pool.end()


def test_messages_that_wait_for_a_place_outlive_a_restart(pool: Pool) -> None:
    asks = pool.start(*[Limited(n=n) for n in range(1, 8)], Parse(text="x"))

    assert pool.outcomes(asks) == [*["ActorFailed"] * 3, 25, 20, 16, 14, "ActorFailed"]
    assert pool.actor().most == 3
    pool.end()


def test_a_stop_works_off_what_waits_for_a_place_or_a_batch() -> None:
    pool = Pool()
    asks = pool.start(*[Limited(n=1) for _ in range(7)], *[Slow(n=2) for _ in range(9)])
    pool.run()

    pool.kernel("worker").stopping.stop_node("worker", "it was told to")

    assert pool.outcomes(asks) == [100] * 7 + [2] * 9
    pool.run()
    assert pool.virtual.lives[-1] == ("worker", "stopped", "it was told to")


def test_a_periodic_timer_does_not_pile_up_before_a_handler_that_is_full() -> None:
    class Polling(Worker):
        def on_start(self) -> None:
            super().on_start()
            self.every(0.01, Limited(n=1))

    pool = Pool(kind=Polling)
    pool.run(2.5)

    assert (pool.actor().most, pool.waiting(), len(pool.actor().begun)) == (3, 1, 9)


# --- batches
def test_each_caller_gets_its_own_element(pool: Pool) -> None:
    assert pool.outcomes(pool.start(Double(n=1), Double(n=-1), Double(n=3))) == [2, "Refused", 6]
    assert pool.actor().batches == [[1, -1, 3]]
    pool.end()


def test_a_batch_is_the_messages_of_one_class_at_the_head_of_the_mailbox(pool: Pool) -> None:
    pool.outcomes(pool.start(Serial(n=0), *[Double(n=n) for n in range(230)], Peek(), Double(n=230)))

    assert [len(batch) for batch in pool.actor().batches] == [100, 100, 30, 1]
    assert [n for batch in pool.actor().batches for n in batch] == list(range(231))
    pool.end()


def test_the_next_batch_forms_while_one_runs(pool: Pool) -> None:
    asks = []
    for n in range(7):
        asks += pool.start(Slow(n=n))
        pool.run()

    assert pool.outcomes(asks) == list(range(7))
    assert pool.actor().batches == [[0], [1, 2, 3, 4], [5, 6]]
    pool.end()


@pytest.mark.parametrize(
    ("bad", "text"), [(666, "bad input"), (777, r"Worker\.double returned a list of 1; .* here 2")]
)
def test_a_batch_that_fails_counts_once_and_the_next_one_runs(pool: Pool, bad: int, text: str) -> None:
    for ask in pool.start(Double(n=1), Double(n=bad)):
        with pytest.raises(ActorFailed, match=text):
            pool.virtual.result(ask)

    assert pool.ask(Double(n=4)) == 8
    assert [each["directive"] for each in pool.logged("supervised")] == ["resume"]
    pool.end()


def test_expired_messages_are_left_out_and_tells_are_taken_along(pool: Pool) -> None:
    pool.start(Serial(n=0))
    pool.start(Slow(n=1), timeout_s=0.5)
    pool.caller.tell(pool.target, Slow(n=2))

    assert pool.ask(Slow(n=3)) == 3
    assert pool.actor().batches == [[2, 3]]
    pool.end()


class Patient(Actor):
    def on_start(self) -> None:
        self.batches: list[tuple[int, int]] = []

    @on(batch=3, wait_s=0.5)
    def double(self, messages: list[Double]) -> list[int]:
        self.batches.append((len(messages), self.now_ns() // 100_000_000))
        return [2 * each.n for each in messages]

    @on
    def peek(self, message: Peek) -> int:
        return 0


@pytest.mark.parametrize("place", PLACES)
def test_a_batch_waits_until_it_is_full_or_its_time_is_over_or_another_message_follows(place: str) -> None:
    pool = Pool(place, Patient)
    for _ in range(4):
        pool.start(Double(n=1))
        pool.run(0.1)
    pool.run(1.0)
    pool.outcomes(pool.start(Double(n=1), Peek()))

    assert pool.actor().batches == [(3, 12), (1, 18), (1, 24)]
    assert pool.virtual.events < 500  # a batch that waits takes no turns
    pool.end()


class Piped(Worker):
    @on(batch=2, concurrency=2)
    async def slow(self, messages: list[Slow]) -> list[int]:
        self.batches.append([self.now_ns() // 10**9, len(messages)])
        await self.sleep(1.0)
        return [each.n for each in messages]


def test_concurrency_counts_batches() -> None:
    pool = Pool(kind=Piped)

    assert pool.outcomes(pool.start(*[Slow(n=n) for n in range(7)])) == list(range(7))
    assert pool.actor().batches == [[1, 2], [1, 2], [2, 2], [2, 1]]
    pool.end()


class Left(Message[int]):
    pass


class Nested(Actor):
    @on(batch=8, interleave=True)
    async def double(self, messages: list[Double]) -> list[int]:
        return [await self.ask(self.ref, Left(), 60.0)] * len(messages)

    @on
    def left(self, message: Left, envelope: Envelope) -> int:
        return round((envelope.left_ns or 0) / 1e9)


def test_the_asks_of_a_batch_inherit_its_latest_deadline() -> None:
    pool = Pool(kind=Nested)

    assert pool.outcomes(pool.start(Double(n=1), timeout_s=2) + pool.start(Double(n=1), timeout_s=7)) == [7, 7]


def test_a_relay_gets_the_requests_of_one_letter_as_one_run() -> None:
    class Many(Actor):
        relay: Ref[Any]

        @on
        async def peek(self, message: Peek) -> int:
            asks = [self.ask(self.relay, Double(n=n)) for n in range(20)]
            return sum([await ask for ask in asks])

    pool = Pool("relayed")
    many = pool.kernel("caller").life.spawn(Many, "many", relay=pool.target)

    assert [pool.virtual.result(pool.caller.ask(many, Peek())) for _ in range(2)] == [380, 380]
    assert pool.actor("relay").runs == [20, 20]
    pool.end()


# --- what follows from an exception
@pytest.mark.parametrize("place", ["relayed", "relayed near"])
def test_a_request_through_a_relay_restarts_without_pause_and_limit(place: str) -> None:
    pool = Pool(place)

    assert pool.outcomes(pool.start(*[Parse(text="x"), Parse(text="1")] * 50)) == ["ActorFailed", 1] * 50
    assert pool.virtual.now_ns < 1_050_000_000
    assert pool.kernel("worker").cells["worker"].generation == 50
    pool.end()


class Strict(Worker):
    supervision = Supervision(limit_count=2, directives=((ValueError, "restart"),))


@pytest.mark.parametrize(
    ("place", "options", "message"),
    [
        ("far", {}, Parse(text="x")),
        ("relayed", {"policy": Supervision()}, Parse(text="x")),
        ("relayed", {"kind": Strict}, Parse(text="x")),
        ("relayed", {"kind": Strict}, Double(n=666)),
    ],
)
def test_the_limit_holds_for_a_direct_ask_and_for_a_policy_of_node_or_class(
    place: str, options: Any, message: Any
) -> None:
    pool = Pool(place, **options)
    for _ in range(6):
        pool.start(message)
        pool.run(4.0)

    assert pool.kernel("worker").fatal is not None


def test_an_actor_that_is_asked_for_a_relayed_request_is_shielded_too() -> None:
    class Front(Actor):
        @on
        async def parse(self, message: Parse) -> int:
            return await self.ask(Ref("behind"), message)

    pool = Pool("relayed", Front)
    pool.kernel("worker").life.spawn(Worker, "behind")

    assert pool.outcomes(pool.start(*[Parse(text="x")] * 20, Parse(text="2")))[-2:] == ["ActorFailed", 2]


# --- wrong declarations
def _plain(self: Any, message: Peek) -> int: ...
async def _single(self: Any, message: Peek) -> int: ...
def _several(self: Any, messages: list[Peek]) -> list[int]: ...
def _unlisted(self: Any, messages: list[Peek]) -> int: ...
def _other(self: Any, messages: list[Peek]) -> list[str | Refused]: ...
def _enveloped(self: Any, messages: list[Peek], envelope: Envelope) -> list[int]: ...
async def _promising(self: Any, messages: list[Peek], laters: list[Later[int]]) -> None: ...


@pytest.mark.parametrize(
    ("function", "options", "text"),
    [
        (_plain, {"concurrency": 4}, "has concurrency=4, but a plain def"),
        (_single, {"concurrency": 0}, "has concurrency=0; expected a whole number"),
        (_single, {"concurrency": True}, "has concurrency=True"),
        (_several, {"batch": "8"}, "has batch='8'"),
        (_several, {"batch": 8, "wait_s": -1}, "has wait_s=-1"),
        (_several, {"batch": 8, "wait_s": float("nan")}, "has wait_s=nan"),
        (_single, {"wait_s": 1}, "add batch="),
        (_plain, {"batch": 8}, r"a list of messages, such as list\[MyMessage\]"),
        (_several, {}, r"write @on\(batch=32\)"),
        (_unlisted, {"batch": 8}, r"returns int, but the handler for a batch of Peek must return list\[int\]"),
        (_other, {"batch": 8}, "but the handler for a batch of Peek"),
        (_enveloped, {"batch": 8}, "a batch handler takes messages"),
        (_promising, {"batch": 8}, "plain def that returns None"),
    ],
)
def test_a_wrong_declaration_names_class_and_handler(function: Any, options: Any, text: str) -> None:
    with pytest.raises(TypeError, match=rf"Wrong\.{function.__name__}.*{text}"):
        type("Wrong", (Actor,), {"handle": on(**options)(function), "__module__": __name__})


def test_a_durable_actor_has_no_batches() -> None:
    with pytest.raises(TypeError, match=r"Kept\._several has concurrency or batch, but a durable actor"):
        type("Kept", (Actor,), {"handle": on(batch=2)(_several), "__module__": __name__}, durable=True)


def test_the_tells_and_asks_of_a_gateway_end_no_node() -> None:
    pool = Pool()
    kernel = pool.virtual.add(f"{GATEWAY}1")
    cell = kernel.life.spawn(Outside, f"{GATEWAY}1").cell
    cell.ask_flags = SHIELDED
    pool.virtual.publish()

    for _ in range(10):
        cell.actor.say("worker", Parse(text="x"))
        cell.actor.ask(kernel.ref("worker"), Parse(text="x"))
    pool.run()

    assert pool.kernel("worker").cells["worker"].generation == 20
    assert pool.ask(Parse(text="1")) == 1
    pool.end()
