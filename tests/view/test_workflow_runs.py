"""The runs of workflows in Chromium, and in `state get`. One topology with 1,000 runs serves all tests."""

from __future__ import annotations

import asyncio
import json
import random
import subprocess
from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest
from playwright.sync_api import Browser, expect

from tests.cli.transcript import TIMEOUT_S, Place, forking, lines_until
from tests.view.browser import MISSING, PHONE, PROGRAM, chromium, opened, picture
from tests.view.parcels import Ship, Sign
from tests.view.runs import NASTY
from zactor import AsyncClient, Secret
from zactor.debug.request.listing import VIEWER
from zactor.debug.runs.run import RunFolder
from zactor.stateful.workflows.viewer.run_details import shell_word

pytestmark = [pytest.mark.live, pytest.mark.platform, pytest.mark.costly]

SOURCE = Path(__file__).with_name("parcels.py")
ODD_KEY = f"$(touch oops) `touch oops` !! &q=1#{NASTY}"
PASSWORD = "open sesame"

ORDERS = {f"p{number}": Ship(way="wait" if number % 4 else "done") for number in range(995)} | {
    "p613": Ship(way="hang"),
    "jammed": Ship(way="retry", note="<b>tray</b> 2", password=Secret(PASSWORD), weight=2**63 - 1),
    "p614": Ship(way="pass on"),
    "heavy": Ship(way="refuse", note="lead " * 200 + "and gold"),
    "long": Ship(way="long"),
    "signed": Ship(),
    ODD_KEY: Ship(way="park", note=NASTY),
}


def line_of(text: str) -> str:
    number = next(number for number, line in enumerate(SOURCE.read_text().splitlines(), 1) if text in line)
    return f"parcels.py:{number}"


def run_folder(place: Place) -> Path:
    return max(place.folder.glob("own/parcels/runs/2*"))


@pytest.fixture(scope="module")
def place() -> Iterator[Place]:
    async def start(client: AsyncClient, key: str, order: Ship) -> None:
        await client.start(f"parcels:{key}", order, TIMEOUT_S)
        while (await client.status(f"parcels:{key}", TIMEOUT_S)).waits_for == "pack":  # noqa: ASYNC110
            await asyncio.sleep(0.5)

    async def start_all() -> None:
        async with AsyncClient(run_folder(made)) as client:
            await asyncio.gather(*(start(client, *each) for each in ORDERS.items()))
            await client.ask("reminder", Sign(), TIMEOUT_S)

    made = Place()
    made.environment["ZACTOR_DIR"] = str(made.folder / "own")
    try:
        assert made.shell(f"zactor up -d --record full {SOURCE.with_suffix('.yaml')}").code == 0
        asyncio.run(start_all())
        yield made
    finally:
        made.close()


@pytest.fixture(scope="module")
def address(place: Place) -> str:
    return lines_until(place.start("exec zactor view"), bool)[0]


@pytest.fixture(scope="module")
def browser(place: Place) -> Iterator[Browser]:
    if not PROGRAM:
        pytest.skip(MISSING)
    with chromium() as started:
        yield started


@pytest.mark.extra
def test_the_run_that_hangs_and_its_line_are_three_clicks_away(browser: Browser, address: str, tmp_path: Path) -> None:
    with opened(browser, address) as page:
        page.get_by_role("link", name="Runs").click()
        expect(page.locator("#statuses a").first).to_have_text("1,000 in all")
        picture(page, tmp_path, "runs")
        page.get_by_role("table", name="Runs by line").get_by_text("book_courier").click()
        expect(page.locator("#found")).to_have_text("1 run")
        page.locator("#rows tbody tr").click()

        expect(page.locator("#summary h2")).to_have_text("parcels:p613")
        expect(page.locator("#line")).to_have_text(line_of("self.step(book_courier)"))
        expect(page.locator("mark")).to_have_text("await self.step(book_courier)")
        expect(page.locator("#history b")).to_have_text(["start", "pack", "book_courier"])
        expect(page.locator("#history .waiting b")).to_have_text("book_courier")
        picture(page, tmp_path, "hanging-run")
        page.get_by_role("link", name="Trace").click()
        expect(page.locator(".row").last).to_contain_text('way="hang"')
        assert all("parcels:p613" in each for each in page.locator(".row").all_inner_texts())
        picture(page, tmp_path, "trace-of-run")


