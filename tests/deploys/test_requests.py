"""What `up` and `restart` check, and in which order they ask a launcher, when a process is silent or a step fails."""

from __future__ import annotations

import contextlib
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
import typer
from msgspec.structs import replace

from tests.deploys.test_commands import CHANGED, OLD, Played
from tests.launchers.virtual_runs import built, node
from zactor.cli.commands import lifecycle
from zactor.cli.common import DEADLINE, FAILED, OK, say
from zactor.cli.deploys import plain
from zactor.cli.deploys.arguments import UpFlags
from zactor.cli.deploys.deploying import change
from zactor.deploys.checks import code_check
from zactor.deploys.checks.code_check import LayoutVerdict, NewCode
from zactor.deploys.checks.new_code import CodeSurvey
from zactor.deploys.checks.state_checks import ReturnVerdict
from zactor.deploys.code.kept_code import KeptCode, archive_of
from zactor.deploys.planning import partial, plain_up, plan, releasing, restarts
from zactor.deploys.planning.starting import prepare_launch
from zactor.deploys.planning.wanted import WantedRelease
from zactor.deploys.releases import dropped
from zactor.deploys.releases.dropped import with_dropped
from zactor.deploys.releases.gathering import PresentCode
from zactor.deploys.releases.store import DONE, release_before
from zactor.deploys.rollout.changes import NodeChange
from zactor.errors import Refused, UserError
from zactor.kernel.actors.stopping import POSTPONED, UNFINISHED
from zactor.launchers.control import Apply, Nodes, UseCode
from zactor.launchers.process_state import RequestOutcome
from zactor.launchers.state.memory import Consent
from zactor.live.home.folders import Home, Late, LockFile
from zactor.topology.facts import KindInterface
from zactor.topology.model import Env, Topology, keeps_code, with_code

LOCK = LockFile(1, "r", "t", "/t/t.yaml")
FLAGS = UpFlags(Path("t.yaml"), Consent(), (), 1, None, 0, is_whole=True, is_dry=False, yes=False, hold=False)
CODE = KeptCode(archive_of({"a.py": b"import late", "late.py": b""}, "", ["."]), "/t")
A = ["a/0", "a/1"]
B = ["b/0", "b/1"]
IDLE = KindInterface(())
SENDS = KindInterface((), {"to": ("M",)})
HANDLES = KindInterface(("M",))


