"""A test scripts a schedule on a simulated stage: `hold`, `held`, `deliver`, `lose`, `release` and `until_timer`."""

from __future__ import annotations

from collections.abc import AsyncIterator

import pytest

from zactor import (
    Actor,
    AskTimeout,
    Bulk,
    ConnectionLost,
    Down,
    Message,
    Ref,
    Refused,
    Stream,
    Topic,
    method,
    on,
)
from zactor.sim import holding
from zactor.sim.world import Knobs
from zactor.testing import HeldMessage, Simulated

pytestmark = pytest.mark.costly


class Colour(Message[None]):
    number: int


class Red(Colour):
    pass


class Blue(Colour):
    pass


class Crate(Message[None]):
    content: Bulk


class Halve(Message[int]):
    number: int


class Countdown(Stream[int]):
    start: int


class Echo(Message[None]):
    pass


class Chime(Message[None]):
    pass


class Toll(Message[None]):
    pass


class Collector(Actor):
    def on_start(self) -> None:
        self.got = []

    @on
    def colour(self, message: Red | Blue) -> None:
        self.got.append(message.number)

    @on
    def crate(self, message: Crate) -> None:
        self.got.append(len(message.content))

    @on
    def halve(self, message: Halve) -> int:
        if message.number % 2:
            raise Refused("odd")
        return message.number // 2

    @on(interleave=True)
    async def countdown(self, message: Countdown) -> AsyncIterator[int]:
        for number in range(message.start, 0, -1):
            yield number


class Scribe(Actor):
    """Passes a message on when it is durable."""

    reader: Ref[Red]

    @on
    async def red(self, message: Red) -> None:
        await self.disk.replace("last", b"%d" % message.number)
        self.tell(self.reader, message)


class EarlyBird(Actor):
    reader: Ref[Red]

    def on_start(self) -> None:
        self.tell(self.reader, Red(number=1))

    @method
    def double(self, number: int) -> int:
        return 2 * number


class Crier(Actor):
    news: Topic[Red]

    @on
    def red(self, message: Red) -> None:
        self.publish(self.news, message)


class Belfry(Actor):
    reader: Ref[Red]

    def on_start(self) -> None:
        self.every(1.0, Chime())
        self.after(2.5, Toll())
        self.watch(self.reader)

    @on
    def ring(self, message: Chime | Down) -> None:
        pass

    @on
    async def toll(self, message: Toll) -> None:
        await self.disk.replace("tolled", b"yes")
        self.tell(self.reader, Red(number=1))


@pytest.fixture
def sender(simulated: Simulated):
    simulated.add("sink", Collector)
    return simulated.probe("sender")


def send(simulated, sender, *messages):
    """Send messages in one frame, and let them arrive."""
    for message in messages:
        sender.tell("sink", message)
    simulated.settle()


def got(simulated):
    return simulated.actor("sink").got


def numbers(held):
    return [each.message.number for each in held]


# --- hold, held, deliver and release
def test_the_messages_of_one_frame_are_delivered_one_by_one(simulated: Simulated, sender):
    simulated.hold(sender, "sink")
    send(simulated, sender, Red(number=1), Red(number=2), Blue(number=3))

    assert numbers(simulated.held()) == [1, 2, 3]
    assert got(simulated) == []
    assert simulated.deliver() == HeldMessage("sender", "sink", Red(number=1))
    assert got(simulated) == [1]
    assert numbers(simulated.held()) == [2, 3]


def test_a_hold_before_the_start_gets_the_messages_of_on_start(simulated: Simulated, sender):
    simulated.add("bird", EarlyBird, reader="sink")
    simulated.hold("bird", "sink")

    assert simulated.deliver().message == Red(number=1)


def test_a_base_class_and_a_method_select_their_messages(simulated: Simulated, sender):
    simulated.add("bird", EarlyBird, reader="sink")
    simulated.hold("*", ["bird", "sink"], Colour, EarlyBird.double)
    simulated.tell("bird", EarlyBird.double(2))

    assert simulated.deliver("*", "sink").message == Red(number=1)
    assert simulated.deliver("*", "bird").message == EarlyBird.double(2)


