"""A node starts only with a state folder of its own, and a first replica inherits the state of its node."""

from __future__ import annotations

import asyncio
import shutil
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from tests.launchers.story import instance
from zactor.errors import UserError
from zactor.live.state.stamps import STAMP, Expected, Stamped, Stamps, StateMissing, has_content, read_stamp
from zactor.live.state.state_folders import StateFolders, check_sharding
from zactor.live.state.statenote import MOVING, check_note, cluster_of, inherit, prepare_folder, read_note
from zactor.storage.statefolder import DURABLE, STATE_FORMAT, STATE_NOTE, StateNote, durable_folder, note_for
from zactor.topology.model import Sharding
from zactor.topology.statekinds import KEYED, state_kind

OWNER = ("docs", state_kind(instance("docs")), "cluster")
STRANGERS = [("mail", *OWNER[1:]), (OWNER[0], "another.kind", OWNER[2]), (*OWNER[:2], "another cluster")]


@pytest.fixture
def docs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The state of the node `docs`. No disk is waited for."""
    monkeypatch.setattr("os.fsync", lambda _handle: None)
    monkeypatch.setattr("zactor.live.state.disk.sync_data", lambda _handle: None)
    prepare_folder(tmp_path / "docs", *OWNER)
    (tmp_path / "docs" / "file").write_text("kept")
    return tmp_path / "docs"


def files_in(folder: Path) -> set[str]:
    return {str(path.relative_to(folder)) for path in folder.rglob("*") if path.is_file()}


def start(state: Path, name: str, *, inherits: bool = False) -> set[str]:
    """Admit a node as its process does. Return the nodes that are known to have a state."""

    async def admit() -> set[str]:
        assignment: Any = SimpleNamespace(state=str(state), cluster="cluster", process="docs", expected={})
        folders = StateFolders(assignment, {name: instance(name)}, lambda _report: None, print)
        try:
            folders.admit(instance(name), inherits=inherits)
        finally:
            folders.stamps.close()
        return folders.keeping

    return asyncio.run(admit())


# --- owners
@pytest.mark.parametrize("stranger", STRANGERS)
def test_a_state_of_another_node_kind_or_topology_is_refused(docs: Path, stranger: tuple[str, str, str]) -> None:
    assert start(docs.parent, "docs") == {"docs"}

    prepare_folder(docs, *stranger)

    with pytest.raises(UserError, match="the state belongs to"):
        start(docs.parent, "docs")


def test_journals_of_another_topology_keep_a_process_from_starting(docs: Path) -> None:
    journals = durable_folder("docs")
    prepare_folder(docs.parent / journals, journals, DURABLE, "another cluster")

    with pytest.raises(UserError, match=r"of another topology(?!.*--discard-state)"):
        start(docs.parent, "docs")


@pytest.mark.parametrize("content", [b"", b"\xff", b"[]", b'{"format":1}'])
def test_a_damaged_note_refuses_nobody_and_is_written_again(docs: Path, content: bytes) -> None:
    (docs / STATE_NOTE).write_bytes(content)
    assert cluster_of(docs.parent) is None

    check_note(docs, *OWNER)
    prepare_folder(docs, *OWNER)

    assert read_note(docs) == note_for(*OWNER)


def test_a_note_of_a_later_format_is_refused_and_left_as_it_is(docs: Path) -> None:
    (docs / STATE_NOTE).write_bytes(msgspec.json.encode(StateNote(STATE_FORMAT, *OWNER)))
    check_note(docs, *OWNER)
    later = msgspec.json.encode(StateNote(STATE_FORMAT + 1, *OWNER, zactor="99.0"))
    (docs / STATE_NOTE).write_bytes(later)

    for use in (check_note, prepare_folder):
        with pytest.raises(UserError, match="use the zactor that wrote it: 99"):
            use(docs, *OWNER)

    assert (docs / STATE_NOTE).read_bytes() == later


def test_only_a_state_that_zactor_writes_itself_bars_older_versions() -> None:
    assert [note_for("n", kind, "c").format for kind in ("hello.greeter", DURABLE)] == [1, STATE_FORMAT]


# --- a node gets replicas
@pytest.mark.parametrize("moved", [None, (), ("file",), ("file", "@child", "7", STATE_NOTE)])
def test_the_first_replica_gets_all_the_state_wherever_the_move_was_interrupted(docs: Path, moved) -> None:
    for file in ("@child/file", "1/file", "7", f"east/{STATE_NOTE}"):
        (docs / file).parent.mkdir(exist_ok=True)
        (docs / file).write_text("kept")
    if moved is not None:
        (docs / MOVING).mkdir()
        for name in moved:
            (docs / name).rename(docs / MOVING / name)

    start(docs.parent, "docs/0", inherits=True)

    assert files_in(docs) == {"0/file", "0/@child/file", "0/7", f"0/{STAMP}", "1/file", f"east/{STATE_NOTE}"}


def test_the_note_moves_last_and_the_move_is_durable(docs: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    steps: list[str] = []
    rename = Path.rename
    monkeypatch.setattr("zactor.live.state.statenote.sync", lambda path: steps.append(f"sync {path.name}"))
    monkeypatch.setattr(Path, "rename", lambda path, to: (steps.append(path.name), rename(path, to)))

    inherit(docs.parent, "docs/0", *OWNER[1:])

    assert steps == ["file", STATE_NOTE, f"sync {MOVING}", "sync docs", f"sync {MOVING}", MOVING, "sync docs"]


@pytest.mark.parametrize("hindrance", ["a later replica", "its own state", "no note", *STRANGERS])
def test_no_other_replica_inherits_and_no_state_of_a_stranger(docs: Path, hindrance) -> None:
    if hindrance == "its own state":
        (docs / "0").mkdir()
    elif hindrance == "no note":
        (docs / STATE_NOTE).unlink()
    elif hindrance in STRANGERS:
        prepare_folder(docs, *hindrance)
    before = files_in(docs)

    inherit(docs.parent, "docs/10" if hindrance == "a later replica" else "docs/0", *OWNER[1:])

    assert files_in(docs) == before


# --- stamps of a running node
@pytest.fixture
def running(docs: Path):
    """The stamps of the running node `docs`, and their reports."""
    reports: list[Stamped] = []
    stamps = Stamps(docs.parent, "docs", "cluster", {}, reports.append)
    yield stamps, reports
    stamps.close()


@pytest.mark.parametrize("is_replaced", [False, True])
def test_a_process_must_end_when_a_folder_in_use_is_removed_or_replaced(docs: Path, running, is_replaced) -> None:
    stamps, _ = running
    stamps.admit(instance("docs"))
    assert stamps.look() == ""

    docs.rename(docs.with_name("aside"))
    if is_replaced:
        shutil.copytree(docs.with_name("aside"), docs)

    assert "was removed or replaced while it was in use" in stamps.look()


@pytest.mark.linux
def test_a_stamp_and_its_name_are_synced_before_the_launcher_hears_of_it(docs: Path, monkeypatch) -> None:
    steps: list[str] = []
    stamps = Stamps(docs.parent, "docs", "cluster", {}, lambda _report: steps.append("report"))
    monkeypatch.setattr("os.fsync", lambda _handle: steps.append("sync"))
    monkeypatch.setattr("zactor.live.state.stamps.sync", lambda _path: steps.append("sync folder"))

    stamps.admit(instance("docs"))
    stamps.release("docs")

    assert steps == ["sync", "sync folder", "report", "sync", "report"]


def test_the_folder_of_a_child_gives_its_node_one_stamp(docs: Path, running) -> None:
    stamps, reports = running
    stamps.admit(instance("mail"))
    (docs.parent / "mail" / "@child").mkdir(parents=True)

    for folder in ("mail/@child", "mail", "docs"):
        stamps.hold(folder)

    assert [(each.folder, each.stamp) for each in reports] == [("mail", read_stamp(docs.parent / "mail"))]


@pytest.mark.parametrize(("found", "starts"), [("99", False), ("100", True), ("damaged", False)])
def test_a_stamp_must_be_at_least_the_one_that_was_reported(docs: Path, running, found: str, starts: bool) -> None:
    stamps, reports = running
    stamps.expected["docs"] = Expected("docs", 100)
    (docs / STAMP).write_text(found)

    if starts:
        stamps.admit(instance("docs"))
        assert [each.setback for each in reports] == [""]
    else:
        with pytest.raises(StateMissing, match="is an older copy"):
            stamps.admit(instance("docs"))


@pytest.mark.parametrize(("entry", "is_state"), [("0/", False), ("lost+found/", False), ("0", True), ("logs/", True)])
def test_folders_of_replicas_and_of_the_file_system_are_no_state(tmp_path: Path, entry: str, is_state: bool) -> None:
    (Path.mkdir if entry.endswith("/") else Path.touch)(tmp_path / entry)

    assert has_content(tmp_path) == is_state


@pytest.mark.parametrize(
    ("name", "folder", "kind", "fits"),
    [
        ("a/0", "a", f"{KEYED}3", False),
        ("a/1", "a", f"{KEYED}3", True),
        ("a/0", "a", "plain", True),
        ("a", "", "", False),
    ],
)
def test_shards_do_not_start_beside_a_state_that_they_cannot_use(docs, monkeypatch, name, folder, kind, fits) -> None:
    monkeypatch.setattr("zactor.live.state.state_folders.homes_in", lambda _state: [] if folder else ["a"])
    prepare_folder(docs / folder, folder, kind, "cluster")
    with nullcontext() if fits else pytest.raises(UserError, match="--discard-state a"):
        check_sharding(docs, msgspec.structs.replace(instance(name), sharding=Sharding()))
