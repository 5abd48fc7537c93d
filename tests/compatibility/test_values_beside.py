"""Under writes, zactor is upgraded from 0.7.0 node by node, and then the user's classes change. No value changes."""

import json

import pytest

from tests.compatibility.upgraded import Installation
from tests.support.older import ROOT

pytestmark = [pytest.mark.live, pytest.mark.extra, pytest.mark.platform]

TOPOLOGY = """
name: mixed
nodes:
  back: {kind: ./app.py:Back}
  relay: {kind: ./app.py:Relay, shards: 1, links: {back: back}}
  flow: {kind: ./app.py:Flow, shards: 1, links: {back: back}}
  front: {kind: ./app.py:Front, links: {relay: relay, back: back}}
"""

APP = """
from collections import Counter
from dataclasses import dataclass
from enum import Enum, auto
from typing import Any, Generic, NamedTuple, TypeVar
from pydantic import BaseModel
from zactor import Actor, Failure, Keyed, Message, Ref, Unhandled, Workflow, field, method, on

T = TypeVar("T")

class Verdict(Enum):
    APPROVED = auto()
    DENIED = auto()

class Transfer(NamedTuple):
    payer: str; payee: str

class Case(BaseModel):
    verdict: Verdict
    transfer: Transfer

@dataclass
class Line:
    cents: int = 0

@dataclass
class Page(Generic[T]):
    items: list[T]

class Put(Message[list[Verdict]]):
    way: str
    case: Case
    page: Page[Line]
    loose: Any

def put(way):
    case = Case(verdict=Verdict.DENIED, transfer=Transfer(payer="ada", payee="bob"))
    return Put(way=way, case=case, page=Page([Line(500)]), loose=Verdict.DENIED)

class Back(Actor, durable=True):
    def on_start(self) -> None:
        self.seen = Counter()

    @on
    def take(self, message: Put) -> list[Verdict]:
        self.seen[message.way if message == put(message.way) else repr(message)] += 1
        return [Verdict.DENIED]

    @method
    def look(self) -> dict[str, int]:
        return dict(self.seen)

class Relay(Actor, durable=True, keyed=True):
    back: Ref[Back]

    @on
    def take(self, message: Put) -> list[Verdict]:
        self.tell(self.back, message)
        self.emit(message.case)
        if message.way == "outbox":
            self.after(3, put("timer"))
        return [Verdict.DENIED]

class Begin(Message[str]):
    pass

class Go(Message[None]):
    pass

def name_of(verdict):
    return verdict.name

class Flow(Workflow):
    back: Ref[Back]

    async def run(self, message: Begin) -> str:
        (verdict,) = await self.ask(self.back, put("message"))
        name = await self.step(name_of, verdict)
        await self.receive(Go)
        return f"{name} {verdict.name}"

class Front(Actor):
    back: Ref[Back]
    relay: Keyed[Relay]

    def on_start(self) -> None:
        self.after(0, Front.write())

    @method
    async def write(self) -> None:
        for target, way in ((self.relay["1"], "outbox"), (self.back, "message")):
            try:
                if (answer := await self.ask(target, put(way), timeout_s=1)) != [Verdict.DENIED]:
                    self.tell(self.back, put(repr(answer)))
            except Unhandled as problem:
                self.tell(self.back, put(str(problem)))
            except Failure:  # the node restarts
                pass
        self.after(0.03, Front.write())
"""

CHANGED = (
    APP.replace("(Enum):", "(Enum):\n    PENDING = auto()")
    .replace("payer: str; payee: str", "payee: str; payer: str")
    .replace("cents: int = 0", 'amount: int = field(was="cents", default=0)')
)
WAYS = {"message", "outbox", "timer"}
LOOKS_MAX = 50


def more_writes(installation: Installation) -> dict[str, int]:
    """Wait until more values have come by each way, and return how many have come."""
    first = json.loads(installation.zactor("ask back look --json").out)
    for _ in range(LOOKS_MAX):
        seen = json.loads(installation.zactor("ask back look --json").out)
        assert seen.keys() <= WAYS
        if all(seen.get(way, 0) > first.get(way, 0) for way in WAYS):
            return seen
    raise AssertionError(f"the writes have stopped at {first}")


@pytest.mark.timeout(600)
def test_no_value_changes_in_messages_timers_and_outboxes(tmp_path_factory: pytest.TempPathFactory) -> None:
    with Installation("0.7.0", TOPOLOGY, tmp_path_factory) as installation:
        source = installation.place.folder / "app.py"
        source.write_text(APP)
        installation.zactor("up -d mixed.yaml")
        installation.zactor("send flow:1 Begin")
        more_writes(installation)
        installation.install(ROOT)
        for node in ("front", "back", "relay:1", "flow:1"):
            installation.zactor(f"replay {node}")

        for code in (APP, CHANGED):
            source.write_text(code)
            for node in ("relay", "back", "front", "flow"):
                said = installation.zactor(f"restart {node}").err
                assert ("may be sent as PENDING" in said) == (code is CHANGED and node in ("relay", "back")), said
                print(node, more_writes(installation))
        installation.zactor("send flow:1 Go")
        assert "DENIED DENIED" in installation.zactor("ask flow:1 GetResult").out