@pytest.mark.extra
def test_keys_and_values_stay_text(browser: Browser, address: str, place: Place, tmp_path: Path) -> None:
    with opened(browser, f"{address}runs#status=parked", **PHONE) as page:
        picture(page, tmp_path, "runs-on-a-phone")
        page.locator("#rows a").tap()
        expect(page.locator("#summary h2")).to_have_text("parcels:" + ODD_KEY.replace("\u202e", "\\u202e"))
        expect(page.locator("#summary .banner")).to_contain_text("<img src=x")
        expect(page.get_by_role("region", name="Arrived")).to_contain_text("result of pack")
        expect(page.locator("img")).to_have_count(0)
        assert page.evaluate("() => document.documentElement.scrollWidth") == 390
        picture(page, tmp_path, "run-on-a-phone")
        retry = page.get_by_role("group", name="Retry").locator("pre").inner_text()

    assert "ValueError: </script>" in place.shell(forking(retry)).err  # it has reached that run, which fails again
    assert not (place.folder / "oops").exists()


def test_a_shell_reads_each_quoted_word_as_it_was() -> None:
    rng = random.Random(1)
    words = ["".join(rng.choices("a1 '\"\\$`!*~#;&\n\r\t\x1b\u202eä😀", k=rng.randint(1, 6))) for _ in range(500)]
    line = " ".join(map(shell_word, words))

    assert line.isprintable()
    assert subprocess.check_output(["bash", "-c", f"printf '%s\\0' {line}"]).decode().split("\0")[:-1] == words


@pytest.mark.extra
def test_attempts_feed_search_and_a_run_that_goes_on(
    browser: Browser, address: str, place: Place, tmp_path: Path
) -> None:
    with opened(browser, f"{address}runs#theme=dark") as page:
        page.get_by_role("link", name="Next").click()
        expect(page.locator("#pages span")).to_have_text("101 to 200 of 1,000")
        page.get_by_role("searchbox").fill("parcels:JAM")
        expect(page.locator("#rows a")).to_have_text(["jammed"])
        page.locator("#rows a").click()
        expect(page.locator("#history .waiting dl")).to_contain_text("the printer is jammed: <b>tray</b> 2")
        expect(page.get_by_role("region", name="Feed").locator("del").first).to_have_text('"printing"')
        expect(page.locator("#summary")).to_contain_text(str(2**63 - 1))
        picture(page, tmp_path, "retried-run")
        page.go_back()
        expect(page.get_by_role("searchbox")).to_have_value("parcels:JAM")

        page.goto(f"{address}runs#key=long")
        page.get_by_role("button", name="54 more").click()
        expect(page.locator("#history details")).to_have_count(104)

        page.goto(f"{address}runs#key=p614")
        page.locator("#summary").get_by_role("link", name="parcels:signed").click()
        expect(page.locator("#summary h2")).to_have_text("parcels:signed")
        assert place.shell(page.get_by_role("group", name="Cancel").locator("pre").inner_text()).code == 0
        expect(page.locator("#summary .chip")).to_have_text("cancelled")
    assert "cancelled" in place.shell("zactor workflow result parcels:p614").err


