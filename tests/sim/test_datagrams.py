"""Datagrams in a simulation: they take the ways of the network, and are lost where connections wait."""

from __future__ import annotations

from typing import Any

import pytest

from zactor import Actor, Message, Refused, on
from zactor.context import datagrams
from zactor.testing import Simulated


class Call(Message[None]):
    address: str
    text: str


class Heard(Message[tuple[str, ...]]):
    """All that came so far."""


class Ham(Actor):
    """Hears, and says what it is told to."""

    at: str = "udp://127.0.0.1:*"

    async def on_start(self) -> None:
        self.heard: list[str] = []
        self.address = await self.udp.listen(self.at)
        self.then(self.udp.recv(), self._hear)

    def _hear(self, heard: Any, error: Exception | None) -> None:
        assert error is None
        self.heard += [each.content.decode() for each in datagrams(heard) if not each.is_sent]
        self.then(self.udp.recv(), self._hear)

    @on
    def call_out(self, message: Call) -> None:
        self.udp.send([(message.address, message.text.encode())])

    @on
    def all_heard(self, message: Heard) -> tuple[str, ...]:
        return tuple(self.heard)


@pytest.fixture
def stage(simulated: Simulated) -> Simulated:
    simulated.add("one", Ham)
    simulated.add("two", Ham, at="udp://127.0.0.1:99")
    simulated.settle()
    return simulated


def test_they_arrive(stage: Simulated) -> None:
    stage.tell("one", Call(address="127.0.0.1:99", text="hello"))
    stage.run(1.0)

    assert stage.actor("two").address == "udp://127.0.0.1:99"
    assert stage.ask("two", Heard()) == ("hello",)


def test_they_are_lost_in_a_partition_and_where_nobody_is(stage: Simulated) -> None:
    stage.sim.network.shut("one", "two")
    stage.tell("one", Call(address="127.0.0.1:99", text="lost"))
    stage.run(1.0)
    stage.sim.network.open("one", "two")
    stage.tell("one", Call(address="127.0.0.1:98", text="to nobody"))
    stage.run(1.0)

    assert stage.ask("two", Heard()) == ()


def test_an_address_belongs_to_one_as_long_as_it_lives(stage: Simulated) -> None:
    stage.add("three", Ham, at="udp://127.0.0.1:99")
    stage.run(1.0)
    assert stage.logged("handler_failed", "three")[0]["error"].startswith(f"three: {Refused.__name__}")

    stage.kill("two", stay=True)
    stage.run(20.0)
    stage.tell("one", Call(address="127.0.0.1:99", text="hello"))
    stage.run(1.0)

    assert stage.ask("three", Heard()) == ("hello",)
