"""The page in Chromium: tests click, and compare what it shows with the recordings."""

from __future__ import annotations

import http.client
import json
import re
import shutil
import signal
import time
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from playwright.sync_api import Browser, Locator, Page, expect

from tests.cli.transcript import Place, lines_until
from tests.docs.pages import ROOT
from tests.nodes.raft.mutants import broken
from tests.view.browser import MISSING, PHONE, PROGRAM, chromium, hits, opened, picture
from tests.view.runs import NASTY, Go, record
from zactor.debug.runs.run import RunFolder
from zactor.message import format_id

pytestmark = [pytest.mark.live, pytest.mark.extra]


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    if not PROGRAM:
        pytest.skip(MISSING)
    with chromium() as started:
        yield started


@pytest.fixture
def place() -> Iterator[Place]:
    made = Place()
    for name in ("bank.py", "bank.yaml", "trials/raft-trial.yaml"):
        shutil.copy(ROOT / "configs" / name, made.folder)
    shutil.copytree(ROOT / "configs" / "trials" / "bounds", made.folder / "bounds")
    yield made
    if made.command("zactor ls --json").out:
        made.shell("zactor down")  # not in this thread, whose event loop is the browser's
    made.close()


def one_file(place: Place, what: object) -> str:
    assert place.command(f"zactor view {what} --html page.html").code == 0
    return (place.folder / "page.html").as_uri()


def card(page: Page, node: str) -> Locator:
    return page.locator(f"#map [data-key='{node}']")


def test_the_mistake_of_the_bank_is_found_by_clicks_alone(browser: Browser, place: Place, tmp_path: Path) -> None:
    assert place.shell("zactor up -d bank.yaml").code == 0
    server = place.start("exec zactor view")
    with opened(browser, lines_until(server, bool)[0]) as page:
        expect(page.locator("#mode")).to_have_text("live")
        place.shell("zactor send bank Transfer source=0 target=1 cents=2500")
        expect(card(page, "account/1")).to_have_accessible_name(re.compile("IndexError"))
        page.click("#refresh")
        expect(page.locator("#sheet")).to_contain_text("handler_failed")
        expect(page.locator("#counts")).to_contain_text("3 messages")
        traced = [json.loads(line) for line in place.shell("zactor trace Transfer --json").out.splitlines()]
        transfer, withdraw, deposit = (each["id"] for each in traced)
        picture(page, tmp_path, "bank-1-an-error-on-the-map")

        card(page, "account/1").click()
        picture(page, tmp_path, "bank-2-the-node")

        page.locator(".row", has_text="handler_failed").click()
        expect(page.locator("#id")).to_have_text(deposit)
        expect(page.locator("#content > *")).to_have_text(["cents", "2500", "note", '""'])
        expect(page.locator("mark")).to_contain_text("message.note.split()[0]")
        picture(page, tmp_path, "bank-3-the-message-and-its-line")
        assert place.shell(page.inner_text("#replay")).out.endswith("balance = 10000\n")

        page.locator(".row", has_text="Transfer").click()
        expect(page.locator("#id")).to_have_text(transfer)
        expect(page.locator(f".row[data-key='{withdraw}']")).to_contain_text("cents=2500")
        picture(page, tmp_path, "bank-4-its-cause")

        page.go_back()
        expect(page.locator("#id")).to_have_text(deposit)
        place.shell("zactor fault slow account/1 --by 20ms; zactor fault cut account/0 --from bank")
        page.keyboard.press("Escape")
        page.click("#all")
        page.click("#refresh")
        expect(page.get_by_role("img", name="bank and account: cut")).to_be_attached()
        expect(page.get_by_role("group", name="Replicas of account")).to_contain_text("1: slowed by 20ms")
        picture(page, tmp_path, "bank-5-faults")
        place.shell("zactor down")
        expect(page.locator("#refresh")).to_be_hidden()
    server.send_signal(signal.SIGINT)
    assert (server.communicate()[1], server.returncode) == (b"", 130)


