"""Workflows in pods, and the check of their new code before a rollout."""

from __future__ import annotations

import base64
import json
import time
from pathlib import Path

import pytest

from tests.docs.pages import ROOT
from tests.kubernetes.exported import Project
from tests.kubernetes.pods import needs_root, run_pods
from zactor.kubernetes import checks
from zactor.kubernetes.kubectl import Declined, Kubectl
from zactor.stateful.workflows.history import RUNNING, STARTED, STEP, RunCommand, RunHeader, RunTurn, stored
from zactor.values.storing.stored import dumps

pytestmark = [pytest.mark.platform, pytest.mark.extra]

TOPOLOGY = "name: t\nnodes:\n  trips: {kind: ./trips.py:Trip, copies: 3, shards: 2}\n"

PODS = """
pod trips-0 10; pod trips-1 11; pod trips-2 12; launcher; ready 1 10 11 12
zactor workflow start trips:1 Plan city=rome >&2
delete trips-0; pod trips-0 10; ready 10
zactor workflow export >runs.jsonl
mkdir new; cp $file new; sed 's/self.step(book, plan.city)/self.step(insure)/' code/trips.py >new/trips.py
zactor workflow check new/topology.yaml --runs runs.jsonl | head -1 | cut -d'(' -f1
delete trips-1; pod trips-1 11; ready 11
zactor send trips:1 Go --timeout 60s; zactor workflow result trips:1
"""


@pytest.mark.live
@needs_root
def test_a_run_outlives_its_pods_and_is_exported_for_a_check(tmp_path):
    files = {"code/trips.py": (ROOT / "tests/stateful/workflows/trips.py").read_text()}

    said, logs = run_pods(tmp_path, TOPOLOGY, PODS, files)

    assert said == ["1 run of trips did `book` here; the new code does `insure` ", "rome"], logs


FLOW = """\
from zactor import Message, Workflow
class Go(Message[None]): ...
class Trip(Workflow):
    async def run(self, go: Go) -> None:
        await self.step(print)
"""


BANK = """\
from zactor import Actor
class Account(Actor, durable=True, keyed=True):
    def on_start(self) -> None:
        self.balance = 0
"""


def test_an_export_refuses_code_that_would_strand_or_erase_runs_of_the_cluster(tmp_path, monkeypatch):
    project = Project(tmp_path, monkeypatch)
    project.put("flow_kind.py", FLOW)
    project.put("t.yaml", TOPOLOGY.replace("trips.py", "flow_kind.py"))
    project.export()
    applied, answers = project.objects()["StatefulSet", "t-trips"], []

    def runs(step, **end):
        turn = RunTurn(0, STARTED, 0, dumps(None), commands=[RunCommand(STEP, step, "", "flow_kind.py:5")])
        header, row = (base64.b64encode(stored(each)).decode() for each in (RunHeader(RUNNING, "n"), turn))
        run = {"type": "run", "node": "trips", "key": "1", "header": header, "history": [row]}
        return f"{json.dumps(run)}\n{json.dumps({'type': 'end', 'workflows': ['trips'], **end})}\n"

    def answer(_kubectl, *words, given=""):
        if words[0] == "exec" and not answers:
            raise Declined("the launcher is not ready")
        return answers[0] if words[0] == "exec" else json.dumps({"items": [applied] * ("statefulsets" in words[1])})

    def export(*flags):
        said = project.zactor("export", "kubernetes", "t.yaml", "-o", "again", *flags)
        return said.code, "\n".join(said.err)

    project.patch.setattr(Kubectl, "run", answer)
    for name in ("of_volumes", "of_nodes"):
        project.patch.setattr(checks, name, lambda *_given: ())
    answers[:] = [runs("book")]
    code, said = export()
    assert (code, Path("again").exists()) == (2, False)
    assert "1 run of trips did `book` here; the new code does `print`" in said
    assert export("--adopt-state", "trips")[0] == 0
    answers[:] = [runs("print")]
    code, said = export()
    assert (code, "lacks the ended runs of trips" in said) == (0, True)
    day_ns, now_ns = 86_400 * 10**9, time.time_ns()
    answers[:] = [runs("print", ended={"trips": [(now_ns - days * day_ns, now_ns + day_ns) for days in (1, 8, 9)]})]
    for flags, wanted in (((), 2), (("--yes",), 0)):
        code, said = export(*flags)
        assert (code, "the lower retention of trips, 7d, erases 2 ended runs at once" in said) == (wanted, True), said
    answers.clear()
    code, said = export()
    assert (code, "the launcher is not ready" in said) == (2, True)
    assert export("--adopt-state", "trips")[0] == 0
    answers[:] = [json.dumps({"table": "trips", "columns": ["key", "total"]})]
    assert "trips becomes a workflow" in export()[1]
    project.put("bank_kind.py", BANK)
    project.put("t.yaml", TOPOLOGY.replace("trips.py:Trip", "bank_kind.py:Account"))
    assert "no longer uses the stored self.total" in export()[1]
    answers[:] = [json.dumps({"table": "trips", "columns": ["key", "total", "balance"]})]
    assert "no longer uses" not in export()[1]
