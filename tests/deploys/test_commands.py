"""What `up --code`, `up --back` and a plain `up` ask of a launcher, which is played here."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.launchers.virtual_runs import built, node
from zactor.cli import apply
from zactor.cli.common import say
from zactor.cli.deploys import deploying
from zactor.cli.deploys.deploying import Deploy
from zactor.deploys.checks import code_check
from zactor.deploys.checks.code_check import NewCode
from zactor.deploys.checks.new_code import CodeSurvey
from zactor.deploys.checks.state_checks import ReturnVerdict
from zactor.deploys.planning import completing, partial, plan, returning
from zactor.deploys.planning.releasing import ReleaseCommand
from zactor.deploys.planning.wanted import WantedRelease, of_store
from zactor.deploys.releases.gathering import PresentCode
from zactor.deploys.releases.store import DONE, ReleaseStore
from zactor.deploys.rollout.changes import NodeChange, differences
from zactor.errors import Refused
from zactor.launchers.control import ChangePlan
from zactor.launchers.process_state import RequestOutcome
from zactor.live.home.folders import Home, LockFile
from zactor.topology.facts import KindInterface
from zactor.topology.model import with_code

OLD = with_code(built(node("a", 2, "b", copies=2), node("b", 2, copies=2)), "old")
CHANGED = {"files": {"/nowhere/shop.py": 1}}


class Played:
    """Takes the place of a launcher, of the processes' reports and of the checks of state."""

    def __init__(self, folder: Path, patch: pytest.MonkeyPatch) -> None:
        self.home = Home(folder, "t")
        self.running = OLD
        self.steps: list[list[str]] = []
        self.failing = ""
        self.refusal = ""
        self.verdict = ReturnVerdict()
        self.survey = CodeSurvey({each.name: CHANGED for each in OLD.processes}, {}, set())
        self.store = ReleaseStore(self.home, print)
        patch.setattr("os.fsync", lambda _handle: None)
        patch.setattr(self.home, "read_run", lambda _run: self.running)
        patch.setattr(apply, "ask_launcher", self._ask)
        patch.setattr(deploying, "hide_overrides", lambda: None)
        patch.setattr(completing, "survey_code", lambda *_given: self.survey)
        patch.setattr(code_check, "new_code_of", lambda _, names: NewCode(dict.fromkeys(names, KindInterface(())), {}))
        for module in (returning, plan):
            patch.setattr(module, "state_checks", lambda: self)
        self.store.end(self.store.begin(OLD, "up", []), DONE)

    def _ask(self, _home: Home, request: Any, on_plan: Any) -> RequestOutcome:
        changes = differences(self.running, request.topology, {})
        on_plan(ChangePlan(tuple(changes), keeps_state=True, knows_shards=True))
        if request.only_show:
            return RequestOutcome()
        self.steps.append([each.node for each in changes])
        self.running = request.topology
        return RequestOutcome(failed={each.node: "no" for each in changes if each.node == self.failing})

    def try_states(self, *_given: Any, **_how: Any) -> tuple[list[str], str]:
        return [], self.refusal

    def try_return(self, *_given: Any) -> ReturnVerdict:
        return self.verdict

    def deploy(self, wanted: WantedRelease | None = None, *dropped: str, is_dry: bool = False) -> int:
        command = ReleaseCommand(self.home, LockFile(1, "r", "t", "t.yaml"), "up", 1, say)
        wanted = wanted or WantedRelease(with_code(OLD, "new"), present=PresentCode())
        return Deploy(command, wanted, dropped=dropped).run(is_dry=is_dry)

    def outcomes(self) -> list[str]:
        return [each.outcome for each in self.store.releases()]