def test_no_message_overtakes_a_held_one(simulated: Simulated, sender):
    simulated.hold(sender, "sink", Blue)
    send(simulated, sender, Red(number=1), Blue(number=2), Red(number=3))
    send(simulated, sender, Red(number=4), Blue(number=5))
    assert got(simulated) == [1]
    assert numbers(simulated.held(sender, "sink", Red)) == [3, 4]

    simulated.deliver(sender, "sink")

    assert got(simulated) == [1, 2, 3, 4]


def test_to_deliver_a_class_delivers_what_is_before_it(simulated: Simulated, sender):
    simulated.hold()
    send(simulated, sender, Red(number=1), Blue(number=2), Red(number=3))

    assert simulated.deliver(sender, "sink", Blue).message == Blue(number=2)
    assert got(simulated) == [1, 2]


def test_actors_of_one_process_share_the_order_of_their_path(simulated: Simulated):
    sender = simulated.probe("sender")
    simulated.add("first", Collector, process="both")
    simulated.add("sink", Collector, process="both")
    simulated.hold(sender, "first")

    sender.tell("first", Red(number=1))
    send(simulated, sender, Red(number=2))

    assert got(simulated) == []
    assert numbers(simulated.held(sender, "both")) == [1, 2]


def test_other_paths_and_lanes_go_on(simulated: Simulated, sender):
    other = simulated.probe("other")
    simulated.hold(sender, "sink", Red)

    send(simulated, sender, Red(number=1), Crate(content=b"ab"))
    send(simulated, other, Red(number=3))

    assert got(simulated) == [2, 3]


@pytest.mark.parametrize("size", [10, 9 << 20])
def test_bulk_is_held_with_its_content(simulated: Simulated, sender, size):
    simulated.hold(sender, "sink", Crate)
    send(simulated, sender, Crate(content=b"a" * size), Crate(content=b"bb"))

    assert [bytes(each.message.content[:2]) for each in simulated.held()] == [b"aa", b"bb"]
    simulated.release()
    simulated.settle()
    assert got(simulated) == [size, 2]


def test_the_last_hold_or_release_decides(simulated: Simulated, sender):
    other = simulated.probe("other")
    simulated.hold()
    simulated.release([sender, other], "sink")
    simulated.hold(other, "*", Red)

    send(simulated, sender, Red(number=1))
    send(simulated, other, Blue(number=2), Red(number=3))
    assert got(simulated) == [1, 2]

    simulated.hold()
    send(simulated, sender, Red(number=4))
    assert numbers(simulated.held()) == [3, 4]


def test_a_long_hold_is_not_noticed_and_heal_ends_it(simulated: Simulated, sender):
    simulated.hold()
    for number in range(200):  # more frames than a window has
        send(simulated, sender, Red(number=number))
    simulated.run(60.0)

    simulated.heal()
    send(simulated, sender, Red(number=200))

    assert got(simulated) == list(range(201))
    assert simulated.logged("peer_lost") == []


@pytest.mark.parametrize("latency_ns", [50_000, 15_000_000])  # the new handshake ends before the sync, or after it
def test_deliver_waits_for_the_message_and_for_what_the_receiver_does(latency_ns):
    with Simulated(1, knobs=Knobs(latency_ns=latency_ns)) as stage:
        stage.add("sink", Collector)
        stage.add("scribe", Scribe, reader="sink")
        stage.hold()

        stage.tell("scribe", Red(number=1))
        stage.tell("scribe", Red(number=2))
        stage.deliver("@test", "scribe")
        stage.lose("scribe", "sink")

        stage.deliver("@test", "scribe")

        assert stage.held() == [HeldMessage("scribe", "sink", Red(number=2))]


def test_a_hold_that_means_no_message_changes_no_trace():
    def trace(*, holds):
        with Simulated(3) as stage:
            stage.add("sink", Collector)
            stage.settle()
            if holds:
                stage.hold("*", "*", Echo)
            assert stage.ask("sink", Halve(number=4)) == 2
            stage.run(3.0)
            return stage.trace

    assert trace(holds=True) == trace(holds=False)