def test_a_click_shows_what_a_message_has_changed(browser: Browser, place: Place, tmp_path: Path) -> None:
    with (place.folder / "bank.py").open("a") as file:
        file.write("\nopen('imported', 'a').close()\n")
    assert place.shell("zactor up -d bank.yaml").code == 0
    place.shell("zactor ask bank Transfer source=0 target=1 cents=2500 note=rent; zactor ask bank Balance; zactor down")
    (place.folder / "imported").unlink()

    def select_the_withdrawal(page: Page) -> None:
        page.click("#messages")
        page.locator(".row", has_text="Withdraw").click()

    viewer = place.start("exec zactor view bank.yaml")
    commands = set()
    for address in (one_file(place, "bank.yaml"), lines_until(viewer, bool)[0]):
        with opened(browser, address) as page:
            select_the_withdrawal(page)
            commands.add(page.inner_text("#changes-command"))
    refused = http.client.HTTPConnection(urlsplit(address).netloc)
    refused.request("GET", f"{urlsplit(address).path}changes?node=account/0&id=1.1.1")
    assert refused.getresponse().status == 404
    refused.close()
    assert not (place.folder / "imported").exists()

    (command,) = commands
    (printed,) = map(json.loads, place.shell(f"{command} --json").out.splitlines())
    assert printed["changes"] == [{"path": "balance", "old": "10000", "new": "7500"}]

    replayer = place.start("exec zactor view bank.yaml --replay")
    with opened(browser, lines_until(replayer, bool)[0]) as page:
        select_the_withdrawal(page)
        expect(page.locator("#id")).to_have_text(printed["id"])
        expected = [text for each in printed["changes"] for text in (each["path"], f"{each['old']} → {each['new']}")]
        expect(page.locator("#changes dl > *")).to_have_text(expected)
        picture(page, tmp_path, "bank-6-the-changes")

        page.locator(".row", has_text="Transfer").click()
        expect(page.locator("#changes")).to_have_text("No attribute changed.")

        source = place.folder / "bank.py"
        source.write_text(source.read_text().replace("message.note.split()[0]", "1 / 0"))
        page.locator(".row", has_text="Deposit").click()
        expect(page.locator("#changes")).to_contain_text("differs")
    for server in (viewer, replayer):
        server.send_signal(signal.SIGINT)
        assert (server.communicate()[1], server.returncode) == (b"", 130)


def test_a_failing_seed_shows_two_leaders(browser: Browser, place: Place, tmp_path: Path) -> None:
    with broken("who voted votes again for another"):
        for seed in range(1, 21):
            said = place.command(f"zactor sim raft-trial.yaml --seed {seed}").out
            if found := re.search(r"(\S+) and (\S+) both lead in term (\d+)", said):
                break
    *leaders, term = found.groups()

    bundle = f".zactor/raft-trial/sim/seed-{seed}.json"
    with opened(browser, one_file(place, bundle), color_scheme="dark") as page:
        marks = page.locator(f".replica.leads[title*='leader, term {term}']")
        expect(marks).to_have_text([name.rpartition("/")[2] for name in sorted(leaders)])
        at_first = page.inner_text("#window")
        page.click("#all")
        expect(page.locator("#window")).not_to_have_text(at_first)
        picture(page, tmp_path, "raft-1-the-whole-seed")
        page.click("#verdict")
        expect(page.locator("#window")).to_have_text(at_first)
        expect(page.locator(".row", has_text="became_leader")).to_have_count(2)
        picture(page, tmp_path, "raft-2-two-leaders")


