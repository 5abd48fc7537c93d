"""Doors of a balancer by the words of RFC 7, 8, 18 and 28: envelopes, waiting, silence, goodbyes. No sockets."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import msgspec
import pytest

from nodes.balancer.actor import Broker
from nodes.balancer.external import BEAT_S, BEATS_MISSED_MAX
from nodes.balancer.messages import BalancerReport, Status
from nodes.balancer.workers import MEASURED
from zactor.actor import Actor, on
from zactor.errors import Refused
from zactor.message import Message
from zactor.testing import Stage
from zactor.world import PORT_NOTICE, READERS_BEHIND, READERS_FULL

OLD, NEW = b"MDPC01", b"MDPC02"
WORKER, NEW_WORKER = b"MDPW01", b"MDPW02"
READY, ASKED, ANSWER, BEAT, GOODBYE = (bytes([number]) for number in range(1, 6))


class Hear(Message[None]):
    """Messages come by the port."""

    messages: tuple[tuple[bytes, ...], ...]


class Heard(Message[tuple[tuple[bytes, ...], ...]]):
    """Ask for the messages that the port has sent since the last question."""


class Said:
    """A port that keeps what is said."""

    def __init__(self) -> None:
        self.messages: list[tuple[bytes, ...]] = []

    def send(self, messages: Sequence[Sequence[bytes]]) -> None:
        self.messages += [tuple(bytes(part) for part in message) for message in messages]


class Door(Broker):
    """A balancer whose port is the test."""

    zeromq: Any = None

    async def on_start(self) -> None:
        self.zeromq = Said()
        await super().on_start()

    @on
    def hear(self, message: Hear) -> None:
        self._gate.heard(message.messages)

    @on
    def heard(self, message: Heard) -> tuple[tuple[bytes, ...], ...]:
        said, self.zeromq.messages = tuple(self.zeromq.messages), []
        return said


class Outside:
    """Programs at a door, by the names of their connections."""

    def __init__(self, stage: Stage, **settings: Any) -> None:
        self.stage = stage
        stage.add("door", Door, **settings)

    def say(self, *frames: bytes) -> list[tuple[bytes, ...]]:
        """Returns what the balancer says to that, but for heartbeats."""
        self.stage.ask("door", Hear(messages=(frames,)))
        return self.hear()

    def hear(self, seconds: float = 0.0) -> list[tuple[bytes, ...]]:
        self.stage.run(seconds)
        return [said for said in self.stage.ask("door", Heard()) if said[-2:] != (WORKER, BEAT)]

    def workers(self) -> list[str]:
        report: BalancerReport = self.stage.ask("door", Status())
        return [worker.name for worker in report.workers]


@pytest.fixture
def outside(virtual: Stage) -> Outside:
    return Outside(virtual, expiry=5_000_000_000)


@pytest.mark.parametrize(
    "envelope",
    [(), (b"",), (b"\0\1\2\3", b""), (b"\0hop", b"\0\1\2\3", b"")],
    ids=["DEALER", "REQ", "REQ_CORRELATE", "proxy"],
)
def test_rfc_28_the_envelope_goes_back_with_the_answer(outside: Outside, envelope: tuple[bytes, ...]) -> None:
    outside.say(b"w", b"READY")
    ((_, tag, *body),) = outside.say(b"c", *envelope, b"tea", b"milk")
    assert body == [b"tea", b"milk"]

    assert outside.say(b"w", tag, b"done", b"", b"cup") == [(b"c", *envelope, b"done", b"", b"cup")]


def test_rfc_28_each_request_of_a_connection_has_an_envelope_of_its_own(outside: Outside) -> None:
    asked = [outside.say(b"proxy", client, b"", OLD, b"cook", client) for client in (b"\0a", b"\0b")]
    assert asked == [[], []]
    ((_, _, _, _, first, _, body),) = outside.say(b"w", b"", WORKER, READY, b"cook")
    assert body == b"\0a"

    answer, (_, _, _, _, second, _, _) = outside.say(b"w", b"", WORKER, ANSWER, first, b"", b"1")
    assert answer == (b"proxy", b"\0a", b"", OLD, b"cook", b"1")
    assert outside.say(b"w", b"", WORKER, ANSWER, second, b"", b"2") == [(b"proxy", b"\0b", b"", OLD, b"cook", b"2")]


def test_rfc_28_workers_behind_a_proxy_are_several(outside: Outside) -> None:
    for worker in (b"\0a", b"\0b"):
        outside.say(b"proxy", worker, b"", WORKER, READY, b"cook")
    asked = [outside.say(b"c", b"", OLD, b"cook", b"tea")[0] for _ in range(2)]

    assert {address for _, address, *_ in asked} == {b"\0a", b"\0b"}
    outside.say(b"proxy")
    assert outside.workers() == []


def test_a_req_worker_is_asked_by_the_envelope_that_it_spoke_last(outside: Outside) -> None:
    outside.say(b"w", b"\0\0\0\1", b"", b"READY")
    ((_, *envelope, tag, _, _),) = outside.say(b"c", b"", b"tea")
    assert envelope == [b"\0\0\0\1", b""]

    outside.say(b"w", b"\0\0\0\2", b"", tag, b"", b"done")

    ((_, *envelope, tag, _, _),) = outside.say(b"c", b"", b"tea")
    assert envelope == [b"\0\0\0\2", b""]


@pytest.mark.parametrize("frames", [(b"", OLD, b"cook", b"tea"), (b"", b"tea")], ids=["0.1", "plain"])
def test_rfc_7_a_request_waits_for_the_first_worker(outside: Outside, frames: tuple[bytes, ...]) -> None:
    assert outside.say(b"c", *frames) == []

    assert outside.say(b"w", b"", WORKER, READY, b"cook" if OLD in frames else b"plain")[0][-1] == b"tea"


class Cook(Message[str]):
    dish: str


def test_what_an_actor_asks_for_waits_for_a_worker_outside_too(outside: Outside) -> None:
    answer = outside.stage.start_ask("door", Cook(dish="tea"))
    outside.stage.run(1.0)
    ((*_, tag, _, body),) = outside.say(b"w", b"", WORKER, READY, Cook.wire.encode())
    assert msgspec.msgpack.decode(body) == ["tea"]

    outside.say(b"w", b"", WORKER, ANSWER, tag, b"", msgspec.msgpack.encode("done"))

    assert answer.result() == "done"


def test_rfc_7_requests_expire_where_nobody_comes(outside: Outside) -> None:
    outside.say(b"old", b"", OLD, b"cook", b"tea")
    outside.say(b"plain", b"tea")

    ((name, mark, error, _),) = outside.hear(6.0)

    assert (name, mark, error) == (b"plain", b"!error", b"balancer.NoService")
    assert outside.say(b"w", b"", WORKER, READY, b"cook") == []


def test_a_worker_adds_no_part_to_the_answer_of_another_one(outside: Outside) -> None:
    for worker in (b"busy", b"idle"):
        outside.say(worker, NEW_WORKER, READY, worker)
    ((_, _, _, tag, _, _),) = outside.say(b"c", NEW, b"\1", b"busy", b"tea")

    assert outside.say(b"idle", NEW_WORKER, b"\3", tag, b"", b"milk") == []
    assert outside.say(b"busy", NEW_WORKER, b"\3", tag, b"", b"cup") == [(b"c", NEW, b"\2", b"busy", b"cup")]


@pytest.mark.parametrize("is_shared", [False, True])
def test_an_answer_in_parts_comes_from_one_worker(virtual: Stage, is_shared: bool) -> None:
    outside = Outside(virtual, idempotent=("cook",))
    outside.say(b"hangs", NEW_WORKER, READY, b"cook")
    tag = b""
    for _ in range(MEASURED + 1):
        outside.say(b"hangs", NEW_WORKER, b"\4", tag, b"", b"done")
        ((_, _, _, tag, _, _),) = outside.say(b"c", NEW, b"\1", b"cook", b"tea")
    outside.hear(1.0)
    part, answer = (b"c", NEW, b"\2", b"cook", b"half"), (b"c", NEW, b"\3", b"cook")

    if is_shared:
        ((_, _, _, second, _, _),) = outside.say(b"idle", NEW_WORKER, READY, b"cook")
        assert outside.say(b"hangs", NEW_WORKER, b"\3", tag, b"", b"half") == []
        assert outside.say(b"idle", NEW_WORKER, b"\3", second, b"", b"1") == []
        assert outside.say(b"idle", NEW_WORKER, b"\4", second, b"", b"2") == [(*answer, b"1", b"2")]
    else:
        assert outside.say(b"hangs", NEW_WORKER, b"\3", tag, b"", b"half") == [part]
        assert outside.say(b"idle", NEW_WORKER, READY, b"cook") == []
        assert outside.say(b"hangs", NEW_WORKER, b"\4", tag, b"", b"rest") == [(*answer, b"rest")]


def test_a_client_that_knows_no_errors_is_sent_none(outside: Outside) -> None:
    outside.say(b"w", b"", WORKER, READY, b"cook")
    for client in (OLD, b"cook", b"tea"), (NEW, b"\1", b"cook", b"tea"), (NEW, b"\2", b"cook", b"tea"):
        outside.say(b"c", b"", *client)

    assert outside.say(b"w") == []
    report = outside.stage.ask("door", Status())
    assert (report.waiting, report.refused, report.strangers) == (2, 1, 0)


def test_majordomo_s_requests_are_not_cut_from_a_queue_that_stands(outside: Outside) -> None:
    outside.say(b"w", b"", WORKER, READY, b"cook")
    said = outside.say(b"c", b"", OLD, b"cook", b"0")
    for number in range(1, 9):
        outside.say(b"c", b"", OLD, b"cook", b"%d" % number)
    answers = []
    while said:
        tag = said[-1][4]
        outside.stage.run(1.0)
        answer, *said = outside.say(b"w", b"", WORKER, ANSWER, tag, b"", b"done")
        answers.append(answer)

    assert len(answers) == 9


def test_rfc_7_an_idle_worker_that_missed_its_heartbeats_is_gone(outside: Outside) -> None:
    for worker in (b"alive", b"frozen", b"busy"):
        outside.say(worker, b"", WORKER, READY, b"busy" if worker == b"busy" else b"cook")
    outside.say(b"c", b"", OLD, b"busy", b"a long one")

    for _ in range(BEATS_MISSED_MAX + 1):
        outside.say(b"alive", b"", WORKER, BEAT)
        outside.hear(BEAT_S)

    assert outside.workers() == ["cook:alive", "busy:busy"]
    assert outside.say(b"frozen", b"", WORKER, BEAT) == [(b"frozen", b"", WORKER, GOODBYE)]


def test_rfc_8_names_that_begin_with_mmi_are_the_broker_s(outside: Outside) -> None:
    assert outside.say(b"w", b"", WORKER, READY, b"mmi.service") == [(b"w", b"", WORKER, GOODBYE)]
    outside.say(b"w2", b"", WORKER, READY, b"cook")

    asked = ((b"mmi.service", b"cook"), (b"mmi.service", b"bake"), (b"mmi.other", b"cook"))
    assert [outside.say(b"c", b"", OLD, *each)[0][-1] for each in asked] == [b"200", b"404", b"501"]


@pytest.mark.parametrize("last", [GOODBYE, READY], ids=["it goes", "it is sent away"])
def test_rfc_7_nothing_is_sent_after_disconnect(outside: Outside, last: bytes) -> None:
    outside.say(b"w", b"", WORKER, READY, b"cook")
    outside.say(b"w", b"", WORKER, last, *([b"cook"] if last == READY else []))
    outside.stage.run(2 * BEAT_S)
    outside.say(b"c", b"", OLD, b"cook", b"tea")
    outside.say(b"w", b"", WORKER, BEAT)
    outside.stage.run(2 * BEAT_S)

    assert outside.stage.ask("door", Heard()) == ()


@pytest.mark.extra
def test_services_that_nobody_offers_or_wants_are_forgotten(outside: Outside) -> None:
    for number in range(1_100):
        outside.say(b"c%d" % number, b"", OLD, b"cook%d" % number, b"tea")
        outside.say(b"c%d" % number)

    assert outside.say(b"c", b"", b"tea") == []
    assert outside.say(b"w", b"READY")[0][-1] == b"tea"


class Kitchen(Actor):
    @on
    def cook(self, message: Cook) -> str:
        raise Refused("closed") if message.dish == "tea" else ValueError("burnt")


@pytest.mark.parametrize("head", [(b"", OLD), (NEW, b"\1")], ids=["0.1", "0.2"])
@pytest.mark.parametrize(
    ("dish", "name", "text"), [("tea", b"Refused", b"closed"), ("toast", b"ActorFailed", b"burnt")]
)
def test_a_client_of_majordomo_hears_what_an_actor_refuses_or_raises(virtual, head, dish, name, text):
    outside = Outside(virtual, workers=[virtual.add("kitchen", Kitchen)])
    virtual.allow_failures(ValueError, "kitchen")

    said = outside.say(b"c", *head, Cook.wire.encode(), msgspec.msgpack.encode([dish])) + outside.hear(1)

    ((*_, error, said_name, said_text),) = said
    assert error == b"!error"
    assert name in said_name
    assert text in said_text


def test_a_client_of_majordomo_hears_the_error_that_a_worker_outside_answers(outside):
    outside.say(b"w", b"", WORKER, READY, b"cook")
    ((_, _, _, _, tag, _, _),) = outside.say(b"c", b"", OLD, b"cook", b"tea")

    ((*head, name, text),) = outside.say(b"w", b"", WORKER, ANSWER, tag, b"", b"!error", b"Closed", b"at night")

    assert head == [b"c", b"", OLD, b"cook", b"!error"]
    assert b"ActorFailed" in name
    assert text.endswith(b"Closed: at night")


class Crash(Message[None]):
    pass


class Mortal(Door):
    @on
    def crash(self, message: Crash) -> None:
        raise RuntimeError("crash")


def restarted(outside):
    outside.stage.tell("door", Crash())
    outside.stage.expect_failure(RuntimeError, "door")
    outside.stage.run(1.0)


@pytest.fixture
def mortal(virtual):
    outside = Outside.__new__(Outside)
    outside.stage = virtual
    virtual.add("door", Mortal)
    return outside


@pytest.mark.parametrize("answer", [(b"done",), (b"",), (b"one", b"", b"two"), (b"!error", b"Burnt", b"no tea")])
@pytest.mark.parametrize(
    ("before", "behind"), [((), ()), ((b"",), (b"",)), ((b"\0\0\0\1", b""), (b"",))], ids=["DEALER", "REQ", "CORRELATE"]
)
def test_the_answer_to_a_job_from_before_a_restart_is_no_request(mortal, before, behind, answer):
    mortal.say(b"w", *before, b"READY")
    tag = mortal.say(b"c", b"tea")[0][1 + len(before)]
    restarted(mortal)
    mortal.say(b"other", b"READY")

    assert mortal.say(b"w", *before, tag, *behind, *answer) == []

    assert {mortal.say(b"c", b"coffee")[0][0] for _ in range(2)} == {b"w", b"other"}, "its place is free again"


def test_the_answer_to_a_job_from_before_a_restart_answers_no_new_job(mortal):
    mortal.say(b"w", b"READY")
    ((_, old, _),) = mortal.say(b"c", b"tea")
    restarted(mortal)
    mortal.say(b"w", b"READY")
    ((_, new, _),) = mortal.say(b"c", b"coffee")

    assert mortal.say(b"w", old, b"tea is done") == []
    assert mortal.say(b"w", new, b"coffee is done") == [(b"c", b"coffee is done")]


@pytest.mark.parametrize("body", [b"MDP is a protocol", b"MDPC03", b"job-1"])
def test_a_plain_request_may_begin_like_a_header(outside, body):
    outside.say(b"w", b"READY")

    assert outside.say(b"c", b"", body)[0][-1] == body


@pytest.mark.parametrize(("notice", "is_other_served"), [((READERS_BEHIND, b"slow"), True), ((READERS_FULL,), False)])
def test_requests_wait_in_their_order_while_their_reader_is_behind(virtual, notice, is_other_served) -> None:
    outside = Outside(virtual)
    outside.say(b"slow", b"first")
    outside.say(PORT_NOTICE, *notice)
    outside.say(b"slow", b"second")

    assert [outside.say(worker, b"READY") for worker in (b"u", b"v", b"w")] == [[], [], []]
    assert bool(outside.say(b"other", b"third")) is is_other_served
    assert outside.hear(10) == []
    assert [body for *_, body in outside.say(PORT_NOTICE, READERS_BEHIND)][:2] == [b"first", b"second"]


@pytest.mark.parametrize("limit", [{"queue": 2}, {"queue_bytes": 8}])
def test_a_reader_that_is_behind_is_refused_beyond_the_limits_of_the_queue(virtual, limit) -> None:
    outside = Outside(virtual, **limit)
    outside.say(PORT_NOTICE, READERS_BEHIND, b"slow")

    first, second, (third,) = [outside.say(b"slow", b"four") for _ in range(3)]

    assert (first, second, third[:2]) == ([], [], (b"slow", b"!error"))
    assert outside.say(b"other", b"four") == []


@pytest.mark.parametrize("body", [(b"tea",), (b"tea", b"milk")])
def test_a_req_worker_may_leave_out_the_empty_frame_behind_the_tag(outside: Outside, body: tuple[bytes, ...]) -> None:
    outside.say(b"w", b"", b"READY")
    ((_, _, tag, _, _),) = outside.say(b"c", b"order")

    assert outside.say(b"w", b"", tag, *body) == [(b"c", *body)]


@pytest.mark.parametrize(
    ("ready", "answer"),
    [
        ((b"READY",), (b"ok", b"tea")),
        ((b"READY",), (b"tea",)),
        ((b"", b"READY"), (b"", b"ok", b"", b"tea")),
        ((b"", WORKER, READY, b"plain"), (b"", WORKER, ANSWER, b"c", b"", b"tea")),
    ],
)
def test_an_answer_without_its_tag_is_named(
    outside: Outside, ready: tuple[bytes, ...], answer: tuple[bytes, ...]
) -> None:
    outside.say(b"w", *ready)
    outside.say(b"c", b"order")

    assert outside.say(b"w", *answer) == []

    (event,) = outside.stage.logged("not_understood")
    assert event["worker"] == "plain:w"
    assert "the tag that came with the request" in event["because"]
