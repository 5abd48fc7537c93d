"""Who has much in flight: asks for others who wait, answers that call a function, and askers who have gone."""

from __future__ import annotations

from functools import partial
from typing import Any

import pytest

from tests.kernel.balance import assert_all_balanced
from tests.kernel.basics import Work
from zactor.actor import Actor, on
from zactor.context import Later
from zactor.debug.replays.replay import Replay
from zactor.errors import ActorFailed, Failure, Refused
from zactor.kernel.scheduler import Kernel
from zactor.message import Envelope, Message, Opaque, Ref
from zactor.recording.file import MemoryRecording
from zactor.recording.recorder import Recorder
from zactor.sim.virtual import Virtual


class Look(Message[str], idempotent=True):
    name: str


class Want(Message[str]):
    """Ask for something."""

    name: str


class Worker(Actor):
    def on_start(self) -> None:
        self.envelopes: list[Envelope] = []

    @on
    async def work(self, message: Work | Look, envelope: Envelope) -> str:
        self.envelopes.append(envelope)
        if message.name == "no":
            raise Refused("not that")
        await self.sleep(0.1)
        return f"did {message.name}"


class Between(Actor):
    """Has every request done, and waits for none of them."""

    worker: Ref[Opaque]

    def on_start(self) -> None:
        self.seen: list[Opaque] = []
        self.answers: list[Opaque] = []
        self.given_up: list[int] = []
        self.asked: list[int] = []

    @on
    def request(self, message: Opaque, envelope: Envelope) -> Later[Opaque]:
        self.seen.append(message)
        self.asked.append(envelope.id)
        later: Later[Opaque] = self.later()
        self.then(self.ask(self.worker, message, later=later), partial(self._done, later))
        return later

    def _done(self, later: Later[Opaque], answer: Opaque | None, error: Exception | None) -> None:
        if answer is None:
            assert isinstance(error, Failure)
            later.fail(error)
            return
        self.answers.append(answer)
        if bytes(answer.body).endswith(b"bomb"):
            raise ValueError("it went off")
        later.reply(answer)

    def on_given_up(self, message_id: int) -> None:
        self.given_up.append(message_id)


class Wanting(Actor):
    between: Ref[Work]

    @on
    async def want(self, message: Want) -> str:
        return await self.ask(self.between, Work(name=message.name))


class Town:
    """An asker, one between, and a worker, each in its process; the one between is recorded."""

    def __init__(self) -> None:
        self.virtual = Virtual()
        self.virtual.add("worker").life.add("worker", Worker)
        self.virtual.add("between").life.add("between", Between, links={"worker": "worker"})
        self.virtual.add("wanting").life.add("wanting", Wanting, links={"between": "between"})
        self._sink = MemoryRecording()
        Recorder(self.kernel("between"), self._sink)
        self.virtual.start()
        self.virtual.run()
        self.outside = self.virtual.outside("wanting")

    def kernel(self, name: str) -> Kernel:
        return self.virtual.processes[name].kernel

    def actor(self, name: str) -> Any:
        return self.kernel(name).cells[name].actor

    def ask(self, message: Message[str]) -> str:
        answer: str = self.virtual.result(self.outside.ask(self.outside.to("between"), message))
        return answer

    def end(self) -> None:
        """Nothing is lost, and the one between does the same again."""
        self.virtual.run()
        assert_all_balanced(self.virtual)
        assert Replay(self._sink.read(), "between").run().difference is None


@pytest.fixture
def town() -> Town:
    return Town()


def test_an_answer_calls_a_function_while_others_are_handled(town: Town) -> None:
    asks = [town.outside.ask(town.outside.to("between"), Work(name=str(number))) for number in range(3)]

    assert [town.virtual.result(ask) for ask in asks] == ["did 0", "did 1", "did 2"]
    town.end()


def test_a_refusal_is_an_error_for_the_function(town: Town) -> None:
    with pytest.raises(Refused, match="not that"):
        town.ask(Work(name="no"))
    town.end()


def test_it_is_done_for_who_waits(town: Town) -> None:
    town.ask(Work(name="x"))

    (envelope,) = town.actor("worker").envelopes
    assert envelope.cause == town.actor("between").asked[0]


def test_what_may_be_done_twice_says_so_undecoded(town: Town) -> None:
    town.ask(Work(name="x"))
    town.ask(Look(name="x"))

    assert [message.is_idempotent for message in town.actor("between").seen] == [False, True]
    town.end()


def test_an_answer_tells_how_busy_its_actor_is(town: Town) -> None:
    for _ in range(3):
        town.ask(Work(name="x"))

    loads = [answer.load for answer in town.actor("between").answers]
    assert [load.handled for load in loads] == [2, 4, 6]  # each message, and the end of its sleep
    town.end()


def test_a_function_that_fails_fails_as_a_handler(town: Town) -> None:
    with pytest.raises(ActorFailed, match="it went off"):
        town.ask(Work(name="bomb"))
    town.virtual.run(seconds=1.0)

    assert town.ask(Work(name="x")) == "did x"
    town.end()


@pytest.mark.parametrize("dies", ["an actor", "a process"])
def test_who_holds_a_later_hears_that_nobody_waits_for_it_any_more(town: Town, dies: str) -> None:
    town.outside.ask(town.outside.to("wanting"), Want(name="x"))
    town.virtual.run(seconds=0.02)
    if dies == "an actor":
        town.kernel("wanting").life.stop("wanting")
    else:
        town.virtual.kill("wanting")
    town.virtual.run(seconds=5.0)

    between = town.actor("between")
    assert len(between.asked) == 1
    assert between.given_up == between.asked
