"""The decisions of a live process about states, snapshots, books and recordings. It connects to no other one."""

from __future__ import annotations

import asyncio
import inspect
import sys
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import msgspec
import pytest

from tests.launchers.story import instance
from tests.live.loops import run_checked
from tests.live.running import PATIENCE_S, eventually_in_loop
from zactor.kernel.connections.rights import Rights
from zactor.live import telemetry
from zactor.live.assignment import Assignment, ProcessReport
from zactor.live.book import Book, BookEntry
from zactor.live.cow_snapshot import ImageStep
from zactor.live.faults import ProcessFault
from zactor.live.ports import Ports
from zactor.live.process import NodeProcess
from zactor.live.pulse import PulseListener
from zactor.live.stamps import Expected, StateMissing
from zactor.storage.statefolder import STATE_NOTE, durable_folder
from zactor.values.secret import Secret
from zactor.world import Append, Hear, Listen

pytestmark = pytest.mark.live

LOST = Expected("lost", stamp=1)


@pytest.fixture(autouse=True)
def as_before(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """A process takes over some hooks of the interpreter. No disk is waited for, and no pause ends by itself."""
    monkeypatch.setattr("zactor.live.disk.HELD_S", 600.0)
    monkeypatch.setattr("zactor.recording.file.FREE_BYTES_MIN", 0)
    for name in ("on_reveal", "masked"):
        monkeypatch.setattr(Secret, name, vars(Secret)[name])
    hooks = sys.get_asyncgen_hooks()
    yield
    sys.set_asyncgen_hooks(*hooks)


def nothing(_process: NodeProcess) -> None:
    """The scenario of a process that is only made."""


def reports_of(
    folder: Path, scenario: Callable[[NodeProcess], object], *names: str, record: str = "off", **given: Any
) -> list[ProcessReport]:
    """Make a process with these nodes, give it to a scenario, and close it. An async scenario stops it itself."""
    given.setdefault("incarnation", 1)
    assignment = Assignment(
        topology="t",
        cluster="cluster",
        run="run",
        process="p",
        number=1,
        transport="ipc",
        socket=str(folder / "socket.2"),
        state=str(folder / "state"),
        log=str(folder / "p.log"),
        recording=str(folder / f"p.{given['incarnation']}.rec"),
        instances=tuple(msgspec.structs.replace(instance(name), record=record) for name in names or ("a",)),
        peer_timeout_ns=0,
        **given,
    )
    reports: list[ProcessReport] = []

    async def main() -> None:
        process = NodeProcess(assignment, reports.append)
        if inspect.iscoroutinefunction(scenario):
            await scenario(process)
            return
        try:
            scenario(process)
        finally:
            await process.close()

    run_checked(main())
    assert not [each for each in Path("/dev/fd").iterdir() if folder in each.resolve().parents], "files stay open"
    return reports


def test_a_node_without_its_state_stays_down_and_its_neighbour_starts(tmp_path: Path) -> None:
    def scenario(process: NodeProcess) -> None:
        process.start_node(instance("later"), {"later": Expected("later", stamp=1)})
        assert [*process.world.kernel.cells] == ["a"]

    reports = reports_of(tmp_path, scenario, "lost", "a", expected={"lost": LOST})

    assert [(each.node, each.state) for each in reports] == [("lost", "stopped"), ("later", "stopped")]
    assert all("is missing" in each.because for each in reports)


@pytest.mark.parametrize("nodes", [["lost"], ["lost", "second"]])
def test_a_process_whose_nodes_all_lack_their_state_does_not_start(tmp_path: Path, nodes: list[str]) -> None:
    with pytest.raises(StateMissing, match="--discard-state lost"):
        reports_of(tmp_path, nothing, *nodes, expected=dict.fromkeys(nodes, LOST))


@pytest.mark.parametrize(
    ("steps", "states"),
    [
        ("hold 1, take 1, end 1", ["held", "taken", "ended"]),
        ("take 1", ["lost"]),
        ("hold 1, take 2", ["held", "lost"]),
        ("hold 1, end 1, take 1", ["held", "ended", "lost"]),
        ("hold 2, end 1, take 2", ["held", "ended", "taken"]),
        ("join 1", ["taken"]),
    ],
)
def test_a_snapshot_is_taken_only_from_a_disk_that_still_stands_for_it(tmp_path: Path, steps: str, states) -> None:
    def scenario(process: NodeProcess) -> None:
        for step, number in map(str.split, steps.split(", ")):
            process.use_image(ImageStep(step, int(number)))

    assert [each.state for each in reports_of(tmp_path, scenario)] == states


def test_a_process_that_starts_during_a_snapshot_joins_it(tmp_path: Path) -> None:
    assert reports_of(tmp_path, nothing, image=7) == [ProcessReport("image", number=7, state="taken")]


@pytest.mark.invariants_of("NodeProcess", "LiveWorld", "LiveDisk", "Sockets")
def test_a_book_that_is_not_newer_changes_nothing(tmp_path: Path) -> None:
    def scenario(process: NodeProcess) -> None:
        known = []
        for version, node in ((2, "first"), (1, "older"), (2, "same"), (3, "newer")):
            process.use_book(Book(version, "run", {node: "p"}, {"p": BookEntry(1, 1)}))
            known += process.world.kernel.peers.nodes
        assert known == ["first", "first", "first", "newer"]

    reports_of(tmp_path, scenario)


@pytest.mark.parametrize(
    ("record", "failed", "left"),
    [
        ("off", (), {"p.2.rec"}),
        ("off", (2,), {"p.2.rec"}),
        ("off", (1,), {"p.first.rec", "p.2.rec"}),
        ("full", (1,), {"p.1.rec", "p.2.rec", "p.3.rec"}),
    ],
)
def test_a_start_keeps_the_last_recording_a_first_failure_and_full_ones(tmp_path: Path, record, failed, left) -> None:
    for incarnation in (1, 2):
        (tmp_path / f"p.{incarnation}.rec").touch()

    reports_of(tmp_path, nothing, record=record, incarnation=3, failed=failed)

    assert {path.name for path in tmp_path.glob("*.rec")} == left


def test_a_process_reports_failures_and_times_its_handlers_once_a_book_asks_for_metrics(tmp_path: Path) -> None:
    def scenario(process: NodeProcess) -> None:
        kernel = process.world.kernel
        for version, has_metrics in enumerate((False, True), 1):
            process.use_book(Book(version, "run", {"a": "p"}, {"p": BookEntry(1, 1)}, has_metrics=has_metrics))
            assert kernel.cells["a"].is_timed is has_metrics
        assert kernel.hooks.reports_failures

    reports_of(tmp_path, scenario)


def test_ports_get_the_keys_of_an_earlier_book_and_of_each_later_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    given = []
    monkeypatch.setattr(Ports, "use_keys", lambda _ports, secret, programs: given.append((secret, programs)))
    keys = {"k" * 40: Rights("ada")}
    book = Book(1, "run", {"a": "p"}, {"p": BookEntry(1, 1)}, programs=keys, gateway_curve="of gateways")

    def scenario(process: NodeProcess) -> None:
        process.use_book(book)
        for token in (1, 2):
            process.world.begin(token, Hear("a"))
        process.use_book(msgspec.structs.replace(book, version=2, programs={}, curve="of hosts"))

    reports_of(tmp_path, scenario)

    assert given == [("of gateways", keys), ("of hosts", {})]


@pytest.mark.linux
@pytest.mark.invariants_of("BlockPool")
def test_a_stop_reports_its_progress_for_each_node_with_the_launchers_reason(tmp_path: Path) -> None:
    progress = []

    async def scenario(process: NodeProcess) -> None:
        process.use_book(Book(1, "run", {"a": "p", "b": "p"}, {"p": BookEntry(1, 1, None)}))
        process.note_stop("a deploy")
        await process.stop(on_progress=lambda: progress.append(len(process.world.kernel.cells)))

    reports = reports_of(tmp_path, scenario, "a", "b")

    assert progress == [1, 0]
    assert {each.node: each.because for each in reports if each.state == "stopped"} == dict.fromkeys("ab", "a deploy")


def test_a_failure_ends_the_process_with_the_first_reason_and_stops_no_node(tmp_path: Path) -> None:
    async def scenario(process: NodeProcess) -> None:
        process.fail("the cause")
        process.fail("a consequence")
        await asyncio.wait_for(process.ended(), PATIENCE_S)
        await process.stop()
        assert process.failure == "the cause"

    assert [each for each in reports_of(tmp_path, scenario) if each.event == "life"] == []


@pytest.mark.parametrize("failure", [None, "a failure"])
def test_only_an_orderly_stop_waits_for_tells_large_messages_and_slow_links(tmp_path, monkeypatch, failure) -> None:
    monkeypatch.setattr("zactor.live.tells.finish", finish := AsyncMock(return_value="some are lost"))

    async def scenario(process: NodeProcess) -> None:
        process.world.finish_large, process.world.leave = large, leave = AsyncMock(), AsyncMock()
        if failure:
            process.fail(failure)
        await process.stop()
        assert {bool(finish.call_args.args[1]), large.called, bool(leave.call_args.args[1])} == {failure is None}
        assert process.world.lines is None

    assert reports_of(tmp_path, scenario)[-1].because.endswith("some are lost")


@pytest.mark.linux
def test_a_process_takes_its_directory_faults_and_pulse_from_its_assignment(tmp_path: Path, monkeypatch) -> None:
    async def scenario(process: NodeProcess) -> None:
        listener.expect(0)
        assert (listener.silent_s(5), Path.cwd()) == (5, tmp_path)
        assert [process.world.is_cut_off_from(name) for name in "bc"] == [True, False]
        await eventually_in_loop(lambda: listener.silent_s(5) == 0)
        await process.close()

    monkeypatch.chdir("/")
    with closing(PulseListener()) as listener:
        faults = (ProcessFault(1, "cut", ("b",)),)
        reports_of(tmp_path, scenario, directory=str(tmp_path), faults=faults, pulse=listener.address)


def test_a_node_with_shards_is_ready_after_one_bounded_wait_and_other_news_come_once(tmp_path, monkeypatch) -> None:
    async def scenario(process: NodeProcess) -> None:
        hooks, process._loop = process.world.hooks, Mock(time=lambda: 1)
        process._instances["a"] = Mock()
        for node in ("no node", "a", "a"):
            hooks.on_state(node, "ready", "")
            hooks.on_losses({"full": 1}, {})
        _pause, look, *values = process._loop.call_later.call_args.args
        assert process._loop.call_later().cancel.call_count == 1
        process._loop.time = lambda: 11
        look(*values)
        hooks.on_state("a", "ready", "")
        await process.close()

    monkeypatch.setattr("zactor.live.process.HealthCheck.is_beginning", lambda _check, _node, waited_s: waited_s < 10)
    assert [each.state or each.event for each in reports_of(tmp_path, scenario)] == ["losses", "ready", "ready"]


@pytest.mark.parametrize("fields", [{}, {"by_user": True}])
def test_only_zactors_own_events_ask_for_a_crash_report_or_stand_in_each_log_file(tmp_path: Path, fields) -> None:
    async def scenario(process: NodeProcess) -> None:
        for event in ("handler_failed", "jobs_held"):
            process.world.log("info", "a", event, fields)
        found = process.world.has_crash, [*process.world.lines.standing]
        assert found == ((False, []) if fields else (True, ["jobs_held"]))
        assert not process.world.kernel.cells["a"].recorded
        await process.stop()

    assert (ProcessReport("crash") in reports_of(tmp_path, scenario)) == (not fields)


@pytest.mark.parametrize("export", ["", telemetry.SpanExport("a provider", "its spans")])
def test_a_provider_gets_spans_from_the_start_and_a_late_one_gets_one_warning(tmp_path, monkeypatch, export) -> None:
    async def scenario(process: NodeProcess) -> None:
        assert process.world.hooks.spans == (export.spans if export else None)
        process.world.hooks.spans = None
        for _ in range(2):
            process._looking.cancel()
            process._look()
        await process.stop()

    monkeypatch.setattr(telemetry, "span_export", lambda _assignment: export)
    monkeypatch.setattr(telemetry, "has_provider", lambda: True)
    reports_of(tmp_path, scenario)
    assert (tmp_path / "p.log").read_text().count(telemetry.LATE_PROVIDER) == (0 if export else 1)


def test_a_restarted_process_removes_only_older_sockets_and_finds_only_a_nodes_own_states(tmp_path, monkeypatch):
    def scenario(process: NodeProcess) -> None:
        process.world.bind = str
        assert process.bind() == f"ipc://{run}/socket.2"
        assert process.world.recordings.states_aside("a") == [f"the older state {tmp_path}/aside/a.1"]
        assert process.world.hooks.shared_memory is None

    monkeypatch.setenv("ZACTOR_SHARED_MEMORY", "no")
    run = tmp_path / "runs" / "run"
    for path in (*(run / f"socket.{number}" for number in "123"), tmp_path / "aside/a.1", tmp_path / "aside/ab.1"):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch()
    reports_of(run, scenario, incarnation=2)
    assert {path.suffix for path in run.glob("socket.*")} == {".2", ".3"}


def test_a_node_that_writes_gets_one_folder_and_its_files_and_its_port_end_with_the_process(tmp_path: Path) -> None:
    async def scenario(process: NodeProcess) -> None:
        process.world.kernel.complete = complete = Mock()
        process.world.begin(1, Listen("a", "udp://127.0.0.1:*"))
        process.use_book(Book(1, "run", {"a": "p"}, {"p": BookEntry(1, 1)}))
        await eventually_in_loop(lambda: process.world.kernel.cells["a"].state == "ready")
        for token, folder in enumerate(("a", "a/@child", durable_folder("p")), 2):
            process.world.begin(token, Append(folder, "file", b"x"))
        await eventually_in_loop(lambda: complete.call_count == 4)
        await process.close()

    assert [each.keeps for each in reports_of(tmp_path, scenario) if each.state == "ready"] == [False, True]
    assert (tmp_path / "state" / durable_folder("p") / STATE_NOTE).exists()
