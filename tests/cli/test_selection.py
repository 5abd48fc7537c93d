"""`--since`, `--until` and `-n` mean the same in each command that reads a run."""

from __future__ import annotations

import json
import os
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path

import pytest

from tests.cli.transcript import Place
from zactor.cli.commands import logs
from zactor.cli.parsing.selection import RunTimes
from zactor.errors import UserError
from zactor.live.home.folders import Home

SECOND_NS = 10**9
WALL_NS = 1_700_000_000 * SECOND_NS
NODES = [{"name": "store/0", "instances": [{"name": "store/0", "node": "store", "kind": "k"}]}]


def ns_of(text: str) -> int:
    return round(datetime.fromisoformat(text).timestamp()) * SECOND_NS


def write_log(folder: Path, *events: dict[str, object]) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    with (folder / "sim.jsonl").open("a") as file:
        file.writelines(json.dumps({"level": "info", "node": "store/0"} | each) + "\n" for each in events)


@pytest.fixture
def simulated(alone: Place) -> Place:
    """A simulated run in `./seed` with a dead letter in each second, by a node whose clock is an hour ahead."""
    letter = {"event": "dead_letter", "reason": "full", "message": "Put", "sender": "a", "target": "store/0"}
    stamps = [{"hlc": WALL_NS + (3600 + each) * SECOND_NS, "true_ns": each * SECOND_NS} for each in range(1, 6)]
    write_log(alone.folder / "seed", *(letter | each | {"id": n, "count": n} for n, each in enumerate(stamps, 1)))
    (alone.folder / "seed/trial.json").write_text(json.dumps({"seed": 1, "wall_ns": WALL_NS, "processes": NODES}))
    return alone


@pytest.mark.parametrize("command", ["logs", "lost"])
@pytest.mark.parametrize("form", ["duration", "%H:%M:%S", "%Y-%m-%dT%H:%M:%S"])
def test_times_select_by_the_true_clock_of_a_simulation(simulated: Place, command: str, form: str) -> None:
    since, until = (
        f"{each}s" if form == "duration" else datetime.fromtimestamp(WALL_NS / 1e9 + each).strftime(f"{form}.000")
        for each in (2, 4)
    )
    until = "4001ms" if form == "duration" else until

    done = simulated.command(f"zactor {command} -r ./seed --since {since} --until {until} --json")

    assert [int(json.loads(line)["id"]) for line in done.out.splitlines()] == [2, 3, 4]


def test_follow_ends_after_until(simulated: Place) -> None:
    assert len(simulated.command("zactor logs -r ./seed -f --until 2s --json").out.splitlines()) == 2


def test_an_event_that_the_run_does_not_have_is_named(simulated: Place) -> None:
    assert simulated.command("zactor logs -r ./seed --event 'zz*'").err == "zactor: there is no event 'zz*' in seed.\n"


@pytest.mark.parametrize("true_ns", [6_999_999_600, 7_000_000_000, 7_000_000_400])
def test_a_time_that_logs_shows_selects_its_event(simulated: Place, true_ns: int) -> None:
    write_log(simulated.folder / "seed", {"event": "late", "hlc": WALL_NS + 3607 * SECOND_NS, "true_ns": true_ns})
    line = simulated.command("zactor logs -r ./seed").out.splitlines()[-1]
    shown = line.split()[0]

    assert simulated.command(f"zactor logs -r ./seed --since {shown} --until {shown}").out.splitlines() == [line]


