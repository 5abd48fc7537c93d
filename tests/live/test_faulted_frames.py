"""Which frames a fault drops or delays, in which order they come, and when a loss is noticed. No socket is opened."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from types import SimpleNamespace
from typing import Any

import pytest

from zactor.live.faults import ProcessFault, ProcessFaults


class Process:
    """A process with faults, whose timers the test fires. `passed` has the frames that left or arrived."""

    def __init__(self, *faults: ProcessFault) -> None:
        self.passed: list[str] = []
        self.mended: list[str] = []
        self.timers: list[Callable[[], None]] = []
        self.has_room = True
        self.logged: list[tuple[str, str]] = []
        peers = SimpleNamespace(mend=lambda process, _because: self.mended.append(process))
        self._world: Any = SimpleNamespace(
            kernel=SimpleNamespace(process="p", peers=peers, receive=self._receive, disconnected=None),
            sockets=SimpleNamespace(send=self._send, arrived_bytes=lambda _source: 7),
            hooks=SimpleNamespace(),
            loop=SimpleNamespace(call_later=lambda _seconds, *call: self.timers.append(partial(*call))),
            disk=None,
            log=lambda _level, _node, event, fields: self.logged.append((event, fields["fault"])),
        )
        self.faults = ProcessFaults(self._world)
        self.faults.use(faults, "a test")

    def _send(self, _to: str, _lane: int, frame: bytes, _blobs: object) -> bool:
        if self.has_room:
            self.passed.append(frame.decode())
        return self.has_room

    def _receive(self, _source: str, frame: bytes, _blobs: object) -> bool:
        self.passed.append(frame.decode())
        return True

    def send(self, to: str, text: str) -> None:
        assert self._world.send(to, 0, text.encode(), [])

    def exchange(self, *others: str) -> None:
        for other in others:
            self.send(other, f"to {other}")
            self._world.sockets.receive(f"{other}#1#mail#token", f"from {other}".encode(), [])


@pytest.mark.parametrize(
    ("fault", "passed", "loser"),
    [
        (ProcessFault(1, "cut", ("a",)), ["to b", "from b"], "a"),
        (ProcessFault(1, "cut", ("a",), all_but=True), ["to a", "from a"], "b"),
        (ProcessFault(1, "cut", ("a",), out=False), ["to a", "to b", "from b"], "a"),
        (ProcessFault(1, "cut", ("a",), into=False), ["from a", "to b", "from b"], "a"),
    ],
)
def test_a_cut_drops_its_own_frames_and_their_loss_is_noticed_once_at_its_end(fault, passed, loser: str) -> None:
    process = Process(fault)
    process.exchange("a", "b")
    process.faults.use((fault, ProcessFault(2, "skew")), "another fault")
    assert (process.passed, process.mended) == (passed, [])

    for _ in range(2):
        process.faults.use((), "it is over")

    assert process.mended == [loser]


def test_slowed_frames_keep_their_order_through_a_full_socket_and_the_end_of_the_fault() -> None:
    process = Process(ProcessFault(1, "slow", ("a",), by_ns=1))
    process.send("a", "first")
    process.send("a", "second")
    process.faults.use((), "it is over")
    process.send("a", "third")
    process.has_room = False
    process.timers.pop()()
    process.has_room = True

    while process.timers:
        process.timers.pop()()
    process.send("a", "fourth")

    assert (process.passed, process.mended) == (["first", "second", "third", "fourth"], [])
    assert process._world.send == process._world.sockets.send, "without faults, frames take the short way"


def test_slowed_frames_of_a_closed_connection_never_leave() -> None:
    process = Process(ProcessFault(1, "slow", ("a",), by_ns=1))
    process.send("a", "old")
    process.faults.forget("a")
    process.send("a", "new")

    for timer in process.timers:
        timer()

    assert process.passed == ["new"]


@pytest.mark.parametrize("do", ["cut", "slow"])
@pytest.mark.parametrize(("into", "expected"), [(True, [None, 7]), (False, [7, 7])])
def test_the_bytes_of_frames_that_a_fault_holds_back_are_no_sign_of_life(do: Any, into: bool, expected: object) -> None:
    hooks = Process(ProcessFault(1, do, ("a",), into=into, by_ns=1))._world.hooks

    assert [hooks.arrived_bytes(f"{process}#1#mail#t") for process in "ab"] == expected


def test_each_fault_is_logged_in_words_once_at_its_start_and_once_at_its_end() -> None:
    ways = [{}, {"into": False}, {"out": False}]
    faults = [ProcessFault(1, do, ("a",), by_ns=10**9, **way) for do in ("cut", "slow") for way in ways]
    process = Process(*faults)
    process.faults.use((*faults[1:], ProcessFault(2, "skew", by_ns=-(10**9))), "a change")
    texts = ["cut off from a", "sends nothing to a", "receives nothing from a"]
    texts += ["slowed by 1s to and from a", "slowed by 1s to a", "slowed by 1s from a"]
    assert process.logged[:6] == [("fault_begun", text) for text in texts]
    assert process.logged[6:] == [("fault_ended", texts[0]), ("fault_begun", "skewed by -1s")]
