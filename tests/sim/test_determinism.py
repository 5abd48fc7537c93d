"""What actors reach for past their door is found in their source."""

from __future__ import annotations

import inspect
import random
import subprocess
import sys
import threading
import time
from datetime import date, datetime
from pathlib import Path
from time import monotonic as now
from typing import Any

import pytest

from tests.sim.stage import Register, topology
from zactor.actor import Actor
from zactor.sim.guards.determinism import escapes_in, escapes_of
from zactor.topology.plugins import registry
from zactor.topology.read import load

CONFIGS = Path(__file__).parents[2] / "configs"


class Aliased(Actor):
    def on_start(self) -> None:
        now()  # time.monotonic


class Inherits(Aliased):
    pass


class Local(Actor):
    def on_start(self) -> None:
        import uuid as ids
        from os import urandom

        ids.uuid4()  # uuid.uuid4
        urandom(8)  # os.urandom


class Dates(Actor):
    def on_start(self) -> None:
        self.today = date.today()  # datetime.date.today
        self.watch_now = datetime.now  # datetime.datetime.now


class Processes(Actor):
    def on_start(self) -> None:
        subprocess.run(["true"])  # subprocess.run
        threading.Timer(1.0, print)  # threading.Timer
        Path("file").read_text()  # pathlib.Path.read_text


class Helped(Actor):
    def on_start(self) -> None:
        self.helper = Helper()


class Helper:
    def __init__(self) -> None:
        self.sorted = sorted([1, 2], key=lambda _: random.random())  # random.random


class Decent(Actor):
    """What looks like an escape, and is none."""

    written: datetime

    async def on_start(self) -> None:
        time = self.now_ns
        time()
        stream: random.Random = random.Random(1)
        stream.random()
        await self.in_thread(now)
        await self.in_thread(slow, 1)
        datetime.fromtimestamp(1)


def slow(seconds: int) -> None:
    time.sleep(seconds)


@pytest.mark.parametrize("kind", [Aliased, Inherits, Local, Dates, Processes, Helped, Decent, Register])
def test_each_is_found_in_its_line(kind: type[Actor]) -> None:
    owners: list[Any] = [kind, *kind.__bases__, *([Helper] if kind is Helped else [])]
    marked: dict[int, str] = {}
    for owner in owners:
        if owner in (Actor, Register):
            continue
        lines, first = inspect.getsourcelines(owner)
        for number, line in enumerate(lines, first):
            if "  # " in line:
                marked[number] = line.partition("  # ")[2].strip()

    found = {each.line: each.message.partition(":")[0] for each in escapes_in(kind)}

    if kind is Register:
        dates = {"datetime.datetime.now", "datetime.date.today"}
        assert set(found.values()) == {"time.time", "random.random", "uuid.uuid4", "open"} | dates
    else:
        assert found == marked


def test_it_says_where_and_what_to_use_instead() -> None:
    (found,) = escapes_in(Aliased)

    assert str(found) == (
        f"{__file__}:{found.line}:9: Aliased.on_start: time.monotonic: an actor cannot use it in a simulation;"
        " use self.now_ns() and self.sleep(...)\n    now()  # time.monotonic\n    ^"
    )


def test_a_workload_is_looked_at_too() -> None:
    places = [(each.path, each.line) for each in escapes_of(topology())]

    assert len(places) == 6
    assert places == sorted(places, key=lambda place: place[1])


@pytest.mark.costly
@pytest.mark.extra(but_every=4)
@pytest.mark.parametrize(
    "file", sorted([*CONFIGS.glob("*.yaml"), *CONFIGS.glob("trials/*.yaml")]), ids=lambda file: file.stem
)
@pytest.mark.platform
def test_what_ships_reaches_for_nothing(file: Path) -> None:
    assert escapes_of(load(file)) == []


def test_all_folders_of_a_project_are_looked_at(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "path", list(sys.path))
    texts = {
        "clockwork/__init__.py": "",
        "clockwork/hands.py": "import time\ndef turn(): return time.time()\n",
        "clockwork/tower/__init__.py": "",
        "clockwork/tower/bell.py": """\
from zactor import Actor
from ..hands import turn
class Bell(Actor):
    def on_start(self): turn()
""",
    }
    for name, text in texts.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)

    found = escapes_in(registry.find("./clockwork/tower/bell.py:Bell", tmp_path))

    assert [(Path(each.file).name, each.line) for each in found] == [("hands.py", 2)]
