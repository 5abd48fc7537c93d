"""`down` deletes a state only after its topology has ended, and fails if any part may still run. No launcher."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

from tests.launchers.virtual_runs import built, node
from zactor.cli.commands import topology
from zactor.cli.common import FAILED, OK, USAGE
from zactor.cli.main import run
from zactor.launchers.process_state import STOPPED_FILE, RequestOutcome
from zactor.launchers.state.memory import MEMORY
from zactor.live.home.folders import Home, Unreachable


class Running:
    """A topology whose lock this process holds. `asked` has each order, with whether the state was there then."""

    def __init__(self, folder: Path) -> None:
        self.home = Home(folder / ".zactor" / "t", "t")
        self.home.make()
        self.home.make_run("r")
        self.home.acquire("r", str(folder.resolve() / "t.yaml"))
        (self.home.folder / MEMORY).write_text("{}")
        self.asked: list[tuple[object, bool]] = []
        self.hangs = False
        self.away: dict[str, str] = {}

    def write(self, name: str, value: object) -> None:
        (self.home.run_folder("r") / name).write_bytes(msgspec.json.encode(value))

    def has_state(self) -> bool:
        return self.home.state.exists() and (self.home.folder / MEMORY).exists()

    def ask_down(self, _home: Home) -> SimpleNamespace:
        self.asked.append(("down", self.has_state()))
        if self.hangs:
            raise Unreachable("it does not answer")
        self.home.release()
        return SimpleNamespace(wait=lambda _timeout_s: None, close=lambda: None)

    def end_all(self, _topology: object, _home: Home, _say: object, *, forget: bool) -> dict[str, str]:
        self.asked.append((f"forget={forget}", self.has_state()))
        self.home.release()
        return self.away


@pytest.fixture
def running(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Running]:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_RUNTIME_DIR", ".")
    monkeypatch.delenv("ZACTOR_DIR", raising=False)
    monkeypatch.setattr("os.fsync", lambda _handle: None)
    monkeypatch.setattr("sys.stdin", SimpleNamespace(isatty=lambda: False))
    made = Running(tmp_path)
    monkeypatch.setattr("zactor.launchers.control.ask_down", made.ask_down)
    monkeypatch.setattr("zactor.launchers.remote.takeover.end_all", made.end_all)
    monkeypatch.setattr(topology, "DOWN_S", 0.0)
    yield made
    made.home.release()


def down(flags: str = "") -> int:
    return run(["down", "-t", "t", *flags.split()])


@pytest.mark.parametrize("flags", ["", "--yes", "--delete-state --yes"])
def test_a_state_is_deleted_only_on_request_and_after_the_stop(running: Running, flags: str) -> None:
    assert (down("--delete-state"), running.asked) == (USAGE, [])

    assert (down(flags), running.asked) == (OK, [("down", True)])
    assert running.home.state.exists() == running.has_state() == ("--delete-state" not in flags)


def test_the_state_of_a_launcher_that_does_not_end_stays(running: Running) -> None:
    running.hangs = True

    assert (down("--delete-state --yes"), running.has_state()) == (FAILED, True)


@pytest.mark.parametrize(
    ("name", "value", "code"),
    [
        (STOPPED_FILE, RequestOutcome(cut_short={"a": "it was killed, since it did not stop in time"}), FAILED),
        (STOPPED_FILE, RequestOutcome(cut_short={"a": "unfinished: 4 messages were left"}), FAILED),
        (STOPPED_FILE, RequestOutcome(cut_short={"a": "postponed: the step pay was cut off"}), OK),
        ("book.json", {"away": {"b": "no route"}}, FAILED),
    ],
    ids=["killed", "unfinished", "postponed", "away"],
)
def test_down_fails_if_a_node_was_killed_or_a_host_was_not_reached(running: Running, name, value, code) -> None:
    running.write(name, value)

    assert down() == code


@pytest.mark.parametrize("away", [{}, {"b": "no route"}])
def test_the_state_on_hosts_is_deleted_by_their_agents(running: Running, away: dict[str, str]) -> None:
    running.write("run.json", built(node("a", hosts=("a",))))
    running.away = away

    assert (down("--delete-state --yes"), running.asked) == (FAILED if away else OK, [("forget=True", True)])
    assert not (running.home.folder / MEMORY).exists()


def test_down_without_a_launcher_leaves_the_state_on_the_hosts(running: Running, monkeypatch) -> None:
    running.write("run.json", built(node("a", hosts=("a",))))
    of_an_agent = msgspec.structs.replace(running.home.running(), is_hand=True)
    monkeypatch.setattr(topology, "find_running", lambda *_given, **_named: (running.home, of_an_agent))

    assert (down(), running.asked, running.has_state()) == (OK, [("forget=False", True)], True)
