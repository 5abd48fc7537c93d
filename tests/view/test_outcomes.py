"""The page shows how each message and request has ended, also in a run whose process has crashed five times."""

from __future__ import annotations

import re
import shutil
import signal
from contextlib import closing
from pathlib import Path

import pytest
from playwright.sync_api import expect

from tests.cli.transcript import Place, lines_until
from tests.trials import tanks
from tests.view.browser import MISSING, PROGRAM, chromium, opened, picture
from tests.view.test_page import card, one_file
from zactor.debug.runs.run import RunFolder
from zactor.message import format_id

pytestmark = [pytest.mark.live, pytest.mark.extra]

TOPOLOGY = """
name: quarry
nodes:
  office: {kind: ./quarry.py:Office, links: {pit: pit}}
  pit: {kind: ./quarry.py:Pit, restart: {backoff: 1ms..1ms, limit: 100 in 60s}}
"""

CRASHES = ["SIGSEGV", "exit", "SIGSEGV", "SIGABRT", "SIGSEGV"]

LISTED = "#request-list tbody tr"


@pytest.fixture(scope="module")
def browser():
    if not PROGRAM:
        pytest.skip(MISSING)
    with chromium() as started:
        yield started


def start(place):
    shutil.copy(Path(__file__).with_name("quarry.py"), place.folder)
    (place.folder / "topology.yaml").write_text(TOPOLOGY)
    started = place.shell("zactor up -d")
    assert started.code == 0, started.err


@pytest.fixture(scope="module")
def quarry(browser):
    with closing(Place()) as place:
        start(place)
        for number, how in enumerate(CRASHES):
            place.shell(f"zactor send office Blast number={number} how={how}")
            place.shell(f"until [ $(zactor logs | grep -c process_crashed) -gt {number} ]; do sleep 0.1; done")
            place.shell(f"until zactor ask pit Note text=life{number} --timeout 60s; do sleep 0.1; done")
        place.shell("zactor ask pit Slow --timeout 500ms; zactor send pit Deny; zactor ask office Try --timeout 60s")
        place.shell(r"zactor ask pit Note 'text=C:\temp a=b' cents=300 --timeout 60s; zactor down")
        [place.run] = place.folder.glob(".zactor/quarry/runs/*-*")
        place.page = one_file(place, "topology.yaml")
        yield place


def recorded_ids(quarry, name):
    messages = RunFolder(quarry.run).messages
    rows = [row for row in range(len(messages)) if f".{name}#" in f"{messages.names[messages.kind[row]]}#"]
    return [format_id(messages.id.item(row)) for row in rows]


def keys(rows):
    return rows.evaluate_all("all => all.map(each => each.dataset.key)")


def test_each_of_five_crashes_leads_from_its_request_to_its_message(browser, quarry, tmp_path):
    blasts, crashes = recorded_ids(quarry, "Blast"), recorded_ids(quarry, "Crash")
    assert len(blasts) == len(crashes) == len(CRASHES)
    with opened(browser, quarry.page) as page:
        page.fill("#q", "Blast")
        page.select_option("#node", "pit")  # which only their effects have reached
        expect(page.locator(f"{LISTED} .chip")).to_have_text(["failed"] * 5)
        assert keys(page.locator(f"{LISTED} a")) == blasts[::-1]
        picture(page, tmp_path, "quarry-1-five-requests")
        for number, (blast, crash) in enumerate(zip(blasts, crashes, strict=True)):
            page.click(f"{LISTED} a[data-key='{blast}']")
            expect(page.locator("#sentence h3.error")).to_contain_text(f"number={number}")
            page.click(f"#waterfall tr.error[data-id='{crash}']")
            expect(page.locator("#id")).to_have_text(crash)
            expect(page.locator("article .banner").first).to_contain_text("CRASHED")
            picture(page, tmp_path, "quarry-2-a-crash")
            page.click("#to-list")

        page.click("#clear")
        page.click("#to-timeline")
        page.fill("#q", "CRASHED")
        expect(page.locator(".row.error")).to_have_count(5)
        assert keys(page.locator(".row")) == crashes
        picture(page, tmp_path, "quarry-3-the-timeline")


def test_problems_has_each_cause_of_a_crash_and_the_failures_that_no_line_logs(browser, quarry, tmp_path):
    with opened(browser, quarry.page) as page:
        crashes = page.locator(".row", has_text="process_crashed")
        expect(crashes).to_have_text([re.compile(each) for each in ("×3.*SIGSEGV", "3 in Crash", "SIGABRT")])
        picture(page, tmp_path, "quarry-4-problems")
        page.locator(".row.error", has_text=re.compile("Slow×2")).click()
        expect(page.locator("#id")).to_have_text(recorded_ids(quarry, "Slow")[0])
        expect(page.locator("article .banner")).to_contain_text("FAILED")
        expect(page.locator("article")).not_to_contain_text("answered after")


