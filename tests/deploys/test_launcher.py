"""Which code a launcher gives a process, and what it notes as accepted."""

from __future__ import annotations

import asyncio
from pathlib import Path

from msgspec.structs import replace

from tests.launchers.virtual_runs import EVENTS, VirtualRun, built, node, virtual
from zactor.launchers.control import Control, Nodes
from zactor.launchers.releases.process_code import with_code
from zactor.launchers.releases.store import ReleaseStore
from zactor.plugins.kept_code import KeptCode, archive_of
from zactor.topology.model import Reload

OLD = with_code(built(node("a", 3, copies=3), node("b")), "old")


def codes(run: VirtualRun) -> list[str]:
    return [run[process.name].assignment.code.id for process in OLD.processes]


@virtual
async def test_after_a_failed_turn_the_others_crash_into_the_old_code(tmp_path: Path) -> None:
    async with VirtualRun(tmp_path, OLD) as run:
        run.run.code.accept(OLD)
        run.engine.failing = {"a/1"}
        assert (await run.run.restart_nodes(["a/0", "a/1", "a/2"], "test", 5, (), "new")).failed

        await run.run.kill_nodes(["a/0", "a/2"], "test", 5)
        await asyncio.sleep(1)

        assert codes(run) == ["new", "new", "old", "old"]
        assert [each.code for each in ReleaseStore(run.home, print).accepted().processes] == [
            "new",
            "old",
            "old",
            "old",
        ]


@virtual
async def test_code_whose_start_has_failed_is_accepted_only_when_that_process_has_started(tmp_path: Path) -> None:
    async with VirtualRun(tmp_path, OLD) as run:
        run.run.code.accept(OLD)
        new = with_code(OLD, "new")
        accepted = []

        for started, failed in (([], ["a/1"]), (["b"], []), (["a/1"], [])):
            run.run.code.accept(new, started, failed)
            accepted.append(ReleaseStore(run.home, print).accepted().processes[1].code)

        assert accepted == ["old", "old", "new"]


@virtual
async def test_an_order_to_reload_counts_once_and_other_processes_only_get_the_code(tmp_path: Path) -> None:
    *others, last = with_code(OLD, "new").processes
    wanted = replace(OLD, processes=(*others, replace(last, reload=Reload("1", "new code"))))
    async with VirtualRun(tmp_path, OLD) as run:
        given = []
        for process in others:
            run[process.name].use_code = given.append

        for _ in range(2):
            await run.run.change(wanted, lambda _changes: None, 5)

        assert ([each for each in EVENTS if each.startswith("st")], codes(run)[-1]) == (["stop b", "start b"], "new")
        assert [each.id for each in given] == ["new"] * 3


@virtual
async def test_a_damaged_archive_is_named_and_written_again(tmp_path: Path) -> None:
    code = KeptCode(archive_of({"a.py": b"x = 1"}, "", ["."]), "/t")
    story = VirtualRun(tmp_path, with_code(built(node("b")), code.id))
    store = ReleaseStore(story.home, print)
    store.keep(code)
    async with story as run:
        store.code_file(code.id).write_bytes(b"other")

        await run.run.kill_nodes(["b"], "test", 5)
        await asyncio.sleep(1)

        assert store.code_file(run["b"].assignment.code.id).read_bytes() == code.archive
        assert any("was damaged" in news[-1] for news in run.told)


@virtual
async def test_a_restart_by_an_older_command_loads_the_files_that_it_has_checked(tmp_path: Path) -> None:
    async with VirtualRun(tmp_path, OLD) as run:
        await Control(run.run, run.home, print)._operate(Nodes("restart", ("b",), 5))

        assert run["b"].assignment.code is None
