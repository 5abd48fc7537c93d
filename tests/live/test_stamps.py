"""A process notices at its start that a state folder is lost, older, or a copy, whatever its clock says."""

from __future__ import annotations

import os
import shutil
import threading
from pathlib import Path

import msgspec
import pytest

from tests.launchers.story import instance
from zactor.live.state.stamps import STAMP, Expected, Stamped, Stamps, StateMissing, read_stamp
from zactor.storage.setbacks import SETBACK, parse_setback
from zactor.storage.statefolder import durable_folder

FUTURE_NS = 1 << 62


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The state of the node `docs`. No disk is waited for."""
    monkeypatch.setattr("os.fsync", lambda _handle: None)
    (tmp_path / "docs").mkdir()
    (tmp_path / "docs" / "file").write_text("kept")
    return tmp_path / "docs"


def run(folder: Path, expected: Expected) -> list[Stamped]:
    """Start and stop the process of `docs`, and return its reports."""
    reports: list[Stamped] = []
    stamps = Stamps(folder.parent, "docs", "cluster", {"docs": expected}, reports.append)
    try:
        stamps.admit(instance("docs"))
        stamps.release("docs")
    finally:
        stamps.close()
    return reports


@pytest.mark.parametrize("repairs", [False, True])
@pytest.mark.parametrize(("damage", "cause"), [("removed", "lost"), ("put back", "older"), ("copied", "older")])
def test_a_folder_that_is_not_the_latest_is_refused_or_marked(
    folder: Path, damage: str, cause: str, repairs: bool
) -> None:
    first, last = run(folder, Expected("docs"))
    expected = Expected("docs", last.stamp, first.inode, repairs)
    assert run(folder, expected)[0].setback == ""
    texts = {"removed": "is missing", "put back": "is an older copy from 2", "copied": "was replaced by a copy"}
    if damage == "put back":
        (folder / STAMP).write_text(str(first.stamp))
    else:
        folder.rename(folder.with_name("aside"))
        if damage == "copied":  # a process that was killed wrote on after its last stamp
            shutil.copytree(folder.with_name("aside"), folder)

    if not repairs:
        with pytest.raises(StateMissing, match=f"{texts[damage]}.*--discard-state docs"):
            run(folder, expected)
        return
    assert run(folder, expected)[0].setback == cause
    setback = parse_setback((folder / SETBACK).read_bytes())
    assert setback is not None
    assert setback.cause == cause


def test_stamps_grow_although_the_clock_has_gone_back(folder: Path) -> None:
    (folder / STAMP).write_text(f"{FUTURE_NS:020}\n")
    first, last = run(folder, Expected("docs", FUTURE_NS))
    assert FUTURE_NS < first.stamp < last.stamp == read_stamp(folder)

    (folder / STAMP).write_text(f"{1:020}\n")

    assert run(folder, Expected("docs", last.stamp, repairs=True))[0].stamp > last.stamp


@pytest.mark.parametrize("content", [b'{"cause":"lo', b"\xff\0", b'{"cause":"of a later version","wall_ns":1}'])
def test_a_damaged_mark_still_says_that_the_folder_is_not_the_latest(content: bytes) -> None:
    setback = parse_setback(content)

    assert setback is not None
    assert setback.cause == "older"


@pytest.mark.parametrize(
    ("changed", "is_renewed"),
    [
        ("file", True),
        ("@shards/s3/journal", True),
        ("@own", False),
        ("@shards/s3/@own", False),
        ("@shards/other/journal", False),
    ],
)
def test_a_stamp_is_renewed_after_a_write_of_the_node_or_of_any_shard(
    folder: Path, monkeypatch: pytest.MonkeyPatch, changed: str, is_renewed: bool
) -> None:
    monkeypatch.setattr("zactor.live.state.stamps.sync_data", lambda _handle: None)
    for name in (changed, "@shards/s1/journal"):
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).touch()
    (folder / "@shards/s2").mkdir()
    stamps = Stamps(folder.parent, "docs", "cluster", {"docs": Expected("docs")}, lambda _report: None)
    stamps.admit(instance("docs"))
    before = read_stamp(folder)
    os.utime(folder / changed, (0, (folder / "file").stat().st_mtime + 1000))

    stamps.look()
    for thread in (each for each in threading.enumerate() if each.name == "stamps"):
        thread.join()
    after = read_stamp(folder)
    stamps.close()

    assert (after > before) is is_renewed


def test_a_copy_is_fine_after_an_orderly_stop_but_not_if_it_was_made_before_the_stop(folder: Path) -> None:
    reports: list[Stamped] = []
    stamps = Stamps(folder.parent, "docs", "cluster", {}, reports.append)
    stamps.admit(instance("docs"))
    early = Path(shutil.copytree(folder, folder.parent / "early" / "docs"))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("zactor.live.state.stamps.CLOSE_S", 600.0)
        stamps.close()
    late = Path(shutil.copytree(folder, folder.parent / "late" / "docs"))
    expected = Expected("docs", reports[-1].stamp, reports[-1].inode)

    assert run(late, expected)[0].setback == ""
    with pytest.raises(StateMissing, match="is an older copy"):
        run(early, expected)
    with pytest.raises(StateMissing, match="was replaced by a copy"):
        run(early, Expected("docs", read_stamp(early), reports[0].inode))
    (early / STAMP).unlink()
    with pytest.raises(StateMissing, match=r"is an older copy, .*restore docs"):
        run(early, Expected("docs", 1, hint="restore {}"))


def test_each_folder_is_watched_although_one_look_visits_only_some(folder: Path, monkeypatch) -> None:
    monkeypatch.setattr("zactor.live.state.stamps.LOOKS_MAX", 2)
    stamps = Stamps(folder.parent, "docs", "cluster", {}, lambda _report: None)
    for name in "abc":
        shutil.copytree(folder, folder.with_name(name))
        stamps.admit(instance(name))
    shutil.rmtree(folder.with_name("c"))

    reasons = stamps.look() + stamps.look()
    monkeypatch.setattr("zactor.live.state.stamps.CLOSE_S", 0)
    before = read_stamp(folder.with_name("a"))
    stamps.close()
    assert read_stamp(folder.with_name("a")) == before, "a stop without time writes no more stamps"

    assert "was removed or replaced" in reasons


@pytest.mark.platform
@pytest.mark.parametrize(("found", "says"), [(None, "is missing"), (99, "is an older copy"), (100, "is missing")])
@pytest.mark.parametrize("known_by", ["its process", "itself"])
def test_a_durable_actor_does_not_start_with_lost_or_older_journals(folder: Path, found, says, known_by) -> None:
    journals = durable_folder("docs")
    if found is not None:  # journals that do not list the actor
        shutil.copytree(folder, folder.parent / journals)
        (folder.parent / journals / STAMP).write_text(str(found))
    expected = {journals if known_by == "its process" else "cart": Expected(journals, 100)}
    stamps = Stamps(folder.parent, "docs", "cluster", expected, lambda _report: None)
    cart = msgspec.structs.replace(instance("cart"), durable=1)

    if (found, known_by) == (100, "its process"):  # a new actor
        stamps.admit(cart)
    else:
        with pytest.raises(StateMissing, match=says):
            stamps.admit(cart)
    stamps.close()