@pytest.fixture
def played(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Played:
    return Played(tmp_path, monkeypatch)


@pytest.mark.parametrize("trouble", ["state", "hung", "edited", "dry"])
def test_a_refused_or_dry_deploy_changes_and_notes_nothing(played: Played, trouble: str, monkeypatch) -> None:
    def refuse(_self: object) -> None:
        raise Refused("edited")

    if trouble == "state":
        played.refusal = "state"
    elif trouble == "hung":
        played.survey.unknown["a/0"] = "hung"
    elif trouble == "edited":
        monkeypatch.setattr(WantedRelease, "check_unchanged", refuse)

    if trouble == "dry":
        assert played.deploy(is_dry=True) == 0
    else:
        with pytest.raises(Refused):
            played.deploy()
    assert (played.steps, played.outcomes()) == ([], ["done"])


def test_a_failed_step_ends_the_deploy_and_the_same_command_does_the_rest(played: Played, capsys) -> None:
    played.failing = "b/1"
    assert played.deploy() == 1
    assert "release 2 has stopped halfway; finish it" in capsys.readouterr().err
    assert [each.code for each in played.running.processes] == ["old", "old", "new", "new"]

    played.survey.reports |= {"b/0": {}, "b/1": {}}
    assert played.deploy() == 0
    assert (played.steps, played.outcomes()) == ([["b/0", "b/1"], ["a/0", "a/1"]], ["done", "failed", "done"])


@pytest.mark.parametrize(("sender", "waits"), [({}, False), ({"durable": 1}, True), ({"copies": 1}, True)])
def test_a_node_keeps_a_handler_while_any_outbox_may_have_its_message(played, monkeypatch, sender, waits) -> None:
    played.running = with_code(built(node("a", to="b", **sender), node("b")), "old")
    played.survey = CodeSurvey({each.name: {} for each in played.running.processes} | {"b": CHANGED}, {}, set())
    played.undelivered = lambda _home, lost, _timeout_s: dict.fromkeys(lost, "its messages wait")
    monkeypatch.setattr(code_check, "running_interfaces", lambda *_given: {"b": KindInterface(("shop.Noted",))})

    code = played.deploy(WantedRelease(with_code(played.running, "new"), present=PresentCode()))

    assert (bool(code), played.steps) == (waits, [] if waits else [["b"]])


def test_a_return_loses_only_the_fields_that_are_named(played: Played, capsys) -> None:
    played.deploy()
    played.steps.clear()
    played.verdict.losses = {"Paid.currency": ["3 entities of a"], "Paid.tax": ["1 run of b"]}

    def back(*dropped: str) -> int:
        return played.deploy(WantedRelease(OLD, restores=played.store.releases()[0], is_kept=True), *dropped)

    with pytest.raises(Refused, match=r"Paid.tax is stored in 1 run of b(.|\n)*currency --drop-field Paid.tax"):
        back("Paid.currency")
    played.verdict.objections = ["a run"]
    with pytest.raises(Refused, match="a run"):
        back("Paid.currency", "Paid.tax")
    assert played.steps == []

    played.verdict.objections = []
    assert back("Paid.currency", "Paid.tax") == 0
    assert {each.instances[0].dropped_fields for each in played.running.processes} == {("Paid.currency", "Paid.tax")}
    with pytest.raises(Refused, match="another command has changed t meanwhile"):
        back()


def test_accepted_says_that_it_loads_the_files_if_nothing_was_accepted(tmp_path: Path, capsys) -> None:
    assert of_store(Home(tmp_path, "t"), (), say, goes_back=False) is None
    assert "so your present files are loaded" in capsys.readouterr().err


def test_a_plain_up_and_a_restart_give_new_code_only_to_a_process_that_can_take_it_whole() -> None:
    running = with_code(built(*map(node, "abcde"), shared="ab"), "old")
    survey = CodeSurvey({"shared": CHANGED, "c": CHANGED, "d": CHANGED, "e": {}}, {}, set())
    changes = [NodeChange("~", "a"), NodeChange("~", "c")]

    def codes(topology: Any) -> list[str]:
        return [each.code for each in topology.processes]

    assert codes(partial.for_changes(with_code(running, "new"), running, changes, survey)) == [
        "old",
        "new",
        "old",
        "old",
    ]
    topology, given = partial.for_nodes(running, "new", {"a", "c"}, survey, is_restart=True, is_whole=True)
    assert (codes(topology), given) == (["old", "new", "old", "new"], {"e": "new"})

    wider = with_code(built(*map(node, "abcdef"), shared="abf"), "new")
    shared = partial.for_changes(wider, running, [NodeChange("+", "f")], survey).processes[0]
    assert (shared.code, bool(shared.reload)) == ("new", True)
