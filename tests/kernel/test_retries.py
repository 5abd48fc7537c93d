"""`ask(..., retry=True)`."""

from __future__ import annotations

import pytest

from zactor import Actor, ActorFailed, Failure, Message, Ref, Refused, method, on
from zactor.debug.replays.replay import Replay
from zactor.errors import ActorStopped, AskCancelled, AskTimeout, ConnectionLost, NotBegun, Overloaded, TooLarge
from zactor.kernel.asking.retries import AskRetries
from zactor.message import MESSAGE_SIZE_MAX
from zactor.recording.file import MemoryRecording
from zactor.recording.recorder import Recorder
from zactor.sim.virtual import Virtual
from zactor.testing import Simulated, Stage


class Get(Message[str], idempotent=True):
    what: str = ""


class Change(Message[None]):
    pass


class Go(Message[str]):
    what: str = ""
    retry: bool = True


class Store(Actor):
    @on(interleave=True)
    async def get(self, message: Get) -> str:
        self.log.info("asked")
        if message.what:
            raise Refused("no") if message.what == "refuse" else RuntimeError("poison")
        await self.sleep(0.5)
        return "value"


class Asker(Actor):
    store: Ref[Get]

    @on(shield=False)
    async def go(self, message: Go) -> str:
        try:
            return await self.ask(self.store, Get(what=message.what), 4.0, retry=message.retry)
        except Failure as failure:
            return type(failure).__name__

    @on
    async def change(self, message: Change) -> None:
        await self.ask(self.store, message, retry=True)


@pytest.mark.parametrize(("retry", "result"), [(True, "value"), (False, "ConnectionLost")])
def test_it_outlasts_the_process_of_its_target(simulated: Simulated, retry: bool, result: str) -> None:
    simulated.add("asker", Asker, store=simulated.add("store", Store))
    answer = simulated.start_ask("asker", Go(retry=retry))
    simulated.until(lambda: bool(simulated.logged("asked")))

    simulated.kill("store")

    assert answer.result() == result


class Careless(Asker):
    @on(shield=False)
    async def go(self, message: Go) -> str:
        answer = self.ask(self.store, Get(what="x" * (MESSAGE_SIZE_MAX + 1)), 20.0, retry=True)
        try:
            return await answer if message.what == "await" else "begun"
        except TooLarge:
            return "too large"


@pytest.mark.parametrize(("what", "result", "failures"), [("await", "too large", 0), ("", "begun", 1)])
def test_a_message_that_only_a_later_attempt_finds_unsendable_is_reported(simulated, what, result, failures) -> None:
    simulated.allow_failures(TooLarge, "asker")
    simulated.add("asker", Careless, store="store")
    answer = simulated.start_ask("asker", Go(what=what), timeout_s=30)
    simulated.run(0.1)

    simulated.add("store", Store)

    assert answer.result() == result
    simulated.run(10)
    assert len(simulated.logged("handler_failed")) == failures


def test_it_outlasts_a_failure_by_another_message_and_is_replayed() -> None:
    virtual, tape = Virtual(), MemoryRecording()
    Recorder(virtual.add("p"), tape)
    virtual.processes["p"].kernel.life.add("asker", Asker, links={"store": "store"})
    virtual.add("q").life.add("store", Store)
    virtual.start()
    outside = virtual.outside("q")
    answer = outside.ask(outside.to("asker"), Go())
    virtual.run(seconds=0.1)

    outside.ask(outside.to("store"), Get(what="fail"))

    assert virtual.result(answer) == "value"
    outcome = Replay(tape.read(), "asker").run()
    assert (outcome.difference, outcome.outputs) == (None, 3)


@pytest.mark.parametrize(("what", "result"), [("refuse", "Refused"), ("fail", "ActorFailed")])
def test_what_its_own_handler_raised_is_final(virtual: Stage, what: str, result: str) -> None:
    virtual.allow_failures(RuntimeError, "store")
    virtual.add("asker", Asker, store=virtual.add("store", Store))

    assert virtual.ask("asker", Go(what=what)) == result
    assert len(virtual.logged("asked")) == 1


def test_it_ends_with_the_last_error_within_the_deadline_that_it_inherits(virtual: Stage) -> None:
    virtual.allow_failures("Get", "nobody")
    virtual.add("asker", Asker, store="nobody")

    assert virtual.ask("asker", Go(), timeout_s=1.0) == "ActorStopped"
    virtual.run(10)
    assert virtual.kernel("asker").dead["unknown"] == 8  # after 10, 20, 40, 80, 160, 250 and 250 ms


def test_it_ends_within_its_own_timeout_if_its_caller_would_wait_longer(virtual: Stage) -> None:
    virtual.allow_failures("Get", "nobody")
    virtual.add("asker", Asker, store="nobody")
    began_ns = virtual.now_ns

    assert virtual.ask("asker", Go(), timeout_s=60.0) == "ActorStopped"
    assert 3.7 < (virtual.now_ns - began_ns) / 1e9 <= 4.0


