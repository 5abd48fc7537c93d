"""Under writes, zactor is upgraded from 0.9.0 node by node, and taken back. An earlier release is refused."""

import json
import urllib.request

import pytest

from tests.compatibility.upgraded import Installation
from tests.support.older import ROOT
from tests.support.ports import free_port

pytestmark = [pytest.mark.live, pytest.mark.costly, pytest.mark.platform]

TOPOLOGY = """
name: mixed
nodes:
  back: {kind: ./app.py:Back}
  relay: {kind: ./app.py:Relay, shards: 1, copies: 3, links: {back: back}}
  flow: {kind: ./app.py:Flow, shards: 1}
  front: {kind: ./app.py:Front, links: {relay: relay, back: back}}
  kv: {kind: raft.peer, replicas: 3, links: {peers: kv}, settings: {machine: kv.store}}
  api:
    kind: gateway.http
    links: {nodes: [front]}
    settings: {listen: "127.0.0.1:PORT", expose: [front.Put]}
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

    @on
    def take(self, message: Put) -> str:
        self.first = self.first or by("attribute", message)
        self.rows.setdefault(0, by("row", message))
        self.seen.update(map(judged, (message, self.first, self.rows[0])))
        return ""

    @method
    def look(self) -> dict[str, int]:
        return dict(self.seen)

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
NODES = ("relay/0", "kv/0", "front", "back", "relay/1", "kv/1", "api", "flow", "relay/2", "kv/2")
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
    with Installation("0.9.0", TOPOLOGY.replace("PORT", str(port)), tmp_path_factory) as installation:
        (installation.place.folder / "app.py").write_text(APP)
        installation.zactor("up -d mixed.yaml")
        more_writes(installation, port)

        keys = []
        for run, code in enumerate((ROOT, installation.older)):
            installation.zactor(f"send flow:{run} Put line='{json.dumps(LINE)}' total='{json.dumps(PUT['total'])}'")
            installation.install(code)
            for node in ("front", "back", "relay:1") if code is ROOT else ():
                installation.zactor(f"replay {node}")
            for node in NODES:
                installation.zactor(f"restart {node}")
                print(node, more_writes(installation, port))
                keys.append(f"key{len(keys)}")
                client = (ROOT, installation.older)[len(keys) % 2]
                installation.zactor(f"kv put {keys[-1]} value --timeout 60s", client)
            installation.zactor(f"send flow:{run} Go")
            assert json.loads(installation.zactor(f"ask flow:{run} GetResult --json").out) == "run"

        assert [installation.zactor(f"kv get {key}").out for key in keys] == ["value\n"] * len(keys)
        assert installation.zactor("logs --level error").out == ""
        # A frame for a process that has just ended may reach its successor, which refuses it.
        refused = installation.zactor("logs --event frame_refused").out.splitlines()
        assert [line for line in refused if "not introduced" not in line and "old session" not in line] == []


GREETER = "name: mixed\nnodes:\n  greeter: {kind: hello.greeter}\n  other: {kind: hello.greeter}\n"


def names_both_ways(text: str) -> bool:
    return "upgrade everything to 0.9.0 first" in text and "or stop everything first" in " ".join(text.split())


def test_a_launcher_a_node_and_a_client_of_0_8_are_refused(tmp_path_factory: pytest.TempPathFactory) -> None:
    with Installation("0.8.0", GREETER, tmp_path_factory) as installation:
        zactor, older = installation.zactor, installation.older
        zactor("up -d mixed.yaml")
        installation.install(ROOT)
        assert names_both_ways(zactor("stop greeter", fails=True).err)
        zactor("down")
        installation.install(older)
        zactor("up -d mixed.yaml")  # the launcher of a second run writes no file that names its version
        installation.install(ROOT)

        assert names_both_ways(zactor("ask greeter Greet name=Ada", fails=True).err)
        assert names_both_ways(zactor("restart greeter", fails=True).err)
        assert zactor("ask greeter Greet name=Ada", older).out == "Hello, Ada!\n"
        assert names_both_ways(zactor("restart greeter", older, fails=True).err)  # the new process refuses its launcher

        zactor("down")
        zactor("up -d mixed.yaml")

        assert zactor("ask greeter Greet name=Ada").out == "Hello, Ada!\n"
        assert names_both_ways(zactor("ask greeter Greet name=Ada", older, fails=True).err)
