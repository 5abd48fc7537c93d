"""One process's nodes: their state folders belong to them, and they start and stop in order."""

from __future__ import annotations

import asyncio
import ctypes
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import msgspec
import pytest

from tests.live.loops import in_loop, run_checked
from tests.live.running import PATIENCE_S, Launched, eventually_in_loop, kind, processes_here, word
from zactor.errors import ActorFailed, UserError
from zactor.live.assignment import BECAUSE_LENGTH_MAX, Assignment, ProcessReport
from zactor.live.process import NodeProcess
from zactor.live.state import disk
from zactor.live.world import Book, BookEntry
from zactor.recording import file as recording
from zactor.storage.statefolder import PLAIN_FORMAT, STATE_FORMAT, StateNote
from zactor.topology.model import PEER_TIMEOUT_NS, Instance
from zactor.version import VERSION

pytestmark = [pytest.mark.live, pytest.mark.costly]

WRITER = f"""\
name: writes
nodes:
  writer: {{kind: {kind("Writer")}, restart: {{backoff: 1ms..1ms, limit: 100 in 60s}}}}
"""


def assignment(folder: Path, runtime: Path, name: str = "Writer", cluster: str = "c1") -> Assignment:
    instance = Instance("node", "node", kind(name).strip("'"), str(folder), {}, {}, None)
    return Assignment(
        topology="t",
        cluster=cluster,
        run="r",
        process="node",
        number=1,
        incarnation=1,
        transport="ipc",
        socket=str(runtime / "host"),
        state=str(folder),
        log=str(folder / "log.jsonl"),
        recording=str(folder / "node.1.rec"),
        instances=(instance,),
        peer_timeout_ns=PEER_TIMEOUT_NS,
    )


def note_of(folder: Path) -> Path:
    return folder / "node" / "@node.json"


def start(host: NodeProcess) -> None:
    host.use_book(Book(1, "r", {"node": "node"}, {"node": BookEntry(1, 1, host.bind())}))


def write_state(folder: Path, runtime: Path) -> StateNote:
    """Let a node write something; the note that is in its folder then."""

    async def main() -> None:
        host = NodeProcess(assignment(folder, runtime), lambda _report: None)
        start(host)
        writer = host.world.kernel.cells["node"].actor
        assert writer is not None
        writer.disk.append("file", b"x")
        await host.stop()

    run_checked(main())
    return msgspec.json.decode(note_of(folder).read_bytes(), type=StateNote)


def refusal(folder: Path, runtime: Path, **given: Any) -> str:
    async def main() -> str:
        with pytest.raises(UserError) as raised:
            NodeProcess(assignment(folder, runtime, **given), lambda _report: None)
        return str(raised.value)

    return run_checked(main())


# --- state folders
def test_a_state_folder_says_whose_it_is(tmp_path: Path, runtime: Path) -> None:
    note = write_state(tmp_path, runtime)

    assert note == StateNote(PLAIN_FORMAT, "node", kind("Writer").strip("'"), "c1")
    assert write_state(tmp_path, runtime) == note
    assert (tmp_path / "node" / "file").read_bytes() == b"xx"
    assert (tmp_path / "node").stat().st_mode & 0o777 == 0o700


def test_the_state_of_another_kind_or_cluster_is_refused_with_the_mend(tmp_path: Path, runtime: Path) -> None:
    write_state(tmp_path, runtime)

    said = refusal(tmp_path, runtime, name="Echo")

    assert "the state belongs to the node node" in said
    assert "Writer" in said
    assert "another topology" not in said
    assert "zactor up --discard-state node" in said
    said = refusal(tmp_path, runtime, cluster="c2")
    assert "of another topology" in said
    assert "move it away" in said


def test_the_state_of_a_newer_zactor_is_refused_with_the_mend(tmp_path: Path, runtime: Path) -> None:
    note = write_state(tmp_path, runtime)
    newer = msgspec.structs.replace(note, format=STATE_FORMAT + 1)
    note_of(tmp_path).write_bytes(msgspec.json.encode(newer))

    said = refusal(tmp_path, runtime)

    assert f"has format {STATE_FORMAT + 1}, this zactor reads {STATE_FORMAT}; use the zactor that wrote it" in said
    assert VERSION in said


@pytest.mark.parametrize("about", [{}, {"zactor": "0.0.9"}])
def test_the_note_says_which_zactor_opened_the_folder_last(
    tmp_path: Path, runtime: Path, about: dict[str, str]
) -> None:
    note = write_state(tmp_path, runtime)
    before = msgspec.to_builtins(note)
    del before["zactor"]
    note_of(tmp_path).write_bytes(msgspec.json.encode(before | about))

    assert write_state(tmp_path, runtime) == note
    assert f'"zactor":"{VERSION}"'.encode() in note_of(tmp_path).read_bytes()


