"""A mailbox at its bound: which asks of other processes it still takes, and what becomes of senders that wait."""

from __future__ import annotations

from typing import Any

import pytest

from tests.kernel.pools import Limited, Peek, Pool, Serial, Worker
from tests.kernel.raw import RawClient
from zactor.actor import on
from zactor.kernel.asking.cancelling import IndexedMailbox
from zactor.kernel.cell import Mail
from zactor.kernel.delivery.deferring import DeferredWork
from zactor.message import Message


class Numbers(Message[None]):
    numbers: list[int]


class Lister(Worker):
    @on
    def numbers(self, message: Numbers) -> None:
        self.begun += message.numbers


def busy(place: str, mailbox: int) -> Pool:
    """Return a pool whose worker has an empty mailbox, and is busy for a second."""
    pool = Pool(place, Lister, mailbox_size=mailbox)
    pool.caller.say("worker", Serial(n=0))
    pool.run()
    return pool


def in_one_letter(pool: Pool, messages: list[Serial], timeout_s: float = 1000) -> list[Any]:
    """Ask as one handler does: only messages with the same root share a letter."""
    cause = Mail(None, 1, 0, 1, 0, None)
    return pool.kernel("caller").run_for(cause, lambda: pool.start(*messages, timeout_s=timeout_s))


@pytest.mark.parametrize("count", [3, 4, 5, 6, 9])
def test_of_the_asks_of_one_letter_exactly_those_beyond_the_bound_are_refused(count: int) -> None:
    pool = Pool(mailbox_size=4)  # a busy actor takes each ask alone
    pool.ask(Serial(n=0))

    asks = in_one_letter(pool, [Serial(n=n) for n in range(count)])

    assert pool.outcomes(asks) == [n if n < 4 else "Overloaded" for n in range(count)]
    pool.end()


@pytest.mark.parametrize(
    ("tells", "is_own", "outcomes"),
    [(3, True, [0, "Overloaded"]), (3, False, ["Overloaded"] * 2), (2, True, ["Overloaded"])],
)
@pytest.mark.parametrize("is_indexed", [False, True])
def test_a_full_mailbox_takes_only_the_ask_behind_its_senders_own_surplus_tell(
    is_indexed: bool, tells: int, is_own: bool, outcomes: list[Any]
) -> None:
    pool = busy("far", 2)
    if is_indexed:  # as after a cancellation in a long mailbox
        pool.actor()._cell.mailbox = IndexedMailbox(pool.actor()._cell)
    teller = pool.caller if is_own else pool.virtual.outside("caller")

    for _ in range(tells):
        teller.say("worker", Serial(n=1))

    assert pool.outcomes(pool.start(*[Peek() for _ in outcomes])) == outcomes
    pool.end()


@pytest.mark.invariants_of("Kernel", "Cell", "Waits", "Dispatcher", "Peers", "PeerLink", "Lane", "Recorder")
def test_a_paused_process_is_resumed_when_the_mailbox_is_half_empty() -> None:
    pool = busy("far", 4)
    for n in range(1, 7):
        pool.caller.say("worker", Serial(n=n))
    pool.run(0.5)
    link = pool.kernel("caller").peers.links["worker"]

    seen = []
    for _ in range(6):
        seen.append((pool.waiting(), "worker" in link.paused))
        pool.run(1)

    assert seen == [(6, True), (5, True), (4, True), (3, True), (2, False), (1, False)]


def full(place: str) -> Pool:
    pool = busy(place, 1)
    for _ in range(1 if place == "near" else 2):
        pool.caller.say("worker", Peek())
    pool.run()
    return pool


@pytest.mark.parametrize("place", ["near", "far"])
def test_a_send_that_waits_has_its_message_as_it_was_at_the_call(place: str) -> None:
    pool, numbers = full(place), [1]

    sent = pool.caller.send(pool.target, Numbers(numbers=numbers), 5)
    numbers.append(2)

    assert not sent.done
    pool.end()
    assert pool.actor().begun == [0, 1]


@pytest.mark.parametrize("place", ["near", "far"])
@pytest.mark.parametrize("impatient", [1, 2, 3])
def test_a_send_that_gives_up_leaves_the_others_in_their_order(place: str, impatient: int) -> None:
    pool = full(place)

    sends = [pool.caller.send(pool.target, Numbers(numbers=[n]), 0.1 if n == impatient else 5) for n in (1, 2, 3)]

    assert pool.outcomes(sends) == ["Overloaded" if n == impatient else None for n in (1, 2, 3)]
    pool.end()
    assert pool.actor().begun == [n for n in range(4) if n != impatient]
    assert dict(pool.kernel("caller").dead) == {"full": 1}


def test_each_ask_of_one_letter_expires_in_the_mailbox_at_its_deadline() -> None:
    pool = Pool()
    pool.ask(Peek())
    pool.caller.say("worker", Serial(n=0))
    in_one_letter(pool, [Serial(n=1, seconds=0)] * 5, timeout_s=0.9)
    in_one_letter(pool, [Serial(n=2, seconds=0)] * 5, timeout_s=1.1)

    pool.end()

    assert (pool.actor().begun, dict(pool.kernel("worker").dead)) == ([0] + [2] * 5, {"expired": 5})


def test_a_paused_process_is_resumed_by_the_stop_of_an_actor_whose_handler_has_an_overfull_queue() -> None:
    pool = Pool(mailbox_size=4)
    for n in range(1, 11):
        pool.caller.say("worker", Limited(n=n))
    pool.run()
    assert pool.outcomes(pool.start(Peek())) == ["Overloaded"]
    life = pool.kernel("worker").life

    life.stop("worker")
    pool.run()
    life.add("worker", Worker)
    life.start()

    assert pool.outcomes(pool.start(Peek())) == [0]


@pytest.mark.parametrize("is_deferred", [False, True])
@pytest.mark.parametrize(
    ("mailbox", "bytes_max", "sort", "refused"),
    [(1, 1 << 20, "$first", 2), (1, 1 << 20, "$told", 0), (1, 1 << 20, "$asked", 0), (9, 1, "$first", 0)],
)
def test_bytes_and_asks_that_their_sender_limits_only_pause(
    monkeypatch, is_deferred, mailbox, bytes_max, sort, refused
):
    for module in ("incoming", "mailroom"):
        monkeypatch.setattr(f"zactor.kernel.delivery.{module}.MAILBOX_BYTES", bytes_max)
    pool = busy("far", mailbox)
    kernel = pool.kernel("worker")
    cell, client = kernel.cells["worker"], RawClient(pool.virtual, kernel)
    client.hello(expected="worker")
    if is_deferred:
        cell.deferred = DeferredWork(kernel, cell)
        cell.deferred.defer(client.name, None)

    for number in (1, 2, 3):
        client.letter(Peek.wire, "worker", (), number, ask=(10**10, (("$session", number), (sort, 1))))
    pool.run()

    assert [kind for kind, _, _ in client.letters() if kind != "$resume"] == [
        "$welcome",
        "$pause",
        *["$error"] * refused,
    ]
    kernel.peers.mend(client.name, "the cable broke")
    kernel.life.stop("worker")
    pool.run(2)
    assert not cell.paused


def test_waiting_senders_enter_only_as_far_as_the_mailbox_has_room() -> None:
    pool = full("near")
    sends = [pool.caller.send(pool.target, Serial(n=n), 9) for n in range(4)]

    pool.run(1)

    assert ([each.done for each in sends], pool.waiting()) == ([True, True, False, False], 1)
