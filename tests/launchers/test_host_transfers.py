"""Both ends of a transfer of state, over bytes in memory: what is confirmed, what is refused, and what is left."""

from __future__ import annotations

import io
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from tests.launchers.test_custodian import CLUSTER, KIND, home_in, texts, write
from tests.launchers.test_restores import request
from tests.launchers.test_saves import NEW, OLD, home_with, kept
from zactor.errors import UserError
from zactor.launchers.backup import transfer
from zactor.launchers.backup.archive import Replacement
from zactor.launchers.backup.transfer import Frames, LocalState, Remote, RemoteState, TransferRequest, serve
from zactor.launchers.state.files import StateJob, note_for, states_in
from zactor.live.home.folders import FIRST_FOLDER, AlreadyRunning
from zactor.live.state.cow_snapshot import IMAGES
from zactor.live.state.stamps import STAMP
from zactor.storage.setbacks import SETBACK

RECEIVE = StateJob("receive", note=note_for("docs", KIND, CLUSTER))


@pytest.fixture(autouse=True)
def no_syncs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("os.fsync", lambda _handle: None)
    monkeypatch.setattr("zactor.live.state.disk.sync_data", lambda _handle: None)
    monkeypatch.setattr("zactor.live.home.locks.ATTEMPT_S", 0)
    for module in ("backup.archive", "state.files"):
        monkeypatch.setattr(f"zactor.launchers.{module}.sync_tree", lambda _folder: None)


@pytest.fixture
def host_says(monkeypatch: pytest.MonkeyPatch) -> Any:
    """Return a function that sets all that the next host says, and returns the stream of what that host is sent."""

    def says(answer: bytes) -> io.BytesIO:
        sink = io.BytesIO()
        pipes = SimpleNamespace(source=io.BytesIO(answer), sink=sink, close=lambda: None, failure=lambda: "it ended")
        monkeypatch.setattr(transfer.ssh, "HostPipes", lambda _words: pipes)
        return sink

    return says


def answer_of(home: Any, sent: bytes) -> bytes:
    answer = io.BytesIO()
    serve(home, io.BytesIO(sent), answer)
    return answer.getvalue()


def frames(*contents: bytes) -> bytes:
    sent = io.BytesIO()
    for content in contents:
        Frames(io.BytesIO(), sent).say(content)
    return sent.getvalue()


@pytest.mark.parametrize("with_sizes", [False, True])
def test_an_answer_that_is_cut_anywhere_is_not_taken_for_a_whole_state(tmp_path: Path, host_says, with_sizes) -> None:
    files = {"a/empty": b"", "a/log": b"123"}
    task = TransferRequest(with_sizes=with_sizes)
    answer = answer_of(home_with(tmp_path, files), request(task, orders=1))

    def read(size: int) -> dict[str, bytes]:
        host_says(answer[:size])
        with RemoteState("b", [], task) as state:
            return {path: b"".join(pieces) for path, pieces in state.files()}

    assert read(len(answer)) == files
    for size in range(len(answer)):
        with pytest.raises(UserError, match="host b: it ended"):
            read(size)


@pytest.mark.parametrize("confirmed", [0, 1, 2])
def test_each_step_of_a_restore_counts_only_when_the_host_has_confirmed_it(host_says, confirmed: int) -> None:
    host_says(frames(transfer.HAS_STATE, *[b""] * confirmed))
    with RemoteState("b", [], TransferRequest(replace=True)) as state:
        steps = [lambda: state.commit(is_part=True), state.done]
        assert state.has_state
        for step in steps[:confirmed]:
            step()
        for step in steps[confirmed:]:
            with pytest.raises(UserError, match="it ended"):
                step()


@pytest.mark.parametrize("files", [OLD, {}])
def test_a_host_says_whether_a_restore_would_replace_a_state(tmp_path: Path, files: dict[str, bytes]) -> None:
    answer = answer_of(home_with(tmp_path, files), request(TransferRequest(replace=True)))

    assert answer == frames(transfer.HAS_STATE if files else b"")


def test_a_state_appears_on_a_host_only_if_all_of_it_has_come(tmp_path: Path, host_says) -> None:
    home = home_in(tmp_path)
    sent = host_says(frames(transfer.TAKES_JOBS))
    with pytest.raises(UserError, match="it ended"):
        Remote("b", []).do(RECEIVE, iter([("file", [b"a", b"b"]), ("sub/file", [b"c"])]))

    for lost in (1, 4, 8, 9):
        assert answer_of(home, sent.getvalue()[:-lost]) == frames(transfer.TAKES_JOBS)
        assert states_in(home.state).plain == {}
    host_says(answer_of(home, sent.getvalue()))

    assert list(Remote("b", []).do(RECEIVE, iter([])).written) == ["docs"]
    assert texts(home.state) == {"docs": "ab", "docs/sub": "c"}


def test_a_host_that_knows_no_jobs_gets_no_file_and_exports_nothing(host_says) -> None:
    host_says(frames(b"", b"docs/file", b"all of its state", b"", b""))
    with pytest.raises(UserError, match="or stop everything first"):
        list(Remote("b", []).export(StateJob("export", ("docs",))))

    sent = host_says(frames(b""))
    with pytest.raises(UserError, match="or stop everything first"):
        Remote("b", []).do(RECEIVE, iter([("file", [b"content"])]))
    assert b"content" not in sent.getvalue()


def test_a_host_exports_the_files_of_the_named_node_alone(tmp_path: Path, host_says) -> None:
    home = home_in(tmp_path)
    for name in ("docs", "docs/1", "other"):
        write(home, name, name)
    job = StateJob("export", ("docs",))
    host_says(answer_of(home, request(TransferRequest(image=1, job=job))))

    found = {path: b"".join(pieces) for path, pieces in Remote("b", []).export(job)}

    assert {path: content for path, content in found.items() if "file" in path} == {"file": b"docs"}


def test_a_host_removes_the_snapshot_that_was_read_and_leaves_a_later_one(tmp_path: Path) -> None:
    home = home_with(tmp_path, NEW)
    for number in "678":
        (home.state / "b" / IMAGES / number).mkdir(parents=True)

    answer_of(home, request(TransferRequest(image=7)))

    assert [path.name for path in (home.state / "b" / IMAGES).iterdir()] == ["8"]


def test_a_save_of_a_stopped_topology_locks_it_and_has_no_files_of_this_place(tmp_path: Path) -> None:
    of_this_place = dict.fromkeys((f"b/{STAMP}", f"b/{SETBACK}", f"{FIRST_FOLDER}/note"), b"1")
    home = home_with(tmp_path, OLD | of_this_place)

    with LocalState(home, 0) as state:
        assert {path for path, _ in state.files()} == set(OLD)
        with pytest.raises(AlreadyRunning, match="being saved"), Replacement(home):
            pass
    with home.at_rest("being looked at"), LocalState(home, 7):
        pass


def test_a_restore_locks_the_topology_until_it_is_done_and_gives_up_without_a_trace(tmp_path: Path) -> None:
    home = home_with(tmp_path, OLD)

    with Replacement(home) as state:
        state.add("b/new", [b"new"])
        with pytest.raises(AlreadyRunning, match="being restored"):
            home.acquire("run", "t.yaml")
        assert (home.partly_restored / "b" / "new").exists()

    assert (home.partly_restored.exists(), kept(home)) == (False, OLD)
