"""The command line with a workflow: its runs, new code, and erasing. The tests share one topology."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.live.running import eventually
from tests.nodes.gateway.serving import served

pytestmark = [pytest.mark.live, pytest.mark.costly]

FILE = Path(__file__).with_name("trips.py")
NODES = {
    "trips": {"kind": "./trips.py:Trip", "shards": 2, "links": {"trips": "trips"}},
    "clock": {"kind": "./trips.py:Ticker"},
}
DIFFERS = "of trips did `book` here; the new code does `insure` (trips.py:"
BOOK = "        await self.step(book, plan.city)\n"
INSURE = "        await self.step(insure)\n"
PATCHED = "        if self.patched('insure'):\n    " + INSURE


@pytest.fixture(scope="module")
def shop():
    with served(NODES, FILE) as running:
        yield running


def fails(shop, line, code):
    done = shop.place.run(f"zactor {line}")
    assert done.code == code, done
    return done.out + done.err


def insert(shop, lines):
    (shop.place.folder / FILE.name).write_text(FILE.read_text().replace(BOOK, lines + BOOK))


def waiting(shop, key, fields=""):
    shop.zactor(f"workflow start trips:{key} Plan city=rome {fields}")
    eventually(lambda: "`book`" not in shop.zactor(f"workflow status trips:{key}"))


@pytest.mark.extra
def test_a_run_is_started_found_and_cancelled(shop):
    assert shop.zactor("workflow start trips:1 Plan city=rome").startswith(
        "trips:1: running, waits for `book` at trips.py:"
    )
    assert json.loads(shop.zactor("workflow start trips:1 Plan city=rome --json"))["status"] == "running"
    assert "began with another message" in fails(shop, "workflow start trips:1 Plan city=oslo", 1)
    assert "keeps running" in fails(shop, "workflow result trips:1 --timeout 2s", 124)
    shop.zactor("send trips:1 Go")
    assert shop.zactor("workflow result trips:1") == "rome"
    waiting(shop, 2)
    assert shop.zactor("workflow cancel trips:2") == "trips:2: cancelled"
    assert "trips:2 was cancelled" in fails(shop, "workflow result trips:2", 1)
    assert "there is no run trips:3" in fails(shop, "workflow status trips:3", 1)
    assert "begins with Plan, not Go" in fails(shop, "workflow start trips:3 Go", 1)
    assert "write trips:KEY" in fails(shop, "workflow cancel trips", 2)


@pytest.mark.extra
def test_new_code_is_tried_on_the_runs_of_a_running_node_a_stopped_one_and_an_export(shop):
    """One test, since each part needs the runs of the part before, and pytest may deal tests to several processes."""
    up_refuses_or_loads_a_change_of_code_alone(shop)
    start_and_up_check_the_runs_of_a_stopped_node(shop)
    exported_runs_are_checked_elsewhere_and_a_file_that_is_cut_is_refused(shop)


def up_refuses_or_loads_a_change_of_code_alone(shop):
    waiting(shop, "old")
    assert shop.zactor("up served.yaml").startswith("nothing to change")
    insert(shop, INSURE)
    for line in ("up served.yaml", "up served.yaml --dry-run", "restart trips"):
        assert DIFFERS in fails(shop, line, 1)
    assert DIFFERS in fails(shop, "workflow check served.yaml", 4)
    insert(shop, PATCHED)

    said = shop.zactor("up served.yaml --timeout 60s").splitlines()
    assert said[:2] == [
        "~ trips: new code in trips.py",
        "clock: still running the old code. To load the new code, run `zactor restart --changed`",
    ]
    assert "`insure`" in shop.zactor("workflow start trips:new Plan city=rome")
    assert "nothing to change" in shop.zactor("up served.yaml")


@pytest.mark.extra
def test_up_names_an_app_that_has_imported_the_old_code():
    web = {"kind": "gateway.asgi", "settings": {"app": "./web.py:app", "listen": "127.0.0.1:0"}}
    with served(None, FILE) as shop:
        (shop.place.folder / "web.py").write_text("import trips\nasync def app(scope, receive, send): ...\n")
        shop.up({"trips": NODES["trips"], "web": web})
        insert(shop, PATCHED)

        assert "web: still running the old code" in shop.zactor("up served.yaml --timeout 60s")


def start_and_up_check_the_runs_of_a_stopped_node(shop):
    shop.zactor("stop trips")
    insert(shop, INSURE)
    for line in ("start trips", "restart trips", "up served.yaml"):
        assert DIFFERS in fails(shop, line, 1)
    insert(shop, PATCHED)
    assert shop.zactor("start trips") == "trips: started"


def exported_runs_are_checked_elsewhere_and_a_file_that_is_cut_is_refused(shop):
    file = shop.place.folder / "runs.jsonl"
    shop.zactor("workflow export -o runs.jsonl")
    whole = file.read_text()
    file.write_bytes(whole.replace("\n", "\r\n").encode("utf-16"))
    assert shop.zactor("workflow check served.yaml --runs runs.jsonl") == "trips: ok, 2 waiting runs replay"
    insert(shop, INSURE)
    assert DIFFERS in fails(shop, "workflow check served.yaml --runs runs.jsonl", 4)
    insert(shop, PATCHED)
    for content, text in ((whole.splitlines()[0], "is cut short"), ("", "is empty"), (whole[:30], "runs.jsonl:1: ")):
        file.write_text(content)
        assert text in fails(shop, "workflow check served.yaml --runs runs.jsonl", 2)


def test_erasing_a_parked_run_answers_who_waits_for_it_and_leaves_nothing(shop):
    shop.zactor("workflow start trips:bug Plan city=nowhere")
    waiting(shop, "parent", "after=bug")
    eventually(lambda: "parked" in shop.zactor("workflow status trips:bug"))
    (parked,) = (each["id"] for each in map(json.loads, shop.zactor("lost --json").splitlines()) if "because" in each)
    assert "is a parked run" in fails(shop, f"lost drop {parked}", 1)

    assert shop.zactor("state erase trips:bug --yes") == "trips:bug: erased"
    assert "trips:bug was erased before its end" in fails(shop, "workflow result trips:parent", 1)
    assert "parked" not in shop.zactor("lost")


@pytest.mark.extra
def test_a_durable_actor_with_timers_replays_through_a_copy_of_its_state(shop):
    shop.zactor("state get clock")
    shop.zactor("ask clock Go")
    assert "differs" not in shop.zactor("replay clock")


@pytest.mark.extra
def test_a_step_that_ends_its_process_is_parked_and_the_node_stays(shop):
    waiting(shop, "bystander")
    shop.place.run("zactor send trips:killer Plan city=atlantis")
    assert "the step book seems to kill its process" in fails(shop, "workflow result trips:killer --timeout 5m", 1)
    shop.zactor("send trips:bystander Go --timeout 60s")
    assert shop.zactor("workflow result trips:bystander") == "rome"


@pytest.mark.extra
def test_a_workflow_that_shares_its_process_gets_new_code_with_a_new_process():
    with served(NODES, FILE, processes={"both": {"nodes": ["trips", "clock"]}}) as shop:
        insert(shop, PATCHED)
        assert "~ clock: its process loads the new code of trips" in shop.zactor("up served.yaml --timeout 60s")
        assert "`insure`" in shop.zactor("workflow start trips:new Plan city=rome")
