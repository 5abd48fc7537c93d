"""The removal of stored timers. `test_commands.py` has the command `state timers`."""

from __future__ import annotations

import pytest

from zactor import Actor, Message, on
from zactor.stateful.durable.messages import RemoveTimers


class Arm(Message[None]):
    pass


class Ring(Message[None]):
    by: str


class RingAgain(Message[None]):
    pass


class Done(Message[None]):
    error: str = ""


class Rung(Message[list[str]]):
    pass


def fail() -> None:
    raise OSError("away")


class Bell(Actor, durable=True):
    def on_start(self) -> None:
        self.rung: list[str] = []
        self.every(10, Ring(by="declared"))
        self.ended = self.every(11, RingAgain())

    @on
    def arm(self, _message: Arm) -> None:
        self.cancel(self.ended)
        self.after(10, Ring(by="after"))
        self.every(10, Ring(by="every"))
        self.after(12, RingAgain())
        self.step(fail, then=Done, retries=1, pause_s=13)

    @on
    def ring(self, message: Ring) -> None:
        self.rung.append(message.by)

    @on
    def ring_again(self, _message: RingAgain) -> None:
        self.rung.append("again")

    @on
    def done(self, _message: Done) -> None:
        self.rung.append("step")

    @on
    def show(self, _message: Rung) -> list[str]:
        return self.rung


class Bells(Bell, keyed=True):
    pass


@pytest.mark.parametrize(("kind", "address"), [(Bell, "bell"), (Bells, "bell:a")])
def test_a_removal_outlives_a_kill_and_never_takes_the_timer_of_a_step(simulated, kind, address):
    simulated.add("bell", kind, **({"shards": 1} if kind is Bells else {}))
    simulated.ask(address, Arm())
    simulated.run(1)

    assert [simulated.ask(address, RemoveTimers(message=name)) for name in ("StepDue", "Ring")] == [0, 2]
    simulated.kill(address)
    simulated.run(17)

    assert sorted(simulated.ask(address, Rung())) == ["again", "declared", "step"]