@pytest.mark.extra
def test_an_old_list_is_read_again_and_a_long_value_is_folded(browser: Browser, address: str, tmp_path: Path) -> None:
    with opened(browser, f"{address}runs", timezone_id="Asia/Tokyo") as page:
        expect(page.locator("#zone")).to_have_text("times in Asia/Tokyo")
        page.evaluate("() => { const now = Date.now; Date.now = () => now() + 86_400_000; }")
        with page.expect_request(lambda request: "fresh=1" in request.url):
            page.get_by_role("searchbox").fill("heavy")
        page.get_by_role("link", name="heavy").click()
        summary = page.locator("#summary")
        expect(summary).to_contain_text("lead")
        expect(summary).not_to_contain_text("and gold")
        picture(page, tmp_path, "folded-value")
        summary.get_by_role("button", name="Unfold").click()
        expect(summary).to_contain_text("and gold")


def get(address: str, question: str, **given: object) -> httpx.Response:
    return httpx.get(
        f"{address}runs/{question}", params={"node": "parcels"} | given, timeout=TIMEOUT_S, trust_env=False
    )


@pytest.mark.extra
def test_the_counts_are_those_of_state_list_and_trouble_comes_first(address: str, place: Place) -> None:
    found = get(address, "list", fresh=1).json()
    counts = [json.loads(line) for line in place.shell(forking("zactor state list parcels --json")).out.splitlines()]

    assert {each["place"]: each["runs"] for each in found["lines"]} == {
        each["place"]: each["runs"] for each in counts if each["place"]
    }
    assert found["statuses"]["done"] == 249
    assert {row["key"] for row in found["rows"][:2]} == {ODD_KEY, "jammed"}
    assert "p613" in [row["key"] for row in found["rows"][2:4]]
    pages = [get(address, "list", order="key", page=page).json()["rows"] for page in range(10)]
    assert [row["key"] for rows in pages for row in rows] == sorted(ORDERS)


def test_no_secret_reaches_the_browser(address: str) -> None:
    answer = get(address, "run", key="jammed")

    assert PASSWORD not in answer.text
    run = answer.json()
    assert all("***" in each["value"] for each in (*run["history"][:2], run["feed"][0]))


def test_wrong_addresses_get_a_sentence(address: str) -> None:
    assert "The workflows are: parcels" in get(address, "list", node="reminder").text
    assert "parcels:nobody" in get(address, "run", key="nobody").text
    assert "$.page" in get(address, "list", page="x").text
    assert get(address, "run", key="k" * 5000).status_code == 503
    assert get(address[:-2] + "/", "list").status_code == 403


@pytest.mark.extra
def test_the_viewers_own_messages_are_hidden(address: str, place: Place) -> None:
    get(address, "list", fresh=1)
    get(address, "run", key="p1")

    run = RunFolder(run_folder(place))

    assert any(name.startswith(VIEWER) for name in run.messages.names)  # they were recorded
    assert not any(run.messages.names[each].startswith(VIEWER) for each in set(run.messages.sender.tolist()))
    assert not any(VIEWER in str(line.fields) for line in run.lines)
    assert VIEWER not in place.shell(forking("zactor trace parcels:p1")).out


@pytest.mark.extra
def test_state_get_shows_timers_and_a_long_history_in_short(place: Place) -> None:
    def state(words: str) -> dict:
        return json.loads(place.shell(forking(f"zactor state get {words}")).out)

    short = state("parcels:long")
    assert [each.get("left_out") or each["did"] for each in short["history"]] == [
        *("start", "pack", "receive Sign", {"pack": 96}),
        *("pack", "pack", "pack", "pack", "sleep"),
    ]
    assert len(state("parcels:long --all")["history"]) == len(state("parcels:long --json")["history"]) == 104
    assert short["$timers"][0]["for"] == f"the end of `sleep` at {line_of('self.sleep')}"
    assert state("parcels:p1")["$timers"][0]["for"] == f"the timeout of `receive Sign` at {line_of('86_400')}"
    assert state("parcels:p0")["$timers"][0]["for"] == "the end of its retention"
    assert state("reminder")["$timers"][0]["message"] == "Sign"