class Commands(Played):
    """Runs whole commands. `steps` also has the restarts, and the code that processes get without one."""

    def __init__(self, folder: Path, patch: pytest.MonkeyPatch) -> None:
        super().__init__(folder, patch)
        self.outcomes_of_steps: list[RequestOutcome] = []
        self.requests: list[Any] = []
        self.tried: list[Any] = []
        self.lost: list[Any] = []
        self.is_late = False
        self.old: dict[str, KindInterface] = {}
        self.new: dict[str, KindInterface] = {}
        self.reloads: list[NodeChange] = []
        self.present = PresentCode(CODE)
        patch.setattr("zactor.live.home.locks.ATTEMPTS", 1)
        patch.setattr(releasing, "ask_launcher", self._ask)
        patch.setattr(plain, "hide_overrides", lambda: None)
        for module in (plain, plain_up):
            patch.setattr(module, "new_code", lambda *_given: (self.reloads, ""))
        patch.setattr("zactor.deploys.planning.wanted.present_code", lambda _topology: self.present)
        patch.setattr(dropped, "apart", lambda work, *given: work(*given))
        patch.setattr("zactor.topology.instances.kinds_in", lambda *_given: {})
        patch.setattr(lifecycle, "find_running", lambda *_given: (self.home, LOCK))
        patch.setattr(lifecycle, "present_code", lambda _topology: self.present)
        patch.setattr(code_check, "running_interfaces", lambda *_given: self.old)
        patch.setattr(code_check, "new_code_of", self._imported)
        for module in (plain, plain_up, lifecycle):
            patch.setattr(module, "survey_code", lambda *_given: self.survey)

    def _imported(self, _topology: Topology, names: Any) -> NewCode:
        return NewCode({name: self.new.get(name, IDLE) for name in names}, {})

    def _ask(self, home: Home, request: Any, on_plan: Any = None) -> RequestOutcome:
        if isinstance(request, Apply):
            outcome = super()._ask(home, request, on_plan)
            if request.only_show:
                return outcome
        else:
            self.steps.append(list(request.nodes) if isinstance(request, Nodes) else request.codes)
            outcome = RequestOutcome(failed={self.failing: "no"} if self.failing in self.steps[-1] else {})
        self.requests.append(request)
        return self.outcomes_of_steps.pop(0) if self.outcomes_of_steps else outcome

    def try_states(self, _home: Home, _topology: Topology, names: Any, _timeout_s: float, **how: Any) -> Any:
        self.tried.append((sorted(names), how["is_strict"], how["may_erase"]))
        return [], self.refusal

    def try_return(self, _home: Home, _topology: Topology, names: Any, _timeout_s: float, answering: Any) -> Any:
        self.tried.append((sorted(names), sorted(answering)))
        return self.verdict

    def tried_at_a_start(self, *_given: Any) -> list[str]:
        return []

    def undelivered(self, _home: Home, lost: Any, _timeout_s: float) -> dict[str, str]:
        self.lost.append(lost)
        return dict.fromkeys(lost, "its messages wait") if self.is_late else {}

    def run(self, topology: Topology, **reports: Any) -> None:
        """Let a topology run. Its processes have imported a changed file, unless they have other `reports`."""
        self.running = with_code(topology, "old")
        self.survey = CodeSurvey({each.name: CHANGED for each in topology.processes} | reports, {}, set())

    def silence(self, process: str, state: str) -> None:
        del self.survey.reports[process]
        self.survey.unknown[process] = state

    def up(self, topology: Topology = OLD, code: str = "new", checksum: int | None = None, **flags: Any) -> int:
        wanted = WantedRelease(with_code(topology, code), present=PresentCode(), file_checksum=checksum)
        return change(wanted, self.home, LOCK, 0, FLAGS._replace(**flags))

    def back(self, topology: Topology = OLD, **flags: Any) -> int:
        first = self.store.releases()[0]
        self.store.end(self.store.begin(with_code(OLD, "second"), "up", []), DONE)
        wanted = WantedRelease(with_code(topology, "first"), restores=first, is_kept=True)
        return change(wanted, self.home, LOCK, 0, FLAGS._replace(is_whole=False, **flags))

    def restart(self, *nodes: str, **flags: Any) -> int:
        with pytest.raises(typer.Exit) as end:
            lifecycle.restart(list(nodes), is_changed=not nodes, **flags)
        return end.value.exit_code

    def codes(self) -> list[str]:
        return [each.code for each in self.running.processes]


