"""The tools say which parts of a run are missing, and call no part missing that the run never had."""

from __future__ import annotations

import json
import shutil
from contextlib import closing

import pytest

from tests.cli.transcript import Place
from zactor.cli.main import run as zactor
from zactor.debug.request.listing import requests_in
from zactor.debug.runs.run import RunFolder

pytestmark = pytest.mark.costly

CODE = """
import os
from zactor import Actor, Ref, Workload, method

class Oven(Actor):
    @method
    def burn(self) -> None:
        print("smoke")
        raise ValueError("burnt")

    @method
    def burst(self) -> None:
        os._exit(3)

class Shop(Actor):
    oven: Ref[Oven]

    @method
    def order(self) -> None:
        self.tell(self.oven, Oven.burn())

class Baker(Workload):
    oven: Ref[Oven]

    async def run(self) -> None:
        self.invoke("burn")
        await self.ask(self.oven, Oven.burn())
"""

SHELF = """
import os
from zactor import Actor, Refused, method

class Shelf(Actor, durable=True, keyed=True):
    @method
    def refuse(self) -> None:
        raise Refused("full")

    @method
    def tip(self, mark: str) -> None:
        if not os.path.exists(mark):
            os.mkdir(mark)
            os._exit(3)
"""

TOPOLOGY = """
name: bakery
nodes:
  oven: {kind: ./oven.py:Oven, restart: {backoff: 1ms..1ms, limit: 1 in 60s}}
  spare: {kind: ./oven.py:Oven, restart: {backoff: 10m..10m}}
sim: {workload: ./oven.py:Baker, links: {oven: oven}}
"""


def write_project(folder):
    (folder / "oven.py").write_text(CODE)
    (folder / "topology.yaml").write_text(TOPOLOGY)


@pytest.fixture(scope="module")
def runs():
    """Two runs. In the first, `oven` has ended its own process, and `spare` has waited for its restart to the end."""
    with closing(Place()) as place:
        write_project(place.folder)
        place.shell("zactor up -d; zactor send spare burst; zactor send oven burn; zactor send oven burn")
        place.shell("until [ $(zactor logs | grep -c process_restarting) = 2 ]; do sleep 0.1; done")
        place.shell("until ls .zactor/bakery/runs/*-*/oven.2.rec; do sleep 0.1; done")
        place.shell("zactor down; zactor up -d; zactor down")
        yield sorted(place.folder.glob(".zactor/bakery/runs/*-*"))


def said(capsys, *words):
    zactor(list(map(str, words)))
    return capsys.readouterr()


@pytest.mark.live
def test_a_process_that_has_ended_itself_or_waits_for_its_restart_lacks_no_recording(runs):
    run = RunFolder(runs[0])

    assert run.gaps == []
    assert [(each.sort, each.until_ns) for each in run.spans if each.node == "spare"] == [("down", None)]


@pytest.mark.live
def test_a_recording_of_another_run_is_left_out(runs, tmp_path, capsys):
    run = shutil.copytree(runs[0], tmp_path / "run")
    shutil.copy(runs[1] / "spare.1.rec", run)

    assert "spare.1.rec is left out, because it belongs to another run" in " ".join(RunFolder(run).gaps)
    assert "belongs to another run" in said(capsys, "trace", "-r", run).err
    assert "1 recording (unreadable or foreign)" in " ".join(said(capsys, "why", "-r", run).out.split())


@pytest.mark.live
def test_a_tell_is_unknown_without_the_log_of_its_process(runs, tmp_path, capsys):
    run = shutil.copytree(runs[0], tmp_path / "run", ignore=shutil.ignore_patterns("oven.jsonl"))

    listed = said(capsys, "trace", "-r", run, "--json")
    [burns] = [each for each in map(json.loads, listed.out.splitlines()) if each["node"] == "oven"]

    assert burns["unknown"] == burns["count"] == 2
    assert "the log of oven is missing" in listed.err
    assert RunFolder(run).gaps == ["the log of oven is missing"]
    assert "failures at oven (no log)" in " ".join(said(capsys, "why", "-r", run).out.split())


@pytest.mark.live
def test_a_request_is_not_ok_if_its_tell_has_never_left_for_a_process_that_is_down():
    with closing(Place()) as place:
        write_project(place.folder)
        shop = "  shop: {kind: ./oven.py:Shop, links: {oven: spare}}\nsim:"
        (place.folder / "topology.yaml").write_text(TOPOLOGY.replace("sim:", shop))
        place.shell("zactor up -d; zactor send spare burst")
        place.shell("until zactor logs | grep -q process_restarting; do sleep 0.1; done")
        place.shell("zactor ask shop order; zactor down || true")
        [run] = place.folder.glob(".zactor/bakery/runs/*-*")

        [order] = [each for each in requests_in(RunFolder(run).traces) if each.node == "shop"]

    assert order.has_failure


@pytest.mark.live
@pytest.mark.platform
def test_a_tell_to_an_entity_is_refused_or_has_hidden_a_crash():
    with closing(Place()) as place:
        (place.folder / "shelf.py").write_text(SHELF)
        (place.folder / "topology.yaml").write_text("name: bakery\nnodes: {shelf: {kind: ./shelf.py:Shelf}}")
        place.shell(f"zactor up -d; zactor send shelf:a refuse; zactor send shelf:a tip mark={place.folder}/tipped")
        place.shell("zactor down")
        [run] = place.folder.glob(".zactor/bakery/runs/*-*")

        listed = [(each.outcome, each.has_failure) for each in requests_in(RunFolder(run).traces)]

    assert listed == [("refused", False), ("ok", True)]


@pytest.mark.parametrize("seeds", ["--seed 1", pytest.param("--seeds 2 -j 2", marks=pytest.mark.extra)])
def test_a_simulation_lacks_no_recording_and_has_seconds_and_plain_json(capsys, seeds):
    with closing(Place()) as place:
        write_project(place.folder)
        simulated = place.shell(f"zactor sim --json {seeds}")
        first, *_ = (json.loads(line) for line in simulated.out.splitlines())
        run = RunFolder(place.folder / f".zactor/bakery/sim/seed-{first['seed']}")
        failure = next(each for each in run.lines if each.event == "handler_failed")

        assert "smoke" in simulated.err
        assert run.gaps == []
        assert run.clock(failure.at_ns) in said(capsys, "why", "oven", "-r", run.folder).out
        assert said(capsys, "why", "-r", run.folder).out.startswith(f"verdict  {first['verdict']}: ")
