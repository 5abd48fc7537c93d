"""Programs outside that leave, repeat themselves, or answer for others. No sockets: the test plays the port."""

from __future__ import annotations

from unittest import mock

import pytest
from msgspec import msgpack

from nodes.balancer.external import BEAT_S, BEATS_MISSED_MAX
from nodes.balancer.invariants import RequestsAddUp
from tests.nodes.balancer.test_envelopes import ANSWER, OLD, READY, WORKER, Outside
from zactor import Actor, Message, on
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
