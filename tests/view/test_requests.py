"""The page opens on the requests of a run, and their waterfalls lead to the causes that `zactor trace` names."""

from __future__ import annotations

import json
import re
import shutil
import sys
from contextlib import closing
from pathlib import Path

import pytest
from playwright.sync_api import expect

from tests.cli.transcript import Place, lines_until
from tests.view.browser import MISSING, PROGRAM, chromium, opened, picture
from tests.view.runs import NASTY, Go, record
from tests.view.test_page import one_file
from zactor.values.texts.phrases import span_text

pytestmark = [pytest.mark.live, pytest.mark.extra]

TOPOLOGY = """
name: kiosk
nodes:
  seller: {kind: ./kiosk.py:Seller, links: {shelf: shelf}}
  shelf: {kind: ./kiosk.py:Shelf}
"""

CUSTOMER = """
import time
from kiosk import Order, Price, TakeStock
from zactor import Client

with Client("kiosk") as client:
    client.ask("shelf", Price(item="tea"), 60)  # so that the stocktaking need not wait for a connection
    for number in range(30):
        if number == 12:
            client.send("shelf", TakeStock())
            time.sleep(0.2)
        client.ask("seller", Order(number=number), 60)
"""

LISTED = "#request-list tbody tr"
ROWS = "#waterfall tr[data-id]"


@pytest.fixture(scope="module")
def browser():
    if not PROGRAM:
        pytest.skip(MISSING)
    with chromium() as started:
        yield started


@pytest.fixture
def place():
    with closing(Place()) as made:
        yield made


def start(place):
    shutil.copy(Path(__file__).with_name("kiosk.py"), place.folder)
    (place.folder / "topology.yaml").write_text(TOPOLOGY)
    assert place.shell("zactor up -d").code == 0


@pytest.fixture(scope="module")
def kiosk(browser):
    with closing(Place()) as place:
        start(place)
        (place.folder / "customer.py").write_text(CUSTOMER)
        done = place.shell(f"{sys.executable} customer.py")
        place.shell("zactor ask seller Order number=30 item=glass --timeout 60s")
        place.shell("until zactor logs | grep -q process_crashed; do sleep 0.1; done; zactor down")
        assert done.code == 0, done.err
        place.page = one_file(place, "topology.yaml")
        yield place


def assert_times_of_trace(page, kiosk, number):
    traced = list(map(json.loads, kiosk.shell(f"zactor trace Order --where number={number} --json").out.splitlines()))
    start_ns = traced[0]["start_ns"]
    percent_ns = (traced[0]["end_ns"] - start_ns) / 100
    for row, message in zip(page.locator(ROWS).all(), traced, strict=True):
        assert row.get_attribute("data-id") == message["id"]
        assert row.locator(".took").inner_text() == span_text(message["end_ns"] - message["start_ns"])
        drawn = row.locator("[data-sort]").evaluate_all(
            "all => all.map(bar => [bar.dataset.sort, parseFloat(bar.style.left), parseFloat(bar.style.width)])"
        )
        for (sort, left, width), part in zip(drawn, message["critical_path"], strict=True):
            ends = [(part[key] - start_ns) / percent_ns for key in ("start_ns", "end_ns")]
            assert (sort, [left, left + width]) == (part["sort"], pytest.approx(ends, abs=0.01))


def test_three_clicks_lead_to_the_cause_of_the_slow_order(browser, kiosk, tmp_path):
    with opened(browser, kiosk.page) as page:
        page.evaluate("() => document.addEventListener('request-path', event => (window.path = event.detail))")
        page.get_by_role("button", name="Duration").click()
        page.locator(LISTED, has_text="Order").first.click()
        page.get_by_role("button", name="waiting at shelf, behind TakeStock()").click()

        expect(page.locator(".source")).to_contain_text("await self.sleep(3)")
        assert_times_of_trace(page, kiosk, 12)
        assert sorted(page.evaluate("() => path")) == [["@programs", "seller"], ["seller", "shelf"]]
        picture(page, tmp_path, "kiosk-1-the-slow-order")
        page.click("#to-list")
        assert page.evaluate("() => path") == []


