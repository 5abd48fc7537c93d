"""The crawler of the manual, in real processes: through three kills, with queries by HTTP, and in the debugger."""

from __future__ import annotations

import collections
import contextlib
import http.server
import json
import threading
from pathlib import Path

import pytest

from tests.live.running import PATIENCE_S, eventually
from tests.nodes.gateway.serving import gateway, served

pytestmark = pytest.mark.extra

FILE = Path(__file__).with_name("crawler.py")
NODES = {"crawls": {"kind": "./crawler.py:Crawler", "shards": 1}, "api": gateway("crawls.*", tokens=False)}
KILLS = (50, 100, 150)


class Site(http.server.ThreadingHTTPServer):
    """Page N has N bytes. Pages from `open_below` on wait, so the test knows which fetches are in flight."""

    request_queue_size = 64

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Page)
        self.fetches = collections.Counter()
        self.changed = threading.Condition()
        self.open_below = 0

    def open(self, below):
        with self.changed:
            self.open_below = below
            self.changed.notify_all()


class Page(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        number = int(self.path[1:])
        with self.server.changed:
            self.server.fetches[number] += 1
            self.server.changed.wait_for(lambda: number < self.server.open_below, 4 * PATIENCE_S)
        with contextlib.suppress(ConnectionError):  # the crawler was killed
            self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n" + b"x" * number)


@pytest.fixture
def site(monkeypatch):
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    with Site() as server:
        threading.Thread(target=server.serve_forever).start()
        yield server
        server.open(200)
        server.shutdown()


@pytest.mark.live
def test_the_crawler_repeats_only_the_fetches_that_a_kill_has_cut(site):
    urls = [f"http://127.0.0.1:{site.server_port}/{number}" for number in range(200)]
    with served(NODES, FILE) as running, running.connect() as api:
        running.zactor("check --determinism served.yaml")
        started = api.post("/v1/crawls:1/Crawl", json={"urls": urls}, headers={"Prefer": "respond-async"})
        assert started.status_code == 202
        for count in KILLS:
            site.open(count)
            eventually(lambda count=count: api.post("/v1/crawls:1/Progress").json() == count)
            eventually(lambda count=count: len(site.fetches) == count + 8)
            running.zactor("kill crawls")
        assert running.zactor("ask crawls:1 Progress --timeout 60s") == "150"
        assert "1 waiting run replays" in running.zactor("workflow check served.yaml")
        site.open(200)

        assert running.zactor("workflow result crawls:1") == str(sum(range(200)))
        assert api.post("/v1/crawls:1/Progress").json() == 200
        cut = [number for count in KILLS for number in range(count, count + 8)]
        assert site.fetches == collections.Counter([*range(200), *cut])
        history = json.loads(running.zactor("state get crawls:1 --all"))["history"]
        assert {(each["did"], each["place"]) for each in history[1:]} == {
            ("timeout", "crawler.py:31"),
            ("fetch", "crawler.py:32"),
        }
        assert "as recorded" in running.zactor("replay crawls:1")
