"""The metrics for alerts, from the kernel to the text that Prometheus reads: failures, durations and lags."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

import pytest

from nodes.kv import KvClient
from tests.support.scrape import scrape, time_all
from zactor import Actor, ActorFailed, Message, Opaque, Refused, Replicated, Stream, method, on
from zactor.kernel.metrics import NAMES_MAX, OTHER, ROUTES_MAX, Measures
from zactor.testing import Simulated, Stage

DURATION = "zactor_handler_duration_seconds"
FAILURES = "zactor_handler_failures_total"


class Quick(Message[int]):
    divisor: int = 1


class Slow(Message[None]):
    how: str = ""


class Many(Message[int]):
    pass


class Lines(Stream[int]):
    pass


class Worker(Actor):
    @on
    def quick(self, message: Quick) -> int:
        if message.divisor < 0:
            raise Refused("no")
        return 6 // message.divisor

    @on(concurrency=2)
    async def slow(self, message: Slow) -> None:
        await self.sleep(2)
        if message.how == "asyncio":
            await asyncio.sleep(0)

    @on(batch=4)
    def many(self, messages: list[Many]) -> list[int]:
        return [1] * len(messages)

    @on(interleave=True)
    async def lines(self, _message: Lines) -> AsyncIterator[int]:
        await self.sleep(1)
        yield 1


def test_each_sort_of_handler_is_timed_by_its_message_type(virtual: Stage) -> None:
    virtual.add("worker", Worker)
    time_all(virtual)

    assert virtual.ask("worker", Quick(divisor=2)) == 3
    assert virtual.ask("worker", Many()) == 1
    assert list(virtual.stream("worker", Lines())) == [1]
    for _ in range(3):  # the third one waits for a place, which is no part of its duration
        virtual.tell("worker", Slow())
    virtual.run(5)
    found = scrape(virtual)

    assert found.by("message", f"{DURATION}_count") == {"Quick": 1, "Many": 1, "Lines": 1, "Slow": 3}
    assert found.by("message", f"{DURATION}_sum") == pytest.approx({"Quick": 0, "Many": 0, "Lines": 1, "Slow": 6})
    buckets = found.by("le", f"{DURATION}_bucket", message="Slow")
    assert (buckets["1.0"], buckets["2.5"], buckets["+Inf"]) == (0, 3, 3)


def test_failures_begin_at_zero_and_a_refusal_is_none(virtual: Stage) -> None:
    virtual.add("worker", Worker)
    time_all(virtual)
    before = scrape(virtual).by("message", FAILURES)

    with pytest.raises(Refused):
        virtual.ask("worker", Quick(divisor=-1))
    with pytest.raises(ActorFailed, match="ZeroDivisionError"):
        virtual.ask("worker", Quick(divisor=0))
    with pytest.raises(ActorFailed, match="DirectAwait"):
        virtual.ask("worker", Slow(how="asyncio"))
    virtual.ask("worker", Quick())
    found = scrape(virtual)

    assert before == {"Quick": 0, "Slow": 0, "Many": 0, "Lines": 0}
    assert found.by("message", FAILURES) == before | {"Quick": 1, "Slow": 1}
    assert found.by("message", f"{DURATION}_count") == {"Quick": 3, "Slow": 1}  # once each, also after a restart


def test_a_child_that_starts_later_counts_for_its_node(virtual: Stage) -> None:
    class Boss(Actor):
        @on
        async def slow(self, _message: Slow) -> None:
            await self.ask(self.spawn(Worker), Quick())

    virtual.add("boss", Boss)
    time_all(virtual)
    virtual.ask("boss", Slow())

    assert scrape(virtual).by("message", f"{DURATION}_count", node="boss") == {"Slow": 1, "Quick": 1}


def test_without_metrics_no_handler_is_timed(virtual: Stage) -> None:
    virtual.add("worker", Worker)
    virtual.ask("worker", Quick())

    assert scrape(virtual).by("message", f"{DURATION}_count") == {}


def test_labels_are_bounded() -> None:
    measures = Measures()
    for number in range(ROUTES_MAX + 7):
        measures.count_failure(f"M{number}")
        measures.observe_duration(f"M{number}", 0.1)
        measures.count_request(f"node/M{number}", 200)
    measures.count_request("", 404)
    about: dict[str, dict[str, object]] = measures.about()  # type: ignore[assignment]

    assert (len(about["failures"]), len(about["durations"])) == (NAMES_MAX + 1, NAMES_MAX + 1)
    assert len(about["requests"]) == ROUTES_MAX + 1
    assert about["requests"][OTHER] == {"200": 7, "404": 1}


class Writer(Actor):
    store: Replicated

    @on
    async def slow(self, _message: Slow) -> None:
        await KvClient(self, self.store).put(b"key", b"value")


@pytest.mark.parametrize("kind", ["raft.peer", "paxos.peer"])
def test_the_leader_says_how_far_a_peer_is_behind(simulated: Simulated, kind: str) -> None:
    peers = [f"kv/{number}" for number in range(3)]
    for name in peers:
        simulated.add(name, kind, machine="kv.store", peers=[each for each in peers if each != name])
    simulated.add("writer", Writer, store=peers)
    time_all(simulated)
    simulated.ask("writer", Slow())
    simulated.run(0.1)
    level = scrape(simulated).by("copy", "zactor_copy_behind_entries")

    away, other = level
    simulated.kill(away, stay=True)
    simulated.ask("writer", Slow())  # a session and a put
    simulated.run(0.1)

    assert level == {away: 0, other: 0}
    assert scrape(simulated).by("copy", "zactor_copy_behind_entries") == {away: 2, other: 0}


def test_a_known_label_still_counts_when_the_labels_are_used_up() -> None:
    measures = Measures()
    for number in (*range(NAMES_MAX + 1), 0):
        measures.count_failure(f"M{number}")
        measures.observe_duration(f"M{number}", 0.0001)
    about: dict[str, dict[str, object]] = measures.about()  # type: ignore[assignment]

    assert (about["failures"]["M0"], about["failures"][OTHER]) == (2, 1)
    assert about["durations"]["M0"]["buckets"][0] == 2  # a bucket includes its bound


class Adder(Actor):
    @method
    def add(self, amount: int) -> int:
        return amount


class Odd(Actor):
    @on(batch=4)
    def many(self, messages: list[Many]) -> list[int]:
        return [1 for _ in range(len(messages)) if messages.pop()]

    @on
    def other(self, message: Opaque) -> Opaque:
        return message


def test_methods_in_a_burst_emptied_batches_and_unknown_messages_are_timed_once(virtual: Stage) -> None:
    virtual.add("odd", Odd)
    virtual.add("adder", Adder)
    time_all(virtual)
    time_all(virtual)  # with each further address book

    for number in range(5):
        virtual.tell("adder", Adder.add(number))
    for message in (Many(), Quick(), Slow()):
        virtual.tell("odd", message)
    virtual.settle()

    assert scrape(virtual).by("message", f"{DURATION}_count") == {"add": 5, "Many": 1, "Opaque": 2}


def test_a_failed_hook_counts_under_its_own_name(virtual: Stage) -> None:
    class Sloppy(Worker):
        def on_turn_end(self) -> None:
            if not virtual.logged("handler_failed"):
                raise LookupError

    virtual.allow_failures(LookupError, "worker")
    virtual.add("worker", Sloppy)
    virtual.tell("worker", Quick())
    virtual.settle()

    assert scrape(virtual).by("message", FAILURES) == {"on_turn_end": 1}