def test_counts_ids_and_times_are_those_of_the_recording(browser: Browser, place: Place, tmp_path: Path) -> None:
    messages = RunFolder(record(tmp_path, Go(count=1500), Go(count=0))).messages
    with opened(browser, one_file(place, tmp_path)) as page:
        assert sum(hit["count"] for hit in hits(page)) == len(messages) == 3012
        page.click("#timeline", position=max(hits(page), key=lambda hit: hit["count"])["at"])
        inside = sum(hit["count"] for hit in hits(page))
        assert 1 < inside < 3012
        expect(page.locator("#window")).to_contain_text(f"{inside:,} messages")

        page.fill("#q", "index>1489")
        expect(page.locator("#counts")).to_contain_text("20 of 3,012")
        page.select_option("#node", "far")
        page.select_option("#type", "Item")
        page.fill("#q", "index=1400")
        expect(page.locator(".row")).to_have_count(1)
        page.click("#timeline", position=hits(page)[0]["at"])
        page.reload()  # the address holds all of it

        row = max(row for row in range(len(messages)) if messages.fields(row).get("index") == "1400")
        seconds, rest_ns = divmod(messages.sent.item(row), 10**9)
        expect(page.locator("#id")).to_have_text(format_id(messages.id.item(row)))
        expect(page.locator("dt:has-text('sent') + dd")).to_have_text(
            f"{time.strftime('%T', time.gmtime(seconds))}.{rest_ns // 1000:06d}"
        )
        amount, unit = page.inner_text("dt:has-text('waited') + dd").split()
        waited_ns = float(amount) * 1000 ** ["ns", "µs", "ms"].index(unit)
        assert waited_ns == pytest.approx(messages.handled[row] - messages.came[row], rel=0.01)
        expect(page.locator("#counts")).to_contain_text("1 of 3,012")


def test_keys_reach_everything_and_a_screen_reader_hears_it(browser: Browser, place: Place, tmp_path: Path) -> None:
    with opened(browser, one_file(place, record(tmp_path, Go(count=1))) + "#from=x&to=1e99&m=9.9.9&at=y") as page:
        page.keyboard.press("t")
        for key, heard in (("ArrowDown", "Go from"), ("e", "Item from source to near"), ("c", "Go from")):
            page.keyboard.press(key)
            expect(page.get_by_role("status")).to_contain_text(heard)
        for key in ("Enter", "Tab", "Tab", "Enter"):  # the code is a stop, since it scrolls
            page.keyboard.press(key)
        expect(page.get_by_role("tabpanel", name="Details").get_by_role("heading", level=2)).to_contain_text("Item")
        page.keyboard.type("t" + "+" * 16)
        expect(page.locator("#window")).to_contain_text("in 1 µs")
        page.keyboard.type("-" * 33)
        expect(page.locator("#window")).to_have_text("8 messages in 1 h")
        assert not re.findall(r"- (?:button|combobox|searchbox|tab|img):?$", page.locator("body").aria_snapshot(), re.M)


def test_text_stays_text_also_on_a_phone(browser: Browser, place: Place, tmp_path: Path) -> None:
    shown = NASTY.replace("\u202e", "\\u202e")
    with opened(browser, one_file(place, record(tmp_path, Go(count=2, text=NASTY))), **PHONE) as page:
        page.select_option("#level", "error")
        expect(page.locator(".row")).to_have_count(2)
        page.locator(".row").first.tap()
        expect(page.locator("article .banner")).to_have_text(f"FAILED: near: ValueError: {shown.splitlines()[0]}")
        assert json.loads(page.locator("#content dd").last.inner_text()) == NASTY
        picture(page, tmp_path, "phone")
        assert page.evaluate("() => document.documentElement.scrollWidth") == 390
        page.locator("article .row.warning").first.tap()
        expect(page.locator("article h2 bdi")).to_have_text(shown)
        page.select_option("#type", "<b>Odd&")
        page.get_by_text("Show the whole run").tap()
        expect(page.locator(".row b")).to_have_text(["<b>Odd&"])
        expect(page.locator("img")).to_have_count(0)


def test_the_server_answers_only_with_its_token(place: Place, tmp_path: Path) -> None:
    server = place.start(f"exec zactor view {record(tmp_path, Go(count=1))}")
    address = urlsplit(lines_until(server, bool)[0])

    def status(path: str) -> int:
        connection = http.client.HTTPConnection(address.netloc)
        connection.request("GET", path)
        with connection.getresponse() as answer:
            return answer.status

    assert address.hostname == "127.0.0.1"
    assert [status(path) for path in ("/", "/reading", address.path[:-2] + "/")] == [403] * 3
    paths = ("", "reading", "1/run", "1/contents/9", "../run.json", "7/run")
    assert [status(address.path + path) for path in paths] == [200, 200, 200, 404, 404, 204]
    assert "Address already in use" in place.shell(f"zactor view {tmp_path} --port {address.port}").err
    server.terminate()
    assert (server.communicate()[1], server.returncode) == (b"", 0)
