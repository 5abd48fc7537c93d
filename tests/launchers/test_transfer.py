"""The state of a topology on hosts is read and replaced through a process there, as if it were here."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from tests.launchers.test_saves import NEW, OLD, home_with, kept
from zactor.errors import UserError
from zactor.launchers.backup.transfer import RemoteState, TransferRequest, places_of
from zactor.launchers.remote.protocol import STATE_MODE
from zactor.live.home.folders import AgentHome, Home
from zactor.live.state.cow_snapshot import IMAGES
from zactor.topology.model import Host, Instance, Process, Topology


@pytest.fixture(autouse=True)
def user(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """An agent notes in the user's folder where it was last."""
    monkeypatch.setenv("HOME", str(tmp_path / "user"))


def there(home: Home, task: TransferRequest) -> RemoteState:
    """A host that is this computer."""
    words = [sys.executable, "-P", "-m", "zactor.launchers.hand", home.name, str(home.folder.parent), STATE_MODE]
    return RemoteState("b", words, task)


def contents(state: RemoteState) -> dict[str, bytes]:
    return {path: b"".join(pieces) for path, pieces in state.files()}


def replace(state: RemoteState, files: dict[str, bytes]) -> None:
    for path, content in files.items():
        state.add(path, [content[:3], content[3:]] if content[3:] else [content] if content else [])


@pytest.mark.extra
def test_a_host_sends_what_its_own_nodes_keep(tmp_path: Path) -> None:
    home = home_with(tmp_path, NEW)

    with there(home, TransferRequest(without=("a/0",))) as state:
        found = contents(state)

    assert found == {path: content for path, content in NEW.items() if path[0] == "b"}


@pytest.mark.extra
def test_a_host_sends_the_journals_of_its_own_durable_actors(tmp_path: Path) -> None:
    home = home_with(tmp_path, {"@durable/here/journal.1": b"new", "@durable/there/journal.1": b"old"})

    with there(home, TransferRequest(without=("@durable/there",))) as state:
        assert contents(state) == {"@durable/here/journal.1": b"new"}


@pytest.mark.extra
def test_what_an_image_left_on_a_host_is_removed_when_it_is_not_needed(tmp_path: Path) -> None:
    home = home_with(tmp_path, NEW)
    left, next_one = (home.state / "b" / IMAGES / number for number in "78")
    for folder in (left, next_one):
        folder.mkdir(parents=True)

    with there(home, TransferRequest(image=7)) as state:
        assert len(contents(state)) == len(NEW) - 1
        assert left.exists()

    assert not left.exists()
    assert next_one.exists()


@pytest.mark.extra
def test_a_host_that_ends_in_the_middle_of_a_file_is_named(tmp_path: Path) -> None:
    home = home_with(tmp_path, {"b/file": bytes(100_000_000)})

    with there(home, TransferRequest()) as state:
        _path, pieces = next(state.files())
        content = iter(pieces)
        assert next(content)
        state._pipes.process.kill()
        with pytest.raises(UserError, match=r"^host b: the connection has ended$"):
            list(content)


@pytest.mark.extra
def test_a_state_that_only_some_hosts_have_is_not_used(tmp_path: Path) -> None:
    home = home_with(tmp_path, OLD)
    with there(home, TransferRequest(replace=True)) as state:
        assert state.has_state
        replace(state, NEW)
        state.commit(is_part=True)
    with pytest.raises(UserError, match="the last restore was completed on only some hosts of t; run `restore` again"):
        home.make()

    with there(home, TransferRequest(replace=True)) as state:
        replace(state, NEW)
        state.commit(is_part=True)
        state.done()

    home.make()
    assert kept(home) == NEW


@pytest.mark.extra
def test_a_restore_that_ends_before_its_end_replaces_nothing(tmp_path: Path) -> None:
    home = home_with(tmp_path, OLD)
    with there(home, TransferRequest(replace=True)) as state:
        replace(state, NEW)

    assert kept(home) == OLD
    assert not list(home.folder.glob("restored*"))


@pytest.mark.extra
def test_what_a_host_says_against_it_is_said_here(tmp_path: Path) -> None:
    home = home_with(tmp_path, OLD)
    words = r"^host b: t is being looked at \(pid \d+\); try again when that is done$"
    with (
        home.at_rest("being looked at"),
        there(home, TransferRequest(replace=True)) as state,
        pytest.raises(UserError, match=words),
    ):
        state.add("b/file", [b"x"])
    assert AgentHome(home.folder, "t").running() is None


def test_each_node_has_its_host_and_what_is_of_no_node_goes_to_all() -> None:
    def process(number: int, name: str, host: str) -> Process:
        return Process(name, number, "tcp", (Instance(name, name, "hello.greeter", "/", {}, {}, None),), host)

    hosts = {"x": Host("127.0.0.1"), "y": Host("127.0.0.2")}
    topology = Topology("t", "t.yaml", "/", {}, (process(1, "a/1", "y"), process(2, "a/10", "x")), (), hosts=hosts)

    found = [places_of(path, topology) for path in ("a/1/file", "a/10/file", "gone/file", "@cluster")]

    assert found == [["y"], ["x"], ["x"], ["x", "y"]]