def test_requests_are_refused_or_hide_a_failure(browser, quarry):
    with opened(browser, quarry.page) as page:
        for name, outcome in {"Slow": "failed", "Deny": "refused", "Try": "hid a failure"}.items():
            expect(page.locator(LISTED, has_text=name).locator(".chip")).to_have_text(outcome)
        page.select_option("#type", "Deny")
        expect(page.locator(".row.warning")).to_have_count(1)


@pytest.mark.parametrize(
    ("query", "messages", "lines", "hint"),
    [
        ("outcome=failed", 7, 0, ""),
        (r"C:\temp", 1, 1, ""),
        ("a=b", 1, 1, ""),
        ("cents>=300", 1, 0, ""),
        ("Note cents!=300", 5, 0, ""),
        ("cents=30", 0, 0, "No message fits the search and the filters."),
        ("cnets=300", 0, 0, "Nothing has a field cnets."),
        ("cents>lots", 0, 0, "cents> needs a number."),
    ],
)
def test_a_search_finds_what_it_names_or_says_why_not(browser, quarry, query, messages, lines, hint):
    with opened(browser, f"{quarry.page}#pane=timeline") as page:
        page.fill("#q", query)
        expect(page.locator("#counts")).to_contain_text(f"{messages} of ")
        expect(page.locator(".row")).to_have_count(messages)
        expect(page.locator("#sheet")).to_contain_text(hint)
        page.click("#log")
        expect(page.locator(".row")).to_have_count(lines)
        page.click("#problems")
        expect(page.locator("#sheet")).not_to_contain_text("No warnings or errors")


def test_a_life_without_its_recording_is_unknown_and_not_down(browser, quarry, tmp_path):
    run = shutil.copytree(quarry.run, tmp_path / "run", ignore=shutil.ignore_patterns("pit.[34].rec"))
    assert quarry.command(f"zactor view {run} --html {tmp_path}/page.html").code == 0
    with opened(browser, (tmp_path / "page.html").as_uri()) as page:
        expect(page.locator("#counts")).to_contain_text("incomplete")
        expect(page.locator("#sheet")).to_contain_text(re.compile("recording.* pit|pit.* recording"))
        expect(page.locator(LISTED, has_text="Blast").locator(".chip", has_text="ok")).to_have_count(0)
        page.click("#log")
        page.fill("#q", "life2")
        page.locator(".row", has_text="life2").click()
        expect(card(page, "pit")).to_have_accessible_name(re.compile("unknown"))
        expect(card(page, "pit")).not_to_have_class(re.compile("down"))
        page.click("#clear")
        page.click("#to-timeline")
        picture(page, tmp_path, "quarry-5-unknown")


def test_a_link_to_a_line_holds_and_the_page_is_not_live_without_its_server(browser):
    with closing(Place()) as place:
        start(place)
        place.shell("zactor ask pit Note text=first")
        place.shell("until zactor logs | grep -q noted; do sleep 0.1; done")
        server = place.start("exec zactor view")
        with opened(browser, lines_until(server, bool)[0], allowed_errors="ERR_CONNECTION_REFUSED") as page:
            page.click("#log")
            page.locator(".row", has_text="noted").click()
            place.shell("for n in 1 2 3 4 5 6; do zactor ask pit Note text=later; done")
            page.reload()
            expect(page.locator("article .fields")).to_contain_text("first")

            page.keyboard.press("Escape")
            page.click("#to-timeline")
            page.click("#all")
            expect(page.locator("#moment")).to_contain_text("now")
            server.send_signal(signal.SIGINT)
            server.communicate()
            expect(page.locator("#trouble")).to_contain_text("has ended")
            expect(page.locator("#mode")).not_to_have_text("live")
            expect(page.locator("#moment")).not_to_contain_text("now")
        place.shell("zactor down")


def test_a_bad_answer_leads_to_the_message_that_sim_names(browser, tmp_path):
    with closing(Place()) as place:
        place.environment["PYTHONPATH"] = str(tanks.HERE.parents[2])
        text = tanks.text(node="Gauge", given="most: 70", faults="{at: 300ms, do: kill, node: tank}")
        (place.folder / "tanks.yaml").write_text(text)
        [blamed] = re.findall(r"--stop-at (\S+)", place.shell("zactor sim tanks.yaml --seed 1").err)
        with opened(browser, one_file(place, ".zactor/tanks/sim/seed-1.json")) as page:
            expect(page.locator(".row", has_text="went_down")).to_contain_text("tank")
            expect(card(page, "tank")).to_have_class(re.compile("error"))
            picture(page, tmp_path, "tanks-1-problems")
            page.locator(".row", has_text="bad_answer").click()
            expect(page.locator("#id")).to_have_text(blamed)
            expect(page.locator("#content dd").last).to_have_text("71")
            page.click("#verdict")
            expect(page.locator(".row").first).to_contain_text("bad_answer")
