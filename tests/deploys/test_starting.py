"""Which release a command takes, what it refuses before it starts anything, and how it notes the end."""

from __future__ import annotations

import contextlib
import itertools
from pathlib import Path
from typing import Any

import pytest
import typer
from msgspec.structs import replace

from tests.launchers.virtual_runs import built, node
from zactor.cli.commands import topology as commands
from zactor.cli.common import say
from zactor.cli.deploys.arguments import check_flags, home_with_releases
from zactor.cli.deploys.listing import release_lines
from zactor.deploys.checks.state_checks import ReturnVerdict
from zactor.deploys.code.kept_code import KeptCode, archive_of
from zactor.deploys.planning import returning
from zactor.deploys.planning.releasing import ReleaseCommand, warn_after_return
from zactor.deploys.planning.returning import is_return
from zactor.deploys.planning.starting import after_takeover, check_stored, prepare_launch
from zactor.deploys.planning.wanted import WantedRelease, of_store
from zactor.deploys.releases.dropped import with_dropped
from zactor.deploys.releases.gathering import PresentCode
from zactor.deploys.releases.running import LaunchRelease, checksum_of_file
from zactor.deploys.releases.store import DONE, FAILED, HALFWAY, ReleaseStore
from zactor.deploys.rollout.changes import NodeChange
from zactor.errors import Refused, UserError
from zactor.launchers.backup.hold import is_held
from zactor.launchers.state.memory import Consent
from zactor.live.home.folders import Home, LockFile
from zactor.topology.model import Topology, keeps_code, with_code

PLAIN = built(node("a"))
SHARDED = built(node("a", 2, copies=2), node("b", durable=1), node("plain"))
NO_FLAGS = dict.fromkeys(("code", "watch", "back", "accepted", "inline", "take"), False)


def code_of(text: str) -> KeptCode:
    return KeptCode(archive_of({"a.py": text.encode()}, "", ["."]), "/t")


def files_with(text: str, topology: Topology = PLAIN) -> WantedRelease:
    code = code_of(text)
    return WantedRelease(with_code(topology, code.id), {code.id: code}, PresentCode(code))


class History:
    """The releases of a topology that is down."""

    def __init__(self, folder: Path) -> None:
        self.home = Home(folder / ".zactor/t", "t")
        self.store = ReleaseStore(self.home, print)

    def add(self, *texts: str, outcome: str = DONE) -> None:
        """Make a release for each text of the code. The text `back` is a return to the first release."""
        for text in texts:
            restores = self.store.releases()[0] if text == "back" else None
            topology = files_with(text).topology if restores is None else restores.topology
            self.store.keep(code_of(text))
            self.store.end(self.store.begin(topology, "up", ["a"], restores=restores), outcome)
            if outcome == DONE:
                self.store.accept(topology)

    def outcomes(self) -> list[tuple[str, str]]:
        return [(each.outcome, each.because) for each in self.store.releases()]