def test_published_messages_are_held(simulated: Simulated, sender):
    simulated.add("crier", Crier)
    simulated.subscribe("sink", "crier.news")
    simulated.settle()
    simulated.hold("crier", "sink")

    simulated.ask("crier", Red(number=1))

    assert simulated.deliver() == HeldMessage("crier", "sink", Red(number=1))
    assert got(simulated) == [1]


def test_a_message_for_a_probe_is_decoded(simulated: Simulated, sender):
    simulated.hold("*", sender)
    simulated.tell(sender, Red(number=1))

    assert simulated.deliver() == HeldMessage("@test", "sender", Red(number=1))
    assert sender.expect(Red).number == 1


# --- asks
def test_answers_and_refusals_are_held_by_the_class_of_their_ask(simulated: Simulated, sender):
    simulated.hold("sink", sender, Halve)
    even = sender.start_ask("sink", Halve(number=4))
    odd = sender.start_ask("sink", Halve(number=5))

    assert simulated.deliver() == HeldMessage("sink", "sender", Halve(number=4), is_answer=True, answer=2)
    assert (even.done, odd.done) == (True, False)
    assert isinstance(simulated.deliver().answer, Refused)
    assert odd.done


def test_an_ask_runs_out_while_its_answer_is_held_for_a_later_client(simulated: Simulated, sender):
    simulated.hold("sink", "*")
    client = simulated.client("@late")
    simulated.settle()

    with pytest.raises(AskTimeout):
        client.ask("sink", Halve(number=4), timeout_s=1.0)
    assert [each.answer for each in simulated.held("sink", client)] == [2]


def test_an_ask_that_arrives_late_has_its_whole_time(simulated: Simulated, sender):
    simulated.hold(sender, "sink")
    sender.start_ask("sink", Red(number=1), timeout_s=0.1)
    simulated.run(0.5)

    simulated.deliver()

    assert got(simulated) == [1]


def test_a_stream_is_held(simulated: Simulated, sender):
    simulated.hold("sink", sender, Countdown)
    items = sender.stream("sink", Countdown(start=3))
    simulated.run(1.0)

    assert {each.message for each in simulated.held()} == {Countdown(start=3)}
    simulated.release()
    assert list(items) == [3, 2, 1]


@pytest.mark.platform
def test_the_calls_of_entities_are_held_by_their_node(simulated: Simulated):
    class Purse(Actor, durable=True, keyed=True):
        coins: int = 0

        @on
        def halve(self, message: Halve) -> int:
            self.coins += message.number // 2
            return self.coins

    purses = simulated.add("purses", Purse)
    simulated.ask(purses["ada"], Halve(number=2))
    simulated.hold("*", "purses", Halve)
    answers = [simulated.start_ask(purses["ada"], Halve(number=number)) for number in (4, 6)]

    assert simulated.deliver().message == Halve(number=4)
    assert answers[0].result() == 3
    assert not answers[1].done
    simulated.release()
    assert answers[1].result() == 6


# --- loss
def test_a_lost_message_takes_its_connection_and_all_on_it(simulated: Simulated, sender):
    other = simulated.probe("other")
    sender.watch("sink")
    simulated.hold()
    answer = sender.start_ask("sink", Halve(number=2))
    simulated.deliver()
    send(simulated, sender, Red(number=3), Red(number=4))
    send(simulated, other, Red(number=5))

    assert numbers(simulated.lose(sender, "sink")) == [2, 3, 4]

    with pytest.raises(ConnectionLost):
        answer.result()
    sender.expect(Down)
    send(simulated, sender, Red(number=6))
    assert numbers(simulated.held()) == [5, 6]
    assert "never gets Red(number=3) from sender" in simulated.story(whole=True)


def test_no_message_of_the_connection_arrives_after_a_lost_one(simulated: Simulated, sender):
    simulated.hold(sender, "sink", Red)
    send(simulated, sender, Red(number=1))
    simulated.pause("sink")
    send(simulated, sender, Blue(number=2))  # it waits in the socket of the paused process

    simulated.lose()
    simulated.resume("sink")
    simulated.settle()
    send(simulated, sender, Blue(number=3))

    assert got(simulated) == [3]


