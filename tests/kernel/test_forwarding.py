"""A forwarded request is the same on the fast path, which all but the first of its class take, as on the other."""

from __future__ import annotations

from typing import Any

import pytest

from tests.kernel.pools import Double, Peek, Pool, Relay, Serial, Worker
from zactor.actor import on
from zactor.errors import AskCycle
from zactor.kernel.formats.wire import ACCEPTANCE, INDEPENDENT, JOB, PATIENT, SHIELDED
from zactor.message import Envelope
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
