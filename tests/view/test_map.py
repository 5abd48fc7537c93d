"""The map fits its panel and shows troubles, the timeline fades heartbeats, and "Problems" counts repeats."""

from __future__ import annotations

import random
import re
import shutil
from contextlib import closing, contextmanager

import pytest
from playwright.sync_api import expect

from tests.cli.transcript import Place
from tests.docs.pages import ROOT
from tests.view.browser import MISSING, PROGRAM, chromium, hits, opened, picture
from tests.view.runs import NASTY, Go, record
from tests.view.test_readers import ALWAYS
from zactor.debug.runs.messages import Ending
from zactor.debug.runs.run import RunFolder, RunNode
from zactor.debug.runs.spans import LogMark, Spans
from zactor.kernel.formats.wire import gateway_prefix
from zactor.message import format_id
from zactor.view.document import document
from zactor.view.parts import Parts

pytestmark = [pytest.mark.live, pytest.mark.extra]

FLAWS = """async () => {
    for (const _ of [1, 2, 3]) await new Promise(requestAnimationFrame);
    const has = (box, x, y, rim) =>
        x > box.left + rim && x < box.right - rim && y > box.top + rim && y < box.bottom - rim;
    const frames = ["#map", "#map-panel", "body"].map(each => document.querySelector(each).getBoundingClientRect());
    const cards = [...document.querySelectorAll("#map .card")]
        .map(each => [each.innerText, each.getBoundingClientRect()]);
    const flaws = new Set();
    for (const [name, {left, top, right, bottom}] of cards) {
        if (!frames.every(each => has(each, left, top, 0) && has(each, right, bottom, 0))) flaws.add(`${name} is out`);
        if (cards.filter(([, box]) => has(box, left + 1, top + 1, 0)).length > 1) flaws.add(`${name} is covered`);
    }
    for (const path of document.querySelectorAll("#links path:first-child")) {
        const matrix = path.getScreenCTM();
        for (let along = path.getTotalLength(); along > 0; along -= 12) {
            const {x, y} = path.getPointAtLength(along).matrixTransform(matrix);
            for (const [name, box] of cards) if (has(box, x, y, 0.5)) flaws.add(`an edge crosses ${name}`);
        }
    }
    return [...flaws];
}"""


@pytest.fixture(scope="module")
def browser():
    if not PROGRAM:
        pytest.skip(MISSING)
    with chromium() as started:
        yield started


@pytest.fixture(scope="module")
def tour():
    with closing(Place()) as place:
        shutil.copytree(ROOT / "configs", place.folder / "configs", ignore=shutil.ignore_patterns(".zactor"))
        assert place.shell("zactor sim configs/tour.yaml --seed 1 --record full").code == 0
        yield RunFolder(place.folder / "configs/.zactor/tour/sim/seed-1")


@contextmanager
def map_of(browser, run, at_ns=None):
    file = run.folder / "page.html"
    file.write_bytes(b"".join(document(Parts(run, ALWAYS, "zactor"))))
    moment = "" if at_ns is None else f"#at={at_ns - run.first_ns // 10**9 * 10**9}"
    with opened(browser, file.as_uri() + moment) as page:
        page.keyboard.press("t")
        yield page


def node(page, name):
    return page.locator(f"#map [data-key='{name}']")


def logged(folder, *events):
    """Return a run whose log has these events, the first a second after its last message."""
    run = RunFolder(record(folder, Go(count=1)))
    run.lines = [
        LogMark(run.last_ns + second * 10**9, level, name, event, "", fields)
        for second, (level, name, event, fields) in enumerate(events, 1)
    ]
    run.spans = Spans(run.members, {}).read(run.lines, run.note)
    return run