@pytest.fixture
def commands(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Commands:
    return Commands(tmp_path, monkeypatch)


def dropping(topology: Topology) -> list[tuple[str, ...]]:
    return [each.instances[0].dropped_fields or () for each in topology.processes]


# --- processes that do not answer
@pytest.mark.parametrize(
    ("state", "goes_back", "code", "restarted"),
    [
        ("away", False, "old", ["a/1"]),
        ("gone", False, "new", ["a/1"]),
        ("restarting", False, "new", A),
        ("hung", True, "first", A),
        ("away", True, "old", ["a/1"]),
    ],
)
def test_a_silent_process_is_restarted_unless_it_is_gone_or_out_of_reach(commands, state, goes_back, code, restarted):
    commands.silence("a/0", state)

    assert (commands.back() if goes_back else commands.up()) == (FAILED if state == "away" else OK)
    assert (commands.codes()[0], commands.steps) == (code, [B, restarted])


@pytest.mark.parametrize(("state", "is_repeated"), [("away", True), ("gone", False)])
def test_a_rollback_that_has_missed_a_host_is_repeated_and_leads_no_further_back(commands, state, is_repeated):
    commands.silence("a/0", state)

    commands.back()

    releases = commands.store.releases()
    assert (release_before(releases) == releases[0].number) == is_repeated


def test_a_restart_of_all_changed_nodes_fails_if_a_host_is_away(commands: Commands) -> None:
    commands.silence("a/0", "away")

    assert commands.restart() == FAILED
    assert commands.steps


@pytest.mark.parametrize("state", ["hung", "no answer"])
def test_a_hung_process_holds_up_only_a_deploy_that_changes_its_code(commands: Commands, state: str) -> None:
    commands.run(built(node("a")))
    commands.silence("a", state)

    with pytest.raises(Refused, match="a does not answer"):
        commands.up(commands.running)
    assert commands.up(built(node("a"), node("b")), "old") == OK
    assert commands.steps == [["b"]]


def test_a_process_that_leaves_a_lost_host_gets_the_new_code(commands: Commands) -> None:
    commands.run(built(node("n", hosts=("a",))))
    commands.silence("n", "away")

    commands.up(built(node("n", hosts=("b",))))

    assert commands.codes() == ["new"]


# --- the checks
@pytest.mark.parametrize("yes", [False, True])
def test_a_node_must_show_its_state_only_if_all_its_processes_answer(commands: Commands, yes: bool) -> None:
    commands.silence("a/0", "gone")

    commands.up(yes=yes)

    assert commands.tried == [(B, True, yes), (["a/1"], False, yes)]


def test_a_return_also_tries_the_state_of_a_durable_actor_that_comes_back(commands: Commands) -> None:
    commands.silence("a/0", "gone")

    commands.back(built(*OLD.nodes.values(), node("c", durable=1)))

    assert commands.tried == [(["a/1", *B, "c"], [*B, "c"])]


@pytest.mark.parametrize("yes", [False, True])
def test_a_return_of_a_running_topology_erases_runs_only_with_yes(commands: Commands, yes: bool) -> None:
    commands.verdict.erased = ["3 runs"]

    with contextlib.nullcontext() if yes else pytest.raises(Refused, match="add --yes"):
        commands.back(yes=yes)

    assert bool(commands.steps) == yes


@pytest.mark.parametrize(
    ("sign", "consent", "is_all", "checked"),
    [
        ("~", Consent(), False, "durable keyed copied"),
        ("+", Consent(), False, "keyed copied"),
        ("+", Consent(), True, "durable keyed copied"),
        ("-", Consent(), True, ""),
        ("~", Consent(adopt=("*",)), False, "durable copied"),
        ("+", Consent(adopt=("durable", "copied")), True, "keyed"),
        ("~", Consent(discard=("other", "keyed")), False, "durable copied"),
        ("+", Consent(discard=("keyed",)), False, "copied"),
    ],
)
def test_each_state_that_goes_on_is_checked_unless_it_is_given_up(commands, sign, consent, is_all, checked) -> None:
    topology = built(node("durable", durable=1), node("keyed", copies=1, keyed=True), node("copied", copies=1))
    changes = [NodeChange(sign, name) for name in topology.nodes]

    assert plan.with_state(topology, commands.home, changes, consent, is_all=is_all) == set(checked.split())


WHOLE = {"up --code", "restart --changed"}
FAULTS = [
    "cannot be imported", "no handler", "misfit", "side by side", "imported.py:1: SyntaxError",
    "late.py:1: SyntaxError", "no longer exists",
]  # fmt: skip


@pytest.mark.parametrize("command", ["up --code", "restart --changed", "up", "restart", "start"])
@pytest.mark.parametrize("fault", FAULTS)
def test_each_command_refuses_each_fault_of_the_code(commands, monkeypatch, fault, command) -> None:
    def refuse(*_given: Any) -> None:
        raise UserError(fault)

    files = {"a.py": b"import late", "late.py": b"", "imported.py": b""}
    old = KeptCode(archive_of(files, "", ["."]), "/t")
    commands.store.keep(old)
    topology = built(node("a", 2, "a", copies=2))
    commands.run(topology, **{name: {"files": {"/t/a.py": 1, "/t/imported.py": 1}} for name in A})
    commands.running = with_code(topology, old.id)
    commands.old = dict.fromkeys(A, IDLE)
    if fault == "no handler":
        commands.new = dict.fromkeys(A, SENDS)
    elif fault == "side by side":
        commands.new = dict.fromkeys(A, replace(SENDS, handles=("M",)))
    elif fault == "misfit":
        verdict = LayoutVerdict([fault])
        monkeypatch.setattr(code_check, "compare_layouts", lambda *_given: verdict)
    elif "SyntaxError" in fault:
        files[fault.partition(":")[0]] = b"("
    elif fault == "no longer exists":
        del files["late.py"]
    else:
        monkeypatch.setattr(code_check, "new_code_of", refuse)
    code = KeptCode(archive_of(files | {"new.py": b""}, "", ["."]), "/t")
    commands.present = PresentCode(code)

    def call() -> None:
        if command.startswith("up"):
            changed = built(replace(topology.nodes["a"], settings={"size": 2}))
            wanted = WantedRelease(with_code(changed, code.id), {code.id: code}, commands.present)
            change(wanted, commands.home, LOCK, 0, FLAGS._replace(is_whole=command in WHOLE))
        elif command == "start":
            commands.survey.stopped.update(A)
            lifecycle.start(["a"])
        else:
            commands.restart(*["a"] * (command == "restart"))

    with pytest.raises(Refused, match=f"nothing was changed: .*{fault}"):
        call()
    assert (commands.steps, commands.outcomes()) == ([], ["done"])


@pytest.mark.parametrize("command", ["up --code", "restart --changed", "restart"])
@pytest.mark.parametrize(("handler", "steps"), [("comes", [B, A]), ("goes", [A, B])])
@pytest.mark.parametrize("fails", [False, True])
def test_deploys_and_restarts_have_one_order_and_end_at_a_failure(commands, capsys, command, handler, steps, fails):
    with_it = dict.fromkeys(A, SENDS) | dict.fromkeys(B, HANDLES)
    without = dict.fromkeys(A + B, IDLE)
    commands.old, commands.new = (without, with_it) if handler == "comes" else (with_it, without)
    commands.failing = steps[0][1] if fails else ""

    code = commands.up() if command == "up --code" else commands.restart(*["*"] * (command == "restart"))

    assert (code, commands.steps) == ((FAILED, steps[:1]) if fails else (OK, steps))
    assert (f"not changed, since an earlier step has failed: {', '.join(steps[1])}" in capsys.readouterr().err) == fails
    assert commands.lost == [{"b": {"M"}}] * (handler == "goes" and command in WHOLE and not fails)


def test_a_launcher_without_releases_gets_no_deploy_and_no_code(commands: Commands) -> None:
    commands.running = built(node("a"))

    with pytest.raises(UserError, match="keeps no releases"):
        commands.up(built(node("a")))
    commands.up(built(node("a"), node("b")), is_whole=False)

    assert (commands.steps, keeps_code(commands.running), commands.outcomes()) == ([["b"]], False, ["done"])


# --- the steps
def test_a_deploy_that_gives_up_state_is_one_request_with_that_consent(commands: Commands) -> None:
    commands.up(consent=Consent(discard=("a",)))

    assert (commands.steps, commands.requests[0].consent) == ([A + B], Consent(discard=("a",)))


@pytest.mark.parametrize(
    ("outcome", "code", "steps", "end"),
    [
        (RequestOutcome(cut_short={"b/0": "killed"}), FAILED, [B, A], "done"),
        (RequestOutcome(cut_short={"b/0": f"{UNFINISHED} work"}), FAILED, [B, A], "done"),
        (RequestOutcome(cut_short={"b/0": f"{POSTPONED} a step"}), OK, [B, A], "done"),
        (RequestOutcome(failed={"b/0": "no"}, late=True), DEADLINE, [B], "failed"),
        (RequestOutcome(failed={"b/1": "no"}, cut_short={"b/0": "killed"}), FAILED, [B], "failed"),
    ],
)
def test_a_deploy_goes_on_after_a_slow_stop_but_not_after_a_failed_start(commands, outcome, code, steps, end) -> None:
    commands.outcomes_of_steps = [outcome]

    assert (commands.up(), commands.steps, commands.outcomes()[-1]) == (code, steps, end)


@pytest.mark.parametrize(
    ("receiver", "handles", "lost"),
    [
        (node("b"), ("M", "N"), []),
        (node("b"), ("M",), [{"b": {"N"}}]),
        (node("c", was="b"), ("M", "N"), []),
        (node("c"), ("M", "N"), [{"b": {"M", "N"}}]),
    ],
    ids=["the same", "one handler less", "renamed", "removed"],
)
def test_outboxes_are_awaited_for_just_the_handlers_that_go(commands: Commands, receiver, handles, lost) -> None:
    commands.run(built(node("a", to="b", durable=1), node("b")))
    commands.old = {"b": KindInterface(("M", "N"))}
    commands.new = {receiver.name: KindInterface(handles)}
    commands.is_late = True

    code = commands.up(built(node("a", to=receiver.name, durable=1), receiver))

    assert (commands.lost, code) == (lost, DEADLINE if lost else OK)
    assert "b" in commands.running.nodes or not lost


def test_a_dry_run_does_not_wait_for_another_command_and_a_deploy_does(commands: Commands) -> None:
    with commands.store.locked("other", 0):
        assert commands.up(is_dry=True) == commands.up(is_dry=True, is_whole=False) == OK
        for is_whole in (False, True):
            with pytest.raises(Late, match="`other`"):
                commands.up(is_whole=is_whole)

    assert commands.steps == []


def test_a_command_first_waits_for_the_step_of_an_interrupted_one(commands: Commands) -> None:
    commands.store.begin(with_code(OLD, "new"), "up", [])

    commands.up()

    assert (commands.requests[0], commands.steps[1:]) == (UseCode({}, 0), [B, A])


@pytest.mark.parametrize(("way", "has_returned"), [("code", False), ("changed", False), ("up", True), ("b", True)])
def test_a_return_is_over_only_when_all_nodes_have_got_the_files(commands: Commands, way, has_returned) -> None:
    commands.back()

    if way in ("code", "up"):
        commands.up(built(*OLD.nodes.values(), node("c")), is_whole=way == "code")
    else:
        commands.restart(*["b"] * (way == "b"))

    assert (commands.store.latest().number, commands.store.latest().has_returned) == (4, has_returned)


# --- dropped fields
@dataclass
class Parcel:
    weight: int


TWO = built(node("a", durable=1), node("b", durable=1), node("plain"))
BOTH = ("Parcel.tax", "Parcel.weight")
GONE = ("Parcel.tax",)


@pytest.mark.parametrize(
    ("changed", "consenting", "steps", "fields"),
    [
        (["a"], [], [["a"]], [GONE, (), ()]),
        ([], [], [["a", "b"]], [GONE, GONE, ()]),
        ([], ["a"], [["b"]], [GONE, GONE, ()]),
    ],
)
def test_a_field_is_dropped_by_the_nodes_that_go_back_or_else_by_all(commands, changed, consenting, steps, fields):
    commands.run(with_dropped(TWO, GONE, consenting), **{name: {} for name in TWO.nodes if name not in changed})

    commands.back(TWO, dropped=GONE)

    assert (commands.steps, dropping(commands.running)) == (steps, fields)


def test_the_consent_to_drop_a_field_ends_where_code_with_that_field_starts(commands: Commands) -> None:
    commands.run(with_dropped(TWO, BOTH, ["a", "b"]))
    running = commands.running
    commands.store.accept(running)

    up = partial.for_changes(with_code(TWO, "new"), running, [NodeChange("~", "a")], commands.survey)
    restart, _ = partial.for_nodes(running, "new", {"a"}, commands.survey, is_restart=True, is_whole=False)
    assert dropping(up) == dropping(restart) == [GONE, BOTH, ()]

    prepare_launch(
        commands.home, launched := WantedRelease(with_code(TWO, "new"), present=PresentCode()), (), Consent(), say
    )
    commands.up(TWO)
    assert dropping(launched.topology) == dropping(commands.running) == [GONE, GONE, ()]


def test_a_node_that_restarts_with_the_old_code_of_its_process_keeps_its_consent(commands: Commands) -> None:
    topology = built(node("a", durable=1), node("b"), shared="ab")
    commands.run(with_dropped(topology, BOTH, ["shared"]))

    up = partial.for_changes(with_code(topology, "new"), commands.running, [NodeChange("~", "a")], commands.survey)

    assert dropping(up) == [BOTH]


def test_verdicts_on_several_codes_add_up() -> None:
    whole = ReturnVerdict(["w1"], ["o1"], {"Parcel.tax": ["a"]}, ["e1"], is_upgraded=True)

    whole.add(ReturnVerdict(["w2"], ["o2"], {"Parcel.tax": ["b"]}, ["e2"]))

    assert whole == ReturnVerdict(["w1", "w2"], ["o1", "o2"], {"Parcel.tax": ["a", "b"]}, ["e1", "e2"], True)


# --- a plain `up`
WIDER = built(OLD.nodes["a"], replace(OLD.nodes["b"], settings={"size": 2}))


@pytest.mark.parametrize(("failing", "code", "end"), [("", OK, "done"), ("b/1", FAILED, "failed")])
def test_a_plain_up_is_a_release_and_restarts_workflows_only_if_all_else_has_started(commands, failing, code, end):
    commands.reloads = [NodeChange("~", "a/0")]
    commands.failing = failing

    assert commands.up(WIDER, is_whole=False) == code

    assert (commands.codes(), commands.outcomes()) == (["old", "old", "new", "new"], ["done", end])
    assert [(each.nodes, each.code) for each in commands.requests[1:]] == ([] if failing else [(("a/0",), "")])
    assert commands.tried == [(["a/0", *B], False, False)]


@pytest.mark.parametrize("is_dry", [False, True])
@pytest.mark.parametrize("trouble", ["state", "no handler"])
def test_a_plain_up_and_its_dry_run_refuse_before_any_change(commands: Commands, trouble: str, is_dry: bool) -> None:
    commands.refusal = "state"
    if trouble == "no handler":
        commands.old = dict.fromkeys(A, SENDS) | dict.fromkeys(B, HANDLES)

    with pytest.raises(Refused, match=trouble):
        commands.up(WIDER, is_whole=False, is_dry=is_dry)

    assert (commands.steps, commands.outcomes()) == ([], ["done"])


def test_a_file_that_changes_no_node_is_noted_and_is_no_release(commands: Commands) -> None:
    commands.up(checksum=7, is_whole=False)

    assert [each.file_checksum for each in commands.store.releases()] == [7]
    assert commands.codes() == ["old"] * 4


@pytest.mark.parametrize(
    ("report", "state", "stopped", "code"),
    [
        (CHANGED, "", set(), "old"),
        ({}, "", set(), "new"),
        (None, "hung", set(), "old"),
        (None, "gone", set(), "new"),
        (CHANGED, "", {"b"}, "new"),
    ],
)
def test_a_shared_process_gets_new_code_only_if_it_ends_or_has_no_changed_file(report, state, stopped, code) -> None:
    running = with_code(built(node("a"), node("b"), shared="ab"), "old")
    survey = CodeSurvey({} if report is None else {"shared": report}, {"shared": state} if state else {}, stopped)

    up = partial.for_changes(with_code(running, "new"), running, [NodeChange("~", "a")], survey)
    restart, _ = partial.for_nodes(running, "new", {"a"}, survey, is_restart=True, is_whole=False)

    assert [(each.processes[0].code, bool(each.processes[0].reload)) for each in (up, restart)] == [(code, False)] * 2


@pytest.mark.parametrize("stopped", [set(), {"a"}], ids=["restart", "start"])
def test_a_node_does_not_start_in_a_process_that_keeps_outdated_code(monkeypatch, stopped) -> None:
    topology = built(node("a"), node("b"))
    first, second = topology.processes
    shared = topology.with_processes([replace(first, instances=(*first.instances, *second.instances))])
    survey = CodeSurvey({first.name: {}}, {}, stopped)
    monkeypatch.setattr(restarts, "changed_processes", lambda _survey, of: {each.name: [] for each in of.processes})

    assert lifecycle.reloaded_among(shared, ["a", "b"], survey) == ["a", "b"]
    with pytest.raises(Refused, match=r"nothing was changed: .* restart --changed"):
        lifecycle.reloaded_among(shared, ["a"], survey)


def test_the_start_of_a_node_that_runs_changes_no_code() -> None:
    running = with_code(built(node("a"), node("b")), "old")
    survey = CodeSurvey({"a": CHANGED, "b": {}}, {}, set())

    assert partial.for_nodes(running, "new", {"a"}, survey, is_restart=False, is_whole=False) == (running, {})


# --- restart and start
@pytest.mark.parametrize(("failing", "steps", "end"), [("", [["a"], {"b": CODE.id}], "done"), ("a", [["a"]], "failed")])
def test_unchanged_processes_get_the_code_only_after_all_restarts_have_worked(commands, failing, steps, end) -> None:
    commands.run(built(node("a"), node("b")), b={})
    commands.failing = failing

    assert commands.restart() == (FAILED if failing else OK)

    assert (commands.steps, commands.requests[0].code, commands.outcomes()[-1]) == (steps, CODE.id, end)
    assert commands.store.code_file(CODE.id).exists()


def test_a_process_gets_the_code_before_a_node_restarts_in_it_and_no_other_process_does(commands: Commands) -> None:
    commands.run(built(*map(node, "abc"), shared="ab"), shared={}, c={})

    commands.restart("a")

    assert commands.steps == [{"shared": CODE.id}, ["a"]]


def test_restart_changed_deploys_a_module_that_nothing_has_imported_yet(commands: Commands) -> None:
    commands.run(built(node("a")), a={})

    commands.restart(is_dry=True)
    assert commands.steps == []
    commands.restart()
    assert commands.steps == [{"a": CODE.id}]


@pytest.mark.parametrize("yes", [False, True])
def test_each_start_and_restart_tries_the_state_first_and_only_changed_is_strict(commands: Commands, yes) -> None:
    commands.refusal = "state"

    for operate in (lifecycle.start, lifecycle.restart, lambda _, yes: lifecycle.restart(is_changed=True, yes=yes)):
        with pytest.raises(Refused, match="state"):
            operate(["b"], yes=yes)

    assert commands.tried == [(B, False, yes), (B, False, yes), (A + B, True, yes)]
    assert (commands.steps, commands.outcomes()) == ([], ["done"])


def test_a_restart_sends_the_new_variables_and_fields_of_its_own_processes(commands: Commands, tmp_path) -> None:
    (tmp_path / "variables").write_text("SIZE=2")
    commands.run(with_dropped(TWO, BOTH, ["a", "b"]))
    processes = (replace(each, env=(Env(files=("variables",)),)) for each in commands.running.processes)
    commands.running = replace(commands.running, folder=str(tmp_path), processes=tuple(processes))

    commands.restart("a")

    (renewed,) = commands.requests[0].renewed
    assert (renewed.name, renewed.environment, renewed.instances[0].dropped_fields) == ("a", {"SIZE": "2"}, GONE)
