"""Programs outside that leave, repeat themselves, or answer for others. No sockets: the test plays the port."""

from __future__ import annotations

import enum
from typing import Any
from unittest import mock

import pytest
from msgspec import msgpack
from pydantic import BaseModel

from nodes.balancer.external import BEAT_S, BEATS_MISSED_MAX
from nodes.balancer.invariants import RequestsAddUp
from tests.nodes.balancer.test_envelopes import ANSWER, OLD, READY, WORKER, Outside
from zactor import Actor, Message, on
from zactor.kernel.contracts.inputs import accepted
from zactor.testing import Stage


@pytest.fixture
def outside(virtual: Stage) -> Outside:
    return Outside(virtual)


def job_of(outside: Outside, worker: bytes, body: bytes = b"tea") -> bytes:
    """Let a plain worker join and get the request of the client `c`. Return the tag of the request."""
    outside.say(worker, b"READY")
    [(to, tag, *_)] = outside.say(b"c", b"", body)
    assert to == worker
    return tag


def test_only_the_first_answer_of_the_worker_that_has_a_request_counts(outside: Outside) -> None:
    tag = job_of(outside, b"w")
    outside.say(b"other", b"READY")

    assert outside.say(b"other", tag, b"not mine") == []
    assert outside.say(b"w", tag, b"done") == [(b"c", b"", b"done")]
    assert outside.say(b"w", tag, b"again") == []


@pytest.mark.parametrize("is_idempotent", [False, True])
def test_the_request_of_a_worker_that_leaves_is_repeated_only_if_it_is_idempotent(
    virtual: Stage, is_idempotent: bool
) -> None:
    outside = Outside(virtual, idempotent=("plain",) if is_idempotent else ())
    job_of(outside, b"w")
    outside.say(b"other", b"READY")

    [said] = outside.say(b"w")

    assert said[0] == (b"other" if is_idempotent else b"c")


def test_a_request_that_has_failed_at_its_worker_goes_to_no_other(outside: Outside) -> None:
    tag = job_of(outside, b"w")
    outside.say(b"other", b"READY")

    [said] = outside.say(b"w", tag, b"!error", b"Burnt")

    assert said[:3] == (b"c", b"", b"!error")


def test_the_waiting_requests_of_a_client_that_leaves_are_not_done_and_those_of_others_are(outside: Outside) -> None:
    for client in (b"gone", b"gone", b"stays"):
        outside.say(client, b"", b"for " + client)

    outside.say(b"gone")

    assert [said[-1] for said in outside.say(b"w", b"READY")] == [b"for stays"]


def test_a_request_is_measured_by_all_its_frames(outside: Outside, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("nodes.balancer.gateway.MESSAGE_SIZE_MAX", 4)

    assert outside.say(b"c", b"", b"ab", b"cd") == []
    [(_, _, marker, name, _)] = outside.say(b"c", b"", b"ab", b"cde")

    assert (marker, b"TooLarge" in name) == (b"!error", True)


def test_rfc_7_a_busy_worker_may_be_silent_for_as_long_as_it_works(outside: Outside) -> None:
    outside.say(b"w", b"", WORKER, READY, b"cook")
    [(*_, tag, _, _)] = outside.say(b"c", b"", OLD, b"cook", b"tea")

    assert outside.hear(2 * BEATS_MISSED_MAX * BEAT_S) == []

    assert outside.say(b"w", b"", WORKER, ANSWER, tag, b"", b"done") == [(b"c", b"", OLD, b"cook", b"done")]


class Greet(Message[str]):
    name: str


class Greeter(Actor):
    @on
    def greet(self, message: Greet) -> str:
        return f"hello {message.name}"


def test_a_program_gets_the_answer_of_an_actor(virtual) -> None:
    outside = Outside(virtual, workers=[virtual.add("greeter", Greeter)])

    [said] = outside.say(b"c", b"", OLD, Greet.wire.encode(), msgpack.encode(["world"])) + outside.hear(1)

    assert msgpack.decode(said[-1]) == "hello world"


def test_the_size_limit_of_external_workers_does_not_hold_for_actors(virtual, monkeypatch) -> None:
    monkeypatch.setattr("nodes.balancer.actor.MESSAGE_SIZE_MAX", 4)
    Outside(virtual, workers=[virtual.add("greeter", Greeter)])

    assert virtual.ask("door", Greet(name="world")) == "hello world"


def test_the_judge_of_trials_notices_a_request_that_has_vanished(virtual, outside: Outside) -> None:
    job_of(outside, b"w")
    door = virtual.actor("door")
    assert RequestsAddUp()({"door": door}) is None

    with mock.patch.object(door, "asked", 2):
        assert RequestsAddUp()({"door": door}) == "door was asked for 2, of which 0 have ended and 1 are here"


class Size(enum.Enum):
    SMALL = 1


class Item(BaseModel):
    name: str
    count: int = 1


class Price(Message[Any], wire="shop.Price"):
    item: Item
    loose: Any = None


class Pricer(Actor):
    @on
    def price(self, message: Price) -> Any:
        return Size.SMALL


def test_a_plain_worker_gets_a_callers_model_as_a_map_and_a_member_without_its_label(virtual: Stage) -> None:
    outside = Outside(virtual, plain=Price.wire)
    outside.say(b"w", b"READY")
    item = accepted(Price, b'{"item": {"name": "tea"}}', "json").item

    virtual.start_ask("door", Price(item=item, loose=Size.SMALL))

    [(_, _, body)] = outside.hear(0.1)
    dump, member = msgpack.decode(body)
    assert dump == {"name": "tea", "count": 1}
    assert msgpack.decode(member.data)[3] == {"value": 1}


def test_a_plain_client_gets_a_member_without_its_label(virtual: Stage) -> None:
    outside = Outside(virtual, plain=Price.wire, workers=[virtual.add("pricer", Pricer)])
    virtual.settle()

    [(_, _, body)] = outside.say(b"c", b"", msgpack.encode([{"name": "tea"}])) + outside.hear(0.1)

    assert msgpack.decode(msgpack.decode(body).data)[3] == {"value": 1}
