"""Two hosts on one computer, each with an agent and a folder of its own: what outlives whom."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.hosts.topologies import store_on
from tests.live.running import Launched, eventually, private_runtime, processes_here, zactor

pytestmark = pytest.mark.extra

HOSTS = {"a": "address: 127.0.0.1, folder: FOLDER/a", "b": "address: 127.0.0.2, folder: FOLDER/b"}
TWO = store_on("two", HOSTS, "a, b, b")


@pytest.fixture
def two(tmp_path: Path) -> Iterator[Launched]:
    """A topology on two hosts, whose launcher can be killed."""
    with private_runtime(), Launched(tmp_path, TWO.replace("FOLDER", str(tmp_path))) as launched:
        yield launched.ready()
        zactor("down", "-t", "two", folder=tmp_path)
        eventually(lambda: not processes_here())


def test_another_launcher_goes_on_with_the_same_processes_when_the_first_is_killed(two: Launched) -> None:
    zactor("kv", "put", "greeting", "hello", folder=two.folder)
    before = two.pids()

    two.process.kill()
    two.wait()

    assert zactor("kv", "get", "greeting", folder=two.folder).stdout == "hello\n"
    refused = zactor("up", "-d", str(two.file), folder=two.folder, code=2).stderr
    assert "two is already running on a, b. It has no launcher. Take it over with: zactor up --take" in refused
    zactor("up", "--take", "-d", str(two.file), folder=two.folder)
    assert two.pids() == before
    assert "greeter: restarted" in zactor("restart", "greeter", folder=two.folder).stdout
    assert zactor("ask", "greeter", "Greet", "name=world", folder=two.folder).stdout == "Hello, world!\n"


def test_a_program_s_key_is_known_to_the_next_launcher(two: Launched) -> None:
    """It has it from what runs, as it may be on a computer where nobody made that key."""
    zactor("key", "new", "report", "--node", "greeter", folder=two.folder)
    two.process.kill()
    two.wait()
    (two.home.folder / "programs.json").unlink()

    zactor("up", "--take", "-d", str(two.file), folder=two.folder)

    assert "report" in zactor("key", "list", folder=two.folder).stdout
    zactor("restart", "greeter", folder=two.folder)
    greeted = zactor("ask", "-t", "report.key", "greeter", "Greet", "name=world", folder=two.folder)
    assert greeted.stdout == "Hello, world!\n"
    zactor("key", "revoke", "report", folder=two.folder)
    assert "report" not in zactor("key", "list", folder=two.folder).stdout


FLOW = """\
from zactor import Message, Workflow
class Go(Message[None]): ...
class Trip(Workflow):
    async def run(self, go: Go) -> None: ...
"""

TRIPS = """\
name: two
hosts: {a: {address: 127.0.0.1, folder: FOLDER/a}}
nodes:
  trips: {kind: ./flow.py:Trip, host: a, shards: 1, settings: {retention: 7d}}
"""


@pytest.mark.parametrize("is_down", [False, True])
def test_a_takeover_says_how_many_runs_a_lower_retention_erases(tmp_path: Path, is_down: bool) -> None:
    (tmp_path / "flow.py").write_text(FLOW)
    with private_runtime(), Launched(tmp_path, TRIPS.replace("FOLDER", str(tmp_path))) as launched:
        launched.ready()
        zactor("ask", "trips:1", "Go", folder=tmp_path)
        if is_down:
            zactor("down", "-t", "two", folder=tmp_path)
        else:
            launched.process.kill()
        launched.wait()
        launched.file.write_text(launched.file.read_text().replace("7d", "1ms"))

        try:
            said = zactor("up", "--take", "--yes", "-d", str(launched.file), folder=tmp_path).stderr
        finally:
            zactor("down", "-t", "two", folder=tmp_path)

        assert "the lower retention of trips, 1ms, erases 1 ended run at once" in said
        eventually(lambda: not processes_here())


def test_what_runs_without_a_launcher_can_be_ended(two: Launched) -> None:
    two.process.kill()
    two.wait()

    assert zactor("down", "-t", "two", folder=two.folder).stdout == "two: stopped\n"
    eventually(lambda: not processes_here())
    zactor("up", "-d", str(two.file), folder=two.folder)


def test_the_state_of_all_hosts_is_removed(two: Launched) -> None:
    zactor("kv", "put", "greeting", "hello", folder=two.folder)

    said = zactor("down", "-t", "two", "--delete-state", "--yes", folder=two.folder).stdout

    assert said == "two: stopped, and its state removed\n"
    assert not [path for path in two.folder.glob("[ab]/two/state/*") if path.name != "@cluster"]
    eventually(lambda: not processes_here())
    zactor("up", "-d", str(two.file), folder=two.folder)


def test_two_topologies_of_one_name_do_not_share_a_folder(two: Launched) -> None:
    zactor("down", "-t", "two", folder=two.folder)
    other = two.folder / "other"
    other.mkdir()
    (other / "two.yaml").write_text("name: two\nnodes: {greeter: {kind: hello.greeter}}\n")
    zactor("up", "-d", "two.yaml", folder=other)  # it has a past of its own, on one computer
    zactor("down", folder=other)
    (other / "two.yaml").write_text(two.file.read_text())

    refused = zactor("up", "-d", "two.yaml", folder=other, code=2).stderr

    assert f"host a: another topology, also named 'two', keeps its state in {two.folder}/a" in refused
    zactor("up", "-d", str(two.file), folder=two.folder)


def test_what_all_hosts_keep_is_saved_and_comes_back(two: Launched) -> None:
    zactor("kv", "put", "greeting", "hello", folder=two.folder)
    zactor("save", "saved", folder=two.folder)
    zactor("kv", "put", "greeting", "good day", folder=two.folder)
    assert "two is running already" in zactor("restore", "saved", "-t", "t.yaml", folder=two.folder, code=1).stderr
    zactor("down", "--delete-state", "--yes", folder=two.folder)

    zactor("restore", "saved", "-t", "t.yaml", folder=two.folder)

    zactor("up", "-d", str(two.file), folder=two.folder)
    assert zactor("kv", "get", "greeting", folder=two.folder).stdout == "hello\n"
    assert sorted(path.parent.name for path in two.folder.glob("b/two/state/kv/*/@node.json")) == ["1", "2"]
