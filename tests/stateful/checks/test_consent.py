"""`up` and `restart` go on only if the new code strands no waiting run, and erases none without `--yes`."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from tests.launchers.story import instance, topology
from tests.stateful.checks.office import Audit, Begin
from tests.stateful.checks.places import Deployment
from zactor import Refused, Workflow
from zactor.kernel.addresses import Sharding
from zactor.launchers.state.memory import Consent
from zactor.stateful.checks import run_folders, trial
from zactor.stateful.checks.runs_verdict import RunsVerdict
from zactor.topology.model import NodeSpec

HOME: Any = None


class OtherFirstStep(Workflow):
    async def run(self, _message: Begin) -> None:
        await self.step(float)


class OtherStepOfTheParked(Workflow):
    async def run(self, _message: Begin) -> None:
        await self.step(str)
        if self.key.endswith("parked"):
            await self.step(float)
        await self.sleep(3600)


@pytest.mark.parametrize("waiting", ["a waiting", "waiting"], ids=["first", "last"])
def test_a_parked_run_excuses_no_waiting_one(monkeypatch: pytest.MonkeyPatch, waiting: str) -> None:
    deployment = Deployment(monkeypatch)
    with deployment.started({"audits": Audit}) as stage:
        stage.allow_failures(ConnectionError, "audits")
        for key in ("parked", waiting):
            stage.start(f"audits:{key}", Begin())
        stage.run(1)

    checks = [deployment.check_of_runs("audits", kind) for kind in (Audit, OtherStepOfTheParked, OtherFirstStep)]

    verdicts = [(bool(each.objection()), each.only_parked) for each in checks]
    assert verdicts == [(False, True), (True, True), (True, False)]


@pytest.fixture
def check(monkeypatch):
    """A function that checks the stopped node `runs`, which has a verdict, between two sound ones. Returns the text."""
    workflows = {name: instance(name) for name in ("first", "runs", "last")}
    wanted = topology(*workflows.values())
    wanted.nodes.update({name: NodeSpec(name, "office.audit", None, {}, {}, None) for name in workflows})
    monkeypatch.setenv("NOTIFY_SOCKET", "@never used")  # systemd changes nothing
    monkeypatch.setattr(run_folders, "workflows_in", lambda _topology: workflows)

    def checked(fields: dict, *, adopt=(), discard=(), is_new_code=False, **options) -> str:
        options = {"may_erase": False, "is_accepted": False} | options
        monkeypatch.setattr(run_folders, "has_new_code", lambda *_given: is_new_code, raising=False)
        verdicts, said = {name: RunsVerdict(name, **(fields if name == "runs" else {})) for name in workflows}, []
        monkeypatch.setattr(run_folders, "verdict_of_folders", lambda _home, _topology, each: verdicts[each.node])
        run_folders.check_stored_runs(HOME, wanted, Consent(adopt=adopt, discard=discard), said.append, **options)
        return "\n".join(said)

    return checked


@pytest.mark.parametrize(
    ("verdict", "given", "is_refused"),
    [
        ({"objection": "TEXT"}, {}, True),
        ({"objection": "TEXT"}, {"may_erase": True}, True),
        ({"objection": "TEXT"}, {"adopt": ("first",)}, True),
        ({"objection": "TEXT", "only_parked": True}, {}, False),
        ({"loss": "TEXT"}, {}, True),
        ({"loss": "TEXT", "objection": "parked", "only_parked": True}, {}, True),
        ({"loss": "TEXT", "unread": "a host is away"}, {}, True),
        ({"loss": "TEXT"}, {"may_erase": True}, False),
        ({"unread": "TEXT"}, {}, False),
        ({"unread": "TEXT"}, {"is_new_code": True}, True),
        ({"objection": "TEXT"}, {"is_accepted": True}, False),
        ({"loss": "TEXT"}, {"is_accepted": True}, True),
        ({"warning": "TEXT"}, {}, False),
    ],
    ids=str,
)
def test_up_refuses_or_warns_of_each_verdict_on_stopped_runs(check, verdict, given, is_refused) -> None:
    if is_refused:
        with pytest.raises(Refused, match=r"nothing was started: .*TEXT"):
            check(verdict, **given)
    else:
        assert "TEXT" in check(verdict, **given)


@pytest.mark.parametrize("field", ["objection", "loss"])
def test_consent_counts_only_for_its_own_node(check, field):
    for consent in ("adopt", "discard"):
        assert check({field: "the cause"}, **{consent: ("runs",)}) == ""
        with pytest.raises(Refused, match="the cause"):
            check({field: "the cause"}, **{consent: ("first", "last")})


@pytest.mark.parametrize("is_new_code", [False, True])
def test_a_running_node_gets_no_new_code_if_its_runs_cannot_be_read(monkeypatch, is_new_code):
    wanted = topology(instance("runs", sharding=Sharding()))
    monkeypatch.setattr(trial, "workflows_in", lambda _topology: {"runs": None})
    monkeypatch.setattr(trial, "has_new_code", lambda *_given: is_new_code, raising=False)
    monkeypatch.setattr(trial.StateTrial, "_serves", lambda *_given: False)
    monkeypatch.setattr(trial, "verdict_of_folders", lambda *_given: RunsVerdict("runs", unread="a host is away"))
    tried = trial.StateTrial(SimpleNamespace(book=None), HOME, wanted, [], 1.0, 1.0)

    refusal = asyncio.run(tried._try_sharded(wanted.instances[0]))

    assert ("a host is away" in refusal, bool(tried.untried)) == (is_new_code, not is_new_code)


@pytest.mark.parametrize(
    ("objection", "may_erase", "refusal"), [("", False, "erases runs"), ("", True, ""), ("differs", True, "differs")]
)
def test_a_running_workflow_loses_runs_only_with_yes_and_yes_excuses_nothing_else(
    monkeypatch: pytest.MonkeyPatch, objection: str, may_erase: bool, refusal: str
) -> None:
    monkeypatch.setattr(trial, "apart", lambda *_given: ([], objection, ["erases runs"]))

    notes, found = trial.try_states(HOME, topology(instance("runs")), ["runs"], 1.0, may_erase=may_erase)

    assert bool(found) == bool(refusal)
    assert refusal in found
    assert "erases runs" in "".join([*notes, found])
