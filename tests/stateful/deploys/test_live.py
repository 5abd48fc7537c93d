"""What forbids a return, and the ways on, with real processes: timers, runs, and an `upgrade`."""

from __future__ import annotations

import shutil
from collections.abc import Iterator

import pytest

from tests.deploys.project import Project, project_with

pytestmark = [pytest.mark.live, pytest.mark.extra]

CODE = """
from dataclasses import dataclass
from zactor import Actor, Message, Workflow, on

@dataclass
class Line:
    count: int

class Put(Message[int]):
    pass

class Go(Message[None]):
    pass

# messages

class Ledger(Actor, durable=True):
    def on_start(self) -> None:
        self.line = Line(0)

    @on
    def put(self, _: Put) -> int:
        self.line = Line(self.line.count + 1)
        # put
        return self.line.count

    # handlers

class Box(Ledger, keyed=True):
    pass

class Trip(Workflow):
    async def run(self, _: Put) -> int:
        line = await self.step(Line, 1)
        # run
        await self.receive(Go)
        return line.count
"""
TOPOLOGY = """name: depot
nodes:
  ledger: {kind: ./depot.py:Ledger}
  boxes: {kind: ./depot.py:Box, shards: 2}
  trips: {kind: ./depot.py:Trip, shards: 1}
"""
TIMER = (
    *("# messages", "class Ring(Message[None]):\n    pass"),
    *("# put", "self.after(3600, Ring())"),
    *("# handlers", "@on\n    def ring(self, _: Ring) -> None:\n        pass"),
)
FIELD = ("    count: int\n", "    count: int\n    unit: str = 'kg'\n")


@pytest.fixture
def project() -> Iterator[Project]:
    with project_with("depot", {"depot.py": CODE, "topology.yaml": TOPOLOGY}) as made:
        made.zactor("up -d")
        yield made


def put(project: Project) -> list[int]:
    return [project.ask(f"{address} Put") for address in ("ledger", "boxes:1", "boxes:2")]


def test_timers_and_runs_of_the_newer_code_are_listed_and_can_be_removed(project: Project) -> None:
    project.edit("depot.py", *TIMER, "# run", "await self.step(abs, 1)")
    project.zactor("up --code")
    put(project)
    project.zactor("workflow start trips:1 Put")

    refusal = project.zactor("up --back", 1).err
    assert [
        word for word in ("of ledger", "boxes:1", "boxes:2", "trips:1", "boxes --remove Ring") if word not in refusal
    ] == []
    assert ("; the earlier code " in refusal, "new code" in refusal) == (True, False)
    assert sorted(each["address"] for each in project.rows("state timers boxes")) == ["boxes:1", "boxes:2"]
    assert "--yes" in project.zactor("state timers boxes --remove Ring", 2).err
    assert "Did you mean" in project.zactor("state timers boxes --remove Rnig --yes").err
    assert "2 timers removed" in project.zactor("state timers boxes --remove Ring --yes").out
    assert "1 timer removed" in project.zactor("state timers ledger --remove Ring --yes").out
    project.zactor("state erase trips:1 --yes")

    project.zactor("up --back")
    assert put(project) == [2, 2, 2]
    for address in ("ledger", "boxes:1"):
        project.zactor(f"replay {address} --recorded-code")


@pytest.mark.parametrize("way", ["running", "down", "reverted"])
def test_a_dropped_field_stays_dropped_until_a_class_has_it_again(project: Project, way: str) -> None:
    project.edit("depot.py", *FIELD)
    project.zactor("up --code")
    put(project)
    project.zactor("workflow start trips:1 Put")
    back = "up -d --back"
    if way == "down":
        project.zactor("down")
    if way == "reverted":
        project.edit("depot.py", *reversed(FIELD))
        back = "up --code"

    places = "2 entities of boxes, 1 run of trips, the state of ledger"
    assert f"Line.unit is stored in {places}" in project.zactor(back, 1).err
    project.zactor(f"{back} --drop-field Line.unit")
    project.write({"depot.py": CODE + "\n# fixed\n"})
    project.zactor("down")
    project.zactor("up -d")
    assert project.ask("boxes:1 Put") == 2
    project.zactor("ask trips:1 Go")
    assert project.zactor("workflow result trips:1").out == "1\n"

    project.edit("depot.py", *FIELD)
    project.zactor("restart --changed")
    project.edit("depot.py", "unit", "measure")
    assert "Line.unit is stored" in project.zactor("up --code", 1).err


@pytest.mark.parametrize("has_consent", [True, False], ids=["a save of today", "a save without its consent"])
def test_the_code_that_ran_starts_a_save_on_a_new_disk_after_a_dropped_field(project: Project, has_consent) -> None:
    project.edit("depot.py", *FIELD)
    project.zactor("up --code")
    put(project)
    project.zactor("workflow start trips:1 Put")
    project.zactor("up --back --drop-field Line.unit")
    project.write({"depot.py": CODE})
    project.zactor("down")
    if not has_consent:
        shutil.rmtree(project.home.folder / "releases")
    project.zactor("save saved")
    shutil.rmtree(project.home.folder)

    project.zactor("restore saved --check", 0 if has_consent else 1)
    project.zactor("restore saved")
    if not has_consent:
        assert "up --drop-field Line.unit" in project.zactor("up -d", 1).err
    project.zactor("up -d" if has_consent else "up -d --drop-field Line.unit")

    assert put(project) == [2, 2, 2]
    project.zactor("ask trips:1 Go")
    assert project.zactor("workflow result trips:1").out == "1\n"


def test_a_restore_names_a_consent_that_was_given_after_its_save(project: Project) -> None:
    project.edit("depot.py", *FIELD)
    project.zactor("up --code")
    put(project)
    project.zactor("save before")
    project.zactor("up --back --drop-field Line.unit")
    project.zactor("save after")
    project.zactor("down")

    assert "an earlier `--drop-field`" not in project.zactor("restore after --yes").err
    assert "an earlier `--drop-field` allows boxes to drop Line.unit" in project.zactor("restore before --yes").err


def test_the_way_back_over_an_upgrade_is_a_save(project: Project) -> None:
    put(project)
    project.zactor("save before")
    project.edit(
        "depot.py", "durable=True", "durable=True, version=2", "# handlers", "def upgrade(self, version): pass"
    )
    project.zactor("up --code")

    assert "restore SAVE" in project.zactor("up --back", 1).err
    for words in ("down", "restore before --yes", "up -d --back"):
        project.zactor(words)
    assert put(project) == [2, 2, 2]


def test_a_save_into_a_stream_takes_the_state_of_a_renamed_durable_actor(project: Project) -> None:
    put(project)
    project.edit("topology.yaml", "ledger: {", "book: {was: ledger, ")
    for words in ("up --code", "save - > save.tar", "down", "restore - --yes < save.tar", "up -d"):
        project.zactor(words)

    assert project.ask("book Put") == 2
