"""Two versions of zactor in one topology greet each other: they speak what both know, or say why they cannot."""

from __future__ import annotations

from typing import Any

import pytest

from nodes.hello.actor import Greeter
from nodes.hello.messages import Greet
from zactor.errors import ConnectionLost
from zactor.kernel.connections.link import PeerLink
from zactor.kernel.formats.wire import Hello
from zactor.kernel.scheduler import Kernel
from zactor.sim.virtual import Virtual


class Later(Hello, array_like=True, frozen=True):
    """A greeting as a later version may say it: with more at its end."""

    features: tuple[str, ...] = ("compression",)


def speaks(kernel: Kernel, protocols: tuple[int, int]) -> None:
    """Have a kernel be of another version."""
    kernel.peers.us.protocols = protocols


def greeted(near: tuple[int, int], far: tuple[int, int]) -> tuple[Any, Kernel, Kernel]:
    """Two kernels that speak these versions. The function that comes first asks from one to the other."""
    virtual = Virtual()
    front, back = virtual.add("front"), virtual.add("back")
    speaks(front, near)
    speaks(back, far)
    back.life.add("greeter", Greeter)
    virtual.start()
    outside = virtual.outside("front")
    return (lambda: virtual.result(outside.ask(outside.to("greeter"), Greet(name="you")))), front, back


@pytest.mark.parametrize(
    ("near", "far", "spoken"), [((2, 2), (2, 3), 2), ((2, 3), (2, 3), 3), ((3, 5), (2, 4), 4), ((2, 9), (2, 2), 2)]
)
def test_two_versions_speak_the_highest_that_both_know(
    monkeypatch: pytest.MonkeyPatch, near: tuple[int, int], far: tuple[int, int], spoken: int
) -> None:
    monkeypatch.setattr("zactor.kernel.connections.link.Hello", Later)
    ask, front, back = greeted(near, far)

    assert ask() == "Hello, you!"
    assert front.peers.links["back"].protocol == back.peers.links["front"].protocol == spoken
    assert front.peers.rejections == back.peers.rejections == {}


@pytest.mark.parametrize(
    ("near", "far", "advice"),
    [((8, 9), (6, 7), "speaks versions 8 to 9: upgrade zactor in the process"), ((3, 5), (6, 7), "or stop everything")],
)
def test_versions_that_know_no_common_one_say_so(near: tuple[int, int], far: tuple[int, int], advice: str) -> None:
    ask, _, _ = greeted(near, far)

    with pytest.raises(ConnectionLost, match=advice):
        ask()


def test_processes_are_replaced_one_by_one_by_those_of_a_later_version_and_back() -> None:
    virtual = Virtual()
    virtual.add("front")
    virtual.add("back").life.add("greeter", Greeter)
    virtual.start()
    virtual.run()
    for process, protocols in (
        ("back", (7, 8)),
        ("front", (7, 8)),
        ("back", (8, 9)),
        ("back", (7, 8)),
        ("front", (7, 7)),
    ):
        virtual.kill(process)
        kernel = virtual.restart(process)
        speaks(kernel, protocols)
        if process == "back":
            kernel.life.add("greeter", Greeter)
        virtual.start()
        virtual.run()
        outside = virtual.outside("front")
        assert virtual.result(outside.ask(outside.to("greeter"), Greet(name="you"))) == "Hello, you!"
    link: PeerLink = virtual.processes["front"].kernel.peers.links["back"]
    assert link.protocol == 7
