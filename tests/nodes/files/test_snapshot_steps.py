"""A snapshot of a folder is taken and freed in bounded steps, and keeps its moment meanwhile."""

# ruff: noqa: F811 - parameters name the imported fixtures

from __future__ import annotations

from nodes.files import operations as op
from nodes.files.metaserver import folder_snapshots
from tests.nodes.files.new_namespace import machine  # noqa: F401 - a fixture


def test_a_snapshot_keeps_its_moment_while_names_change_at_before_and_behind_its_progress(machine, monkeypatch):
    monkeypatch.setattr(folder_snapshots, "STEP_WORK", 2)
    before = {name: machine.put(f"/d/{name}", 1, below="/").size for name in "bdfh"}
    machine.do(op.TakeSnapshot("/d", "then"))
    machine.do(op.ContinueSnapshots(), 0)
    assert machine.ask(op.GetSnapshots()).items[0].files == 2
    for name in "abcdef":
        machine.put(f"/d/{name}", 2)
    machine.finish()

    assert {each.name: each.size for each in machine.ask(op.GetPage("/.snapshots/then")).items} == before
    assert machine.ask(op.GetSnapshots()).items[0].files == 4


def test_a_step_of_a_snapshot_stays_in_its_folder_to_the_last_unit_of_work(machine, monkeypatch) -> None:
    monkeypatch.setattr(folder_snapshots, "STEP_WORK", 3)
    for path, size in (("/d/a/x", 1), ("/d/b", 10), ("/d/c", 100), ("/d/e", 1_000)):
        machine.put(path, size, below="/")
    machine.do(op.TakeSnapshot("/d", "then"))

    machine.do(op.ContinueSnapshots(), 0)

    assert machine.ask(op.GetSnapshots()).items[0].bytes == 110


def test_a_removed_snapshot_is_freed_in_steps_that_count_parts_and_chunks(machine, monkeypatch) -> None:
    for name in "abc":
        machine.put(f"/d/{name}", below="/")
    machine.snapshot("/d", "then")
    machine.all(*[op.Remove(f"/d/{name}") for name in "abc"], op.RemoveSnapshot("then"))
    monkeypatch.setattr(folder_snapshots, "STEP_WORK", 3)

    assert (machine.finish(), len(machine.freed()), machine.ask(op.GetUsage())) == (4, 3, op.Usage(0))
