"""How the namespace follows a path, and lists its keys."""

# ruff: noqa: F811 - parameters name the imported fixtures

from __future__ import annotations

import pytest

from nodes.files import operations as op
from nodes.files.messages import NotAFolder
from nodes.files.metaserver import by_id, keyorder
from nodes.files.metaserver.tables import ROOT
from tests.nodes.files.new_namespace import (
    ANY,
    PLAIN,
    machine,  # noqa: F401 - a fixture
)


def test_a_link_ignores_a_mode_and_leads_from_the_root_if_its_target_is_absolute(machine) -> None:
    folder = machine.do(op.MakeEntry(ANY, op.Place(ROOT, "d"), "folder", PLAIN)).id
    link = machine.do(op.MakeEntry(ANY, op.Place(folder, "link"), "link", op.Settings(0o600, mtime_ns=5), "/d"))

    assert (link.mode, link.mtime_ns, machine.ask(op.GetStat("/d/link")).id) == (0o777, 5, folder)


def test_a_way_ends_at_a_file_and_lists_a_small_folder_if_that_is_wanted(machine, monkeypatch) -> None:
    monkeypatch.setattr(by_id, "WAY_NAMES_MAX", 2)
    machine.all(op.Create("/d/a", below="/"), op.Create("/d/b"))

    def way(names: str, *, wants_names: bool = True) -> tuple[int, str | None]:
        found = machine.ask(op.GetWay(0, ROOT, names, wants_names))
        return len(found.steps), found.names

    assert [way("d"), way("d", wants_names=False), way("d/a/x")] == [(1, "a/b"), (1, None), (2, None)]
    machine.do(op.Create("/d/c"))
    assert way("d") == (1, None)


def test_keys_include_escaped_names_and_only_a_folder_has_keys(machine) -> None:
    names = ["abc", "abcd", "\U000f0001"]
    machine.all(*[op.Create(f"/{name}") for name in names])

    assert machine.keys() == names
    with pytest.raises(NotAFolder):
        machine.ask(op.GetKeys("/abc"))


def test_keys_go_on_within_a_folder_and_one_that_no_path_reaches_stands_for_its_keys(machine, monkeypatch) -> None:
    machine.all(*[op.Create(path, below="/") for path in ("/a/x", "/a/y", "/a-b", "/b/c/z", "/bb/c/z")])
    assert machine.keys(after=b"a/x") == ["a/y", "b/c/z", "bb/c/z"]
    assert machine.keys(b"b/") == ["b/c/z"]

    monkeypatch.setattr(keyorder, "PATH_SIZE_MAX", 4)

    assert machine.keys(b"b") == ["b/c/z", "bb/c/"]