def test_the_cards_of_the_tour_are_all_in_view_and_no_edge_crosses_one(browser, tour, tmp_path):
    with map_of(browser, tour) as page:
        for width, height in ((1440, 900), (1280, 720)):
            page.set_viewport_size({"width": width, "height": height})
            assert page.evaluate(FLAWS) == []
            picture(page, tmp_path, f"tour-{width}")
            assert node(page, "newspaper").bounding_box()["width"] > 90  # its text can be read
        shown = page.locator("#map [data-key]").evaluate_all("all => all.map(each => each.dataset.key)")
        assert set(shown) >= set(tour.nodes)
        expect(node(page, "@client-3")).to_have_text("3")
        assert len(tour.nodes) >= 24
        assert page.locator("#links [role=img]").count() >= 17
        expect(page.get_by_role("group", name="Replicas of kv").locator(".leads")).to_have_count(1)


def test_heartbeats_fade_but_no_request_election_or_loss(browser, tour):
    with map_of(browser, tour) as page:
        faded = page.evaluate("""async () => {
            const {run} = (await import("view.js")).page, {rows} = (await import("paint.js")).fadeable().periodic;
            return [...new Set(Array.from(rows, row => run.endingOf(row) ? "trouble" : run.typeOf(row)))];
        }""")
        assert {"AppendEntries", "Tick"} <= set(faded)
        assert not {"Publish", "Read", "RequestVote", "Vote", "PrepareSlots", "trouble"} & set(faded)
        assert any("periodic" in hit["text"] for hit in hits(page))

        page.keyboard.press("p")
        assert not any("periodic" in hit["text"] for hit in hits(page))
        page.reload()
        expect(page.get_by_role("switch", name="Fade periodic")).not_to_be_checked()


def test_a_waterfall_does_not_depend_on_the_one_before(tour):
    parts = Parts(tour, ALWAYS, "zactor")
    names = [name for name in parts.names() if name.startswith("request/")]
    for name in (*names[:3], names[-1]):
        assert list(parts.get(name)) == list(Parts(tour, ALWAYS, "zactor").get(name))


def test_the_map_counts_the_requests_that_pass_a_gateway(browser, tmp_path):
    run = RunFolder(record(tmp_path, Go(count=1)))
    names = run.messages.names
    run.messages.sender[0] = len(names)
    names.append(f"{gateway_prefix('http')}0123")
    target = run.track(names[run.messages.target[0]])
    run.nodes["http"] = RunNode("http", "http", "gateway.http", links=[target], is_recorded=True)

    with map_of(browser, run) as page:
        expect(node(page, "http")).to_contain_text(re.compile(r"[1-9][\d.]*/s"))
        expect(page.locator(f"#links [aria-label^='http and {target}']")).not_to_have_class(re.compile("idle"))


def test_100_nodes_fit_and_keys_zoom_them(browser, tmp_path):
    run, rng = RunFolder(record(tmp_path, Go(count=1))), random.Random(1)
    for number in range(97):
        name = f"pool/{number}" if number < 20 else f"node-{number}"
        rng.choice(list(run.nodes.values())).links.append(name)
        back = rng.sample(list(run.nodes), number % 7 == 0)
        run.nodes[name] = RunNode(name, name.partition("/")[0], "runs", links=back)
    with map_of(browser, run) as page:
        assert page.evaluate(FLAWS) == []
        picture(page, tmp_path, "100-whole")
        width = node(page, "far").bounding_box()["width"]

        page.focus("#map")
        page.keyboard.type("++")
        assert node(page, "far").bounding_box()["width"] == pytest.approx(2.25 * width, rel=0.01)
        node(page, "pool/19").press("Enter")
        expect(node(page, "pool/19")).to_be_in_viewport()
        expect(page.locator("article h2")).to_contain_text("pool/19")
        picture(page, tmp_path, "100-zoomed")
        page.keyboard.press("0")
        assert page.evaluate(FLAWS) == []


