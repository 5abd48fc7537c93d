"""A save says whose it is and whether it has failed, and `restore` loses no state without a word. In one process."""

from __future__ import annotations

import shutil
import time
from contextlib import nullcontext
from pathlib import Path

import pytest
from msgspec.structs import replace

from tests.kubernetes.exported import Project
from tests.launchers.virtual_runs import built, node
from zactor.cli.backups import restoring, saving
from zactor.cli.common import say
from zactor.deploys.releases.store import DONE, ReleaseStore
from zactor.errors import UserError
from zactor.launchers.backup import archive, losses
from zactor.launchers.backup.losses import uncovered
from zactor.launchers.state.files import FoundState, StateFiles, StateSurvey
from zactor.launchers.state.memory import Record, StateMemory, StatePlace, write_memory
from zactor.live.home.folders import CLUSTER, Home

pytestmark = pytest.mark.costly


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Project:
    monkeypatch.setattr("os.fsync", lambda _handle: None)
    monkeypatch.setattr(archive, "sync_tree", lambda _folder: None)
    return Project(tmp_path, monkeypatch)


def stored(project: Project, name: str, *nodes: str, cluster: str = "a" * 16) -> Home:
    """Write `NAME.yaml`, and a state for each node."""
    project.put(f"{name}.yaml", f"name: {name}\nnodes:\n" + "".join(f"  {n}: {{kind: hello.greeter}}\n" for n in nodes))
    home = Home(project.folder / ".zactor" / name, name)
    shutil.rmtree(home.folder, ignore_errors=True)
    for path, content in {CLUSTER: cluster, **{f"{each}/log": name for each in nodes}}.items():
        project.put(f".zactor/{name}/state/{path}", content)
    write_memory(home, StateMemory(records={each: Record(StatePlace(), each, "") for each in nodes}))
    return home


def says(said, text: str) -> bool:
    return any(text in line for line in said.err)


@pytest.mark.parametrize("target", ["saved", "file://saved"])
def test_a_failed_save_fails_its_check_and_its_restore_names_the_empty_node(project, target):
    home = stored(project, "shop", "stock", "visits")
    shutil.rmtree(home.state / "stock")
    assert project.zactor("save", target, "-t", "shop.yaml").code == 1

    for flags in (("-t", "shop.yaml"), ()):
        checked = project.zactor("restore", "saved", "--check", *flags)
        assert (checked.code, checked.out) == (1, "")
        assert says(checked, "this backup has failed: the backup lacks the state of stock")
    restored = project.zactor("restore", "saved", "-t", "shop.yaml", "--yes")
    assert restored.code == 0
    assert says(restored, "no state of stock, which will be empty")


@pytest.mark.parametrize(("lost", "verdict"), [("stock", "is undamaged"), ("", "is whole")])
def test_a_save_of_0_4_is_whole_only_with_a_state_for_each_node(project, monkeypatch, lost, verdict):
    home = stored(project, "shop", "stock", "visits")
    if lost:
        shutil.rmtree(home.state / lost)
    monkeypatch.setattr(saving, "head_of", lambda *given: replace(archive.head_of(*given), faults=None, began_ns=0))
    monkeypatch.setattr(archive.SaveWriter, "mark", lambda *_given: None)
    project.zactor("save", "saved", "-t", "shop.yaml")

    checked = project.zactor("restore", "saved", "--check")

    assert (checked.code, verdict in checked.out) == (0, True)
    assert says(checked, "may be incomplete: it has no state of stock") == bool(lost)


@pytest.mark.parametrize(
    ("name", "origin"), [("news", "of news (news.yaml), and not of shop"), ("shop", "another shop")]
)
def test_a_foreign_save_removes_only_the_state_that_is_given_up(project, name, origin):
    stored(project, name, "readers", "both", cluster="b" * 16)
    project.zactor("save", "saved", "-t", f"{name}.yaml")
    home = stored(project, "shop", "sales", "stock", "both")
    restore = ("restore", "saved", "-t", "shop.yaml", "--yes", "--discard-state", "sales")

    refused = project.zactor(*restore)
    assert (refused.code, says(refused, origin)) == (2, True)
    assert refused.err[-1].endswith("discard that state with: --discard-state stock")
    assert (home.state / "sales" / "log").exists()

    assert project.zactor(*restore, "--discard-state", "st*").code == 0
    assert not (home.state / "sales").exists()


def test_the_save_of_production_goes_into_staging(project):
    stored(project, "shop", "sales")
    project.zactor("save", "saved", "-t", "shop.yaml")
    staging = stored(project, "staging", "sales", cluster="b" * 16)

    said = project.zactor("restore", "saved", "-t", "staging.yaml", "--yes")

    assert (said.code, says(said, "this is a backup of shop")) == (0, True)
    assert (staging.state / "sales" / "log").read_text() == "shop"


