"""Recordings of version 0.6.0 replay, although zactor has reworded its errors. A change by the user still differs."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.support.older import python_with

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

class Users(Workload):
    desk: Ref[Do]
    trips: Keyed[Do]
    shelf: Ref[Do]
    carts: Keyed[Do]

    async def run(self) -> None:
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
  shelf: {kind: ./shop.py:Shelf}
  carts: {kind: ./shop.py:Cart, shards: 1}
sim:
  workload: ./shop.py:Users
  links: {desk: desk, trips: trips, shelf: shelf, carts: carts}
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
    ],
)
def test_an_error_that_zactor_has_reworded_is_as_recorded(recorded, node, old_words):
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
