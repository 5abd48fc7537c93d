"""Under writes, zactor is upgraded from 0.8.0 node by node, and taken back. Models keep their set fields throughout."""

import json
import urllib.request

import pytest

from tests.compatibility.upgraded import Installation
from tests.support.older import ROOT
from tests.support.ports import free_port

pytestmark = [pytest.mark.live, pytest.mark.extra, pytest.mark.platform]

TOPOLOGY = """
name: mixed
nodes:
  back: {kind: ./app.py:Back}
  relay: {kind: ./app.py:Relay, shards: 1, links: {back: back}}
  flow: {kind: ./app.py:Flow, shards: 1}
  front: {kind: ./app.py:Front, links: {relay: relay, back: back}}
  api:
    kind: gateway.http
    links: {nodes: [front, flow, back]}
    settings: {listen: "127.0.0.1:PORT", expose: [front.Put, flow.Put, back.Keep]}
"""

APP = """
from collections import Counter
from enum import Enum, auto
from typing import Any
from pydantic import BaseModel, computed_field
from zactor import Actor, Failure, Keyed, Message, Ref, Table, Unhandled, Workflow, method, on

class Verdict(Enum):
    APPROVED = auto()
    DENIED = auto()

class Line(BaseModel):
    verdict: Verdict
    comment: str = ""

class Total(BaseModel):
    lines: list[Line]
    cents: int = 500

    @computed_field
    def euros(self) -> float:
        return self.cents / 100

class Put(Message[str]):
    line: Line
    total: Total
    way: str = ""
    loose: Any = None

class Keep(Message[None]):
    lines: list[Line]

class Go(Message[None]):
    pass

def by(way, message):
    return Put(line=message.line, total=message.total, way=way, loose=Verdict.DENIED)

def judged(message):
    given = [each.model_dump(exclude_unset=True) for each in (message.line, *message.total.lines)]
    is_whole = given == [{"verdict": Verdict.DENIED}] * 2 and message.total.model_fields_set == {"lines"}
    return message.way if is_whole and message.loose is Verdict.DENIED else f"{message} {given}"

class Back(Actor, durable=True):
    def on_start(self) -> None:
        self.seen = Counter()
        self.rows = Table()
        self.first = None
        self.lines = []

    @on
    def take(self, message: Put) -> str:
        self.first = self.first or by("attribute", message)
        self.rows.setdefault(0, by("row", message))
        self.seen.update(map(judged, (message, self.first, self.rows[0])))
        return ""

    @on
    def keep(self, message: Keep) -> None:
        self.lines = message.lines

    @method
    def look(self) -> dict[str, int]:
        return dict(self.seen)

    @method
    def omitted(self) -> int:
        return sum("comment" not in each.model_fields_set for each in self.lines)

class Relay(Actor, durable=True, keyed=True):
    back: Ref[Back]

    @on
    def take(self, message: Put) -> str:
        self.tell(self.back, message)
        self.emit(message)
        if message.way == "outbox":
            self.after(3, by("timer", message))
        return ""

class Flow(Workflow):
    async def run(self, message: Put) -> str:
        message = await self.step(by, "run", message)
        await self.receive(Go)
        return judged(message)

class Front(Actor):
    back: Ref[Back]
    relay: Keyed[Relay]

    def on_start(self) -> None:
        self.given = None
        self.after(0, Front.write())

    @on
    def take(self, message: Put) -> str:
        self.given = message
        return ""

    @method
    async def write(self) -> None:
        for target, way in ((self.relay["1"], "outbox"), (self.back, "message")) if self.given else ():
            try:
                await self.ask(target, by(way, self.given), timeout_s=1)
            except Unhandled as problem:
                self.tell(self.back, by(str(problem), self.given))
            except Failure:  # the node restarts
                pass
        self.after(0.03, Front.write())
"""

LINE = {"verdict": 2}
PUT = {"line": LINE, "total": {"lines": [LINE]}}
WAYS = {"message", "outbox", "timer", "attribute", "row"}
NODES = ("relay", "front", "back", "api", "flow")
LOOKS_MAX = 50


def post(port: int, route: str, body: object) -> None:
    headers = {"Content-Type": "application/json"}
    request = urllib.request.Request(f"http://127.0.0.1:{port}/v1/{route}", json.dumps(body).encode(), headers)
    urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=60).close()


def more_writes(installation: Installation, port: int) -> dict[str, int]:
    """Give the writer a caller's models, wait until more have come by each way, and return how many have come."""
    post(port, "front/Put", PUT)
    first = json.loads(installation.zactor("ask back look --json").out)
    for _ in range(LOOKS_MAX):
        seen = json.loads(installation.zactor("ask back look --json").out)
        assert seen.keys() <= WAYS
        if all(seen.get(way, 0) > first.get(way, 0) for way in WAYS):
            return seen
    raise AssertionError(f"the writes have stopped at {first}")


@pytest.mark.timeout(600)
def test_no_value_changes_on_the_way_up_and_back(tmp_path_factory: pytest.TempPathFactory) -> None:
    port = free_port()
    with Installation("0.8.0", TOPOLOGY.replace("PORT", str(port)), tmp_path_factory) as installation:
        (installation.place.folder / "app.py").write_text(APP)
        installation.zactor("up -d mixed.yaml")
        more_writes(installation, port)

        for run, code in enumerate((ROOT, installation.older)):
            installation.zactor(f"send flow:{run} Put line='{json.dumps(LINE)}' total='{json.dumps(PUT['total'])}'")
            installation.install(code)
            for node in ("front", "back", "relay:1") if code is ROOT else ():
                installation.zactor(f"replay {node}")
            for node in NODES:
                installation.zactor(f"restart {node}")
                print(node, more_writes(installation, port))
            installation.zactor(f"send flow:{run} Go")
            assert json.loads(installation.zactor(f"ask flow:{run} GetResult --json").out) == "run"


@pytest.mark.timeout(600)
def test_a_state_that_only_its_notes_make_too_large_for_0_8_is_refused_there_and_stays_whole(
    tmp_path_factory: pytest.TempPathFactory,
) -> None:
    port = free_port()
    with Installation("0.8.0", TOPOLOGY.replace("PORT", str(port)), tmp_path_factory) as installation:
        (installation.place.folder / "app.py").write_text(APP)
        installation.install(ROOT)
        installation.zactor("up -d mixed.yaml")
        post(port, "back/Keep", {"lines": [LINE] * 700})

        installation.install(installation.older)
        assert "all attributes together may have 65,536" in installation.zactor("restart back", fails=True).err

        installation.install(ROOT)
        installation.zactor("restart back")
        assert installation.zactor("ask back omitted").out == "700\n"