def test_an_own_save_names_the_node_that_came_later(project):
    stored(project, "shop", "sales")
    project.zactor("save", "saved", "-t", "shop.yaml")
    stored(project, "shop", "sales", "later")

    said = project.zactor("restore", "saved", "-t", "shop.yaml", "--yes")

    assert (said.code, says(said, "no state of later, whose present state is removed")) == (0, True)
    assert not says(said, "this is a backup of")


@pytest.mark.parametrize(("discard", "is_refused"), [(["near"], True), (["near", "far"], False)])
def test_the_state_on_each_host_counts_also_without_a_memory(project, monkeypatch, discard, is_refused):
    hosts = {"a": stored(project, "a", "near"), "b": stored(project, "b", "far"), "c": stored(project, "c")}
    monkeypatch.setattr(losses, "files_at", lambda place, _home: StateFiles(hosts[place.name]))
    wanted = built(node("near", hosts=("a",)), node("far", hosts=("b",)))
    home = Home(project.folder / "t", "t")
    head = replace(archive.head_of(wanted, home), topology="other")

    with pytest.raises(UserError, match="no state for these nodes: far") if is_refused else nullcontext():
        losses.check_losses(head, StateSurvey(""), wanted, home, discard, say)


@pytest.mark.parametrize(
    ("spec", "saved", "present", "expected"),
    [
        (node("new", was="old"), "old", "new", []),
        (node("new", was="old"), "new", "old", []),
        (node("own", 2), "own/0", "own/0 own/1", ["own/1"]),
        (node("kv", 3, repairs=True), "kv/0 kv/1", "kv/2", []),
        (node("carts", 3, copies=3), "other", "carts/0 carts/1", ["carts"]),
        (node("names", 2, inherits=True), "names", "names/0", []),
    ],
)
def test_a_node_is_covered_by_its_former_name_and_by_its_peers(spec, saved, present, expected):
    survey = StateSurvey("", plain={name: FoundState(name) for name in saved.split()})

    assert uncovered(present.split(), survey, built(spec)) == expected


def test_a_check_reads_the_save_of_purges(project):
    stored(project, "shop", "sales")
    project.zactor("save", "saved", "-t", "shop.yaml")

    assert says(project.zactor("restore", "saved", "--check", "--purges", "nowhere"), "nowhere is not a backup")
    assert project.zactor("restore", "saved", "--check", "--purges", "nowhere").code == 2
    assert project.zactor("restore", "saved", "--check", "--purges", "saved").code == 0


@pytest.mark.parametrize(
    ("age_s", "text"), [(0, "1 second"), (118, "118 seconds"), (151, "3 minutes"), (3e5, "3 days")]
)
def test_the_age_of_a_save_is_a_whole_number(project, monkeypatch, age_s, text):
    head = archive.head_of(built(node("a")), stored(project, "t"))
    monkeypatch.setattr(time, "time", lambda: head.began_ns // 10**9 + age_s + 0.1)

    assert restoring._age_of(head) == f"{text} old"


@pytest.mark.parametrize(("later", "flag"), [("", ""), ("2", " --back"), ("23", ""), ("2<", " --accepted")])
def test_the_advised_start_has_the_code_that_wrote_the_save(project, capsys, later, flag):
    home = stored(project, "t")
    store = ReleaseStore(home, pytest.fail)
    first = store.begin(built(node("a")), "up", [])
    store.end(first, DONE)
    head = archive.head_of(first.topology, home)
    for each in later:
        topology = first.topology if each == "<" else built(node("a", settings={"version": each}))
        store.end(store.begin(topology, "up", [], restores=first if each == "<" else None), DONE)

    assert restoring._flag_for_code(head, home) == flag
    assert ("the backup was made by release 1" in capsys.readouterr().err) == (later in ("2", "23"))


def test_a_rehearsal_replaces_no_real_state_and_does_not_become_real_by_a_slip(project):
    stored(project, "shop", "sales")
    project.zactor("save", "saved", "-t", "shop.yaml")

    def restore(*flags):
        return project.zactor("restore", "saved", "-t", "shop.yaml", "--yes", *flags)

    assert says(restore("--rehearsal"), "needs a folder of its own")
    assert says(restore("--rehearsal", "--dir", ".zactor"), "needs a folder of its own")
    assert says(restore("--dir", "real"), "will use the real clients, hosts and ports")
    assert says(restore("--rehearsal", "--dir", "real"), "must not overwrite real state")
    assert [restore("--rehearsal", "--dir", "drill").code for _ in range(2)] == [0, 0]
    assert says(restore("--dir", "drill"), "the state of a rehearsal (a test restore); add --rehearsal")

    project.zactor("save", "tried", "-t", "shop.yaml", "--dir", "drill")
    assert says(project.zactor("restore", "tried", "-t", "shop.yaml", "--yes"), "this is a backup of a rehearsal")
    assert not Home(Path(".zactor/shop"), "shop").is_rehearsal
