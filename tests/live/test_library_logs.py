"""What the nodes in `libraries/` log by structlog and by `logging` is in the run's log, and leads to its cause."""

from __future__ import annotations

import json
import shutil
from pathlib import Path
from typing import Any

import pytest

from tests.live.running import zactor

pytestmark = [pytest.mark.live, pytest.mark.costly]

FILE = ("-t", "topology.yaml")
UNSHOWN = ("at_ns", "hlc", "node", "process", "message_id", "cause", "root_id", "traceback")


@pytest.fixture(scope="module")
def project(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A project that has run, and was moved afterwards."""
    folder = tmp_path_factory.mktemp("libraries") / "before"
    shutil.copytree(Path(__file__).with_name("libraries"), folder)
    zactor("up", "-d", "topology.yaml", folder=folder)
    try:
        for order in (17, 18):
            zactor("ask", *FILE, "--timeout", "60s", "shop", "Pay", f"order={order}", "card=4111 1111", folder=folder)
        for node in ("rendered", "formatted"):
            zactor("ask", *FILE, "--timeout", "60s", node, "Go", folder=folder)
        has_structlog = zactor("ask", *FILE, "--timeout", "60s", "filed", "Go", folder=folder).stdout
    finally:
        zactor("down", *FILE, folder=folder)
    assert has_structlog == "false\n"
    return folder.rename(folder.with_name("after"))


@pytest.fixture(scope="module")
def events(project: Path) -> list[dict[str, Any]]:
    return logged(project)


def logged(project: Path, *options: str) -> list[dict[str, Any]]:
    lines = zactor("logs", *FILE, "--json", *options, folder=project).stdout.splitlines()
    return [
        event
        for event in map(json.loads, lines)
        if event["event"] not in ("books", "slow_handler", "process_stood_still")
    ]


def of(events: list[dict[str, Any]], node: str) -> list[dict[str, Any]]:
    return [{key: event[key] for key in event if key not in UNSHOWN} for event in events if event["node"] == node]


def test_each_call_is_one_event_with_level_logger_and_fields(events: list[dict[str, Any]]) -> None:
    zero = "ZeroDivisionError: division by zero"
    with pytest.raises(TypeError) as wrong:  # its text depends on the version of Python
        _ = "%d pages" % ("many",)  # noqa: UP031
    misfit = repr(wrong.value)

    assert of(events, "shop")[:13] == [
        {"level": "info", "event": "loading weights", "logger": "loader"},
        {"level": "info", "event": "paid", "logger": "plain", "order": 17, "node_": "till", "card": "***"},
        {"level": "error", "event": "alarm", "logger": "named", "critical": True},
        {"level": "info", "event": "printed", "text": "receipt 17"},
        {"level": "error", "event": "no receipt for 17", "logger": "printer", "error": zero},
        {"level": "error", "event": "jammed", "logger": "plain", "error": zero},
        {"level": "error", "event": "gave_up", "shop": "north", "order": 17, "patience": 2 * 10**9, "error": zero},
        {"level": "warning", "event": "%d pages", "logger": "printer", "log_error": misfit},
        {"level": "info", "event": "GET https://pay/?card=***", "logger": "http", "sent": {"token": "***"}},
        {"level": "info", "event": "account", "logger": "plain", "account": {"key": "**********"}},
        {"level": "info", "event": "fetched", "logger": "http", "order": 17},
        {"level": "info", "event": "counted", "shop": "north", "order": 17},
        {"level": "error", "event": "thread_failed", "thread": "own", "error": "IndexError: list index out of range"},
    ]
    assert all("1 / 0" in event["traceback"] for event in events if event.get("error") == zero)
    stamps = [event["hlc"] for event in events if event["node"] == "shop"]
    assert stamps == sorted(stamps)


def test_the_own_log_has_the_bound_variables_of_its_message(events: list[dict[str, Any]]) -> None:
    shipped = {"level": "info", "event": "shipped", "level_": "bound"}

    assert of(events, "store")[-2:] == [shipped | {"item": order, f"of_{order}": True} for order in (17, 18)]


def test_processors_of_users_apply_also_to_the_own_log_and_nothing_is_rendered_twice(events: list[Any]) -> None:
    added = {"func_name": "go", "tenant": "acme"}

    assert of(events, "rendered") == [
        {"level": "info", "event": "login", "logger": "billing", "password": "hidden", **added},
        {"level": "info", "event": "own_login", "password": "hidden", **added},
        {"level": "error", "event": "failed", "logger": "billing", **added},
    ]
    (failed,) = [event for event in events if event["event"] == "failed"]
    assert failed["traceback"].count("KeyError: 'gone'") == 1


def test_levels_filters_formatters_and_files_of_logging_work_as_in_a_script(events: list[Any], project: Path) -> None:
    assert of(events, "formatted") == [
        {"level": "info", "event": "begun", "logger": "app", "step": 1},
        {"level": "debug", "event": "connected to db", "logger": "driver", "is_foreign": True},
    ]
    texts = ["below the level of the file", "for both", "card XXXX", "through a queue"]
    assert [event["event"] for event in of(events, "filed")] == texts
    assert [event["event"] for event in of(events, "quiet")] == ["wanted"]
    assert (project / "audit.txt").read_text() == "for the file alone\n"
    assert (project / "filed.txt").read_text() == "WARNING for both\n"


def test_no_log_has_a_secret(project: Path) -> None:
    written = "".join(path.read_text() for path in project.glob(".zactor/*/runs/*/*.jsonl"))

    assert "card=***" in written
    assert not [secret for secret in ("4111 1111", "s3cr3t", "of pydantic", "open sesame") if secret in written]


def test_a_field_leads_to_its_message_its_request_and_its_replay_in_a_moved_project(project: Path) -> None:
    (shipped,) = logged(project, "--event", "shipped", "--where", "item=17")
    rows = zactor("trace", *FILE, "Pay", "--where", "order=17", "--json", folder=project).stdout.splitlines()
    pay, ship = map(json.loads, rows)
    assert (pay["fields"], ship["id"]) == ({"order": 17, "card": "***"}, shipped["message_id"])

    request = [event["event"] for event in logged(project, "--trace", pay["id"])]
    assert (len(request), request[0], request[-3:]) == (12, "paid", ["fetched", "counted", "shipped"])
    assert [event["event"] for event in logged(project, "--trace", ship["id"])] == request
    assert [event["event"] for event in logged(project, "--grep", "ZeroDivision", "--where", "order=18")] == ["gave_up"]

    replayed = zactor("replay", *FILE, "shop", "--log", "info", "--json", folder=project).stdout.splitlines()
    *again, outcome = map(json.loads, replayed)
    assert (again[0]["event"], again[0]["message_id"], outcome["difference"]) == ("paid", pay["id"], None)


@pytest.mark.extra
def test_an_orderly_down_logs_no_warning(events: list[dict[str, Any]]) -> None:
    assert [event for event in events if event["level"] == "warning" and "logger" not in event] == []


def test_logs_and_trace_import_no_file_of_users(project: Path, tmp_path: Path) -> None:
    copy = Path(shutil.copytree(project, tmp_path / "copy"))
    for path in copy.glob("*.py"):
        path.write_text("raise SystemExit('imported')")

    assert "Pay(order=18, card=***)" in zactor("trace", *FILE, "Pay", folder=copy).stdout
    assert logged(copy, "--event", "paid")
