"""A checkout under `libraries` counts as installed, and a package's clocks are virtual however it keeps them."""

import importlib
import pickle
import sys
import time
import uuid

import pytest

from zactor.cli.main import run
from zactor.sim.guards.effects import EffectGuard, effects_refused
from zactor.sim.guards.escapes import SimulationEscape, guarded
from zactor.sim.heap import WALL_NS

CHECKOUT = """\
import pathlib, random, time

def roll():
    sides = int((pathlib.Path(__file__).parent / "sides.txt").read_text())
    return f"{random.randrange(sides)} at {time.time()}"
"""

APP = """\
from dice import cup
from zactor import *

class Table(Actor):
    @method
    def roll(self) -> str:
        return cup.roll()

class Player(Workload):
    table: Ref[Table]

    async def run(self) -> None:
        self.bad_answer(await self.ask(self.table, Table.roll()))
"""

PACKAGE = """\
import dataclasses, functools, time, timeit, uuid

PARTIAL = functools.partial(time.time)
BY_NAME = {"wall": time.time}
IN_ORDER = [time.monotonic]

@dataclasses.dataclass
class Letter:
    id: uuid.UUID = dataclasses.field(default_factory=uuid.uuid4)

class Cache:
    def __init__(self, timer=time.monotonic):
        self.timer = timer

GLOBAL_CACHE = Cache()

def value_of(expression):
    return eval(expression)
"""


@pytest.fixture
def write(tmp_path, monkeypatch):
    (tmp_path / "dice").mkdir()
    (tmp_path / "dice/__init__.py").write_text("")
    (tmp_path / "dice/cup.py").write_text(CHECKOUT)
    (tmp_path / "dice/sides.txt").write_text("1000000")
    (tmp_path / "rolling.py").write_text(APP)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.chdir(tmp_path)

    def write(libraries):
        (tmp_path / "app.yaml").write_text(
            "name: app\nnodes: {table: {kind: ./rolling.py:Table}}\nnemesis: [{at: 9s, do: kill, node: table}]\n"
            f"sim: {{workload: ./rolling.py:Player, libraries: [{libraries}]}}\n"
        )

    yield write
    for name in ("dice", "dice.cup", "rolling"):
        sys.modules.pop(name, None)


@pytest.mark.parametrize("name", ["dice", "dice.cup"])
def test_a_listed_checkout_gets_virtual_values_and_the_same_in_a_replay(write, capsys, tmp_path, name):
    (tmp_path / "dice/cup.py").write_text(CHECKOUT if name == "dice" else CHECKOUT.replace("int((", "9 or (("))
    write(name)

    assert run(["sim", "app.yaml", "--seed", "1"]) == 3
    assert f" at {str(WALL_NS)[:8]}" in capsys.readouterr().out
    assert run(["replay", "table", "-r", ".zactor/app/sim/seed-1"]) == 0
    assert run(["check", "app.yaml", "--determinism"]) == 0


@pytest.mark.costly
def test_the_workers_of_a_campaign_know_the_libraries(write, capfd):
    write("dice")

    assert run(["sim", "app.yaml", "--seeds", "2", "-j", "2"]) == 3
    assert f" at {str(WALL_NS)[:8]}" in capfd.readouterr().out


def test_the_escape_of_a_checkout_that_is_not_listed_names_the_key(write, capsys, tmp_path):
    (tmp_path / "dice/cup.py").write_text("import random\nroll = lambda: str(random.random())")
    write("")

    assert run(["sim", "app.yaml", "--seed", "1"]) == 3
    assert "If dice is a library, list it under `libraries`" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("name", "hint"), [("dise", "Did you mean 'dice'?"), ("dice.cap", "Did you mean 'dice.cup'?"), ("./x/y", "import")]
)
def test_a_name_that_cannot_be_imported_is_refused(write, capsys, name, hint):
    write(name)

    assert run(["sim", "app.yaml"]) == 2
    assert hint in capsys.readouterr().err.partition(f"sim.libraries: there is no module {name!r}")[2]


def test_a_listed_checkout_still_must_not_use_other_files(write, tmp_path):
    (tmp_path / "dice/cup.py").write_text("roll = lambda: open('rolling.py')")
    cup = importlib.import_module("dice.cup")

    with effects_refused(EffectGuard()), guarded(libraries=["dice"]), pytest.raises(SimulationEscape, match="rolling"):
        cup.roll()


@pytest.mark.costly
@pytest.mark.parametrize(("setting", "outcome"), [("dice", "passed"), ("", "failed"), ("dise", "failed")])
def test_a_setting_of_pytest_lists_the_checkouts_for_a_stage(write, pytester, setting, outcome):
    pytester.makeini(f"[pytest]\nzactor_libraries = {setting}")
    pytester.makepyfile(
        "from rolling import Table\nfrom zactor.testing import Simulated\ndef test_roll():\n"
        "    with Simulated(1) as stage: stage.ask(stage.add('table', Table), Table.roll())"
    )

    pytester.runpytest_inprocess().assert_outcomes(**{outcome: 1})


@pytest.fixture
def package(tmp_path, monkeypatch):
    (tmp_path / "site-packages").mkdir()
    (tmp_path / "site-packages/keeping.py").write_text(PACKAGE)
    monkeypatch.syspath_prepend(tmp_path / "site-packages")
    yield importlib.import_module("keeping")
    del sys.modules["keeping"]


@pytest.mark.parametrize(
    "expression",
    [
        "Letter().id",
        "PARTIAL()",
        "BY_NAME['wall']()",
        "IN_ORDER[0]()",
        "timeit.default_timer()",
        "timeit.timeit(int, number=1)",
        "uuid.uuid1()",
    ],
)
def test_a_value_of_a_package_repeats_and_is_real_again_afterwards(package, expression):
    def value():
        with guarded(now_ns=lambda: 0, seed=1):
            return package.value_of(expression)

    assert value() == value() != package.value_of(expression)


def test_a_virtual_uuid1_has_the_virtual_time_and_the_given_node():
    with guarded():
        made = uuid.uuid1(node=5, clock_seq=7)

    assert (made.version, made.node, made.clock_seq) == (1, 5, 7)
    assert (made.time - 122_192_928_000_000_000) // 10**7 == WALL_NS // 10**9


def test_the_virtual_uuids_of_one_host_differ_but_have_one_node():
    with guarded():
        first, second = uuid.uuid1(), uuid.uuid1()

    assert first != second
    assert first.node == second.node


def test_a_guarded_clock_finds_the_entry_that_an_import_has_made_for_the_real_one(package):
    names = {time.time: "wall", time.monotonic: "monotonic"}

    with guarded():
        assert names[package.BY_NAME["wall"]] == names[time.time] == "wall"


def test_an_object_with_a_clock_keeps_that_clock_in_a_pickle(package):
    with guarded():
        for cache in (package.Cache(), package.Cache(time.time), package.GLOBAL_CACHE):
            assert pickle.loads(pickle.dumps(cache)).timer is cache.timer
        assert pickle.loads(pickle.dumps(len)) is len