@pytest.fixture
def history(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> History:
    monkeypatch.setattr("os.fsync", lambda _handle: None)
    monkeypatch.setattr("zactor.live.home.locks.ATTEMPTS", 1)
    return History(tmp_path)


# --- flags
def test_only_flags_that_name_one_code_go_together() -> None:
    allowed = []
    for pair in itertools.combinations_with_replacement(NO_FLAGS, 2):
        with contextlib.suppress(UserError):
            check_flags(**NO_FLAGS | dict.fromkeys(pair, True), dropped=())
            allowed.append(" ".join(dict.fromkeys(pair)))

    assert {each for each in allowed if " " not in each} == NO_FLAGS.keys()
    assert {each for each in allowed if " " in each} == {
        *("code watch", "code inline", "watch inline"),
        *("watch take", "accepted take", "inline take"),
    }


@pytest.mark.parametrize("flag", NO_FLAGS)
def test_a_field_is_dropped_only_with_a_flag_that_can_return_and_by_its_whole_name(flag: str) -> None:
    flags = NO_FLAGS | {flag: True}
    is_allowed = flag in ("back", "accepted", "code")

    with contextlib.nullcontext() if is_allowed else pytest.raises(UserError, match="cannot be combined"):
        check_flags(**flags, dropped=["Paid.tax"])
    for field in ("tax", "Paid.", "shop.Paid.tax"):
        with pytest.raises(UserError, match="--drop-field"):
            check_flags(**flags, dropped=["Paid.tax", field])


# --- which release
@pytest.mark.parametrize(("goes_back", "text"), [(True, "1"), (False, "2")])
def test_back_takes_the_release_before_and_accepted_takes_the_one_that_has_run(history, goes_back, text) -> None:
    history.add("1", "2")

    wanted = of_store(history.home, (), say, goes_back=goes_back)

    assert [each.code for each in wanted.topology.processes] == list(wanted.codes) == [code_of(text).id]
    assert wanted.command == ("up --back" if goes_back else "up --accepted")


@pytest.mark.parametrize(
    ("trouble", "text"),
    [
        ("first", "has no release before this one"),
        ("gone", "release 1 is no longer stored"),
        ("damaged", "damaged"),
        ("other code", "damaged"),
        ("setting", "a.size is not such a secret"),
    ],
)
def test_a_return_to_something_that_is_not_kept_is_refused(history: History, trouble: str, text: str) -> None:
    history.add(*("1" if trouble == "first" else "12"))
    if trouble == "gone":
        (history.home.folder / "releases/1.json").unlink()
    if trouble in ("damaged", "other code"):
        history.store.code_file(code_of("1").id).write_bytes(b"x" if trouble == "damaged" else code_of("2").archive)

    with pytest.raises((Refused, UserError), match=f"nothing was changed: .*{text}"):
        of_store(history.home, ["a.size=2"] if trouble == "setting" else [], say, goes_back=True)


@pytest.mark.parametrize("lacks_code", [False, True])
def test_a_return_without_kept_code_needs_a_release_that_had_none(history: History, lacks_code: bool) -> None:
    history.store.end(history.store.begin(with_code(PLAIN, ""), "up", ["a"], lacks_code=lacks_code), DONE)
    history.add("2")

    with pytest.raises(Refused, match="large to store when release 1") if lacks_code else contextlib.nullcontext():
        assert of_store(history.home, (), say, goes_back=True).restores.number == 1


def test_the_releases_of_a_broken_file_are_found_beside_those_of_other_files(history, tmp_path, monkeypatch) -> None:
    monkeypatch.delenv("ZACTOR_DIR", raising=False)
    for name in ("s", "t", "u"):
        (tmp_path / f"{name}.yaml").write_text("name: [")
        topology = replace(PLAIN, file=f"{name}.yaml", folder=str(tmp_path))
        ReleaseStore(Home(tmp_path / ".zactor" / name, name), print).accept(topology)

    assert home_with_releases(tmp_path / "t.yaml", None).folder == history.home.folder


@pytest.mark.parametrize(
    ("done", "failed", "text", "goes_back"),
    [
        (["1", "2"], [], "1", True),
        (["1", "2"], [], "2", False),
        (["1", "2"], [], "3", False),
        (["1"], ["2"], "2", False),
        (["1", "2"], ["3"], "1", True),
        (["1", "2", "back"], [], "2", False),
    ],
)
def test_reverted_files_are_a_return_only_to_code_that_has_run(history, done, failed, text, goes_back) -> None:
    history.add(*done)
    history.add(*failed, outcome=FAILED)

    assert is_return(history.store, files_with(text), ()) == goes_back


@pytest.mark.parametrize(
    ("texts", "text", "checksum", "warns"),
    [
        (["1", "2", "back"], "2", None, True),
        (["1", "2", "back"], "1", 7, True),
        (["1", "2", "back"], "1", None, False),
        (["1", "2"], "3", 7, False),
    ],
)
def test_a_command_warns_before_it_undoes_a_return(history, capsys, texts, text, checksum, warns) -> None:
    history.add(*texts)

    warn_after_return(history.store, replace(files_with(text), file_checksum=checksum), say)

    assert ("this loads your present files" in capsys.readouterr().err) == warns


def test_a_takeover_gives_new_code_only_to_processes_that_start_as_a_whole() -> None:
    plain = built(*map(node, "abcd"), shared="ab")
    wanted = with_code(built(*map(node, "abcde"), shared="ab"), "new")
    changes = [NodeChange("~", "a"), NodeChange("~", "c"), NodeChange("=", "d"), NodeChange("+", "e")]

    taken = after_takeover(wanted, with_code(plain, "old"), changes)

    assert {each.name: each.code for each in taken.processes} == {"shared": "old", "c": "new", "d": "old", "e": "new"}
    assert not keeps_code(after_takeover(wanted, plain, changes))


# --- the state of a topology that is down
class Checks:
    """Takes the place of the checks of state, and notes what they are asked."""

    def __init__(self) -> None:
        self.verdict = ReturnVerdict()
        self.asked: list[object] = []

    def try_return(self, _home: Home, _topology: Topology, names: list[str], *_given: Any) -> ReturnVerdict:
        self.asked.append(names)
        return self.verdict

    def check_stored(self, *_given: Any, may_erase: bool, is_accepted: bool) -> None:
        self.asked.append(f"new code, {may_erase=}")


@pytest.fixture
def checks(monkeypatch: pytest.MonkeyPatch) -> Checks:
    checks = Checks()
    monkeypatch.setattr(returning, "state_checks", lambda: checks)
    monkeypatch.setattr("zactor.deploys.checks.state_checks.state_checks", lambda: checks)
    return checks


def return_of(history: History, topology: Topology = SHARDED) -> WantedRelease:
    history.add("1", "2")
    return WantedRelease(topology, restores=history.store.releases()[0], is_kept=True)


@pytest.mark.parametrize(
    ("topology", "has_state", "is_tried"),
    [
        (PLAIN, True, False),
        (built(node("a", durable=1)), False, False),
        (built(node("a", durable=1)), True, True),
        (built(node("a", 2, copies=2)), False, True),
    ],
)
@pytest.mark.parametrize("may_erase", [False, True])
def test_a_start_tries_its_code_wherever_state_may_be(history, checks, topology, has_state, is_tried, may_erase):
    if has_state:
        history.home.state.mkdir(parents=True)

    check_stored(history.home, WantedRelease(topology), Consent(), (), say, may_erase=may_erase)

    assert checks.asked == [f"new code, {may_erase=}"] * is_tried


@pytest.mark.parametrize(
    ("consent", "names"),
    [(Consent(), ["a/0", "a/1", "b"]), (Consent(discard=("a",)), ["b"]), (Consent(adopt=("b",)), ["a/0", "a/1"])],
)
def test_a_return_tries_all_state_that_the_operator_has_not_named(history, checks, consent, names) -> None:
    check_stored(history.home, return_of(history), consent, (), say, may_erase=False)

    assert checks.asked == [names]


@pytest.mark.parametrize(
    ("verdict", "may_erase", "refusal"),
    [
        (ReturnVerdict(warnings=["3 runs"]), False, ""),
        (ReturnVerdict(erased=["3 runs"]), False, "3 runs\nto erase them, add --yes"),
        (ReturnVerdict(erased=["3 runs"]), True, ""),
        (ReturnVerdict(objections=["3 runs"]), True, "3 runs"),
        (ReturnVerdict(is_upgraded=True), True, "you can only roll back by restoring an earlier backup"),
        (ReturnVerdict(losses={"Paid.tax": ["3 runs"]}), True, "up --back --drop-field Paid.tax"),
    ],
)
def test_yes_lets_a_return_erase_and_allows_no_other_loss(history, checks, capsys, verdict, may_erase, refusal):
    checks.verdict = verdict

    with pytest.raises(Refused, match=refusal) if refusal else contextlib.nullcontext():
        check_stored(history.home, return_of(history), Consent(), (), say, may_erase=may_erase)

    assert refusal or "3 runs" in capsys.readouterr().err


def test_a_start_keeps_the_consent_to_drop_a_field_and_does_not_ask_again(history, checks) -> None:
    wanted = return_of(history)
    history.store.accept(with_dropped(SHARDED, ["Paid.tax"], ["b"]))
    checks.verdict.losses = {"Paid.tax": ["b"], "Paid.unit": ["b"]}

    prepare_launch(history.home, wanted, ["Paid.unit"], Consent(), say)
    check_stored(history.home, wanted, Consent(), (), say, may_erase=False)

    dropped = {each.name: each.instances[0].dropped_fields or () for each in wanted.topology.processes}
    assert dropped == {"a/0": ("Paid.unit",), "a/1": ("Paid.unit",), "b": ("Paid.tax", "Paid.unit"), "plain": ()}


def test_the_consent_of_one_node_drops_no_field_of_another(history, checks) -> None:
    wanted = return_of(history, with_dropped(SHARDED, ["Paid.tax"], ["b"]))
    checks.verdict.losses = {"Paid.tax": ["3 entities of a", "the state of b"]}

    with pytest.raises(Refused, match=r"--drop-field Paid\.tax"):
        check_stored(history.home, wanted, Consent(), (), say, may_erase=False)


# --- the end of a release
@pytest.mark.parametrize(
    ("end", "outcome"),
    [
        ({}, (DONE, "")),
        ({"a": "it crashed"}, (FAILED, "a: it crashed")),
        (UserError("no port\nmore"), (FAILED, "no port")),
        (KeyboardInterrupt(), (FAILED, "it was stopped before it was ready")),
    ],
)
def test_a_launch_keeps_its_code_and_notes_how_it_has_ended(history: History, end: Any, outcome) -> None:
    wanted = files_with("1")
    launch = LaunchRelease(wanted.present, "up")

    launch.keep(history.home, print)
    with (
        contextlib.nullcontext() if isinstance(end, dict) else pytest.raises(type(end)),
        launch.starting(history.home, wanted.topology, print) as failures,
    ):
        if isinstance(end, BaseException):
            raise end
        failures |= end

    assert history.outcomes() == [outcome]
    assert history.store.code_of(wanted.topology.processes[0]).id == wanted.present.id


def test_a_start_of_the_accepted_code_is_no_release_and_names_an_unfinished_one(history: History, capsys) -> None:
    history.add("1")
    history.add("2", outcome=FAILED)
    wanted = of_store(history.home, (), say, goes_back=False)

    with prepare_launch(history.home, wanted, (), Consent(), say).starting(history.home, wanted.topology, print):
        pass

    assert list(wanted.codes) == [code_of("1").id]
    assert history.outcomes() == [(DONE, ""), (FAILED, "")]
    assert "release 2 has stopped halfway" in capsys.readouterr().err


def test_a_launch_whose_code_cannot_be_kept_changes_nothing(history: History) -> None:
    history.home.folder.mkdir(parents=True)
    (history.home.folder / "releases").touch()

    with pytest.raises(UserError, match="nothing was changed: the new release cannot be saved"):
        LaunchRelease(files_with("1").present, "up").keep(history.home, print)


@pytest.mark.parametrize(
    ("error", "has_changed", "outcomes"),
    [
        (UserError("no"), False, []),
        (UserError("no"), True, [(FAILED, "no")]),
        (KeyboardInterrupt(), False, [(HALFWAY, "")]),
    ],
)
def test_a_deploy_that_ends_early_stays_in_the_list_if_it_may_have_changed_anything(
    history: History, monkeypatch: pytest.MonkeyPatch, error: BaseException, has_changed: bool, outcomes
) -> None:
    history.add("1")
    wanted = files_with("2")
    running = [files_with("1").topology]
    monkeypatch.setattr(history.home, "read_run", lambda _run: running[-1])
    command = ReleaseCommand(history.home, LockFile(1, "r", "t", "t.yaml"), "up --code", 1, say)

    def deploy() -> None:
        with command.alone(), command.recorded(wanted, ["a"], is_whole=True):
            running.extend([wanted.topology] * has_changed)
            raise error

    with pytest.raises(type(error)):
        deploy()

    assert history.outcomes() == [(DONE, ""), *outcomes]
    assert history.store.code_file(wanted.present.id).exists()


@pytest.mark.parametrize(
    ("trouble", "line"),
    [
        ("", ""),
        ("failed", "release 1 has stopped halfway; finish it"),
        ("a.py", "the files differ from the running code: a.py;"),
        ("t.yaml", "the files differ from the running code: t.yaml;"),
        ("damaged", "damaged"),
    ],
)
def test_ps_names_each_difference_between_the_release_and_the_files(history, tmp_path, trouble, line) -> None:
    for name in ("a.py", "t.yaml"):
        (tmp_path / name).write_text("1")
    (process,) = files_with("1").topology.processes
    process = replace(process, instances=tuple(replace(each, folder=str(tmp_path)) for each in process.instances))
    running = replace(PLAIN, folder=str(tmp_path), processes=(process,))
    history.store.keep(code_of("1"))
    release = history.store.begin(running, "up", ["a"], file_checksum=checksum_of_file(running))
    history.store.end(release, FAILED if trouble == "failed" else DONE)
    if trouble == "damaged":
        history.store.code_file(process.code).write_bytes(b"x")
    elif "." in trouble:
        (tmp_path / trouble).write_text("2")

    lines = list(release_lines(history.home, running, {}))

    assert [line in each for each in lines] == [True] * bool(line)


# --- the whole command, up to its launcher
@pytest.fixture
def up(history: History, checks: Checks, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    """Return a function that calls `up` and returns the topologies that it launches."""
    launches: list[Topology] = []
    monkeypatch.delenv("ZACTOR_DIR", raising=False)
    monkeypatch.setattr(commands, "CAN_FORK", False)
    monkeypatch.setattr("zactor.cli.launch.run_up", lambda topology, **_how: launches.append(topology) or 0)
    monkeypatch.setattr("zactor.cli.deploys.plain.show_changes", lambda *_given, **_how: 0)
    files = files_with("3", replace(SHARDED, folder=str(tmp_path)))
    monkeypatch.setattr("zactor.cli.deploys.arguments.of_files", lambda *_given, **_how: replace(files))
    (tmp_path / "t.yaml").write_text("{name: t, nodes: {a: {kind: hello.greeter}}}")

    def call(**flags: Any) -> list[Topology]:
        with pytest.raises(typer.Exit):
            commands.up(tmp_path / "t.yaml", **flags)
        return launches

    return call


@pytest.mark.parametrize(("flag", "text"), [("code", "3"), ("accepted", "2"), ("back", "1")])
def test_up_launches_the_code_that_its_flag_names(history: History, up: Any, flag: str, text: str) -> None:
    history.add("1", "2")

    (topology,) = up(**{flag: True})

    assert topology.processes[0].code == code_of(text).id


@pytest.mark.parametrize("is_on", [False, True])
def test_up_tries_the_state_and_a_dry_run_neither_holds_nor_launches(history, checks, up, is_on: bool) -> None:
    launches = up(hold=True, dry_run=is_on, yes=is_on)

    assert checks.asked == [f"new code, may_erase={is_on}"]
    assert (len(launches), is_held(history.home)) == ((0, False) if is_on else (1, True))


@pytest.mark.parametrize(("override", "is_taken"), [("a.key=x", True), ("a.size=2", False), ("b.key=x", False)])
def test_a_return_takes_a_setting_only_for_a_secret_that_was_left_out(history, override: str, is_taken: bool) -> None:
    secret = built(node("a", settings={"key": "hush", "size": 1}, written_secrets=(("key",),)))
    history.store.end(history.store.begin(with_code(secret, ""), "up", ["a"]), DONE)
    history.add("2")

    with contextlib.nullcontext() if is_taken else pytest.raises(UserError, match="is not such a secret"):
        of_store(history.home, [override, "SIZE=1.5"], say, goes_back=True)
