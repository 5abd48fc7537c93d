"""A save says what it lacks and takes each file once. A restore changes no host before all have their files."""

from __future__ import annotations

import math
import time
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest
import typer

from tests.launchers.test_saves import OLD, home_with, kept
from tests.launchers.virtual_runs import built, node
from zactor.cli.backups import restoring, saving
from zactor.errors import UserError
from zactor.launchers.backup import gaps, losses, places
from zactor.launchers.backup.archive import STATE, note_save, read_save, save_age_s
from zactor.launchers.backup.forms import check_kinds
from zactor.launchers.remote import takeover
from zactor.launchers.remote.engine import HostSurvey
from zactor.launchers.state.files import StateFiles
from zactor.launchers.state.memory import Record, StateMemory, StatePlace, read_memory, write_memory
from zactor.live.home.folders import CLUSTER
from zactor.live.state.cow_snapshot import SizedPieces
from zactor.storage.statefolder import STATE_FORMAT, STATE_NOTE, note_for

GROUP = {"kind": "raft.peer", "repairs": True, "asked": True}
LOCAL = built(node("kv", 3, **GROUP), node("lone"))
SPREAD = built(node("kv", 3, hosts=("a", "b", "c"), **GROUP), node("lone", hosts=("a",)))
NAMES = ("kv/0", "kv/1", "kv/2", "lone")

both_forms = pytest.mark.parametrize("target", ["saved", "file://saved"])


