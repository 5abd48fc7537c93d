"""`sys.exit` fails only its actor; calls of every form have stand-ins, and replay without running."""

from __future__ import annotations

import asyncio
import linecache
import re
import sys
from typing import Any

import pytest

from tests.support.core_alone import HAS_PLATFORM
from zactor import Actor, ActorFailed, Message, Ref, on
from zactor.debug.replays.replay import Replay
from zactor.recording.file import Mapped, read
from zactor.recording.recorder import Recorder
from zactor.sim.virtual import Virtual


class Run(Message[Any]):
    code: str


class Exit(Message[None]):
    pass


async def fetch(url: str, *more: str, timeout: int = 5, **headers: str) -> str:
    raise AssertionError("only its stand-in runs")


class Lab(Actor):
    @on
    async def run(self, message: Run) -> Any:
        if message.code == "direct":
            await asyncio.sleep(1)
        return await eval(message.code, globals() | {"self": self})

    @on
    def exit(self, message: Exit) -> None:
        sys.exit(0)


class Kept(Actor, durable=HAS_PLATFORM):
    @on
    def exit(self, message: Exit) -> None:
        self.was_here = True
        sys.exit(0)


def asked(tmp_path: Any, message: Message[Any], kind: type[Actor] = Lab) -> Any:
    """Return the answer or the failure, after a check that it replays."""
    virtual = Virtual()
    kernel = virtual.add("p")
    kernel.life.add("lab", kind)
    recorder = Recorder(kernel, Mapped(tmp_path / "p.rec", 0))
    virtual.add("q")
    virtual.stand_ins[fetch] = lambda url, *more, **named: f"{url} {more} {named}"
    virtual.start()
    try:
        found = virtual.result(virtual.outside("q").ask(Ref("lab"), message))
    except ActorFailed as failure:
        found = str(failure)
    virtual.run()
    recorder.close()
    outcome = Replay(read(tmp_path / "p.rec"), "lab").run()
    assert (outcome.difference, outcome.outputs > 0) == (None, True)
    assert (kernel.cells["lab"].state, hasattr(kernel.cells["lab"].actor, "was_here")) == ("ready", False)
    return found


@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize(
    ("code", "answer"),
    [
        ("self.call(fetch('u'))", "u () {}"),
        ("self.call(fetch('u', 'v', timeout=1, key='k'))", "u ('v',) {'timeout': 1, 'key': 'k'}"),
        ("self.call(fetch, 'u', timeout=1)", "u () {'timeout': 1}"),
        ("self.call(lambda: fetch(url='u'))", "u () {}"),
        ("self.in_thread(fetch('u'))", "u () {}"),
        ("self.in_thread(int, '11', base=2)", 3),
        ("self.in_thread(sys.exit, 0)", "lab: SystemExit: 0"),
        ("self.sleep(sys.exit(4))", "lab: SystemExit: 4"),
    ],
)
def test_each_form_of_a_call_gives_its_result_and_replays(tmp_path, code, answer):
    assert asked(tmp_path, Run(code=code)) == answer


@pytest.mark.parametrize("kind", [Lab, Kept])
def test_sys_exit_in_a_handler_fails_the_actor(tmp_path, kind):
    assert asked(tmp_path, Exit(), kind) == "lab: SystemExit: 0"


def test_a_direct_await_shows_its_line_also_without_a_loop(tmp_path):
    found = re.search(r"In test_libraries\.py:(\d+) write: await self\.call\(", asked(tmp_path, Run(code="direct")))

    assert "await asyncio.sleep(1)" in linecache.getline(__file__, int(found[1]))
