"""Runs and recordings of 0.6.0 replay, although zactor has reworded its errors. A change by the user still differs."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.compatibility.upgraded import Installation
from tests.live.running import eventually
from tests.support.older import ROOT, python_with

pytestmark = [pytest.mark.live, pytest.mark.extra, pytest.mark.platform]

SHOP = """
from zactor import Actor, Failure, Keyed, Message, Ref, Refused, Table, Workflow, Workload, on
from zactor.stateful.workflows.messages import CancelFoundRun

class Do(Message[int]):
    what: str

class Desk(Actor):
    @on
    def do(self, message: Do) -> int:
        if message.what == "misuse":
            self.spawn(Desk, name="No Name")
        raise Refused("closed today")

class Shelf(Actor, durable=True):
    rows: Table[str, bytes]

    @on
    def do(self, message: Do) -> int:
        self.rows["tea"] = bytes(2_000_000)
        return 1

class Cart(Shelf, durable=True, keyed=True):
    pass

class Trip(Workflow):
    async def run(self, message: Do) -> int:
        raise Refused("sold out")

class Tour(Workflow):
    carts: Keyed[Do]
    shelf: Ref[Do]

    async def run(self, message: Do) -> int:
        self.tell(self.shelf, message)  # the shelf parks the message with the text of its error
        return await self.ask(self.carts["k" * 5000], message)  # the invalid key parks the run

class Users(Workload):
    tours: Keyed[Do]
    desk: Ref[Do]
    trips: Keyed[Do]
    shelf: Ref[Do]
    carts: Keyed[Do]

    async def run(self) -> None:
        self.tell(self.tours["a"], Do(what="go"))
        await self.sleep(0.5)
        trip = self.trips["a"]
        asks = [(self.desk, Do(what="buy")), (self.desk, Do(what="misuse"))]  # the misuse ends the simulation
        asks = [(self.shelf, Do(what="put")), (self.carts["a"], Do(what="put")), *asks]
        for target, message in [(trip, Do(what="go")), (trip, CancelFoundRun(started_us=1)), *asks]:
            try:
                await self.ask(target, message)
            except Failure as error:
                self.log.info("got", error=str(error))
"""
TOPOLOGY = """
name: old
nodes:
  desk: {kind: ./shop.py:Desk}
  trips: {kind: ./shop.py:Trip, shards: 1}
  tours: {kind: ./shop.py:Tour, shards: 1, links: {carts: carts, shelf: shelf}}
  shelf: {kind: ./shop.py:Shelf}
  carts: {kind: ./shop.py:Cart, shards: 1}
sim:
  workload: ./shop.py:Users
  links: {desk: desk, trips: trips, tours: tours, shelf: shelf, carts: carts}
  clients: 1
  for: 3s
  heal: 1s
nemesis: [{at: 2s, do: kill, node: desk}]
"""


@pytest.fixture(scope="module")
def recorded(tmp_path_factory):
    folder = tmp_path_factory.mktemp("wording")
    (folder / "shop.py").write_text(SHOP)
    (folder / "old.yaml").write_text(TOPOLOGY)
    older = python_with("0.6.0", tmp_path_factory)
    subprocess.run([older, "-m", "zactor", "sim", "old.yaml", "--seed", "1", "--record=full", "--dir=."], cwd=folder)
    return folder


def zactor(folder, source, *words):
    (folder / "shop.py").write_text(source)
    command = [sys.executable, "-B", "-m", "zactor", *words, "-r", min(folder.rglob("*.rec")).parent]
    return subprocess.run(command, cwd=folder, capture_output=True, text=True)


@pytest.mark.parametrize(
    ("node", "old_words"),
    [
        ("desk", "is no name for a child"),
        ("trips:a", "that was found has been erased"),
        ("shelf", "are kept: split it"),
        ("carts:a", "are kept: split it"),
        ("tours:a", "are allowed: use a hash of it"),
    ],
)
def test_an_error_of_zactor_is_as_recorded(recorded, node, old_words):
    assert old_words in zactor(recorded, SHOP, "logs").stdout

    done = zactor(recorded, SHOP, "replay", node)

    assert (done.returncode, "as recorded" in done.stdout) == (0, True), done


@pytest.mark.parametrize(
    ("node", "old", "new", "shown"),
    [
        ("desk", "closed today", "closed", "closed today"),
        ("desk", "No Name", "Another Name", "is not a valid name"),
        ("desk", 'self.spawn(Desk, name="No Name")', "self.emit(1)", "TypeError"),
        ("trips:a", "sold out", "full", "sold out"),
        ("carts:a", "tea", "milk", "milk"),
    ],
    ids=["the user's text", "a quoted value", "another class", "the text of a run", "a value in a wrapped error"],
)
def test_a_change_by_the_user_differs(recorded, node, old, new, shown):
    done = zactor(recorded, SHOP.replace(old, new), "replay", node)

    assert (done.returncode, shown in done.stdout) == (4, True), done


CATCHER = """
import collections
import numpy
from zactor import Actor, Cron, Keyed, Message, Secret, Workflow

class Begin(Message[None]):
    pass

class Finish(Message[None]):
    pass

def note(text: str) -> str:
    return text

class Catcher(Workflow):
    others: Keyed[Begin]

    async def run(self, message: Begin) -> None:
        class Local(Message[None]):
            pass

        for call in (
            lambda: self.others["k" * 5000],
            lambda: self.others[1.5],
            lambda: self.others["\\ud800"],
            lambda: self.tell(self.ref, 1),
            lambda: self.step(note, "", retries=-1),
            lambda: self.sleep("soon"),
            lambda: self.receive(int),
            lambda: self.continue_as_new(Finish()),
            lambda: self.spawn(Actor),
            lambda: self.emit(self),
            lambda: self.emit("\\ud800"),
            lambda: self.emit(Local()),
            lambda: self.emit(collections.defaultdict(lambda: 1)),
            lambda: self.emit(numpy.array([None])),
            lambda: Cron(5),
            lambda: Cron("*/90 * * * *"),
            lambda: Secret(5),
        ):
            try:
                call()
            except Exception as error:
                self.log.info("caught", text=await self.step(note, str(error)))
        self.log.info("waiting")
        await self.receive(Finish)
        self.log.info("finished")
"""


def test_a_waiting_run_that_gave_the_texts_of_errors_to_steps_finishes(tmp_path_factory):
    topology = "name: catch\nnodes:\n  runs: {kind: ./catcher.py:Catcher, shards: 1, links: {others: runs}}\n"
    with Installation("0.6.0", topology, tmp_path_factory) as installation:
        command = installation.zactor
        (installation.place.folder / "catcher.py").write_text(CATCHER)
        command("up -d mixed.yaml --timeout 60s")
        command("send runs:a Begin")
        eventually(lambda: command("logs --event waiting").out)
        assert len(command("logs --event caught").out.splitlines()) == CATCHER.count("  lambda: ")
        command("down")

        installation.install(ROOT)
        command("up -d mixed.yaml --timeout 60s")
        command("send runs:a Finish")

        eventually(lambda: command("logs --event finished").out)