def test_it_ends_when_its_handler_is_cancelled(virtual: Stage) -> None:
    virtual.allow_failures("Get", "nobody")
    virtual.add("asker", Asker, store="nobody")
    answer = virtual.start_ask("asker", Go())
    virtual.run(0.1)
    attempts = virtual.kernel("asker").dead["unknown"]

    virtual.kernel("@test").cancel_ask(answer._wait)

    with pytest.raises(AskCancelled):
        answer.result()
    assert virtual.kernel("asker").dead["unknown"] == attempts


def test_it_is_only_for_idempotent_messages(virtual: Stage) -> None:
    store = virtual.probe("store")

    with pytest.raises(ActorFailed, match=r"Change to be handled twice.*class Change\(.*idempotent=True"):
        virtual.ask(virtual.add("asker", Asker, store=store), Change())
    store.expect_nothing()


class Shelf(Actor):
    @method
    def clear(self) -> None:
        pass


def test_the_fix_for_a_method_is_its_option(virtual: Stage) -> None:
    shelf = virtual.add("shelf", Shelf)

    with pytest.raises(TypeError, match=r"clear to be handled twice.*write: @method\(idempotent=True\)"):
        virtual.ask(shelf, Shelf.clear(), retry=True)


def test_the_pauses_double_up_to_a_limit_and_none_reaches_the_deadline():
    away = ActorStopped("it restarts")
    retries = AskRetries(deadline_ns=10**9)

    assert [retries.failed(away, 0) // 10**6 for _ in range(7)] == [10, 20, 40, 80, 160, 250, 250]
    assert retries.failed(away, 749_999_999) == 250_000_000
    assert retries.failed(away, 750_000_000) is away


def test_the_caller_says_which_errors_are_repeated():
    refused = Refused("no")

    assert AskRetries(None).failed(refused, 0) is refused
    assert AskRetries(None, lambda error: error is refused).failed(refused, 10**18) == 10_000_000


class Collect(Message[list[int]], idempotent=True):
    numbers: list[int]


class Collector(Actor):
    @on
    def collect(self, message: Collect) -> list[int]:
        return message.numbers


def test_a_later_attempt_has_the_message_as_it_was_at_the_call() -> None:
    virtual = Virtual()
    kernel = virtual.add("p")
    virtual.start()
    outside, numbers = virtual.outside("p"), [1]
    answer = outside.ask(Ref("late"), Collect(numbers=numbers), retry=True)
    numbers.append(2)
    virtual.run(0.1)

    kernel.life.spawn(Collector, "late")

    assert virtual.result(answer) == [1]


@pytest.mark.parametrize(("cancel_s", "asked"), [(0.1, 0), (0.3, 1)])
def test_a_cancel_ends_it_between_two_attempts_and_during_a_later_one(cancel_s: float, asked: int) -> None:
    virtual = Virtual()
    kernel = virtual.add("p")
    virtual.start()
    outside = virtual.outside("p")
    answer = outside.ask(Ref("late"), Get(), retry=True)
    virtual.run(0.09)
    kernel.life.spawn(Store, "late")
    virtual.run(cancel_s - 0.09)

    outside.cancel(answer)

    with pytest.raises(AskCancelled):  # `ActorStopped` does not say that no handler had begun
        virtual.result(answer)
    virtual.run(5)
    assert sum(event == "asked" for _, _, event, _ in virtual.logs) == asked


def test_a_later_attempt_has_only_the_time_that_is_left() -> None:
    virtual = Virtual()
    kernel = virtual.add("p")
    virtual.start()
    outside, began_ns = virtual.outside("p"), virtual.now_ns
    answer = outside.ask(Ref("late"), Get(), 0.6, retry=True)
    virtual.run(0.2)
    kernel.life.spawn(Store, "late")

    with pytest.raises(AskTimeout):
        virtual.result(answer)
    assert virtual.now_ns - began_ns == pytest.approx(0.6e9, rel=0.01)


@pytest.mark.parametrize("denial", [ConnectionLost("away", "not sent"), Overloaded("full")], ids=repr)
def test_a_later_attempt_does_not_deny_what_an_earlier_one_may_have_done(denial: Failure) -> None:
    unsent, died = ConnectionLost("away", "not sent"), ConnectionLost("it died")
    for first, result in ((died, died), (unsent, denial)):
        retries = AskRetries(10**9)
        retries.failed(first, 0)
        retries.failed(unsent, 0)

        assert retries.failed(denial, 10**9) is result


@pytest.mark.parametrize(("asked", "error"), [(0, NotBegun), (1, AskCancelled)])
def test_a_cancel_in_a_pause_says_whether_an_attempt_may_have_been_begun(asked: int, error: type[Failure]) -> None:
    virtual = Virtual()
    front = virtual.add("front")
    virtual.add("server").life.add("store", Store)
    virtual.start()
    caller = virtual.outside("front")
    answer = caller.ask(Ref("store"), Get(), 2, retry=True)
    if asked:
        virtual.run(0.2)
    front.peers.lose(front.peers.link_to("store"), "it has died", final=True)
    virtual.run(0.002)

    caller.cancel(answer)
    virtual.run(3)

    assert [event for _, _, event, _ in virtual.logs].count("asked") == asked
    assert isinstance(answer.error, error)