def test_a_message_that_is_sent_after_a_loss_takes_the_new_connection(simulated: Simulated, sender):
    simulated.hold()
    sender.tell("sink", Red(number=1))
    simulated.lose()

    sender.tell("sink", Red(number=2))
    simulated.deliver()

    assert got(simulated) == [2]


def test_an_answer_to_the_test_is_lost(simulated: Simulated, sender):
    simulated.hold("sink", "@test")
    answer = simulated.start_ask("sink", Halve(number=2))

    simulated.lose()

    with pytest.raises(ConnectionLost):
        answer.result()
    simulated.release()
    assert simulated.ask("sink", Halve(number=4)) == 2


@pytest.mark.parametrize("end", ["sender", "sink"])
def test_held_messages_end_with_either_process_and_the_hold_stays(simulated: Simulated, sender, end):
    simulated.hold(sender, "sink")
    send(simulated, sender, Red(number=1))

    simulated.kill(end)
    simulated.settle()
    send(simulated, sender, Red(number=2))

    assert numbers(simulated.held()) == [2]


def test_a_paused_process_gets_released_messages_when_it_goes_on(simulated: Simulated, sender):
    simulated.hold()
    send(simulated, sender, Red(number=1))
    simulated.pause("sink")
    send(simulated, sender, Red(number=2))

    with pytest.raises(ValueError, match="sink is paused"):
        simulated.deliver()
    simulated.release()
    simulated.run(0.5)
    assert got(simulated) == []
    simulated.resume("sink")
    simulated.settle()
    assert got(simulated) == [1, 2]


# --- timers
def test_until_timer_stops_after_the_handler_of_the_next_timer(simulated: Simulated, sender):
    simulated.add("belfry", Belfry, reader="sink")
    simulated.settle()

    assert simulated.until_timer("belfry") == Chime()
    first_ns = simulated.now_ns
    simulated.until_timer("belfry", Chime)
    assert simulated.now_ns - first_ns == pytest.approx(1e9, abs=1e8)
    assert got(simulated) == []
    assert simulated.until_timer("belfry", Toll) == Toll()
    assert got(simulated) == [1]


def test_a_notice_and_the_timer_of_another_actor_are_not_awaited(simulated: Simulated, sender):
    simulated.add("belfry", Belfry, reader="sink")
    simulated.settle()
    simulated.kill("sink")

    assert simulated.until_timer("belfry") == Chime()
    with pytest.raises(AssertionError, match="sender has no timer: 5 s have passed"):
        simulated.until_timer(sender, within=5.0)


# --- mistakes
def test_a_message_that_does_not_come_is_named_beside_those_that_are_held(simulated: Simulated, sender):
    with pytest.raises(AssertionError, match=r"call hold\(\.\.\.\) before"):
        simulated.deliver()
    simulated.hold()
    send(simulated, sender, Red(number=1), Red(number=2))

    with pytest.raises(
        AssertionError, match=r"3 s, but .* no Blue from sender to sink; currently held: 2 Red from sender"
    ):
        simulated.lose(sender, "sink", Blue)


@pytest.mark.parametrize(
    ("arguments", "error", "text"),
    [
        (("sender", "snk"), ValueError, "no node 'snk'. Did you mean 'sink'"),
        (("sink", "sink"), ValueError, "sender and receiver share a process"),
        (("sender", "sink:ada"), ValueError, "select its whole node, sink"),
        ((Red,), TypeError, "a source and a target before the class Red"),
        (("sender", "sink", Red(number=1)), TypeError, "message classes; found Red"),
        (("sender", "sink", "other"), TypeError, "message classes; found 'other'"),
    ],
)
def test_wrong_arguments_are_refused(simulated: Simulated, sender, arguments, error, text):
    with pytest.raises(error, match=text):
        simulated.hold(*arguments)


def test_a_hold_has_a_limit(simulated: Simulated, sender, monkeypatch):
    monkeypatch.setattr(holding, "WAITING_MAX", 3)
    simulated.hold()

    with pytest.raises(AssertionError, match="more than 3 messages are held from sender to sink"):
        send(simulated, sender, *[Red(number=1)] * 4)