def test_a_path_that_comes_while_the_map_is_hidden_is_highlighted(browser, tmp_path):
    send = "detail => document.dispatchEvent(new CustomEvent('request-path', {detail}))"
    with map_of(browser, RunFolder(record(tmp_path, Go(count=1)))) as page:
        page.click("#fold")
        page.evaluate(send, [["source", "far"], ["far", "unknown"]])
        page.click("#fold")
        expect(page.locator(".card.visited b")).to_have_text(["source", "far"])
        expect(page.locator("#links .visited")).to_have_accessible_name(re.compile("source and far"))
        page.evaluate(send, [])
        expect(page.locator("#map .visited")).to_have_count(0)


def test_a_flooded_node_looks_so(browser, tmp_path):
    run = RunFolder(record(tmp_path, Go(count=4000)))
    to_far = run.messages.target == run.messages.names.index("far")
    with map_of(browser, run, int(sorted(run.messages.came[to_far])[3999])) as page:
        expect(page.locator(".card.stuck[data-key=far]")).to_contain_text(re.compile(r"\d,\d{3} waiting"))


@pytest.mark.parametrize(("reason", "second", "count"), [("stopped", 0, 3), ("stopped", 2, 0), ("full", 0, 1)])
def test_a_message_counts_for_its_mailbox_until_it_is_dropped(browser, tmp_path, reason, second, count):
    run = logged(tmp_path, ("info", "far", "dead_letters", {"reason": reason, "sender": "source", "target": "far"}))
    messages = run.messages
    to_far = messages.target == messages.names.index("far")
    messages.handled[to_far] = 0
    messages.endings.append(Ending("lost", "LOST: stopped"))
    messages.ending[to_far.nonzero()[0][1:]] = len(messages.endings) - 1  # a turn was offered the first one
    run.lines[0].fields["id"] = format_id(int(messages.id[to_far].max()))
    with map_of(browser, run, run.last_ns + 1000 + second * 10**9) as page:
        node(page, "far").click()
        expect(page.locator("dt:has-text('mailbox') + dd")).to_have_text(f"{count} waiting")


def test_a_block_shows_on_all_nodes_of_its_process_until_it_ends(browser, tmp_path):
    run = logged(
        tmp_path,
        ("info", "near", "process_blocked", {"blocked_ms": 500, "stack": ["a.py:7 in inner", "a.py:3 in outer"]}),
        ("info", "near", "process_stood_still", {"still_ms": 1500}),
        ("warning", "q", "process_stood_still", {"still_ms": "damaged"}),
    )
    lengths = [(span.node, span.text, (span.until_ns - span.at_ns) // 10**6) for span in run.spans]
    assert lengths == [("source", "blocked", 1500), ("near", "blocked", 1500), ("far", "stalled", 0)]
    with map_of(browser, run, run.lines[0].at_ns) as page:
        expect(page.locator(".card.stuck b")).to_have_text(["source", "near"])
        node(page, "near").click()
        page.locator(".row.warning", has_text="a.py:7 in inner").click()
        expect(page.locator("article pre")).to_have_text("a.py:7 in inner\na.py:3 in outer")


def test_problems_has_crashes_first_and_one_row_for_repeated_warnings(browser, tmp_path):
    run = logged(
        tmp_path,
        *(("warning", name, "slow_handler", {}) for name in ("near", "far", "near")),
        ("warning", "p", "printed", {"text": "Fatal Python error: Aborted"}),
        ("error", "far", "process_crashed", {"signal": "SIGSEGV", "message": NASTY}),
    )
    with map_of(browser, run, run.lines[-1].at_ns) as page:
        page.click("#problems")
        expect(page.locator("#sheet .row b")).to_have_text(["process_crashed", "printed", "slow_handler"])
        expect(page.locator("#sheet .row.warning")).to_contain_text("3 near and 1 more")
        expect(page.locator(".card.error")).to_contain_text(["Aborted", "SIGSEGV in </script><img"])
        expect(page.locator("img")).to_have_count(0)
