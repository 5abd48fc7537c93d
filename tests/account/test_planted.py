"""One plain bug in a correct application is named, whatever the actor, the place, the bug and the runner are."""

from __future__ import annotations

import contextlib
import sys

import pytest

from tests.account.planted import BROKEN, CORRECT, PLAIN_SORTS, Planted
from tests.live.running import tried
from zactor import Failure, Refused
from zactor.cli.main import run as zactor
from zactor.testing import Simulated, SimulationEscape

pytestmark = pytest.mark.costly


def cells(found):
    marks = {True: (), False: pytest.mark.platform}
    return pytest.mark.parametrize(
        "cell", [pytest.param(each, id=str(each), marks=marks[each.sort in PLAIN_SORTS]) for each in found]
    )


def by_sim(cell, folder, capsys):
    zactor(["sim", str(cell.write(folder)), "--seed", "1", "--record", "off", "--dir", str(folder / "home")])
    output, errors = capsys.readouterr()
    assert output, errors
    return output


def by_stage(cell, folder, monkeypatch):
    try:
        with Simulated(1) as stage:
            stage.add_topology(cell.write(folder))
            stage.settle()
            app = sys.modules[type(stage.actor("front")).__module__]
            stage.run(1.0)
            stage.kill(cell.victim)
            stage.run(3.0)
            stage.ask("front", app.Fetch(number=100))
            for number in range(5):
                stage.ask("front", app.Work(number=number))
                with contextlib.suppress(Failure):
                    stage.ask("front", app.Fetch(number=10 + number))
                stage.run(0.2)
    except (AssertionError, Refused, SimulationEscape) as error:
        return f"{error}\n{stage.story() if isinstance(error, Refused) else ''}"
    return ""


def by_chaos(cell, folder):
    done = tried("chaos", str(cell.write(folder)), folder=folder, timeout_s=120.0)
    return done.stdout + done.stderr


def assert_named(cell, output):
    _, words = cell.drawn()
    assert any(word in output for word in words), output


@cells(CORRECT)
def test_the_correct_application_has_nothing_unexplained(cell, tmp_path, capsys, monkeypatch):
    output = by_sim(cell, tmp_path, capsys)

    assert "operations" in output
    assert "unexplained" not in output
    assert by_stage(cell, tmp_path, monkeypatch) == ""


@pytest.mark.extra(but_every=5)
@cells(BROKEN)
def test_sim_names_a_planted_bug(cell, tmp_path, capsys):
    assert_named(cell, by_sim(cell, tmp_path, capsys))


@pytest.mark.extra(but_every=3)
@cells(BROKEN)
def test_a_stage_names_a_planted_bug(cell, tmp_path, monkeypatch):
    assert_named(cell, by_stage(cell, tmp_path, monkeypatch))


@pytest.mark.extra
@pytest.mark.live
@cells(CORRECT)
def test_chaos_has_nothing_unexplained_in_the_correct_application(cell, tmp_path):
    output = by_chaos(cell, tmp_path)

    assert "planted: ok" in output
    assert "unexplained" not in output


@pytest.mark.extra
@pytest.mark.live
@cells(BROKEN)
def test_chaos_names_a_planted_bug(cell, tmp_path):
    output = by_chaos(cell, tmp_path)

    if "did not come up: subject: subject failed" not in output:  # this `on_start` fails in the first start, too
        assert_named(cell, output)


@pytest.mark.extra
@pytest.mark.live
def test_chaos_names_a_task_of_a_library_that_nobody_awaits(tmp_path):
    topology = Planted("plain", "", "none").write(tmp_path)
    [module] = tmp_path.glob("app_*.py")
    source = module.read_text().replace('self.in_thread(compute, "thread", job.number)', "await self.call(upload())")
    module.write_text(f"{source}\nasync def upload():\n    asyncio.create_task(asyncio.to_thread(compute))\n")

    assert "raised TypeError" in tried("chaos", str(topology), folder=tmp_path).stdout
