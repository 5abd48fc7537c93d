"""A forwarded request is the same on the fast path, which all but the first of its class take, as on the other."""

from __future__ import annotations

from typing import Any

import pytest

from tests.kernel.pools import Double, Parse, Peek, Pool, Relay, Serial, Worker
from tests.kernel.test_versions import NEW, OLD, Coins, Money, bank
from zactor.actor import Actor, on
from zactor.errors import AskCycle
from zactor.kernel.formats.wire import ACCEPTANCE, INDEPENDENT, JOB, PATIENT, SHIELDED
from zactor.message import Envelope, Ref
from zactor.sim.virtual import Virtual

PLACES = ["relayed", "relayed near"]


@pytest.mark.parametrize("place", PLACES)
@pytest.mark.parametrize("flags", [0, PATIENT, JOB | ACCEPTANCE, INDEPENDENT])
def test_a_request_keeps_its_flags_but_the_one_for_the_acceptance(place: str, flags: int) -> None:
    pool = Pool(place)
    kernel = pool.kernel("caller")
    for _ in range(3):
        kernel.ask(kernel.cells[pool.caller.ref.name], pool.target, Serial(n=1), 10**10, None, flags)
        pool.run()

        (task,) = pool.kernel("worker").cells["worker"].tasks
        assert task.mail.ask.flags == SHIELDED | flags & ~ACCEPTANCE
        pool.run(2)


class Witness(Worker):
    @on
    def peek(self, message: Peek, envelope: Envelope) -> int:
        self.batches.append([envelope.root, round(envelope.left_ns / 1e9)])
        return 0


@pytest.mark.parametrize("place", PLACES)
def test_each_request_keeps_its_root_and_its_deadline(place: str) -> None:
    pool = Pool(place, Witness)
    expected = []
    for seconds in (5, 7, 3):
        asks = pool.start(Peek(), timeout_s=seconds) + pool.start(Peek(), timeout_s=seconds + 10)
        expected += [[asks[0].id, seconds], [asks[1].id, seconds + 10]]
        pool.outcomes(asks)

    assert pool.actor().batches == expected


def test_a_relay_gives_up_a_silent_worker_at_the_deadline_of_each_request() -> None:
    pool = Pool("relayed")
    pool.ask(Double(n=1))
    pool.virtual.pause("worker")

    for seconds in (3, 1, 2):
        pool.start(Double(n=1), timeout_s=seconds)
    pool.run(0.5)

    for left in (3, 2, 1, 0):
        assert len(pool.actor("relay").asks) == left
        pool.run(1)


@pytest.mark.parametrize("place", PLACES)
def test_requests_for_more_than_a_frame_keep_their_order_and_get_their_own_answers(place: str) -> None:
    pool = Pool(place)
    pool.ask(Double(n=0))

    asks = pool.start(*[Double(n=n) for n in range(1, 200)])

    assert pool.outcomes(asks) == list(range(2, 400, 2))
    assert [n for batch in pool.actor().batches for n in batch] == list(range(200))


@pytest.mark.parametrize("homes", ["aa", "ab"])
def test_a_request_between_two_relays_that_name_each_other_fails_as_a_cycle(homes: Any) -> None:
    virtual = Virtual()
    kernels = {name: virtual.add(name) for name in sorted(set(homes))}
    kernels[homes[0]].life.add("one", Relay, links={"worker": "two"})
    kernels[homes[1]].life.add("two", Relay, links={"worker": "one"})
    virtual.start()
    caller = virtual.outside("a")

    with pytest.raises(AskCycle):
        virtual.result(caller.ask(caller.to("one"), Peek(), 0.1))


@pytest.mark.parametrize("place", PLACES)
def test_each_request_and_answer_of_another_version_is_read_by_its_names(place: str) -> None:
    pool = Pool(place, bank(OLD, Money))

    assert [pool.ask(NEW(source=9, target=n)) for n in range(3)] == [Coins("EUR", n) for n in range(3)]


@pytest.mark.parametrize("message", [Parse(text="1"), Peek()])
def test_a_second_relay_learns_whether_a_request_is_idempotent_and_answers_with_its_load(message: Any) -> None:
    pool, seen = Pool("relayed", Relay, links={"worker": "behind"}), []
    pool.kernel("worker").life.spawn(Worker, "behind")

    def done(later: Any, answer: Any, _error: object) -> None:
        seen.append((later.mail.message.is_idempotent, answer.load is not None))
        later.reply(answer)

    pool.actor().done = pool.actor("relay").done = done
    for _ in range(2):
        pool.ask(message)

    assert seen == [(message.idempotent, True)] * 4


@pytest.mark.parametrize(("place", "flags"), [("relayed near", SHIELDED), ("near", 0)])
def test_the_ask_for_a_batch_of_forwarded_requests_is_shielded_too(place: str, flags: int) -> None:
    class Front(Actor):
        @on(batch=2)
        async def serial(self, messages: list[Serial]) -> list[int]:
            return [await self.ask(Ref("behind"), messages[0])]

    pool = Pool(place, Front)
    behind = pool.kernel("worker").life.spawn(Worker, "behind").cell
    pool.start(Serial(n=1))
    pool.run()

    assert [task.mail.ask.flags for task in behind.tasks] == [flags]