@pytest.fixture(autouse=True)
def in_a_folder_without_syncs(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr("os.fsync", lambda _handle: None)
    monkeypatch.setattr("zactor.launchers.backup.archive.sync_tree", lambda _folder: None)
    monkeypatch.chdir(tmp_path)


def contents(source: str = "saved") -> dict[str, bytes]:
    with places.as_folder(source, Path("scratch")) as folder:
        return {each.path: (folder / STATE / each.path).read_bytes() for each in read_save(folder)[1]}


def place_with(files: dict[str, bytes]) -> nullcontext:
    sized = [(path, SizedPieces(2 * len(each), [each, each])) for path, each in files.items()]
    return nullcontext(SimpleNamespace(files=lambda: sized))


@both_forms
@pytest.mark.parametrize(
    ("lost", "released", "said"),
    [
        ((), (), ""),
        (("kv/1",), (), "is complete without kv/1"),
        (("kv/1", "kv/2"), (), "lacks the state of kv/1"),
        (("kv/1", "lone"), (), "lacks the state of lone"),
        (("lone",), ("lone",), ""),
    ],
)
def test_a_save_that_lacks_a_needed_state_fails_and_does_not_count_as_the_last(target, lost, released, said, capsys):
    home = home_with(Path(), {f"{name}/log": b"x" for name in NAMES if name not in lost})
    records = {name: Record(StatePlace(), name, "", is_released=name in released) for name in NAMES}
    write_memory(home, StateMemory(records=records))
    fails = said.startswith("lacks")

    with pytest.raises(typer.Exit) if fails else nullcontext():
        saving.save_state(target, LOCAL, home, is_running=False)

    assert (save_age_s(home) == math.inf) == fails
    lines = [line for line in capsys.readouterr().err.splitlines() if "not encrypted" not in line]
    assert [said in line for line in lines] == [True] * bool(said)


def test_the_age_of_a_save_counts_from_its_beginning_and_is_never_negative(monkeypatch):
    def slow_hosts(*_given):
        clock.now_s += 60
        return []

    home = home_with(Path(), {})
    clock = SimpleNamespace(now_s=1000.0)
    monkeypatch.setattr(time, "time", lambda: clock.now_s)
    monkeypatch.setattr(saving, "sources", slow_hosts)

    saving.save_state("saved", LOCAL, home, is_running=False)

    assert save_age_s(home) == 60
    note_save(home, clock.now_s + 5)
    assert save_age_s(home) == 0
    (home.folder / "last-save").write_text("")
    assert save_age_s(home) == math.inf


@both_forms
def test_a_save_has_each_folder_from_one_host_and_nothing_of_a_process_that_was_left_out(target, monkeypatch):
    first = {"@durable/old/journal.1": b"a", "@durable/old/length": b"b", "kv/1/log": b"stale", "kv/10/log": b"c"}
    second = {"@durable/old/journal.2": b"second", "@durable/new/journal.1": b"d"}
    monkeypatch.setattr(saving, "free_hosts", lambda *_given, **_named: {"kv/1": "its host does not answer"})
    monkeypatch.setattr(saving, "sources", lambda *_given: [place_with(first), place_with(second)])
    monkeypatch.setattr(gaps, "states_in", lambda _state: SimpleNamespace(plain={}, durable={}))

    saving.save_state(target, SPREAD, home_with(Path(), OLD), is_running=False)

    whole = {path: 2 * content for path, content in (first | second).items() if len(content) == 1}
    assert contents() == whole | {CLUSTER: OLD[CLUSTER]}


@both_forms
@pytest.mark.parametrize("is_image_there", [False, True])
def test_a_file_that_vanishes_fails_the_save_and_a_lost_image_is_named_as_the_cause(
    target, is_image_there, monkeypatch
):
    def files():
        yield "lone/log", SizedPieces(1, [b"x"])
        raise FileNotFoundError("lone/other")

    def with_image(_home, copy, _left_out):
        copy(1, lambda wait_s: is_image_there or not wait_s)
        raise UserError("the image is lost")

    monkeypatch.setattr(saving, "sources", lambda *_given: [nullcontext(SimpleNamespace(files=files))])
    monkeypatch.setattr(saving, "with_image", with_image)

    with pytest.raises(FileNotFoundError if is_image_there else UserError):
        saving.save_state(target, LOCAL, home_with(Path(), {}), is_running=True)

    assert not Path("saved").exists()


@both_forms
def test_a_save_has_the_highest_format_of_its_states(target):
    kinds = {"kv/0": "raft.peer", "kv/1": "@own", "kv/2": "raft.peer"}
    notes = {f"{name}/{STATE_NOTE}": msgspec.json.encode(note_for(name, kind, "")) for name, kind in kinds.items()}

    saving.save_state(target, LOCAL, home_with(Path(), notes), is_running=False)

    with places.as_folder("saved", Path("scratch")) as folder:
        assert read_save(folder)[0].format == STATE_FORMAT
    assert contents() == notes


@pytest.mark.parametrize(
    ("away", "with_state", "running", "left_out"),
    [
        ("b", NAMES, "", ["kv/1"]),
        ("bc", NAMES, "", None),
        ("a", NAMES, "", None),
        ("a", NAMES[:3], "", ["kv/0", "lone"]),
        ("b", (), "", None),
        ("b", NAMES, "c", None),
        ("", (), "", []),
    ],
)
def test_only_a_save_does_without_hosts_and_only_if_no_needed_state_is_there(
    away, with_state, running, left_out, monkeypatch
):
    async def survey(*_given):
        met = {name: SimpleNamespace(runs=True, has_launcher=False) for name in running}
        return HostSurvey(met, dict.fromkeys(away, "no route"))

    ended = []
    monkeypatch.setattr(takeover, "survey", survey)
    monkeypatch.setattr(takeover, "end_all", lambda *given: ended.append(given))

    with (
        pytest.raises(UserError, match="is already running" if running else "no route")
        if left_out is None
        else nullcontext()
    ):
        assert list(takeover.free_hosts(SPREAD, home_with(Path(), {}), print, with_state)) == left_out

    assert len(ended) == (left_out is not None)


class Host:
    """The state on a host, which notes each step with whether the launcher has a memory of states then."""

    def __init__(self, name, home, steps):
        self.has_state = name == "b"
        self._note = lambda step: steps.append((step, bool((read_memory(home) or StateMemory()).records)))

    def add(self, _path, pieces):
        list(pieces)
        self._note("add")

    def commit(self, *, is_part):
        self._note("commit a part" if is_part else "commit")

    def done(self):
        self._note("done")


def test_a_restore_asks_first_and_makes_no_host_usable_before_all_have_committed(monkeypatch):
    saved = home_with(Path("one"), {CLUSTER: OLD[CLUSTER]} | {f"{name}/log": b"x" for name in NAMES})
    saving.save_state("saved", LOCAL, saved, is_running=False)
    home = home_with(Path("other"), {})
    write_memory(home, StateMemory(records={"old": Record(StatePlace(), "old", "")}))
    steps = []
    monkeypatch.setattr(restoring, "free_hosts", lambda *_given: steps.append(("free", True)))
    monkeypatch.setattr(losses, "files_at", lambda _place, home: StateFiles(home))
    monkeypatch.setattr(restoring, "targets", lambda *_: {name: nullcontext(Host(name, home, steps)) for name in "abc"})

    with pytest.raises(UserError, match="needs --yes"):
        restoring.restore_state(Path("saved"), SPREAD, home, None, yes=False)
    assert steps == [("free", True)]
    restoring.restore_state(Path("saved"), SPREAD, home, None, yes=True)

    assert set(steps[2:-6]) == {("add", True)}
    assert steps[-6:] == [("commit a part", False)] * 3 + [("done", False)] * 3
    assert (sorted(read_memory(home).records), kept(home)) == (list(NAMES), {CLUSTER: OLD[CLUSTER]})


@pytest.mark.parametrize(("was", "fits"), [("__main__:Till", True), ("__main__:Desk", False), ("./a.py:Till", False)])
def test_the_save_of_a_script_fits_the_same_class_in_a_file(was, fits):
    state = home_with(Path(), {"till/log": b"x"}).state
    given = SimpleNamespace(nodes={"till": was}), state, built(node("till", kind="./shop.py:Till"))

    with nullcontext() if fits else pytest.raises(UserError, match="when it was saved"):
        check_kinds(*given)