@pytest.mark.parametrize(
    ("began", "ended", "written", "meant"),
    [
        ("2024-03-05T10:00", "2024-03-05T10:30", "10:15:00", "2024-03-05T10:15"),
        ("2024-03-05T10:00", "2024-03-05T10:30", "11:00", "2024-03-05T11:00"),
        ("2024-03-05T23:00", "2024-03-06T01:00", "23:30:00", "2024-03-05T23:30"),
        ("2024-03-05T23:00", "2024-03-06T01:00", "00:30:00", "2024-03-06T00:30"),
    ],
)
def test_a_time_of_day_is_on_a_day_of_the_run(tmp_path: Path, began: str, ended: str, written: str, meant: str) -> None:
    run = tmp_path / "runs" / f"{datetime.fromtimestamp(ns_of(began) / 1e9, UTC):%Y%m%d-%H%M%S}-0000"
    write_log(run)
    os.utime(run / "sim.jsonl", ns=(ns_of(ended), ns_of(ended)))

    assert RunTimes(run).span(written, None).first_ns == ns_of(meant)


@pytest.mark.parametrize(
    ("began", "until", "follows", "meant"),
    [
        ("2024-03-06T10:00", "10:35", False, "2024-03-06T10:35"),
        ("2024-03-06T10:00", "23:50", False, "2024-03-05T23:50"),
        ("2024-03-01T10:00", "10:35", False, "2024-03-05T10:35"),
        ("2024-03-01T10:00", "10:35", True, "2024-03-06T10:35"),
        ("2024-03-06T10:00", "5m ago", False, "2024-03-06T10:25"),
    ],
)
def test_a_time_of_day_that_is_about_to_come_is_not_that_of_yesterday(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, began: str, until: str, follows: bool, meant: str
) -> None:
    now_ns = ns_of("2024-03-06T10:30")
    run = tmp_path / "runs" / f"{datetime.fromtimestamp(ns_of(began) / 1e9, UTC):%Y%m%d-%H%M%S}-0000"
    write_log(run)
    os.utime(run / "sim.jsonl", ns=(now_ns, now_ns))
    monkeypatch.setattr("zactor.cli.parsing.selection.time.time_ns", lambda: now_ns)

    assert RunTimes(run).span(None, until, follows=follows).last_ns == ns_of(meant)


@pytest.mark.parametrize("written", ["10", "20261123", "noon", "", "-5m", "25:00", "0001-01-01T00:00"])
def test_a_text_that_is_no_time_is_refused(tmp_path: Path, written: str) -> None:
    with pytest.raises(UserError, match="expected a time such as"):
        RunTimes(tmp_path).span(written, None)


@pytest.mark.parametrize("command", ["logs", "lost"])
def test_a_node_that_the_run_does_not_have_gets_a_warning(simulated: Place, command: str) -> None:
    def outcome(pattern: str) -> tuple[int, str]:
        return simulated.command(f"zactor {command} -r ./seed --since 9s -n '{pattern}'")[::2]

    assert outcome("stoer") == (0, "zactor: no node of seed matches 'stoer'. Did you mean 'store'?\n")
    assert "no node of seed matches 'store/7'" in outcome("store/7")[1]
    assert {outcome(each) for each in ("store", "st*", "store/0", "store:17", "store/0/child")} == {(0, "")}


@pytest.mark.parametrize(("run", "events"), [("latest", ["first", "last", "new"]), ("20240305", ["first", "last"])])
def test_follow_says_that_a_new_run_has_begun(
    alone: Place, monkeypatch: pytest.MonkeyPatch, run: str, events: list[str]
) -> None:
    home = Home(alone.folder / ".zactor/stage", "stage")
    old, new = home.run_folder("20240305-100000-0000"), home.run_folder("20240306-100000-0000")
    write_log(old, {"event": "first"})
    steps: list[Callable[[], None]] = [
        lambda: (write_log(old, {"event": "last"}), write_log(new, {"event": "new"}))[0],
        lambda: None,
    ]

    def sleep(_seconds: float) -> None:
        if not steps:
            raise KeyboardInterrupt
        steps.pop(0)()

    monkeypatch.setattr(logs.time, "sleep", sleep)

    done = alone.command(f"zactor logs -f -t stage.yaml -r {run} --json")

    assert [json.loads(line)["event"] for line in done.out.splitlines()] == events
    assert done.err.count(f"{old.name} has ended; follow") == 1