@pytest.mark.parametrize("left", [b"", b"{", b"\0" * 90, b"[]", b'{"format":1}', None])
def test_a_note_that_a_power_failure_took_is_written_anew_and_the_state_stays(
    tmp_path: Path, runtime: Path, left: bytes | None
) -> None:
    note = write_state(tmp_path, runtime)
    if left is None:
        note_of(tmp_path).unlink()
    else:
        note_of(tmp_path).write_bytes(left)

    assert write_state(tmp_path, runtime) == note
    assert (tmp_path / "node" / "file").read_bytes() == b"xx"


def test_a_note_is_durable_before_its_node_writes_anything(
    tmp_path: Path, runtime: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    synced: list[str] = []
    monkeypatch.setattr(
        os, "fdatasync", lambda handle: synced.append(Path(os.readlink(f"/proc/self/fd/{handle}")).name)
    )
    monkeypatch.setattr(disk, "sync", lambda path: synced.append(path.name))
    monkeypatch.setattr(disk.LiveFolder, "_append", lambda _folder, file, _data: synced.append(file))

    write_state(tmp_path, runtime)

    assert synced[0] == "@node.json.part"
    assert synced[-2:] == ["node", "file"]


def test_up_shows_the_refusal_of_a_state_folder_and_starts_nothing(tmp_path: Path) -> None:
    with Launched(tmp_path, WRITER) as launched:
        launched.ready()
        ask_writer(launched, word("Store")(size=1, times=1))
    note = launched.home.state / "writer" / "@node.json"
    note.write_bytes(note.read_bytes().replace(b'"format":1', b'"format":99'))

    with Launched(tmp_path, WRITER) as launched:
        assert launched.wait() == 1

    assert "the state has format 99" in launched.text()
    assert "Traceback" not in launched.text()
    assert processes_here() == {}


def ask_writer(launched: Launched, message: Any) -> Any:
    async def main() -> Any:
        async with launched.client() as client:
            return await client.ask(client.ref("writer"), message, PATIENCE_S)

    return run_checked(main())


def test_a_name_that_could_leave_the_folder_is_refused_before_anything_is_opened(tmp_path: Path) -> None:
    def files() -> list[Path]:
        """The folder of the run is left out, since it gets the reports of the failures a second later."""
        return sorted(path for path in tmp_path.rglob("*") if "runs" not in path.relative_to(tmp_path).parts)

    with Launched(tmp_path, WRITER) as launched:
        launched.ready()
        ask_writer(launched, word("Store")(size=1, times=1))
        before = files()

        for name in ("../x", "/tmp/x", "", ".", "..", "a/../../x", "a//x", "a\0x", "@node.json", "x" * 300):
            for message in (word("Store")(size=1, times=1, file=name), word("Load")(file=name)):
                with pytest.raises(ActorFailed, match="is not a valid file name"):
                    ask_writer(launched, message)

        assert files() == before
        assert ask_writer(launched, word("Load")()) == 1
        assert launched.book().processes["writer"].incarnation == 1


# --- life
@in_loop
async def test_a_host_tells_how_its_nodes_fare_and_ends_when_all_have_stopped(tmp_path: Path, runtime: Path) -> None:
    reports: list[ProcessReport] = []
    host = NodeProcess(assignment(tmp_path, runtime, "Echo"), reports.append)
    start(host)
    assert [(report.node, report.state) for report in reports] == [("node", "ready")]
    host.world.kernel.life.stop("node", "enough")
    await asyncio.wait_for(host.ended(), PATIENCE_S)
    await host.stop()

    assert reports[-1] == ProcessReport("life", node="node", state="stopped", because="enough")


def test_a_node_says_whether_it_keeps_something(tmp_path: Path, runtime: Path) -> None:
    async def reports(*writes: bytes) -> list[bool]:
        found: list[ProcessReport] = []
        host = NodeProcess(assignment(tmp_path, runtime), found.append)
        start(host)
        writer = host.world.kernel.cells["node"].actor
        assert writer is not None
        for data in writes:
            writer.disk.append("file", data)
        await eventually_in_loop(lambda: len(found) > bool(writes))
        await host.stop()
        return [report.keeps for report in found if report.state == "ready"]

    assert run_checked(reports()) == [False]
    assert not (tmp_path / "node").exists(), "a node that writes nothing has no state folder"
    assert run_checked(reports(b"x", b"y")) == [False, True]
    assert run_checked(reports()) == [True]


@in_loop
async def test_a_node_that_fails_beyond_its_policy_ends_its_host(tmp_path: Path, runtime: Path) -> None:
    instance = assignment(tmp_path, runtime, "FailsAtStart")
    host = NodeProcess(instance, lambda _report: None)
    host.world.kernel.cells["node"].policy = msgspec.structs.replace(
        host.world.kernel.cells["node"].policy, limit_count=0
    )
    start(host)
    await asyncio.wait_for(host.ended(), PATIENCE_S)
    await host.stop()

    assert host.failure is not None
    assert "node failed: 0 restarts in 60 s; the last error: no such luck" in host.failure


@in_loop
async def test_a_host_starts_and_stops_single_nodes_and_reports_what_is_wrong_with_one(tmp_path, runtime) -> None:
    reports: list[ProcessReport] = []
    host = NodeProcess(assignment(tmp_path, runtime, "Echo"), reports.append)
    more = msgspec.structs.replace(assignment(tmp_path, runtime, "Echo").instances[0], name="more", node="more")
    host.start_node(more)  # before the first book: it starts with the others
    assert reports == []
    host.use_book(Book(1, "r", {"node": "node", "more": "node"}, {"node": BookEntry(1, 1, host.bind())}))
    host.stop_node("more", "enough")
    await eventually_in_loop(lambda: reports[-1].state == "stopped")
    host.start_node(more)
    host.start_node(msgspec.structs.replace(more, name="wrong", kind="hello.greter"))
    host.start_node(msgspec.structs.replace(more, name="worse", settings={"size": 1}))
    await host.stop()

    assert [(report.node, report.state) for report in reports[:4]] == [
        ("node", "ready"),
        ("more", "ready"),
        ("more", "stopped"),
        ("more", "ready"),
    ]
    assert reports[2].because == "enough"
    assert "there is no kind 'hello.greter'" in reports[4].because
    assert "has no setting 'size'" in reports[5].because


@in_loop
async def test_a_recording_goes_on_after_one_of_several_nodes_has_stopped(tmp_path, runtime, monkeypatch) -> None:
    monkeypatch.setattr(recording, "RING_SEGMENT_BYTES", 1 << 16)
    host = NodeProcess(assignment(tmp_path, runtime, "Echo"), lambda _report: None)
    host.start_node(msgspec.structs.replace(assignment(tmp_path, runtime, "Echo").instances[0], name="more"))
    start(host)
    host.stop_node("more", "enough")
    await eventually_in_loop(lambda: "more" not in host.world.kernel.cells)
    tap = host.world.kernel.tap
    assert tap is not None
    for _ in range(6):
        tap.received("other", 0, bytes(20_000), ())
    await host.stop()

    read = recording.read(tmp_path / "node.1.rec")
    heads = [entry[4] for _, entry in read.records if entry[0] == recording.HEAD]
    assert len(heads) > 2, "two at the begin of each segment"
    assert all([instance["name"] for instance in about["instances"]] == ["node", "more"] for about in heads)


def test_a_report_is_short_enough_for_whoever_reads_it() -> None:
    line = ProcessReport("failed", because="x" * 1_000_000).line()

    assert msgspec.json.decode(line, type=ProcessReport).because == "x" * BECAUSE_LENGTH_MAX


@in_loop
async def test_what_is_sent_while_a_host_stops_leaves_before_it_ends(tmp_path: Path, runtime: Path) -> None:
    host = NodeProcess(assignment(tmp_path, runtime, "Echo"), lambda _report: None)
    start(host)
    kernel = host.world.kernel
    echo = kernel.cells["node"].actor
    assert echo is not None
    wait = kernel.ask(echo._cell, kernel.ref("node"), word("Say")(text="late"), 10**9)
    wait.notify = lambda _wait: None
    await eventually_in_loop(lambda: wait.done)
    await host.stop()
    assert str(wait.value) == "late"


@pytest.mark.skipif(not hasattr(ctypes.CDLL(None), "mallopt"), reason="another C library than glibc")
def test_the_memory_of_large_messages_is_used_again() -> None:
    program = """if True:
        import resource
        from zactor.live.process import calm_allocator

        def churn():
            messages = [bytes(256 << 10) for _ in range(4)]

        calm_allocator()
        churn()
        before = resource.getrusage(resource.RUSAGE_SELF).ru_minflt
        for _ in range(100):
            churn()
        print(resource.getrusage(resource.RUSAGE_SELF).ru_minflt - before)
    """
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)

    assert int(done.stdout) < 1000, "pages that the system handed out; 10,400 without"
