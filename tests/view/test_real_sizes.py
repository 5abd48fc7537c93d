"""The limits of the viewer and of diagrams, at the sizes of the manual."""

from __future__ import annotations

import json
from contextlib import closing

import pytest
from playwright.sync_api import expect

from tests.cli.transcript import Place, lines_until
from tests.view.browser import MISSING, PROGRAM, chromium, opened
from tests.view.runs import Go, record
from tests.view.test_readers import ALWAYS
from zactor.debug.runs.run import RunFolder
from zactor.live.output.logs import Lines
from zactor.view.parts import Parts

pytestmark = pytest.mark.extra


def parts_of(folder):
    return Parts(RunFolder(folder), ALWAYS, "zactor")


def test_a_page_has_the_last_2_000_000_messages(tmp_path):
    parts = parts_of(record(tmp_path, *[Go(count=4997)] * 200, Go(count=0)))

    assert parts.gaps == ["6 earlier messages are left out; see them with --until"]
    assert {len(column) for column in parts.get("columns")} == {2_000_000}


def test_a_page_has_50_000_log_lines_with_the_errors_and_2000_characters_of_a_field(tmp_path):
    lines = Lines(tmp_path / "a.jsonl")
    common = {"node": "a", "process": "a"}
    lines.add(common | {"hlc": 1 << 60, "level": "error", "event": "first", "text": "x" * 2001})
    for number in range(1, 50_001):
        lines.add(common | {"hlc": (1 << 60) + (number << 20), "level": "info", "event": str(number)})
    lines.close()
    parts = parts_of(tmp_path)

    shown = json.loads(b"".join(parts.get("run")))["lines"]

    assert [each["event"] for each in shown] == ["first", *map(str, range(2, 50_001))]
    assert len(shown[0]["fields"]["text"]) == 2000
    assert "1 earlier log lines are left out; see them with --until" in parts.gaps


def test_a_diagram_has_200_messages(tmp_path):
    record(tmp_path, Go(count=150))
    with closing(Place()) as place:
        drawn = place.command(f"zactor diagram -r {tmp_path} --format mermaid")

    assert sum(drawn.out.count(f"{name}(") for name in ("Go", "Item", "Odd#38;")) == 200
    assert "only the last 200 messages are drawn" in drawn.err


CROWD = """
from zactor import Actor, Attempt, Message, Refs, Workflow, on

class Begin(Message[None]):
    pass

def flaky(attempt: Attempt) -> None:
    if attempt.number <= 22:
        raise OSError("away")

class Talker(Workflow):
    async def run(self, message: Begin) -> None:
        for number in range(501):
            self.emit(f"item {number}.")
        await self.step(flaky, retries=22, pause_s=0)

class Guest(Actor):
    others: Refs[Begin]

    def on_start(self) -> None:
        self.has_greeted = False

    @on
    def greet(self, message: Begin) -> None:
        if not self.has_greeted:
            self.has_greeted = True
            for other in self.others:
                self.tell(other, message)
"""


@pytest.fixture
def crowd():
    if not PROGRAM:
        pytest.skip(MISSING)
    with closing(Place()) as place:
        (place.folder / "crowd.py").write_text(CROWD)
        yield place


def start(place, **nodes):
    listed = "".join(f"  {name}: {node}\n" for name, node in nodes.items())
    processes = f"processes:\n  all: {{nodes: {list(nodes)}}}\n"
    (place.folder / "t.yaml").write_text(f"name: t\nnodes:\n{listed}{processes}")
    started = place.shell("zactor up -d t.yaml")
    assert started.code == 0, started.err


@pytest.mark.live
def test_a_run_shows_its_last_500_items_and_20_attempts(crowd):
    start(crowd, a="{kind: ./crowd.py:Talker, shards: 1}")
    assert crowd.shell("zactor ask a:1 Begin --timeout 60s").code == 0
    address = lines_until(crowd.start("exec zactor view"), bool)[0]

    with chromium() as browser, opened(browser, f"{address}runs#key=1") as page:
        expect(page.locator("#history")).to_contain_text("2 earlier attempts")
        expect(page.locator("#history dt", has_text="Attempt")).to_have_count(20)
        feed = page.get_by_role("region", name="Feed").text_content()

    assert [number for number in range(501) if f"item {number}." not in feed] == [0]


@pytest.mark.live
def test_the_map_draws_200_of_210_links(crowd):
    names = [f"a{number}" for number in range(21)]
    start(crowd, **dict.fromkeys(names, f"{{kind: ./crowd.py:Guest, links: {{others: {names}}}}}"))
    assert crowd.shell("zactor ask a0 Begin --timeout 60s && zactor down && zactor view t.yaml --html a.html").code == 0

    with chromium() as browser, opened(browser, (crowd.folder / "a.html").as_uri()) as page:
        expect(page.locator("#links [role=img]")).to_have_count(200)
