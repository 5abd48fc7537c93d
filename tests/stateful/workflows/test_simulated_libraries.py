"""Installed packages and steps run in simulations, on virtual clocks and dice. The code of a run itself may not."""

from __future__ import annotations

import asyncio
import datetime
import gc
import importlib
import random
import secrets
import sys
import time
import uuid

import pytest
from hypothesis.internal.conjecture.junkdrawer import gc_cumulative_time

from tests.stateful.workflows import kinds
from tests.stateful.workflows.kinds import Go, calls
from zactor import Attempt
from zactor.sim.guards.escapes import SimulationEscape, guarded
from zactor.sim.heap import WALL_NS
from zactor.testing import Simulated, library_setting

pytestmark = pytest.mark.costly

PACKAGE = """
import os, random, uuid
from datetime import UTC, datetime
from time import monotonic, time

class Timer:
    clock = monotonic

def stamp():
    return [time(), Timer().clock() > 0, datetime.now(UTC), uuid.uuid4(), os.urandom(4), random.random()]
"""


def result_on(stage, run):
    kinds.script[:] = [run]
    stage.add("runs", kinds.Scripted, shards=1)
    stage.start("runs:1", Go())
    return stage.result("runs:1")


def result_of(seed, run):
    with Simulated(seed) as stage:
        return result_on(stage, run)


def stamp():
    return [time.time(), datetime.datetime.now(datetime.UTC), uuid.uuid4(), secrets.token_hex(), random.random()]


async def stamp_later():
    await asyncio.sleep(60)
    return await asyncio.to_thread(stamp)


@pytest.mark.parametrize(("file", "module"), [("eggclock/__init__.py", "eggclock"), ("sandglass.py", "sandglass")])
def test_a_package_of_a_target_folder_may_have_another_name_than_its_distribution(tmp_path, monkeypatch, file, module):
    files = {"egg_timer-1.0.dist-info/RECORD": f"{file},,\n", file: PACKAGE, f"{module}_of_mine.py": PACKAGE}
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    monkeypatch.syspath_prepend(tmp_path)
    installed, own = importlib.import_module(module), importlib.import_module(f"{module}_of_mine")

    with guarded():
        assert installed.stamp()[0] == pytest.approx(WALL_NS / 1e9)
        with pytest.raises(SimulationEscape, match="_of_mine"):
            own.stamp()


@pytest.mark.parametrize("is_imported_before", [True, False])
def test_packages_and_steps_get_clocks_and_dice_that_follow_from_the_seed(tmp_path, monkeypatch, is_imported_before):
    (tmp_path / "site-packages").mkdir()
    (tmp_path / "site-packages/stamps.py").write_text(PACKAGE)
    monkeypatch.syspath_prepend(tmp_path / "site-packages")
    if is_imported_before:
        importlib.import_module("stamps")

    async def run(self, go):
        of_steps = await self.gather(self.step(stamp), self.step(stamp_later))
        return *of_steps, importlib.import_module("stamps").stamp(), await self.step(uuid.uuid4)

    result = result_of(1, run)
    assert result == result_of(1, run) != result_of(2, run)
    assert [round(each[0] - result[0][0]) for each in result[:3]] == [0, 60, 60]
    assert sys.modules.pop("stamps").time is time.time
    assert type(time.time) is type(datetime.datetime.now) is type(len)


def test_a_garbage_collection_that_hypothesis_times_moves_no_virtual_clock():
    gc_cumulative_time()  # as after the first test of a property

    def time_after(work):
        async def run(self, go):
            await self.step(work)
            return await self.step(time.time)

        return result_of(1, run)

    assert time_after(lambda: gc.collect(0) * 0) == time_after(lambda: 0)


@pytest.mark.parametrize("call", ["time.time()", "random.random()", "uuid.uuid4()", "datetime.datetime.now()"])
def test_a_task_of_a_run_that_reads_them_itself_fails_its_test(call):
    async def work():
        return eval(call)

    with pytest.raises(SimulationEscape, match="an actor cannot use it"):
        result_of(1, lambda self, go: asyncio.gather(work(), return_exceptions=True))


def test_pydantic_knows_dates_inside_a_stage():
    async def run(self, go):
        import pydantic

        model = pydantic.create_model("Order", at=(datetime.datetime, ...))
        return model(at="2026-01-02T00:00:00Z").at.year

    assert result_of(1, run) == 2026


async def polls():
    try:
        while True:  # noqa: ASYNC110
            await asyncio.sleep(1)
    except asyncio.CancelledError:
        calls.append("cancelled")
        raise


async def listens(attempt: Attempt):
    await attempt.interrupted()
    calls.append("heard")


@pytest.mark.parametrize("world", ["virtual", "simulated"])
def test_an_async_step_has_its_timeout_and_hears_of_its_cancellation(virtual, world):
    async def run(self, go):
        with pytest.raises(TimeoutError):
            await self.step(polls, timeout_s=5)
        await self.first(self.step(listens), self.sleep(1))
        return await self.step(lambda: asyncio.sleep(1, "slept"))

    assert (result_on(virtual, run) if world == "virtual" else result_of(1, run)) == "slept"
    assert calls == ["cancelled", "heard"]


def test_a_step_that_opens_a_socket_is_told_to_get_a_stand_in():
    async def connect():
        await asyncio.open_unix_connection("no.socket")

    with pytest.raises(
        SimulationEscape, match=r"test_simulated_libraries.py:\d+: a step cannot use a socket.*stand-in"
    ):
        result_of(1, lambda self, go: self.step(connect))


@pytest.mark.parametrize("form", ["function", "def", "async def", "to_thread"])
def test_no_form_of_a_step_deletes_a_real_file(tmp_path, monkeypatch, form):
    monkeypatch.setattr(library_setting, "temporary_folders", list)
    file = tmp_path / "real"
    file.touch()

    async def delete():
        await asyncio.to_thread(file.unlink) if form == "to_thread" else file.unlink()

    step = {"function": file.unlink, "def": lambda: file.unlink(missing_ok=True)}.get(form, delete)

    with pytest.raises(SimulationEscape, match="uses the file"):
        result_of(1, lambda self, go: self.step(step))
    assert file.exists()