def test_two_clicks_lead_to_the_cause_of_the_crash(browser, kiosk, tmp_path):
    with opened(browser, kiosk.page, color_scheme="dark") as page:
        page.click("#request-plot .error")
        page.locator(ROWS).first.locator(".stop").click()

        expect(page.locator("#sentence")).to_contain_text("seller died in this handler: killed by signal 11")
        expect(page.locator("#content")).to_contain_text("glass")
        expect(page.locator(".source mark")).to_contain_text("ctypes.string_at(0)")
        assert_times_of_trace(page, kiosk, 30)
        picture(page, tmp_path, "kiosk-2-the-crash")


def test_a_crash_under_problems_leads_to_its_line(browser, kiosk):
    with opened(browser, kiosk.page) as page:
        page.locator("#sheet .row").first.click()

        expect(page.locator("article .banner")).to_contain_text("CRASHED: seller died in this handler")
        expect(page.locator("#map [data-key=seller]")).to_have_accessible_name(re.compile("SIGSEGV|signal 11"))
        expect(page.locator(".source mark")).to_contain_text("ctypes.string_at(0)")


def test_keys_search_and_open_a_request_and_the_address_keeps_it(browser, kiosk):
    with opened(browser, kiosk.page) as page:
        for words, count in (("failed", 1), ("number>27", 3)):
            page.fill("#q", words)
            expect(page.locator(LISTED)).to_have_count(count)
        page.locator("#q").blur()
        for key in ("r", "ArrowDown", "Enter"):
            page.keyboard.press(key)
        page.reload()
        expect(page.locator("#sentence h3")).to_contain_text("number=30")
        page.keyboard.press("Escape")
        expect(page.locator(f"{LISTED} a").first).to_be_focused()


def test_a_saved_page_has_20_waterfalls_and_the_command_for_the_others(browser, kiosk):
    saved = re.findall(r'id="part-request/(.*?)"', (kiosk.folder / "page.html").read_text())
    assert len(saved) == 20
    with opened(browser, f"{kiosk.page}#sort=duration") as page:
        page.locator(LISTED).first.click()
        assert "answered 360" in kiosk.shell(page.inner_text("#trace-command")).out


def test_a_fold_opens_and_text_stays_text(browser, place, tmp_path):
    with opened(browser, one_file(place, record(tmp_path, Go(count=30, text=NASTY), as_requests=True))) as page:
        page.locator(LISTED, has_text="<img src=x").click()
        expect(page.locator("#sentence")).to_contain_text("</script><img src=x")
        assert page.locator(ROWS).count() < 24
        while page.locator(".fold[aria-expanded=false]").count():
            page.locator(".fold[aria-expanded=false]").first.click()
        expect(page.locator(ROWS)).to_have_count(66)
        expect(page.locator("#request-sheet .row.error").first).to_contain_text("ValueError: </script>")
        expect(page.locator("img")).to_have_count(0)


def test_a_live_page_gets_new_requests_and_explains_wrong_links(browser, place):
    start(place)
    try:
        address = lines_until(place.start("exec zactor view"), bool)[0]
        with opened(browser, address) as page:
            page.click("#to-requests")  # without requests, it has opened on the timeline
            expect(page.locator("#request-sheet")).to_contain_text("no request from outside")
            place.shell("zactor ask seller Order number=1 --timeout 60s")
            page.click("#refresh-requests")
            page.locator(LISTED).click()
            expect(page.locator("#sentence")).to_contain_text("answered 360")
            for wrong, said in (("9.9.9", "have no message 9.9.9"), ("x", "x is not the id")):
                page.goto(f"{address}#request={wrong}")
                expect(page.locator("#request-sheet")).to_contain_text(said)
    finally:
        place.shell("zactor down")
