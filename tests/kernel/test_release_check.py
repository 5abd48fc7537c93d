"""A process whose protocol does not tell its release is asked for it, and refused before any mail if it is too old."""

from __future__ import annotations

from typing import Any

import pytest

from nodes.hello.actor import Greeter
from nodes.hello.messages import Greet
from zactor.errors import ConnectionLost
from zactor.kernel.formats.wire import UNCHECKED_PROTOCOL
from zactor.sim.virtual import Virtual

TWO_WAYS = r"runs zactor 0\.8\.0, .* Either upgrade everything to 0\.9\.0 first, .* or stop everything first"


def world(asker: str, other: str, version: str, monkeypatch: pytest.MonkeyPatch) -> tuple[Virtual, Any]:
    """Return a world in which the process `other` has an earlier release, and an actor of `asker` to ask with."""
    virtual = Virtual()
    virtual.add("back").life.add("greeter", Greeter)
    virtual.add(asker)
    kernel = virtual.processes[other].kernel
    kernel.peers.us.protocols = (3, UNCHECKED_PROTOCOL)
    inspect = type(kernel).inspect

    def named(self: Any, rights: Any = None) -> Any:
        return inspect(self, rights) | ({"version": version} if self is kernel else {})

    monkeypatch.setattr(type(kernel), "inspect", named)
    virtual.start()
    return virtual, virtual.outside(asker)


PAIRS = pytest.mark.parametrize(
    ("asker", "other"), [("front", "front"), ("front", "back"), ("@client", "@client"), ("@client", "back")]
)


@PAIRS
def test_a_process_of_the_previous_release_loses_no_message(asker: str, other: str, monkeypatch) -> None:
    virtual, outside = world(asker, other, "0.9.0", monkeypatch)

    waits = [outside.ask(outside.to("greeter"), Greet(name=str(number))) for number in range(300)]

    assert [virtual.result(wait) for wait in waits] == [f"Hello, {number}!" for number in range(300)]
    assert [each.kernel.peers.rejections for each in virtual.processes.values()] == [{}, {}]


@PAIRS
def test_an_earlier_process_is_refused_with_the_two_ways_and_no_handler_runs(asker, other, monkeypatch) -> None:
    virtual, outside = world(asker, other, "0.8.0", monkeypatch)

    outside.say("greeter", Greet(name="told"))
    with pytest.raises(ConnectionLost):
        virtual.result(outside.ask(outside.to("greeter"), Greet(name="first")))
    virtual.run(10)
    with pytest.raises(ConnectionLost, match=TWO_WAYS):
        virtual.result(outside.ask(outside.to("greeter"), Greet(name="second")))

    assert virtual.processes["back"].kernel.cells["greeter"].came == 0
