"""The page gets the requests that `zactor trace` lists, and their waterfalls. No browser is needed for that."""

from __future__ import annotations

import json

import pytest

from tests.debug.planted import Plan, PlantedRun
from tests.view.runs import Go, record
from tests.view.test_readers import ALWAYS
from zactor.debug.request.listing import requests_in
from zactor.debug.runs.run import RunFolder
from zactor.debug.runs.trace import Traces
from zactor.message import format_id
from zactor.view import requests
from zactor.view.parts import Parts


def part(run, name, span=ALWAYS):
    return json.loads(b"".join(Parts(run, span, "zactor").get(name)))


@pytest.mark.parametrize(("tells", "outcome"), [(False, "hid a failure"), (True, "failed")])
def test_a_request_says_whether_it_hid_a_failure_and_which_nodes_it_passed(tmp_path, tells, outcome):
    run = RunFolder(record(tmp_path, Go(count=3), Go(count=2, text="fails"), as_requests=True, tells=tells))

    listed = part(run, "requests")["requests"]

    assert [each["outcome"] for each in listed] == ["ok", outcome]
    assert listed[0]["passed"] == ["far", "near", "source"]


def test_a_long_list_keeps_an_early_failure(tmp_path, monkeypatch):
    monkeypatch.setattr(requests, "LATEST_MAX", 2)
    monkeypatch.setattr(requests, "NOTABLE_MAX", 1)
    run = RunFolder(record(tmp_path, Go(count=2, text="fails"), *[Go(count=0)] * 5, as_requests=True))

    listing = part(run, "requests")

    assert (listing["count"], [each["outcome"] == "ok" for each in listing["requests"]]) == (6, [False, True, True])


def test_a_part_of_a_run_has_only_its_own_requests(tmp_path):
    run = RunFolder(record(tmp_path, *(Go(count=count) for count in range(3)), as_requests=True))
    _, middle, _ = requests_in(Traces(list(tmp_path.glob("*.rec"))))

    span = middle.start_ns - 10**6, middle.start_ns + 10**6

    listing = part(run, "requests", span)

    (listed,) = listing["requests"]
    assert (listed["duration"], listing["problem"]) == (middle.span_ns, "")
    assert part(run, "contents/0", span)[listed["row"]][0]["count"] == "1"


def test_a_waterfall_has_each_message_once_with_answers_and_the_path(tmp_path):
    run = RunFolder(record(tmp_path, Go(count=30), as_requests=True))
    (listed,) = part(run, "requests")["requests"]

    waterfall = part(run, f"request/{listed['id']}")

    top, *others = rows = waterfall["rows"]
    assert (top["answer"], top["start"], top["end"]) == ("30", 0, waterfall["duration"])
    assert len({each["link"][0][0] for row in rows for each in (row, *row["folded"])}) == 66
    assert all(each["depth"] == row["depth"] + 1 for row in rows for each in row["folded"])
    assert any("not below 0" in row["note"] for row in others)
    assert [note.partition(":")[0] for note in waterfall["notes"]] == ["Folded"]
    assert sorted(waterfall["path"]) == [["@client", "source"], ["source", "far"], ["source", "near"]]


def test_a_request_is_shown_although_a_recording_is_unreadable(tmp_path):
    record(tmp_path, Go(count=1), as_requests=True)
    (tmp_path / "q.1.rec").write_bytes(b"nonsense" * 100)
    run = RunFolder(tmp_path)
    (listed,) = part(run, "requests")["requests"]

    waterfall = part(run, f"request/{listed['id']}")

    assert "answered 1" in waterfall["outcome"]
    assert "q.1.rec is not a recording" in waterfall["notes"][0]


def test_a_saved_page_has_a_failed_and_a_slow_request_but_no_huge_one(tmp_path, monkeypatch):
    monkeypatch.setattr(requests, "SAVED_MAX", 2)
    run = RunFolder(record(tmp_path, Go(count=0), *[Go(count=2, text="fails")] * 3, as_requests=True))

    def saved_are_ok():
        names = Parts(run, ALWAYS, "zactor").names()
        listed = part(run, "requests")["requests"]
        return [each["outcome"] == "ok" for each in listed if f"request/{each['id']}" in names]

    assert saved_are_ok() == [True, False]
    monkeypatch.setattr(requests, "SAVED_MESSAGES_MAX", 0)
    assert saved_are_ok() == []


def test_a_run_without_recordings_is_not_called_damaged(tmp_path):
    listing = part(RunFolder(tmp_path), "requests")

    assert (listing["count"], listing["problem"]) == (0, "")


def test_a_counted_row_shows_only_what_its_messages_share(tmp_path):
    nodes = [f"clerk{index}" for index in range(10)]
    planted = PlantedRun(tmp_path, dict.fromkeys(["a", *nodes], "p"))
    number = planted.work(Plan("a", calls=tuple(map(Plan, nodes))))

    rows = part(RunFolder(tmp_path), f"request/{format_id(number)}")["rows"]

    (row,) = (each for each in rows if each["times"] > 1)
    assert (row["text"], row["node"], row["answer"]) == ("Work(...)", "clerk*", "7")
    assert all(each["node"] in each["text"] for each in row["folded"])
